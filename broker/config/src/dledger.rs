//! The members of a DLedger group, from `dLegerPeers` and `dLegerSelfId`.

use crate::BrokerConfig;
use crate::error::Error;
use controller::Peers;

/// Returns the brokers of the group.
///
/// # Errors
/// `dLegerPeers` is invalid or does not contain `dLegerSelfId`.
pub fn peers(config: &BrokerConfig) -> Result<Peers, Error> {
    Peers::parse(&config.dledger_peers, &config.dledger_self_id).map_err(Error::InvalidDledgerPeers)
}
