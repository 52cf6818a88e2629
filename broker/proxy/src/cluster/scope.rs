//! The clusters whose brokers may serve a call.
//!
//! The proxy signs its requests with the servers' account, which all clusters on the same name servers accept. It must
//! therefore send a client's request only to a cluster that has authorized the client.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use crate::cluster::topic_route::{Member, TopicRoute};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The proxy does not authenticate.
    All,
    Only(Box<[Arc<str>]>),
}

impl Scope {
    pub(crate) fn none() -> Scope {
        Scope::Only(Box::default())
    }

    pub(crate) fn allows(&self, cluster: &str) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(clusters) => clusters.iter().any(|allowed| **allowed == *cluster),
        }
    }

    pub(crate) fn check(&self, cluster: &str) -> Outcome<()> {
        if self.allows(cluster) {
            return Ok(());
        }
        let text = format!("the user has no permission for this request in cluster {cluster}");
        Err(Refusal::new(Code::Unauthorized, text))
    }

    /// Checks that no cluster of an earlier scope has been lost.
    pub(crate) fn check_covers(&self, earlier: &Scope) -> Outcome<()> {
        match earlier {
            Scope::All => Ok(()),
            Scope::Only(clusters) => clusters.iter().try_for_each(|cluster| self.check(cluster)),
        }
    }

    pub(crate) fn extend(&mut self, other: &Scope) {
        let (Scope::Only(clusters), Scope::Only(others)) = (&mut *self, other) else {
            *self = Scope::All;
            return;
        };
        for other in others {
            if !clusters.contains(other) {
                *clusters = clusters.iter().chain([other]).cloned().collect();
            }
        }
    }

    /// Removes the replica groups of other clusters from a route.
    pub(crate) fn restrict(&self, route: Arc<TopicRoute>) -> Outcome<Arc<TopicRoute>> {
        let Err(refusal) = route.members.iter().try_for_each(|member| self.check(&member.cluster)) else {
            return Ok(route);
        };
        let allowed = route.members.iter().filter(|member| self.allows(&member.cluster));
        let allowed: Vec<Member> = allowed.cloned().collect();
        if allowed.is_empty() {
            return Err(refusal);
        }
        Ok(Arc::new(TopicRoute::new(allowed, route.order_conf.clone())))
    }
}
