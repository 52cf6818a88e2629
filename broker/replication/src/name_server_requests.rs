//! The requests that a broker sends to a name server, and their errors.

use crate::registration_status::ServedStore;
use bytes::Bytes;
use config::BrokerConfig;
use config::settings::Settings;
use protocol::body::register::{RegisterBrokerBody, body_crc32};
use protocol::body::route::GetBrokerMemberGroupResponseBody;
use protocol::body::topic::DataVersion;
use protocol::body::{from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::header::name_server::{
    PartialRegistrationRequest, QueryDataVersionRequest, QueryDataVersionResponse, RegisterBrokerRequest,
    RegisterBrokerResponse, RegistrationOutcome, RegistrationState,
};
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, RequestError, RpcClient};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// RocketMQ's lower and upper bounds for registerNameServerPeriod.
const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_secs(60);
/// The number of topics and mappings that a core encodes in about 1 ms.
const INLINE_ENTRIES_MAX: usize = 1_000;

/// The additional fields of a request that neither covers a range of names nor deletes a topic.
pub(crate) const NO_PART: PartialRegistrationRequest = PartialRegistrationRequest {
    topics_after: None,
    topics_through: None,
    deleted_topics: None,
};

/// A failed registration with one name server.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{code}: {}", remark.as_deref().unwrap_or("no remark"))]
    Rejected { code: ResponseCode, remark: Option<String> },
    #[error(transparent)]
    InvalidResponse(#[from] HeaderError),
    #[error(
        "the name server did not keep the registration; fix: check whether another broker has this brokerName and \
         brokerId"
    )]
    NotKept,
}

pub(crate) async fn connect(
    settings: &Settings,
    rpc: &RpcClient,
    address: &str,
) -> Result<Rc<Connection>, RequestError> {
    let limit = request_timeout(settings);
    let connected = runtime::timeout(limit, rpc.connection(address)).await;
    connected.unwrap_or(Err(RequestError::TimedOut { limit }))
}

/// The registered brokers of this broker's group, by id. Empty if the name server does not respond.
pub(crate) async fn members(
    settings: &Settings,
    rpc: &RpcClient,
    address: &str,
    limit: Duration,
) -> BTreeMap<i64, String> {
    let response = member_group(settings, rpc, address, limit).await;
    response.as_ref().map(members_in).unwrap_or_default()
}

/// Requests this broker's group from a name server. `None` if it does not respond.
pub(crate) async fn member_group(
    settings: &Settings,
    rpc: &RpcClient,
    address: &str,
    limit: Duration,
) -> Option<Frame> {
    let fill = |out: &mut HeaderWriter<'_>| {
        out.put("clusterName", &settings.config.broker_cluster_name);
        out.put("brokerName", &settings.config.broker_name);
    };
    let code = RequestCode::GET_BROKER_MEMBER_GROUP;
    let response = rpc.invoke(address, code, fill, Bytes::new(), limit).await;
    // The connection may be half open.
    response.inspect_err(|_error| rpc.disconnect(address)).ok()
}

pub(crate) fn members_in(response: &Frame) -> BTreeMap<i64, String> {
    let body = from_slice::<GetBrokerMemberGroupResponseBody>(response.body()).ok();
    body.and_then(|body| body.broker_member_group)
        .unwrap_or_default()
        .broker_addrs
}

/// Sends one registration request.
pub(crate) async fn register(
    settings: &Settings,
    broker_id: i64,
    connection: &Rc<Connection>,
    body: RegisterBrokerBody,
    (part, awaits_slaves): (&PartialRegistrationRequest, bool),
    store: Option<&ServedStore>,
) -> Result<(RegisterBrokerResponse, RegistrationOutcome), RegistrationError> {
    let (wrapper, compressed) = (
        &body.topic_config_serialize_wrapper,
        settings.config.compressed_register,
    );
    let entries = wrapper.topic_config_table.len() + wrapper.topic_queue_mapping_info_map.len();
    let encode = move || body.encode(compressed);
    let body = if compressed || entries > INLINE_ENTRIES_MAX {
        runtime::task::blocking(encode).await
    } else {
        encode()
    };
    let header = register_header(settings, broker_id, &body);
    let fill = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        part.encode(out);
        let awaits_slaves = awaits_slaves.then_some(true);
        RegistrationState { awaits_slaves }.encode(out);
        if !settings.config.advertised_listeners.is_empty() {
            out.put("advertisedListeners", &settings.config.advertised_listeners);
        }
        if let Some(store) = store {
            out.put("storeIdentity", &store.identity);
            out.put_bool("hasDefaultName", !settings.config.is_set("brokerName"));
            if let Some(address) = &store.former_address {
                out.put("formerAddr", address);
            }
        }
    };
    let response = invoke(settings, connection, RequestCode::REGISTER_BROKER, fill, body).await?;
    Ok((
        RegisterBrokerResponse::decode(response.ext())?,
        RegistrationOutcome::decode(response.ext())?,
    ))
}

/// Whether `version` is that of the broker's last registration at the name server. This also renews the registration.
pub(crate) async fn has_version(
    settings: &Settings,
    broker_id: i64,
    connection: &Rc<Connection>,
    version: DataVersion,
) -> Result<bool, RegistrationError> {
    let header = QueryDataVersionRequest {
        broker_name: settings.config.broker_name.clone(),
        broker_addr: settings.broker_address.clone(),
        cluster_name: settings.config.broker_cluster_name.clone(),
        broker_id,
    };
    let fill = |out: &mut HeaderWriter<'_>| header.encode(out);
    let response = invoke(
        settings,
        connection,
        RequestCode::QUERY_DATA_VERSION,
        fill,
        to_java_json(&version),
    )
    .await?;
    Ok(!QueryDataVersionResponse::decode(response.ext())?.changed)
}

async fn invoke(
    settings: &Settings,
    connection: &Rc<Connection>,
    code: RequestCode,
    fill: impl FnOnce(&mut HeaderWriter<'_>),
    body: Vec<u8>,
) -> Result<Frame, RegistrationError> {
    let frame = connection
        .invoke(code, fill, Bytes::from(body), request_timeout(settings))
        .await?;
    if frame.response_code() != ResponseCode::SUCCESS {
        return Err(RegistrationError::Rejected {
            code: frame.response_code(),
            remark: frame.remark().map(|remark| remark.into_owned()),
        });
    }
    Ok(frame)
}

fn request_timeout(settings: &Settings) -> Duration {
    Duration::from_millis(settings.config.register_broker_timeout_ms)
}

/// The heartbeat timeout sent to name servers: at least four registration periods, so that a late registration is
/// harmless. With RocketMQ's 30 s period, this equals the RocketMQ name server's own timeout of 120 s.
pub(crate) fn heartbeat_timeout_ms(config: &BrokerConfig) -> i64 {
    let configured = Duration::from_millis(config.broker_not_active_timeout_ms);
    let timeout = if config.enable_slave_acting_master {
        // Heartbeats are sent between registrations.
        configured
    } else {
        configured.max(4 * period(config))
    };
    i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn period(config: &BrokerConfig) -> Duration {
    Duration::from_millis(config.register_name_server_period_ms).clamp(PERIOD_MIN, PERIOD_MAX)
}

fn register_header(settings: &Settings, broker_id: i64, body: &[u8]) -> RegisterBrokerRequest {
    let config = &settings.config;
    RegisterBrokerRequest {
        broker_name: config.broker_name.clone(),
        broker_addr: settings.broker_address.clone(),
        cluster_name: config.broker_cluster_name.clone(),
        ha_server_addr: settings.ha_address.clone(),
        broker_id,
        heartbeat_timeout_millis: Some(heartbeat_timeout_ms(config)),
        enable_acting_master: Some(config.enable_slave_acting_master),
        compressed: config.compressed_register,
        body_crc32: body_crc32(body),
    }
}
