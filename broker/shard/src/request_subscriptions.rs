//! The subscriptions that pulls and pops carry, kept for subscriptionExpiredTimeout.
//!
//! Consumers behind a proxy and plain pull consumers register no subscription by heartbeat, so this is the only source
//! for admin queries and lag metrics. Delivery never uses it. Each core records the requests that it serves.

use crate::context::{Context, PerCore};
use crate::subscription_table::Entry;
use protocol::body::subscription::{self, SubscriptionData};
use protocol::model::names::LMQ_PREFIX;
use runtime::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Context {
    /// Records the valid subscription of an authorized request.
    pub fn note_subscription(&self, group: &str, topic: &str, expression_type: &str, expression: &str) {
        let (is_sql, now) = (!subscription::is_tag_type(expression_type), Instant::now());
        let mut table = self.request_subscriptions.borrow_mut();
        if topic.starts_with(LMQ_PREFIX) || table.renew(group, topic, (is_sql, expression), now) {
            return;
        }
        let entry = Entry {
            is_sql,
            expression: expression.to_owned(),
            seen: now,
        };
        table.insert(group, topic, entry, self.settings().subscription_expiry());
    }

    pub fn forget_expired_subscriptions(&self) {
        let expiry = self.settings().subscription_expiry();
        self.request_subscriptions
            .borrow_mut()
            .remove_expired(Instant::now(), expiry);
    }

    /// The subscription in a group's latest pull or pop of a topic, unless it has expired.
    pub async fn request_subscription(&self, group: &str, topic: &str) -> Option<SubscriptionData> {
        let pair = (group.to_owned(), topic.to_owned());
        self.request_subscriptions(Arc::new([pair])).await.remove(&0)
    }

    /// Like [`Context::request_subscription`] for several pairs of group and topic. Returns the subscriptions by the
    /// index of their pair.
    pub async fn request_subscriptions(&self, pairs: Arc<[(String, String)]>) -> BTreeMap<usize, SubscriptionData> {
        let of_cores = self.call_all(move |context| {
            let (table, expiry) = (
                context.request_subscriptions.borrow(),
                context.settings().subscription_expiry(),
            );
            let found = pairs.iter().enumerate().filter_map(|(index, (group, topic))| {
                let entry = table.groups.get(group)?.get(topic)?;
                let entry = Some(entry).filter(|entry| entry.seen.elapsed() <= expiry)?;
                Some((entry.seen, index, entry.to_data(topic)?))
            });
            std::future::ready(found.collect::<Vec<_>>())
        });
        let mut all = of_cores.await.concat();
        all.sort_by_key(|(seen, _index, _data)| *seen);
        let mut latest = BTreeMap::new();
        latest.extend(all.into_iter().map(|(_seen, index, data)| (index, data)));
        latest
    }
}
