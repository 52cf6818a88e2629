//! Spreads a client's lookups by key over the brokers of a topic.
//!
//! A client sends the same request once for each broker in the route, without naming the broker, and joins the results.
//! All those addresses are the proxy's, so the proxy passes each copy to the next broker.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Maximum in-progress key queries per client.
const LOOKUPS_MAX: usize = 256;

/// The hash of each in-progress key query and the number of times it has been received. Clients send the same query
/// once per broker.
#[derive(Debug, Default)]
pub(super) struct KeyLookups(VecDeque<(u64, usize)>);

impl KeyLookups {
    /// Returns the index of the next broker to forward `query` to.
    pub(super) fn next(&mut self, query: &str, brokers: usize) -> usize {
        let mut hasher = DefaultHasher::new();
        query.hash(&mut hasher);
        let hash = hasher.finish();
        let found = self.0.iter().position(|(known, _copies)| *known == hash);
        let copies = found
            .and_then(|place| self.0.remove(place))
            .map_or(0, |(_hash, copies)| copies);
        if copies + 1 < brokers {
            self.0.truncate(LOOKUPS_MAX - 1);
            self.0.push_front((hash, copies + 1));
        }
        copies % brokers.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_lookups_each_reach_every_broker_once() {
        let mut lookups = KeyLookups::default();
        let places = ["x", "y", "x", "x", "y", "y"].map(|query| lookups.next(query, 3));
        assert_eq!(places, [0, 0, 1, 2, 1, 2]);
        assert!(lookups.0.is_empty());
    }
}
