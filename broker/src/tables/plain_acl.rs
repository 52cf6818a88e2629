//! The files of ACL 1.0: `plain_acl.yml` and `acl/*.yml` in the folder `conf` of `rocketmqHome`, or beside the broker's own configuration.
//! They are read again when they change; a file that is broken then changes nothing.

use crate::config::BrokerConfig;
use crate::serving::core::Core;
use crate::tables::control::{Control, publish};
use crate::tables::copies::TableUpdate;
use crate::tables::meta::Meta;
use auth::plain::PlainAcl;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often the files are looked at.
const PERIOD: Duration = Duration::from_secs(2);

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

async fn files(config: &BrokerConfig) -> Result<Vec<PathBuf>, String> {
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

async fn read_files(files: &[PathBuf]) -> Result<PlainAcl, String> {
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

/// Gives every core the accounts of the files, and again when they change. With `migrateAuthFromV1Enabled` they go into the log once instead.
///
/// # Errors
/// What is wrong with the files.
pub async fn start(core: &Rc<Core>, control: &Rc<Control>) -> Result<(), String> {
    let settings = core.settings();
    let config = &settings.config;
    if config.migrate_auth_from_v1_enabled && !core.is_slave() {
        return migrate(core, control, read(config).await?).await;
    }
    if !config.acl_enable {
        return Ok(());
    }
    let files = files(config).await?;
    for path in &files {
        runtime::file::deny_others(path).await;
    }
    let acl = read_files(&files).await?;
    tell(core, control, &acl)?;
    runtime::spawn(watch(Rc::clone(core), Rc::clone(control), acl));
    Ok(())
}

fn tell(core: &Core, control: &Control, acl: &PlainAcl) -> Result<(), String> {
    let mut rights = acl.rights().map_err(|error| error.to_string())?;
    // The broker's own name must be good among its like.
    for account in &core.settings().operators {
        rights.set(account).map_err(|error| error.to_string())?;
    }
    publish(core, &TableUpdate::Rights(Arc::new(rights)));
    control.accounts.borrow_mut().set_in_files(&acl.accounts);
    Ok(())
}

async fn watch(core: Rc<Core>, control: Rc<Control>, mut known: PlainAcl) {
    let mut told = String::new();
    loop {
        runtime::sleep(PERIOD).await;
        match read(&core.settings().config).await {
            Ok(acl) if acl == known => told.clear(),
            Ok(acl) => {
                if let Err(error) = tell(&core, &control, &acl) {
                    tracing::error!(
                        error,
                        "the files of accounts were changed and cannot be used; what they said before holds"
                    );
                    continue;
                }
                tracing::info!(accounts = acl.accounts.len(), "the files of accounts were read again");
                known = acl;
            }
            Err(error) if error != told => {
                tracing::error!(
                    error,
                    "the files of accounts were changed and cannot be used; what they said before holds"
                );
                told = error;
            }
            Err(_same) => {}
        }
    }
}

/// Accounts that are not there yet are written into the log.
async fn migrate(core: &Rc<Core>, control: &Rc<Control>, acl: PlainAcl) -> Result<(), String> {
    for account in acl.accounts {
        if control.accounts.borrow().get(&account.username).is_ok() {
            continue;
        }
        tracing::info!(user = account.username, "a user of plain_acl.yml is taken over");
        let account = Arc::new(account);
        control.accounts.borrow_mut().apply(&account);
        let recorded = control.record_and_wait(core, &Meta::Account(account)).await;
        recorded.map_err(|error| error.to_string())?;
    }
    Ok(())
}
