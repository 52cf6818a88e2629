//! Coverage marks: named code locations that a simulation is expected to reach.
//!
//! [`crate::sim::Report::missing`] lists the marks that a run never reached, and so did not test. Without the feature
//! `sim`, a mark generates no code.

/// Records that this location was reached: `runtime::mark!("segment rolled")`.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        $crate::mark::hit($name)
    };
}

/// Counts one hit of the mark `name` in the current simulation. Does nothing outside a simulation.
#[inline]
#[cfg_attr(
    not(feature = "sim"),
    expect(unused_variables, reason = "only the simulator counts marks")
)]
pub fn hit(name: &'static str) {
    #[cfg(feature = "sim")]
    if let Some(here) = crate::world::simulated() {
        here.world.count_mark(name);
    }
}
