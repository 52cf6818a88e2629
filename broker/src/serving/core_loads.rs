//! The number of client connections of each core, by which a new connection gets its core.

use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
pub(crate) struct CoreLoads(Mutex<Vec<Option<Load>>>);

/// Cores are compared by these fields, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    connections: usize,
    has_shards: bool,
    /// Includes closed connections, so that cores with equal numbers take turns.
    added: u64,
}

impl CoreLoads {
    pub(crate) fn new(cores: usize) -> CoreLoads {
        CoreLoads(Mutex::new(vec![None; cores]))
    }

    /// A core gets connections only after this call.
    pub(crate) fn open(&self, core: usize, has_shards: bool) {
        self.loads()[core] = Some(Load {
            connections: 0,
            has_shards,
            added: 0,
        });
    }

    /// Counts a connection for `core`, or else for the least loaded core. Returns that core.
    pub(crate) fn add(&self, core: Option<usize>) -> usize {
        let mut loads = self.loads();
        let open = loads.iter_mut().enumerate();
        let open = open.filter_map(|(index, load)| Some((index, load.as_mut()?)));
        let allowed = open.filter(|(index, _load)| core.is_none_or(|core| core == *index));
        let (index, load) = allowed
            .min_by_key(|(_index, load)| **load)
            .expect("the accepting core is open");
        (load.connections, load.added) = (load.connections + 1, load.added + 1);
        index
    }

    pub(crate) fn remove(&self, core: usize) {
        let mut loads = self.loads();
        loads[core]
            .as_mut()
            .expect("only open cores get connections")
            .connections -= 1;
    }

    fn loads(&self) -> MutexGuard<'_, Vec<Option<Load>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_goes_to_the_open_core_with_the_fewest_and_rather_to_one_without_shards() {
        let loads = CoreLoads::new(4);
        loads.open(0, true);
        loads.open(1, false);
        loads.open(3, false);
        assert_eq!([None; 4].map(|any| loads.add(any)), [1, 3, 0, 1]);
        loads.remove(0);
        assert_eq!([Some(1), None, None].map(|core| loads.add(core)), [1, 0, 3]);
    }

    #[test]
    fn cores_with_equal_loads_take_turns() {
        let loads = CoreLoads::new(2);
        (0..2).for_each(|core| loads.open(core, true));
        let short_lived = |()| {
            let core = loads.add(None);
            loads.remove(core);
            core
        };
        assert_eq!([(); 4].map(short_lived), [0, 1, 0, 1]);
    }
}
