//! Hash maps seeded from [`crate::rng`].
//!
//! Peers choose the keys, so the seed must be random in production. In a simulation it derives from the run's seed, so
//! that iteration order is reproducible.

use foldhash::quality::SeedableRandomState;
use std::hash::BuildHasher;

/// A hash map; create it with [`hash_map`].
pub type HashMap<K, V> = hashbrown::HashMap<K, V, SeededState>;
/// A hash set; create it with [`hash_set`].
pub type HashSet<K> = hashbrown::HashSet<K, SeededState>;

/// Hash state seeded once per map from [`crate::rng`].
#[derive(Clone, Debug)]
pub struct SeededState(SeedableRandomState);

impl Default for SeededState {
    fn default() -> Self {
        SeededState(SeedableRandomState::with_seed(
            crate::rng::random_u64(),
            foldhash::SharedSeed::global_fixed(),
        ))
    }
}

impl BuildHasher for SeededState {
    type Hasher = <SeedableRandomState as BuildHasher>::Hasher;

    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}

/// An empty map.
#[must_use]
pub fn hash_map<K, V>() -> HashMap<K, V> {
    HashMap::with_hasher(SeededState::default())
}

/// An empty set.
#[must_use]
pub fn hash_set<K>() -> HashSet<K> {
    HashSet::with_hasher(SeededState::default())
}
