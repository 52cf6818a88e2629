//! Coverage marks: named code locations that a simulation is expected to reach.
//!
//! [`crate::sim::Report::missing`] lists the marks that a run never reached, and so did not test. In a real process, a
//! mark costs one read of a thread-local flag.

/// Records that this location was reached: `runtime::mark!("segment rolled")`.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        $crate::mark::hit($name)
    };
}

/// Counts one hit of the mark `name` in the current simulation. Does nothing outside a simulation.
#[inline]
pub fn hit(name: &'static str) {
    if let Some(here) = crate::world::simulated() {
        here.world.count_mark(name);
    }
}
