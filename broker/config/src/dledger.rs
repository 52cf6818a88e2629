//! The members of a DLedger group, from `dLegerPeers` and `dLegerSelfId`.

use crate::BrokerConfig;
use controller::Peers;

/// The brokers of the group.
///
/// # Errors
/// What is wrong with the keys, with the fix.
pub fn peers(config: &BrokerConfig) -> Result<Peers, String> {
    let peers = Peers::parse(&config.dledger_peers, &config.dledger_self_id);
    // The same rules with other names.
    peers.map_err(|problem| problem.replace("controllerDLeger", "dLeger"))
}
