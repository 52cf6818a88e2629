//! The life cycle of a replica. Core 0 decides each transition, and every core makes it.

/// What a core does with its logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Replicates the master, if there is one.
    Slave,
    /// A slave whose identity another incarnation holds. It neither replicates nor registers with name servers.
    Fenced,
    /// Fetches the tails that it may have lost from other replicas, in order to become master. It serves reads only.
    Recovering,
    /// Has stopped replicating, and makes its shards writable.
    Promoting,
    Master,
    /// A master that holds requests until its successor is elected.
    HandingOver,
    /// A slave whose successor the name servers may not know yet.
    HandedOver,
    /// Lost its identity while it was master or about to be. Only a restart ends this phase.
    Evicted {
        is_master: bool,
    },
}

impl Phase {
    /// Returns the phase after a transition to `next`.
    ///
    /// # Panics
    /// The life cycle has no such transition.
    pub(crate) fn then(self, next: Phase) -> Phase {
        use Phase::{Evicted, Fenced, HandedOver, HandingOver, Master, Promoting, Recovering, Slave};
        match (self, next) {
            (Evicted { .. }, Slave) | (Recovering | Master | HandingOver | Evicted { .. }, Fenced) => Evicted {
                is_master: self.is_master(),
            },
            // A handover or a promotion can still be running when the eviction arrives.
            (Evicted { .. }, _) => Evicted {
                is_master: next.is_master(),
            },
            (Slave | HandedOver, Fenced | Recovering | Promoting)
            | (Fenced | HandedOver, Slave)
            | (Recovering, Promoting)
            | (Promoting | HandingOver, Master)
            | (Master, Recovering | HandingOver)
            | (HandingOver, HandedOver) => next,
            _ => panic!("a replica cannot go from {self:?} to {next:?}"),
        }
    }

    #[inline]
    pub(crate) fn is_master(self) -> bool {
        matches!(
            self,
            Phase::Master | Phase::HandingOver | Phase::Evicted { is_master: true }
        )
    }

    /// Whether the tasks that replicate the master keep running.
    #[must_use]
    pub fn follows(self) -> bool {
        matches!(self, Phase::Slave | Phase::Fenced | Phase::HandedOver)
    }

    /// Whether the broker may update its routes. It must replace neither the holder of its identity, nor itself as
    /// master before its successor does.
    #[must_use]
    pub fn registers(self) -> bool {
        matches!(
            self,
            Phase::Slave | Phase::Recovering | Phase::Promoting | Phase::Master
        )
    }
}
