//! The limits on the number of objects in a broker.
//!
//! A limit rejects only the request that would add objects beyond it. Recovery, replication and imports are never
//! checked, so a store that is over a limit still opens and serves.

use crate::error::Error;

/// A kind of object whose number is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// Topics, except the retry and dead letter topics of groups.
    Topics,
    /// The queues of those topics.
    Queues,
    Groups,
    /// LMQs and lite topics that have received a message.
    Lmqs,
    Users,
    /// Per core.
    HeldPulls,
    /// Per core.
    HeldPops,
    /// Per shard.
    InFlightPops,
    /// Per shard.
    OpenTransactions,
    /// Per parent topic.
    LiteSubscriptions,
    /// The items of `VIEW_BROKER_STATS_DATA`.
    StatsItems,
}

/// How much of a limit is used. For a limit per core, shard or parent topic, this describes the fullest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub limit: Limit,
    pub used: usize,
    pub max: usize,
}

impl Usage {
    /// Lowers the limit if memory allows only `room` more objects, so that it is reached when clients are refused.
    #[must_use]
    pub fn with_room(self, room: usize) -> Usage {
        let max = self.max.min(self.used.saturating_add(room));
        Usage { max, ..self }
    }
}

impl Limit {
    #[must_use]
    pub fn usage(self, used: usize, max: usize) -> Usage {
        Usage { limit: self, used, max }
    }

    /// The name in metrics and in the runtime info.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Limit::Topics => "topics",
            Limit::Queues => "queues",
            Limit::Groups => "groups",
            Limit::Lmqs => "lmqs",
            Limit::Users => "users",
            Limit::HeldPulls => "held_pulls",
            Limit::HeldPops => "held_pops",
            Limit::InFlightPops => "in_flight_pops",
            Limit::OpenTransactions => "open_transactions",
            Limit::LiteSubscriptions => "lite_subscriptions",
            Limit::StatsItems => "stats_items",
        }
    }

    /// What an operator can do when the limit is reached.
    #[must_use]
    pub fn fix(self) -> &'static str {
        match self {
            Limit::Topics => "delete unused topics, use another broker, or raise maxTopicCount",
            Limit::Queues => "use fewer queues, delete unused topics, use another broker, or raise maxQueueCount",
            Limit::Groups => "delete unused groups, use another broker, or raise maxSubscriptionGroupCount",
            Limit::Lmqs => "delete unused LMQs, or set enableLmqQuota=true with a higher maxLmqConsumeQueueNum",
            Limit::Users => "delete unused users",
            Limit::HeldPulls => {
                "use fewer queues or consumers, give the broker more memory, or raise maxHeldPullsPerCore"
            }
            Limit::HeldPops => "use fewer consumers, give the broker more memory, or raise maxPopPollingSize",
            Limit::InFlightPops => "make consumers acknowledge their messages, or delete abandoned groups",
            Limit::OpenTransactions => "make producers commit or roll back their transactions",
            Limit::LiteSubscriptions => "unsubscribe from unused lite topics, or raise maxLiteSubscriptionCount",
            Limit::StatsItems => "delete unused topics and groups",
        }
    }

    /// Checks that `added` more objects fit beside the `used` ones.
    ///
    /// # Errors
    /// They would exceed `max`. Adding nothing always succeeds.
    pub fn check(self, used: usize, added: usize, max: usize) -> Result<(), Error> {
        if added == 0 || used.saturating_add(added) <= max {
            return Ok(());
        }
        Err(Error::InvalidParameter(format!(
            "this broker has {used} {}, and {added} more would exceed its limit of {max}; fix: {}",
            self.name(),
            self.fix()
        )))
    }
}
