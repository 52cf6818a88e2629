//! The invariants of state machines. Each states its own in one function, `invariants`, as a list of [`require`] calls.
//!
//! A broken invariant fails a simulation at once. A server that checks one refuses the step instead of stopping,
//! because the state may come from a peer or a disk.

/// An invariant that does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("broken invariant: {0}")]
pub struct Broken(pub &'static str);

/// # Errors
/// The invariant does not hold.
#[inline]
pub fn require(invariant: &'static str, holds: bool) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken(invariant)) }
}

/// Checks the invariants before an irreversible step, in every build.
///
/// # Errors
/// One is broken, and the step must not be taken.
#[track_caller]
pub fn check(invariants: Result<(), Broken>) -> Result<(), Broken> {
    check_in_simulation(|| invariants);
    invariants
}

/// Checks the invariants after a transition. Without the feature `sim`, this generates no code.
///
/// # Panics
/// One is broken.
#[inline]
#[track_caller]
pub fn check_in_simulation(invariants: impl FnOnce() -> Result<(), Broken>) {
    if crate::world::is_simulated()
        && let Err(broken) = invariants()
    {
        panic!("{broken}");
    }
}
