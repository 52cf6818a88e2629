//! RingMQ's extension of the heartbeat (34), with which a proxy reports its gRPC clients to a broker.
//!
//! A broker that does not know the extension reads the body as a plain heartbeat and ignores the rest.

use serde::{Deserialize, Serialize};

use crate::body::group::Connection;
use crate::body::heartbeat::{ConsumerData, ProducerData};

/// Header field that marks a heartbeat whose body is a [`ProxyHeartbeat`]. The sending proxy also responds to
/// transaction checks. It returns `SUCCESS` only if it has forwarded the check to a producer.
pub const PROXY_HEARTBEAT: &str = "proxyHeartbeat";

/// Header field in which a proxy names the client for which it pops. A pop of lite topics always has it.
pub const POP_CLIENT_ID: &str = "clientId";
/// The same for a pull or a commit, in Apache's spelling.
pub const FORWARDED_CLIENT_ID: &str = "proxyFrowardClientId";

/// Header field in which a proxy limits the bytes of messages in the response to a pop, or to a pull that carries its
/// subscription. Unlike `maxMsgBytes`, it also applies to the first message. A broker may exceed it while the proxy
/// keeps up with its responses, which saves a request and keeps small messages from overtaking large ones.
pub const OFFERED_BYTES: &str = "offeredBytes";

/// Header field that forbids exceeding [`OFFERED_BYTES`], because the proxy is short of memory.
pub const STRICT_OFFER: &str = "strictOffer";

/// Header field of an empty response: the size of the next message, which exceeds [`OFFERED_BYTES`].
pub const NEEDED_BYTES: &str = "neededBytes";

/// Body of a proxy's heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProxyHeartbeat {
    /// The proxy's own client ID.
    #[serde(rename = "clientID")]
    pub client_id: String,
    /// The producer groups for which the proxy accepts transaction checks.
    pub producer_data_set: Vec<ProducerData>,
    /// The clients that use this broker. The list replaces the proxy's previous one.
    pub proxied_clients: Vec<ProxiedClient>,
}

/// A client that is connected to a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProxiedClient {
    pub connection: Connection,
    /// Set for a consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<ConsumerData>,
    /// A producer's groups. They are named after the producer's topics.
    pub producer_groups: Vec<String>,
    /// When the proxy first saw the client, in milliseconds since 1970.
    pub since_ms: i64,
    /// A consumer's [member](crate::broadcast_member), if its group broadcasts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The addresses of other clients that use the same ID at this proxy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_addrs: Vec<String>,
    /// Whether this proxy has the client's only telemetry stream. The same ID with one at another proxy is then another
    /// client.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_stream: bool,
}
