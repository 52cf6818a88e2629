//! What the configuration says of users: the operators it names, and who is let in.

use crate::finding::{Finding, Severity};
use crate::used_keys::BrokerConfig;
use auth::{Credentials, Guard};
use std::net::IpAddr;

/// The accounts that the configuration names, the broker's own first.
///
/// # Errors
/// A value that is none, without its text: it has a password.
pub fn operators(config: &BrokerConfig) -> Result<Vec<Credentials>, String> {
    let named = [
        (
            "innerClientAuthenticationCredentials",
            &config.inner_client_authentication_credentials,
        ),
        ("initAuthenticationUser", &config.init_authentication_user),
    ];
    let mut found: Vec<Credentials> = Vec::new();
    for (key, text) in named {
        let Some(text) = text else { continue };
        let read = Credentials::from_json(text).map_err(|problem| format!("{key} cannot be used: {problem}"))?;
        if !found.iter().any(|known| known.access_key() == read.access_key()) {
            found.push(read);
        }
    }
    Ok(found)
}

/// Removes other users' access to the files with passwords, which older releases left to the umask.
pub async fn protect_secrets(config: &BrokerConfig) {
    let names_accounts = operators(config).is_ok_and(|accounts| !accounts.is_empty());
    if let Some(file) = config.broker_config_path.as_deref().filter(|_file| names_accounts) {
        runtime::file::deny_others(file).await;
    }
    if names_accounts || config.authentication_enabled {
        runtime::file::deny_others(&config.store_path_root_dir).await;
        let commitlog = config
            .store_path_commit_log
            .as_deref()
            .map(std::path::Path::to_string_lossy);
        for directory in commitlog.iter().flat_map(|directories| directories.split(',')) {
            runtime::file::deny_others(directory.trim().as_ref()).await;
        }
    }
}

/// A port that is open to others without asking who they are.
#[must_use]
pub fn exposure(config: &BrokerConfig) -> Option<Finding> {
    let is_local = config
        .bind_address
        .parse::<IpAddr>()
        .is_ok_and(|address| address.is_loopback());
    let is_open = !config.authentication_enabled && !config.acl_enable && !is_local;
    is_open.then(|| {
        Finding::about(
            &config.settings,
            Severity::Warning,
            "bindAddress",
            "lets others in, and nobody is asked who they are: whoever reaches this broker may read, delete and administer everything",
            "set authenticationEnabled=true and authorizationEnabled=true (docs/operating/security.md), or bindAddress=127.0.0.1",
        )
    })
}

/// Who is let in.
///
/// # Errors
/// A white list with something that is no code.
pub fn guard(config: &BrokerConfig) -> Result<Guard, String> {
    let operators = operators(config)?;
    Ok(Guard {
        server_is_dedicated: operators.len() > 1,
        authentication: config.authentication_enabled || config.acl_enable,
        authorization: config.authorization_enabled || config.acl_enable,
        unsigned_codes: codes("authenticationWhitelist", &config.authentication_whitelist)?,
        free_codes: codes("authorizationWhitelist", &config.authorization_whitelist)?,
        cluster: config.broker_cluster_name.clone(),
        is_plain: config.acl_enable,
        server: operators.into_iter().next().map(Credentials::for_server),
    })
}

fn codes(key: &str, text: &str) -> Result<Vec<i32>, String> {
    let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
    let code = |word: &str| {
        let problem = format!(
            "{key} has {word:?}, which is no code of a request; fix: write numbers separated by commas, such as 105,34"
        );
        word.parse().map_err(|_error| problem)
    };
    words.map(code).collect()
}
