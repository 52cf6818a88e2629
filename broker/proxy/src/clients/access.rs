//! Access control: the permissions that each call requires, checked by the clusters that have its topics.
//!
//! Users are fetched from the brokers: see [`remoting::access::UserCache`].

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{self, Code, PubSub, Resource};
use crate::clients::caller::Caller;
use crate::cluster::brokers::Brokers;
use crate::cluster::scope::Scope;
use crate::cluster::topic_route::Clusters;
use auth::{AclTable, Guard, Need};
use protocol::access::Action;
use protocol::model::check_new_topic;
use remoting::access::{Denied, Refusals, UserCache};
use runtime::sync::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

const LOOKUPS_AT_ONCE: usize = 64;

/// Lists the topic and group permissions required by a request.
pub(crate) trait Needs {
    /// Returns the required permissions. A missing topic or group adds no entry; the handler later rejects such a
    /// request with a specific error.
    fn needs(&self) -> Vec<Need<'_>>;
}

impl Needs for Need<'_> {
    fn needs(&self) -> Vec<Need<'_>> {
        vec![*self]
    }
}

/// Authenticates and authorizes gRPC calls.
pub(crate) struct Access {
    guard: Guard,
    users: UserCache,
    refusals: Refusals,
}

impl Access {
    pub(crate) fn new(guard: Guard) -> Access {
        Access {
            guard,
            users: UserCache::default(),
            refusals: Refusals::default(),
        }
    }

    /// Checks the caller's signature in one of `clusters`, or in any cluster if that list is empty.
    #[runtime::boxed(?Send)]
    pub(crate) async fn authenticate(&self, brokers: &Brokers, caller: &Caller, clusters: &[Arc<str>]) -> Outcome<()> {
        let mut decided = self.decide(brokers, caller, clusters.first(), &[]).await;
        for cluster in clusters.iter().skip(1) {
            if decided.is_err() {
                decided = self.decide(brokers, caller, Some(cluster), &[]).await;
            }
        }
        decided.map(drop).map_err(|denied| self.refusal(caller, &denied))
    }

    /// Checks the caller's signature and permissions. Each topic must be allowed by a cluster that has it. Returns the
    /// clusters that have allowed one.
    #[runtime::boxed(?Send)]
    pub(crate) async fn admit(&self, brokers: &Brokers, caller: &Caller, request: &dyn Needs) -> Outcome<Scope> {
        let mut allowed = Vec::new();
        for (clusters, needs) in by_clusters(brokers, request.needs()).await {
            let (before, mut refusal) = (allowed.len(), None);
            for cluster in clusters.iter().map(Some).chain(clusters.is_empty().then_some(None)) {
                match self.decide(brokers, caller, cluster, &needs).await {
                    Ok(cluster) => allowed.push(cluster),
                    Err(denied @ Denied::Refused(_)) => refusal = Some(denied),
                    // Omitting the cluster would move message groups to other queues.
                    Err(unknown) => return Err(self.refusal(caller, &unknown)),
                }
            }
            if let Some(denied) = refusal.filter(|_denied| allowed.len() == before) {
                return Err(self.refusal(caller, &denied));
            }
        }
        Ok(Scope::Only(allowed.into()))
    }

    /// Returns the cluster that allows `needs`: the given one, or else any.
    async fn decide(
        &self,
        brokers: &Brokers,
        caller: &Caller,
        cluster: Option<&Arc<str>>,
        needs: &[Need<'_>],
    ) -> Result<Arc<str>, Denied> {
        let caller = caller.signed();
        let username = caller.username().ok_or(auth::Refusal::Unsigned)?;
        let decide = |table: &AclTable, cluster: &Arc<str>| {
            self.guard
                .admit_call(table, caller, needs)
                .map(|_principal| Arc::clone(cluster))
        };
        match cluster {
            Some(cluster) => {
                self.users
                    .decide_in(brokers, cluster, username, |table| decide(table, cluster))
                    .await
            }
            None => self.users.decide_in_any(brokers, username, decide).await,
        }
    }

    fn refusal(&self, caller: &Caller, denied: &Denied) -> Refusal {
        match denied {
            Denied::Refused(refusal) => {
                self.refusals.note(refusal, "gRPC", caller.peer.ip());
                // RocketMQ's proxy has one code for failed authentication and authorization.
                Refusal::new(Code::Unauthorized, refusal.to_string())
            }
            Denied::Unavailable(_) => Refusal::internal(denied),
        }
    }
}

/// Sorts the needs for topics by the clusters that have them, and adds the other needs to each list. Without a route,
/// there are no clusters: any may decide, and the resulting scope then excludes the brokers of the others.
async fn by_clusters<'n>(brokers: &Brokers, needs: Vec<Need<'n>>) -> BTreeMap<Clusters, Vec<Need<'n>>> {
    let (topics, others): (Vec<_>, Vec<_>) = needs.into_iter().partition(|need| matches!(need, Need::Topic(..)));
    let route_of = async |need: &Need<'_>| match need {
        Need::Topic(_action, topic) if check_new_topic(topic).is_ok() => brokers.cluster().route(topic).await.ok(),
        _ => None,
    };
    let mut sorted: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topics in topics.chunks(LOOKUPS_AT_ONCE) {
        for (need, route) in topics.iter().zip(join_all(topics.iter().map(route_of)).await) {
            let clusters = route.map(|route| Arc::clone(&route.clusters));
            sorted.entry(clusters.unwrap_or_default()).or_default().push(*need);
        }
    }
    if sorted.is_empty() {
        sorted.insert(Clusters::default(), Vec::new());
    }
    sorted.values_mut().for_each(|needs| needs.extend(&others));
    sorted
}

fn topic(action: Action, resource: Option<&Resource>) -> Option<Need<'_>> {
    resource.map(|resource| Need::Topic(action, &resource.name))
}

fn group(resource: Option<&Resource>) -> Option<Need<'_>> {
    resource.map(|resource| Need::Group(Action::Sub, &resource.name))
}

fn topic_of(queue: Option<&wire::MessageQueue>) -> Option<&Resource> {
    queue?.topic.as_ref()
}

/// Implements [`Needs`] from a table of request types and their required permissions.
macro_rules! needs {
    ($($request:ident($it:ident): $($need:expr),*;)*) => { $(
        impl Needs for wire::$request {
            fn needs(&self) -> Vec<Need<'_>> {
                let $it = self;
                [$($need),*].into_iter().flatten().collect()
            }
        }
    )* };
}

needs! {
    QueryRouteRequest(it): topic(Action::Use, it.topic.as_ref());
    QueryAssignmentRequest(it): topic(Action::Sub, it.topic.as_ref()), group(it.group.as_ref());
    HeartbeatRequest(it): group(it.group.as_ref().filter(|group| !group.name.is_empty()));
    NotifyClientTerminationRequest(it): group(it.group.as_ref().filter(|group| !group.name.is_empty()));
    EndTransactionRequest(it): topic(Action::Pub, it.topic.as_ref());
    SyncLiteSubscriptionRequest(it): topic(Action::Sub, it.topic.as_ref()), group(it.group.as_ref());
    RecallMessageRequest(it): topic(Action::Pub, it.topic.as_ref());
    ReceiveMessageRequest(it): topic(Action::Sub, topic_of(it.message_queue.as_ref())), group(it.group.as_ref());
    AckMessageRequest(it): topic(Action::Sub, it.topic.as_ref()), group(it.group.as_ref());
    ChangeInvisibleDurationRequest(it): topic(Action::Sub, it.topic.as_ref()), group(it.group.as_ref());
    ForwardMessageToDeadLetterQueueRequest(it): topic(Action::Sub, it.topic.as_ref()), group(it.group.as_ref());
    PullMessageRequest(it): topic(Action::Sub, topic_of(it.message_queue.as_ref())), group(it.group.as_ref());
    UpdateOffsetRequest(it): topic(Action::Sub, topic_of(it.message_queue.as_ref())), group(it.group.as_ref());
    GetOffsetRequest(it): topic(Action::SubOrGet, topic_of(it.message_queue.as_ref())), group(it.group.as_ref());
    QueryOffsetRequest(it): topic(Action::SubOrGet, topic_of(it.message_queue.as_ref()));
}

impl Needs for wire::SendMessageRequest {
    /// All messages of a call must have the same topic, which the send handler verifies.
    fn needs(&self) -> Vec<Need<'_>> {
        let first = self.messages.first().and_then(|message| message.topic.as_ref());
        topic(Action::Pub, first).into_iter().collect()
    }
}

impl Needs for wire::Settings {
    fn needs(&self) -> Vec<Need<'_>> {
        match &self.pub_sub {
            Some(PubSub::Publishing(publishing)) => {
                let topics = publishing.topics.iter();
                topics.filter_map(|name| topic(Action::Pub, Some(name))).collect()
            }
            Some(PubSub::Subscription(subscription)) => {
                let topics = subscription.subscriptions.iter();
                topics
                    .filter_map(|entry| topic(Action::Sub, entry.topic.as_ref()))
                    .chain(group(subscription.group.as_ref()))
                    .collect()
            }
            None => Vec::new(),
        }
    }
}
