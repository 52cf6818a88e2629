//! Every account, made fast to ask: each core has a copy of its own.

use crate::account::{Account, Invalid, PolicyType, ResourceKind, Rule};
use crate::addresses::Addresses;
use crate::guard::Refusal;
use crate::principal::{Identity, Peer};
use crate::signature::{Key, KeyId};
use protocol::access::Action;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// Every account.
#[derive(Clone)]
pub struct Rights {
    accounts: BTreeMap<Arc<str>, Known>,
    /// `globalWhiteRemoteAddresses` of ACL 1.0: who comes from there may do everything.
    pub(crate) trusted: Addresses,
    /// Checks the signatures of users who are not there, so that they take as long as others.
    nobody: Key,
}

/// One account, read.
#[derive(Clone)]
pub struct Known {
    pub(crate) name: Arc<str>,
    pub(crate) key: Key,
    old_key: Option<Key>,
    pub(crate) is_super: bool,
    pub(crate) enabled: bool,
    pub(crate) trusted: Addresses,
    /// In the order in which they are asked.
    custom: Vec<Rule>,
    default: Vec<Rule>,
}

impl Default for Rights {
    fn default() -> Rights {
        Rights {
            accounts: BTreeMap::new(),
            trusted: Addresses::default(),
            nobody: Key::new("nobody"),
        }
    }
}

impl Rights {
    /// Accounts, and the addresses that need none.
    #[must_use]
    pub fn trusting(trusted: Addresses) -> Rights {
        Rights {
            trusted,
            ..Rights::default()
        }
    }

    /// Takes an account in, in place of the one with its name.
    ///
    /// # Errors
    /// A rule that cannot be read, as one of a newer version: the user may do nothing then.
    pub fn set(&mut self, account: &Account) -> Result<(), Invalid> {
        let (known, read) = Known::read(account);
        self.accounts.insert(known.name.clone(), known);
        read
    }

    /// Forgets an account.
    pub fn remove(&mut self, username: &str) {
        self.accounts.remove(username);
    }

    /// Whether the address is on the global allow list.
    #[must_use]
    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.contain(address)
    }

    pub(crate) fn enabled(&self, username: &str) -> Option<&Known> {
        self.get(username).filter(|known| known.enabled)
    }

    /// The user, if it still has that password.
    pub(crate) fn holder_of(&self, username: &str, id: KeyId) -> Option<&Known> {
        self.enabled(username)
            .filter(|known| known.keys().any(|key| key.id() == id))
    }

    /// The user, if one of its keys `verifies` the request.
    pub(crate) fn identify(&self, username: &str, verifies: impl Fn(&Key) -> bool) -> Result<Identity, Refusal> {
        let identity = match self.enabled(username) {
            Some(known) => known
                .keys()
                .find(|key| verifies(key))
                .map(|key| known.identity(key.id())),
            None => {
                std::hint::black_box(verifies(&self.nobody));
                None
            }
        };
        identity.ok_or_else(|| Refusal::wrong_signature(username))
    }

    /// The user, if it needs no signature from this peer.
    pub(crate) fn listed(&self, username: &str, peer: Peer) -> Option<Identity> {
        let known = self.enabled(username).filter(|known| peer.is_in(&known.trusted))?;
        Some(known.identity(known.key.id()))
    }

    /// The account of a name.
    #[must_use]
    pub fn get(&self, username: &str) -> Option<&Known> {
        self.accounts.get(username)
    }
}

impl Known {
    fn read(account: &Account) -> (Known, Result<(), Invalid>) {
        let mut known = Known {
            name: account.username.as_str().into(),
            key: Key::new(&account.password),
            old_key: account.old_password.as_deref().map(Key::new),
            is_super: account.is_super,
            enabled: account.enabled,
            trusted: Addresses::default(),
            custom: Vec::new(),
            default: Vec::new(),
        };
        let read = known.read_rules(account);
        if read.is_err() {
            known.custom.clear();
            known.default.clear();
        }
        (known, read)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.key).chain(&self.old_key)
    }

    pub(crate) fn identity(&self, key: KeyId) -> Identity {
        Identity::User(Arc::clone(&self.name), key)
    }

    /// One topic name for each of its rules.
    pub(crate) fn topic_names(&self) -> impl Iterator<Item = &str> {
        let rules = self.custom.iter().chain(&self.default);
        rules.filter_map(|rule| Some(rule.resource.topic_name()?.0))
    }

    /// Whether a rule names exactly this topic.
    pub(crate) fn has_rule_for(&self, topic: &str) -> bool {
        let mut rules = self.custom.iter().chain(&self.default);
        rules.any(|rule| rule.resource.topic_name() == Some((topic, true)))
    }

    fn read_rules(&mut self, account: &Account) -> Result<(), Invalid> {
        self.trusted = Addresses::parse(&account.trusted_addresses)?;
        for policy in &account.policies {
            let rules = match PolicyType::parse(policy.policy_type.as_deref())? {
                PolicyType::Custom => &mut self.custom,
                PolicyType::Default => &mut self.default,
            };
            for entry in &policy.entries {
                rules.push(Rule::read(entry)?);
            }
        }
        for rules in [&mut self.custom, &mut self.default] {
            // Of two rules for the same resource RocketMQ asks the one that denies.
            rules.sort_by_key(|rule| (rule.resource.rank(), rule.allows));
        }
        Ok(())
    }

    /// Whether it may do one of these things to a resource. The first rule that speaks of it decides; those of the default policy are
    /// asked when no custom one does; what nobody speaks of is not allowed.
    pub(crate) fn may(&self, action: Action, kind: ResourceKind, name: Option<&str>, peer: IpAddr) -> bool {
        let speaks = |rule: &&Rule| {
            rule.resource.covers(kind, name)
                && rule.actions.has_any(action)
                && rule.sources.as_ref().is_none_or(|sources| sources.contain(peer))
        };
        let decides = self
            .custom
            .iter()
            .find(speaks)
            .or_else(|| self.default.iter().find(speaks));
        decides.is_some_and(|rule| rule.allows)
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rights")
            .field("accounts", &self.accounts.len())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Known {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Known")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::body::access::{PolicyEntryInfo, PolicyInfo};

    /// `Default` before the resource puts a rule into the default policy.
    fn known(rules: &[(&str, &str, &str)]) -> Known {
        let mut account = Account::of_operator("u".to_owned(), "p".to_owned());
        account.is_super = false;
        for (resource, actions, decision) in rules {
            let (policy, resource) = resource.split_once(' ').unwrap_or(("Custom", resource));
            let entry = PolicyEntryInfo {
                resource: Some((*resource).to_owned()),
                actions: actions.split(',').map(str::to_owned).collect(),
                source_ips: (*decision == "Deny").then(|| vec!["10.0.0.0/8".to_owned()]),
                decision: Some((*decision).to_owned()),
            };
            let policy_type = Some(policy.to_owned());
            account
                .set_rules(&[PolicyInfo {
                    policy_type,
                    entries: vec![entry],
                }])
                .unwrap();
        }
        Known::read(&account).0
    }

    #[test]
    fn the_most_exact_rule_decides_and_what_nobody_speaks_of_is_denied() {
        use Action::{Get, List, Pub, Sub, SubOrGet};
        use ResourceKind::{Cluster, Group, Topic};
        let user = known(&[
            ("*", "Get", "Allow"),
            ("Topic:*", "List", "Allow"),
            ("Topic:a*", "Pub,Sub", "Allow"),
            ("Topic:ab*", "Pub", "Deny"),
            ("Topic:abc", "All", "Allow"),
            ("Default Group:*", "Sub", "Allow"),
            ("Group:x", "Sub", "Deny"),
        ]);
        let inside = "10.1.1.1".parse().unwrap();
        let table = [
            (Pub, Topic, Some("a"), true),
            (Pub, Topic, Some("abd"), false),
            (Pub, Topic, Some("abc"), true),
            (Sub, Topic, Some("abd"), true),
            (Pub, Topic, Some("b"), false),
            (SubOrGet, Topic, Some("b"), true),
            (List, Topic, None, true),
            (List, Group, None, false),
            (Get, Cluster, Some("c"), true),
            (Sub, Group, Some("g"), true),
            (Sub, Group, Some("x"), false),
        ];
        for (action, kind, name, expected) in table {
            assert_eq!(
                user.may(action, kind, name, inside),
                expected,
                "{action:?} {kind:?} {name:?}"
            );
        }
        // The rules that deny are for 10.0.0.0/8 alone.
        assert!(user.may(Pub, Topic, Some("abd"), "11.1.1.1".parse().unwrap()));
    }

    #[test]
    fn an_account_with_a_rule_of_tomorrow_may_do_nothing() {
        let mut account = Account::of_operator("u".to_owned(), "p".to_owned());
        account.is_super = false;
        let entry = |action: &str| PolicyEntryInfo {
            resource: Some("*".to_owned()),
            actions: vec![action.to_owned()],
            source_ips: None,
            decision: Some("Allow".to_owned()),
        };
        account.policies = vec![PolicyInfo {
            policy_type: None,
            entries: vec![entry("All"), entry("Teleport")],
        }];
        let mut rights = Rights::default();
        assert!(rights.set(&account).is_err());
        let peer = "10.1.1.1".parse().unwrap();
        assert!(
            !rights
                .get("u")
                .unwrap()
                .may(Action::Pub, ResourceKind::Topic, Some("T"), peer)
        );
    }
}
