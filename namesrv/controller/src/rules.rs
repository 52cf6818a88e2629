//! The state of the replica groups and the rules of their elections. It does no I/O.

pub mod election;
pub mod groups;
pub mod incarnation;
pub mod liveness;
pub(crate) mod pending_checks;
pub mod succession;
