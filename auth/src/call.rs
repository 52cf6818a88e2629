//! Calls of gRPC clients, which are signed otherwise than frames: the header `authorization` names the user and has the HMAC-SHA1 of the header
//! `x-mq-date-time`, in hexadecimal digits. Nothing else of the call is signed, so whoever can read a connection can speak in its user's name: that is
//! what TLS is for.
//!
//! ```text
//! MQv2-HMAC-SHA1 Credential=NAME/..., SignedHeaders=x-mq-date-time, Signature=0123...
//! ```

use crate::authorization::Need;
use crate::guard::{Guard, Refusal};
use crate::principal::{Identity, Peer, Principal};
use crate::rights::Rights;
use std::net::IpAddr;

/// Who sent a call, as its headers say.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The header `authorization`.
    pub authorization: Option<&'a str>,
    /// The header `x-mq-date-time`.
    pub date_time: Option<&'a str>,
    /// Where it comes from.
    pub peer: IpAddr,
}

impl<'a> Caller<'a> {
    /// The name that the call is signed with.
    #[must_use]
    pub fn username(&self) -> Option<&'a str> {
        let credential = self.part("Credential")?;
        let name = credential.split('/').next()?;
        (!name.is_empty()).then_some(name)
    }

    fn part(&self, name: &str) -> Option<&'a str> {
        let (_algorithm, parts) = self.authorization?.split_once(' ')?;
        let mut parts = parts.split(',').filter_map(|part| part.trim().split_once('='));
        parts.find(|(known, _value)| *known == name).map(|(_name, value)| value)
    }
}

impl Guard {
    /// Decides about a call that needs all of `needs`.
    ///
    /// # Errors
    /// When it is not to be served.
    pub fn admit_call(&self, rights: &Rights, caller: Caller<'_>, needs: &[Need<'_>]) -> Result<Principal, Refusal> {
        let peer = Peer::from(caller.peer);
        let identity = if !self.authentication || peer.is_in(&rights.trusted) {
            Identity::Trusted
        } else {
            identify(rights, caller)?
        };
        let principal = Principal {
            identity,
            peer,
            waived: false,
        };
        self.require(rights, &principal, needs)?;
        Ok(principal)
    }
}

fn identify(rights: &Rights, caller: Caller<'_>) -> Result<Identity, Refusal> {
    let name = caller.username().ok_or(Refusal::Unsigned)?;
    if let Some(listed) = rights.listed(name, caller.peer.into()) {
        return Ok(listed);
    }
    let (Some(signature), Some(date_time)) = (caller.part("Signature"), caller.date_time) else {
        return Err(Refusal::Unsigned);
    };
    rights.identify(name, |key| key.is_hexadecimal(signature, date_time.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Account, Credentials};
    use protocol::access::Action;
    use protocol::body::access::{PolicyEntryInfo, PolicyInfo, UserInfo};

    const TIME: &str = "20261221T035300Z";
    /// What the client for Java makes of that time and the password "secret1".
    const SIGNED: &str = "MQv2-HMAC-SHA1 Credential=user//, SignedHeaders=x-mq-date-time, Signature=";

    fn rights() -> Rights {
        let info = UserInfo {
            password: Some("secret1".to_owned()),
            ..UserInfo::default()
        };
        let mut account = Account::create("user", &info).unwrap();
        let entry = PolicyEntryInfo {
            resource: Some("Topic:mine".to_owned()),
            actions: vec!["Pub".to_owned()],
            source_ips: None,
            decision: Some("Allow".to_owned()),
        };
        let policy = PolicyInfo {
            policy_type: None,
            entries: vec![entry],
        };
        account.set_rules(&[policy]).unwrap();
        let mut rights = Rights::default();
        rights.set(&account).unwrap();
        rights.set(&Credentials::new("root", "secret0").operator()).unwrap();
        rights
    }

    fn decide(authorization: Option<&str>, needs: &[Need<'_>]) -> Result<Option<String>, Refusal> {
        let guard = Guard {
            authentication: true,
            authorization: true,
            ..Guard::default()
        };
        let caller = Caller {
            authorization,
            date_time: Some(TIME),
            peer: "10.0.0.1".parse().unwrap(),
        };
        let rights = rights();
        let admitted = guard.admit_call(&rights, caller, needs)?;
        Ok(admitted.user().map(str::to_owned))
    }

    #[test]
    fn who_signed_the_time_gets_what_it_may() {
        let signature = "69825002A3A84D2D0CBDAD276A176496521D7AAC";
        let signed = format!("{SIGNED}{signature}");
        let mine = [Need::Topic(Action::Pub, "mine")];
        assert_eq!(decide(Some(&signed), &mine), Ok(Some("user".to_owned())));
        let lower = format!("{SIGNED}{}", signature.to_lowercase());
        assert_eq!(decide(Some(&lower), &mine), Ok(Some("user".to_owned())));
        for other in [Need::Topic(Action::Sub, "mine"), Need::Group(Action::Sub, "mine")] {
            let refused = decide(Some(&signed), &[mine[0], other]);
            assert!(matches!(refused, Err(Refusal::Right { .. })), "{other:?}");
        }
    }

    #[test]
    fn everybody_else_is_refused() {
        assert_eq!(decide(None, &[]), Err(Refusal::Unsigned));
        for text in ["", "x", "MQv2-HMAC-SHA1 Credential=", "MQv2-HMAC-SHA1 Credential=user"] {
            assert_eq!(decide(Some(text), &[]), Err(Refusal::Unsigned), "{text:?}");
        }
        for signature in ["", "0", "00", "é", &"0".repeat(40), &"0".repeat(400)] {
            let refused = decide(Some(&format!("{SIGNED}{signature}")), &[]);
            assert!(matches!(refused, Err(Refusal::Signature { .. })), "{signature:?}");
        }
        let stranger = format!("{SIGNED}{}", "0".repeat(40)).replace("user", "nobody");
        assert!(matches!(decide(Some(&stranger), &[]), Err(Refusal::Signature { .. })));
    }
}
