//! Reads the files of ACL 1.0: `plain_acl.yml` and `acl/*.yml` in `conf` under `rocketmqHome`, or next to the broker's configuration file.

use crate::BrokerConfig;
use auth::plain::PlainAcl;
use std::io;
use std::path::{Path, PathBuf};

/// The folder that the files are in.
fn folder(config: &BrokerConfig) -> PathBuf {
    let beside = config.broker_config_path.as_deref().and_then(Path::parent);
    match (&config.rocketmq_home, beside) {
        (Some(home), _) => home.join("conf"),
        (None, Some(folder)) => folder.to_owned(),
        (None, None) => PathBuf::from("conf"),
    }
}

/// Reads the files.
///
/// # Errors
/// No file, or one that is wrong, with its name and the reason.
pub async fn read(config: &BrokerConfig) -> Result<PlainAcl, String> {
    read_files(&files(config).await?).await
}

fn unreadable(path: &Path, error: io::Error) -> String {
    format!("{} cannot be read: {error}", path.display())
}

pub async fn files(config: &BrokerConfig) -> Result<Vec<PathBuf>, String> {
    let folder = folder(config);
    // A passing error must not look like deleted files: the reload would drop their accounts.
    let directory = folder.join("acl");
    let mut files = match runtime::file::list(&directory).await {
        Ok(files) => files,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Vec::new(),
        Err(error) => return Err(unreadable(&directory, error)),
    };
    files.retain(|path| path.extension().is_some_and(|kind| kind == "yml" || kind == "yaml"));
    files.sort();
    let chief = folder.join("plain_acl.yml");
    if runtime::file::try_exists(&chief)
        .await
        .map_err(|error| unreadable(&chief, error))?
    {
        files.insert(0, chief.clone());
    }
    if files.is_empty() {
        return Err(format!(
            "there is no {}; fix: put the file there, or set rocketmqHome to the folder whose conf has it",
            chief.display()
        ));
    }
    Ok(files)
}

pub async fn read_files(files: &[PathBuf]) -> Result<PlainAcl, String> {
    let mut acl = PlainAcl::default();
    for path in files {
        let bytes = runtime::file::read(path)
            .await
            .map_err(|error| unreadable(path, error))?;
        let text = String::from_utf8_lossy(&bytes);
        acl.read(&text)
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(acl)
}
