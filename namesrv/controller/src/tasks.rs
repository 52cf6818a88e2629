//! The procedures of a controller: joining, Raft leadership, membership changes and the elections of masters.

pub(crate) mod consent;
pub(crate) mod leadership;
pub(crate) mod masters;
pub(crate) mod newcomer;
pub mod presence;
pub(crate) mod reconfigure;
