//! Authorization: whether a principal may act on a resource. Every decision uses the current accounts, so a deleted
//! user loses its held requests and registrations too.

use crate::account::ResourceKind;
use crate::acl_table::{AclTable, CompiledAccount};
use crate::guard::{Guard, Refusal};
use crate::principal::{Identity, Principal};
use protocol::access::{Access, Action};
use protocol::model::names;
use protocol::{broadcast_member, lite_topic};
use std::borrow::Cow;
use std::net::IpAddr;
use std::ops::Deref;

/// An action on a topic or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    Topic(Action, &'a str),
    Group(Action, &'a str),
}

/// Access to the resources referenced by a decoded request.
pub trait Resources {
    /// The value of a header field, by its name on the wire.
    fn field(&self, _name: &str) -> Option<Cow<'_, str>> {
        None
    }

    /// The permissions needed to apply `action` to the resources in the body. `None` if the request has no such body.
    fn in_body(&self, _action: Action) -> Option<Vec<Need<'_>>> {
        None
    }
}

/// Implementation for requests that reference no resource.
impl Resources for () {}

/// Proof that a client may read or write the messages of a topic. Only [`Guard`] can create one.
///
/// ```compile_fail
/// let forged = auth::Permit("payroll");
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Permit<T>(T);

impl<T: Deref<Target = str>> Permit<T> {
    pub fn topic(&self) -> &str {
        &self.0
    }

    /// Returns a copy of this permit that owns its topic name.
    pub fn owned(&self) -> Permit<std::sync::Arc<str>> {
        Permit(self.topic().into())
    }

    /// Returns a permit that holds the already allocated `name`. `None` if `name` is neither this permit's topic nor
    /// one of its lite topics.
    pub fn with_name<U: Deref<Target = str>>(&self, name: U) -> Option<Permit<U>> {
        (*name == *self.0 || parent_of(&name) == self.topic()).then_some(Permit(name))
    }
}

impl<T> Deref for Permit<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl Guard {
    /// Checks the permission that the request table requires for a request.
    ///
    /// # Errors
    /// The principal lacks the permission, or the request does not specify the resource.
    pub fn authorize(
        &self,
        acl_table: &AclTable,
        principal: &Principal,
        access: Access,
        resources: &dyn Resources,
    ) -> Result<(), Refusal> {
        if access == Access::Open {
            return Ok(());
        }
        let Some(rules) = self.rules_of(acl_table, principal)? else {
            return Ok(());
        };
        let field = |name: &str| {
            let value = resources.field(name).filter(|value| !value.trim().is_empty());
            value.ok_or_else(|| Refusal::Malformed(format!("the field {name} is missing")))
        };
        match access {
            Access::Open => Ok(()),
            // ACL 1.0 has no Get, and producers query offsets and statistics.
            Access::Topic(Action::Get | Action::SubOrGet, topic) if self.is_plain => {
                rules.topic(Action::Use, &field(topic)?)
            }
            Access::Topic(action, topic) => rules.topic(action, &field(topic)?),
            Access::Group(action, group) => rules.group(action, &field(group)?),
            Access::GroupIfNamed(action, group) => field(group).map_or(Ok(()), |group| rules.group(action, &group)),
            Access::TopicAndGroup(action, topic, group) => {
                rules.topic(action, &field(topic)?)?;
                rules.group(action, &field(group)?)
            }
            Access::InBody(action) => {
                let needs = resources.in_body(action);
                rules.all(&needs.ok_or_else(|| Refusal::Malformed("its body names no topic or group".to_owned()))?)
            }
            Access::Topics(action) => rules.check(action, ResourceKind::Topic, None),
            Access::Groups(action) => rules.check(action, ResourceKind::Group, None),
            Access::Cluster(action) => rules.check(action, ResourceKind::Cluster, Some(&self.cluster)),
        }
    }

    /// Checks permissions on resources that a request accesses indirectly.
    ///
    /// # Errors
    /// The principal lacks one of the permissions.
    pub fn require(&self, acl_table: &AclTable, principal: &Principal, needs: &[Need<'_>]) -> Result<(), Refusal> {
        self.rules_of(acl_table, principal)?
            .map_or(Ok(()), |rules| rules.all(needs))
    }

    /// Permits access to the messages of a topic.
    ///
    /// # Errors
    /// The principal lacks the permission.
    pub fn permit<T: Deref<Target = str>>(
        &self,
        acl_table: &AclTable,
        principal: &Principal,
        action: Action,
        topic: T,
    ) -> Result<Permit<T>, Refusal> {
        if let Some(rules) = self.rules_of(acl_table, principal)? {
            rules.topic(action, &topic)?;
            // These topics accept no sends at all; the broker rejects them with a more specific error.
            let is_futile = action == Action::Pub && names::NOT_SENDABLE_TOPICS.contains(&&*topic);
            if holds_other_topics(&topic) && !is_futile && !rules.user.has_rule_for(&topic) {
                return Err(rules.refusal(action, ResourceKind::Topic, &format!("{} (by its full name)", &*topic)));
            }
        }
        Ok(Permit(topic))
    }

    /// Returns a permit to store a reply message. As in RocketMQ, this requires no permission, so it is restricted to
    /// reply topics.
    ///
    /// # Errors
    /// The topic is not a reply topic.
    pub fn permit_reply<'t>(
        &self,
        acl_table: &AclTable,
        principal: &Principal,
        topic: &'t str,
    ) -> Result<Permit<&'t str>, Refusal> {
        let is_reply_topic = topic
            .strip_prefix(self.cluster.as_str())
            .and_then(|rest| rest.strip_prefix('_'))
            == Some(names::REPLY_TOPIC_POSTFIX);
        match self.rules_of(acl_table, principal)? {
            Some(_rules) if !is_reply_topic => Err(Refusal::Malformed(format!(
                "a reply must be sent to {}_{}",
                self.cluster,
                names::REPLY_TOPIC_POSTFIX
            ))),
            _ => Ok(Permit(topic)),
        }
    }

    /// Checks that a reply may be pushed to a client of `recipient`. The sender must be allowed to consume a topic to
    /// which the recipient may send requests.
    ///
    /// # Errors
    /// There is no such topic.
    pub fn check_reply(
        &self,
        acl_table: &AclTable,
        (sender, recipient): (&Principal, &Principal),
        reply_topic: &str,
    ) -> Result<(), Refusal> {
        let Some(sending) = self.rules_of(acl_table, sender)? else {
            return Ok(());
        };
        if sender.user() == recipient.user() {
            return Ok(());
        }
        // A recipient without rules shares a topic with everyone, so that would prove nothing.
        let Some(receiving) = self.rules_of(acl_table, recipient)? else {
            return sending.topic(Action::Pub, reply_topic);
        };
        let mut candidates = sending.user.topic_names().chain(receiving.user.topic_names());
        if candidates.any(|topic| sending.may(Action::Sub, topic) && receiving.may(Action::Pub, topic)) {
            return Ok(());
        }
        Err(sending.refusal(Action::Sub, ResourceKind::Topic, "(any that the recipient sends to)"))
    }

    /// Whether the principal may manage super users and read passwords.
    #[must_use]
    pub fn is_operator(&self, acl_table: &AclTable, principal: &Principal) -> bool {
        match &principal.identity {
            Identity::Anonymous => false,
            Identity::Trusted | Identity::Server => true,
            Identity::User(name, key) => acl_table.holder_of(name, *key).is_some_and(|known| known.is_super),
        }
    }

    /// Returns the rules that apply to the principal, or `None` if its access is unrestricted.
    fn rules_of<'r>(&self, acl_table: &'r AclTable, principal: &Principal) -> Result<Option<Rules<'r>>, Refusal> {
        let needs_permission = self.authorizes(principal.peer) && !principal.waived;
        let user = match &principal.identity {
            Identity::Anonymous if needs_permission => return Err(Refusal::Unsigned),
            Identity::Anonymous | Identity::Trusted | Identity::Server => return Ok(None),
            Identity::User(name, key) => acl_table
                .holder_of(name, *key)
                .ok_or_else(|| Refusal::wrong_signature(name))?,
        };
        let address = principal.peer.address;
        let is_exempt = !needs_permission || user.is_super || principal.peer.is_in(&user.trusted);
        Ok((!is_exempt).then_some(Rules { user, address }))
    }
}

/// A user's ACL rules, together with the source address to evaluate them for.
struct Rules<'r> {
    user: &'r CompiledAccount,
    address: IpAddr,
}

impl Rules<'_> {
    fn all(&self, needs: &[Need<'_>]) -> Result<(), Refusal> {
        needs.iter().try_for_each(|need| match *need {
            Need::Topic(action, topic) => self.topic(action, topic),
            Need::Group(action, group) => self.group(action, group),
        })
    }

    fn topic(&self, action: Action, topic: &str) -> Result<(), Refusal> {
        let Some((group, origin)) = names::split_retry_topic(topic) else {
            return self.check(action, ResourceKind::Topic, Some(parent_of(topic)));
        };
        // Consumers send there what they failed to consume.
        let action = if action == Action::Pub { Action::Sub } else { action };
        self.check(action, ResourceKind::Group, Some(group))?;
        match origin {
            // Pops deliver the messages of `%RETRY%group+topic` as those of the topic.
            Some(origin) if action != Action::Create => {
                self.check(action, ResourceKind::Topic, Some(parent_of(origin)))
            }
            _ => Ok(()),
        }
    }

    fn group(&self, action: Action, group: &str) -> Result<(), Refusal> {
        let group = broadcast_member::owner_of(group.trim_prefix(names::RETRY_PREFIX));
        self.check(action, ResourceKind::Group, Some(group))
    }

    fn may(&self, action: Action, topic: &str) -> bool {
        self.user.may(action, ResourceKind::Topic, Some(topic), self.address)
    }

    fn check(&self, action: Action, kind: ResourceKind, name: Option<&str>) -> Result<(), Refusal> {
        if self.user.may(action, kind, name, self.address) {
            return Ok(());
        }
        Err(self.refusal(action, kind, name.unwrap_or("*")))
    }

    fn refusal(&self, action: Action, kind: ResourceKind, name: &str) -> Refusal {
        let name: String = name.chars().filter(|c| !c.is_control()).take(300).collect();
        Refusal::NoPermission {
            user: self.user.name.to_string(),
            resource: format!("{kind:?}:{name}"),
            action: action.name(),
            peer: self.address,
        }
    }
}

/// Returns the parent topic of a lite topic. Any other topic is returned unchanged.
fn parent_of(topic: &str) -> &str {
    lite_topic::of_light_queue(topic).map_or(topic, |(parent, _lite_topic)| parent)
}

/// Whether this is a system topic that stores pending messages of all topics. Wildcards must not match these topics,
/// because that would bypass every Deny rule.
fn holds_other_topics(topic: &str) -> bool {
    names::NOT_SENDABLE_TOPICS.contains(&topic)
        || topic.starts_with(names::SYSTEM_TOPIC_PREFIX) && !topic.starts_with("rmq_sys_TRACE_DATA_")
}
