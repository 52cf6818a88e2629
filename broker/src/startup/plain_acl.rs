//! Applies the files of ACL 1.0, and reloads them when they change. An invalid file then changes nothing.

use auth::plain::PlainAcl;
use config::plain_acl::{files, read, read_files};
use metadata::copies::TableUpdate;
use metadata::meta::Meta;
use shard::control::Control;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often the files are looked at.
const PERIOD: Duration = Duration::from_secs(2);

/// Gives every core the accounts of the files, and again when they change. With `migrateAuthFromV1Enabled` they go into the log once instead.
///
/// # Errors
/// What is wrong with the files.
pub(super) async fn start(control: &Rc<Control>) -> Result<(), String> {
    let settings = control.store.settings();
    let config = &settings.config;
    if config.migrate_auth_from_v1_enabled && !control.store.is_slave() {
        return migrate(control, read(config).await?).await;
    }
    if !config.acl_enable {
        return Ok(());
    }
    let files = files(config).await?;
    for path in &files {
        runtime::file::deny_others(path).await;
    }
    let acl = read_files(&files).await?;
    tell(control, &acl)?;
    runtime::spawn(watch(Rc::clone(control), acl));
    Ok(())
}

fn tell(control: &Control, acl: &PlainAcl) -> Result<(), String> {
    let mut rights = acl.compile().map_err(|error| error.to_string())?;
    // The broker's own name must be good among its like.
    for account in &control.store.settings().operators {
        rights.set(account).map_err(|error| error.to_string())?;
    }
    control.store.publish(&TableUpdate::Rights(Arc::new(rights)));
    control.accounts.borrow_mut().set_in_files(&acl.accounts);
    Ok(())
}

async fn watch(control: Rc<Control>, mut known: PlainAcl) {
    let mut told = String::new();
    loop {
        runtime::sleep(PERIOD).await;
        match read(&control.store.settings().config).await {
            Ok(acl) if acl == known => told.clear(),
            Ok(acl) => {
                if let Err(error) = tell(&control, &acl) {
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
async fn migrate(control: &Rc<Control>, acl: PlainAcl) -> Result<(), String> {
    for account in acl.accounts {
        if control.accounts.borrow().get(&account.username).is_ok() {
            continue;
        }
        tracing::info!(user = account.username, "a user of plain_acl.yml is taken over");
        let account = Arc::new(account);
        control.accounts.borrow_mut().apply(&account);
        let recorded = control.record_and_wait(&Meta::Account(account)).await;
        recorded.map_err(|error| error.to_string())?;
    }
    Ok(())
}
