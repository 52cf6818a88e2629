//! Broker administration: codes 26, 315, 317, 906, 908 and 2004.

use crate::header::headers;

headers! {
    /// 26: get the configuration. Apache's request has no fields.
    GetBrokerConfigRequest {
        /// Whether to return the configured `brokerRole` and `brokerId` instead of the elected ones.
        configured "configured": bool = false,
    }

    /// Response to request 26; the body holds the properties.
    GetBrokerConfigResponse {
        /// JSON of the config's data version.
        version "version": String,
    }

    /// 315: one statistic.
    ViewBrokerStatsDataRequest {
        stats_name "statsName": String,
        stats_key "statsKey": String,
    }

    /// 317: lag of every consumer group.
    GetConsumeStatsInBrokerRequest {
        is_order "isOrder": bool,
    }

    /// 906: master and slave exchange their addresses. Used for both request and response.
    ExchangeHaInfo {
        master_ha_address "masterHaAddress": Option<String>,
        master_flush_offset "masterFlushOffset": Option<i64>,
        master_address "masterAddress": Option<String>,
    }

    /// 908: set the master's flush offset on a slave.
    ResetMasterFlushOffsetRequest {
        master_flush_offset "masterFlushOffset": i64,
    }

    /// 2004: set the kernel read-ahead mode of the commitlog.
    SetCommitlogReadModeRequest {
        /// 0: the kernel's default; 1: no read-ahead.
        mode "READ_AHEAD_MODE": String,
    }
}
