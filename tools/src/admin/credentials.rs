//! Who asks: the access key and the secret key that requests are signed with, from where RocketMQ's mqadmin has them.

use super::error::Error;
use auth::Credentials;
use client::{Client, environment};
use std::path::PathBuf;

/// RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY, else `conf/tools.yml` of ROCKETMQ_HOME, else the one beside the folder of this program; nothing, if
/// there is none of them.
pub(super) async fn find() -> Result<Option<Credentials>, Error> {
    if let Some(given) = environment::credentials() {
        return Ok(Some(given));
    }
    let home = std::env::var_os("ROCKETMQ_HOME").filter(|home| !home.is_empty());
    let home = home.map(PathBuf::from).or_else(|| {
        let program = std::env::current_exe().ok()?;
        Some(program.parent()?.parent()?.to_owned())
    });
    let Some(path) = home.map(|home| home.join("conf/tools.yml")) else {
        return Ok(None);
    };
    let Ok(text) = runtime::file::read(&path).await else {
        return Ok(None);
    };
    let read = Credentials::from_yaml(&String::from_utf8_lossy(&text));
    read.map(Some).map_err(|problem| {
        Error::other(
            format!("{} cannot be used: {problem}", path.display()),
            "mend the file, or move it away",
        )
    })
}

/// With RINGMQ_TLS=true servers are spoken to by TLS, with the certificates of RocketMQ's tls.properties, if there are some.
pub(super) async fn speak_tls() -> Result<(), Error> {
    let applied = environment::speak_tls().await;
    applied.map_err(|problem| Error::other(problem, "mend the file, or take RINGMQ_TLS away"))
}

/// A client with the same TLS settings and credentials as mqadmin's, for other tools.
pub(crate) async fn signed_client(name_servers: &str) -> Result<Client, String> {
    let client = Client::new(name_servers).map_err(|error| error.to_string())?;
    speak_tls().await.map_err(|error| error.to_string())?;
    if let Some(credentials) = find().await.map_err(|error| error.to_string())? {
        client.sign_as(credentials);
    }
    Ok(client)
}
