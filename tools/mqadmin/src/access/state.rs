//! A user with its rules, in a form that compares equal across brokers.

use crate::state::Rule;
use client::Admin;
use protocol::body::access::UserInfo;
use std::collections::{BTreeMap, BTreeSet};

/// One broker's definition of a user. It has a password only if a super user requested it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserState {
    user: UserInfo,
    rules: BTreeSet<Rule>,
}

impl UserState {
    /// Fetches one user, if it exists.
    pub(super) async fn fetch(admin: &Admin, broker: &str, name: &str) -> Result<Option<UserState>, client::Error> {
        let Some(user) = admin.user(broker, name).await? else {
            return Ok(None);
        };
        let acl = admin.acl(broker, &format!("User:{name}")).await?;
        let rules = acl.map(|acl| Rule::all_of(&acl.policies)).unwrap_or_default();
        Ok(Some(UserState { user, rules }))
    }

    /// Fetches all users, by name.
    pub(crate) async fn fetch_all(admin: &Admin, broker: &str) -> Result<BTreeMap<String, UserState>, client::Error> {
        let mut all = BTreeMap::new();
        for user in admin.users(broker, None).await? {
            let rules = BTreeSet::new();
            all.insert(user.username.clone().unwrap_or_default(), UserState { user, rules });
        }
        for acl in admin.acls(broker, None, None).await? {
            let name = acl.subject.as_deref().and_then(|subject| subject.strip_prefix("User:"));
            if let Some(state) = name.and_then(|name| all.get_mut(name)) {
                state.rules = Rule::all_of(&acl.policies);
            }
        }
        Ok(all)
    }

    /// Names the parts that differ. It shows no values, because one is the password.
    pub(crate) fn differences(&self, other: &UserState) -> Vec<&'static str> {
        let passwords = self.user.password.as_ref().zip(other.user.password.as_ref());
        let parts = [
            ("password", passwords.is_some_and(|(one, other)| one != other)),
            ("type", self.user.user_type != other.user.user_type),
            ("status", self.user.user_status != other.user.user_status),
            ("rules", self.rules != other.rules),
        ];
        parts
            .into_iter()
            .filter_map(|(part, differs)| differs.then_some(part))
            .collect()
    }
}
