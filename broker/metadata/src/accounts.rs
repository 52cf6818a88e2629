//! Users and their rights, on core 0. Each core has a copy that is made for questions ([`auth::Rights`]).
//!
//! The accounts of the configuration (`initAuthenticationUser`, `innerClientAuthenticationCredentials`) are there from the start and hold until
//! the log says otherwise; those of the log are written as metadata records, so slaves have them. With `aclEnable` the files of ACL 1.0
//! count instead (`plain_acl`).

use crate::copies::TableUpdate;
use crate::error::Error;
use crate::meta::Meta;
use auth::Account;
use config::settings::Settings;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Accounts at most: every core has a copy of each.
const ACCOUNTS_MAX: usize = 100_000;

/// Every account.
#[derive(Debug, Default)]
pub struct Accounts {
    accounts: BTreeMap<String, Kept>,
    /// The files of ACL 1.0 say who there is.
    of_files: bool,
    /// What they say.
    in_files: Vec<Account>,
}

#[derive(Debug)]
struct Kept {
    account: Arc<Account>,
    /// It is in the log, not only in the configuration.
    lasts: bool,
}

impl Accounts {
    /// Those that the configuration names.
    #[must_use]
    pub fn new(settings: &Settings) -> Accounts {
        let named = settings.operators.iter().map(|account| {
            let kept = Kept {
                account: Arc::new(account.clone()),
                lasts: false,
            };
            (account.username.clone(), kept)
        });
        Accounts {
            accounts: named.collect(),
            of_files: settings.config.acl_enable,
            in_files: Vec::new(),
        }
    }

    /// One account.
    ///
    /// # Errors
    /// When there is none of that name.
    pub fn get(&self, username: &str) -> Result<&Arc<Account>, Error> {
        let found = self.accounts.get(username).map(|kept| &kept.account);
        found.ok_or_else(|| Error::UserNotExist(username.to_owned()))
    }

    /// Takes the accounts of ACL 1.0's files over, which hold in place of the others as long as those files are asked.
    pub fn set_in_files(&mut self, accounts: &[Account]) {
        self.in_files = accounts.to_vec();
    }

    /// The account by which a user is judged.
    #[must_use]
    pub fn that_holds(&self, username: &str) -> Option<&Account> {
        let in_files = self.in_files.iter().find(|account| account.username == username);
        in_files.or_else(|| self.accounts.get(username).map(|kept| &*kept.account))
    }

    /// All accounts, by name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.accounts.values().map(|kept| &kept.account)
    }

    /// Whether accounts may be changed here, and one more is possible.
    ///
    /// # Errors
    /// When files say who there is, or there are too many.
    pub fn check_change(&self) -> Result<(), Error> {
        if self.of_files {
            let text = "aclEnable=true: users are those of conf/plain_acl.yml and conf/acl/*.yml; change them there";
            return Err(Error::NoPermission(text.to_owned()));
        }
        if self.accounts.len() >= ACCOUNTS_MAX {
            return Err(Error::Busy(format!(
                "there are {ACCOUNTS_MAX} users, the most that there may be"
            )));
        }
        Ok(())
    }

    /// An account was made or changed.
    pub fn apply(&mut self, account: &Arc<Account>) {
        let kept = Kept {
            account: Arc::clone(account),
            lasts: true,
        };
        self.accounts.insert(account.username.clone(), kept);
    }

    /// An account was deleted.
    pub fn apply_gone(&mut self, username: &str) {
        self.accounts.remove(username);
    }

    /// What must last, for a checkpoint.
    pub fn snapshot(&self) -> impl Iterator<Item = Meta> {
        let lasting = self.accounts.values().filter(|kept| kept.lasts);
        lasting.map(|kept| Meta::Account(Arc::clone(&kept.account)))
    }

    /// What every core must know.
    pub fn updates(&self) -> impl Iterator<Item = TableUpdate> {
        let told = self.all().filter(|_account| !self.of_files);
        told.map(|account| TableUpdate::Account(Arc::clone(account)))
    }

    /// What a change is to every core; nothing, where files say who there is.
    #[must_use]
    pub fn update_of(&self, change: &Meta) -> Option<TableUpdate> {
        match change {
            _ if self.of_files => None,
            Meta::Account(account) => Some(TableUpdate::Account(Arc::clone(account))),
            Meta::AccountGone(username) => Some(TableUpdate::AccountGone(username.as_str().into())),
            _ => None,
        }
    }
}
