//! Broker requests: register (103), unregister (104), register topic (217), data version (322), member group (901) and
//! heartbeat (904).

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::kv_config::ORDER_TOPIC_CONFIG;
use crate::name_server::NameServer;
use crate::route_table::{BrokerAddress, CheckedRegistration, NO_MASTER, Registered, Registration, Source};
use protocol::body::lenient::{ElementLimits, from_request};
use protocol::body::register::{PARTIAL_MARKER, RegisterBrokerBody, body_crc32};
use protocol::body::route::{GetBrokerMemberGroupResponseBody, TopicRouteData};
use protocol::body::topic::DataVersion;
use protocol::body::{from_slice, to_java_json, to_standard_json};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::{
    BrokerHeartbeatRequest, GetBrokerMemberGroupRequest, MEMBER_ADDRESSES, PartialRegistrationRequest,
    QueryDataVersionRequest, QueryDataVersionResponse, RegisterBrokerRequest, RegisterTopicRequest,
    RegistrationOutcome, RegistrationState, UnregisterBrokerRequest,
};
use protocol::response_code::ResponseCode;
use protocol::version::Version;
use remoting::Connection;
use runtime::{Instant, TimeSlice};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Ext field of a registration: the zone of the broker.
const ZONE_NAME: &str = "__ZONE_NAME";

/// The largest registration body that is decoded on the core, which takes less than 1 ms. A compressed body of any size
/// may expand to many megabytes.
const INLINE_BODY_BYTES_MAX: usize = 32 << 10;

pub(crate) async fn register(
    server: &Rc<NameServer>,
    connection: &Connection,
    request: &Frame,
) -> Result<Response, Refusal> {
    let header = RegisterBrokerRequest::decode(request.ext())?;
    let (broker_name, address) = (header.broker_name.clone(), header.broker_addr.clone());
    let store = super::members::store_report(request);
    let advertised = server.listeners.advertised_in(request);
    let is_small = !header.compressed && request.body().len() <= INLINE_BODY_BYTES_MAX;
    let (request, source, peer) = (request.clone(), Source::from(connection.id()), connection.peer());
    // The semaphore is never closed, so acquiring it cannot fail.
    let _permit = if is_small {
        None
    } else {
        Some(server.registering.acquire().await)
    };
    let decode = move || decode_registration(header, &request, source, peer);
    let (registration, is_partial) = if is_small {
        decode()
    } else {
        runtime::task::blocking(decode).await
    }?;
    if connection.is_closed() {
        // Nothing would remove the registration before it expires.
        return Err(Refusal::rule(ResponseCode::SYSTEM_ERROR, "the connection is closed"));
    }
    let (result, update) = server
        .routes
        .borrow_mut()
        .register(registration, server.rules(), Instant::now())?;
    let applied = Some(matches!(result, Registered::Accepted { .. }));
    let response = match result {
        Registered::Accepted { response, change } => {
            server.brokers_changed();
            super::members::record(server, &broker_name, store);
            let list = &server.expected_brokers;
            list.record_advertised(&broker_name, &address, advertised);
            if let Some(mut update) = update {
                let mut slice = TimeSlice::start();
                while !server.routes.borrow_mut().apply(&mut update, || slice.is_over()) {
                    slice.next().await;
                }
            }
            server.notify_min_id_change(change);
            response
        }
        Registered::OutOfDate => {
            tracing::warn!(
                broker_name,
                address,
                "registration ignored: another address has this broker ID with a newer state version"
            );
            NO_MASTER
        }
        Registered::Late => {
            tracing::info!(broker_name, address, %peer, "registration ignored: the broker has registered on a newer connection");
            NO_MASTER
        }
        Registered::NotRegisteredYet => {
            return Err(Refusal::rule(ResponseCode::SYSTEM_ERROR, "register broker failed"));
        }
    };
    let response = Response::fields(move |writer| {
        response.encode(writer);
        let time_ms = Some(runtime::wall_clock_ms());
        RegistrationOutcome { applied, time_ms }.encode(writer);
    });
    // Only RingMQ brokers mark partial registrations, and they do not use this table.
    if is_partial || !server.settings().bool("returnOrderTopicConfigToBroker") {
        return Ok(response);
    }
    let order = server.kv.borrow().list(ORDER_TOPIC_CONFIG);
    Ok(match order {
        Some(table) => response.with_body(to_java_json(&table)),
        None => response,
    })
}

/// Decodes and validates a registration. Also returns whether it is marked as partial.
fn decode_registration(
    header: RegisterBrokerRequest,
    request: &Frame,
    source: Source,
    peer: SocketAddr,
) -> Result<(CheckedRegistration, bool), Refusal> {
    if header.body_crc32 != 0 && header.body_crc32 != body_crc32(request.body()) {
        tracing::warn!(%peer, "registration rejected: checksum mismatch");
        return Err(Refusal::rule(ResponseCode::SYSTEM_ERROR, "crc32 not match"));
    }
    let body = body_of(request, header.compressed)?;
    let is_partial = body
        .topic_config_serialize_wrapper
        .topic_queue_mapping_info_map
        .contains_key(PARTIAL_MARKER);
    let registration = Registration {
        broker: BrokerAddress {
            cluster: header.cluster_name,
            address: header.broker_addr,
        },
        broker_name: header.broker_name,
        broker_id: header.broker_id,
        ha_address: header.ha_server_addr,
        zone_name: request.ext().get(ZONE_NAME).map(|zone| zone.into_cow().into_owned()),
        heartbeat_timeout: header.heartbeat_timeout_millis.and_then(milliseconds),
        enable_acting_master: header.enable_acting_master,
        body,
        part: PartialRegistrationRequest::decode(request.ext())?,
        awaits_slaves: RegistrationState::decode(request.ext())?.awaits_slaves == Some(true),
        source,
    };
    Ok((registration.check_names()?, is_partial))
}

fn body_of(request: &Frame, compressed: bool) -> Result<RegisterBrokerBody, Refusal> {
    if request.body().is_empty() {
        return Ok(RegisterBrokerBody::default());
    }
    if request.version() < Version::V3_0_11 {
        // Brokers before 3.0.11 send only the topic table.
        ElementLimits::REGISTRATION.check(request.body())?;
        let topic_config_serialize_wrapper = from_slice(request.body())?;
        return Ok(RegisterBrokerBody {
            topic_config_serialize_wrapper,
            ..RegisterBrokerBody::default()
        });
    }
    Ok(RegisterBrokerBody::decode(
        request.body(),
        compressed,
        request.version(),
    )?)
}

fn milliseconds(value: i64) -> Option<Duration> {
    u64::try_from(value).ok().map(Duration::from_millis)
}

pub(crate) async fn unregister(
    server: &Rc<NameServer>,
    connection: &Connection,
    request: &Frame,
) -> Result<Response, Refusal> {
    let header = UnregisterBrokerRequest::decode(request.ext())?;
    let broker = BrokerAddress {
        cluster: header.cluster_name,
        address: header.broker_addr,
    };
    let (removed, change) =
        server
            .routes
            .borrow_mut()
            .unregister(&broker, &header.broker_name, Source::from(connection.id()));
    if !removed {
        let (address, peer) = (broker.address, connection.peer());
        tracing::info!(broker_name = header.broker_name, address, %peer, "unregister ignored: the broker is not registered on this connection");
    }
    server.notify_min_id_change(change);
    Ok(Response::default())
}

pub(crate) fn heartbeat(server: &NameServer, connection: &Connection, request: &Frame) -> Result<Response, Refusal> {
    let header = BrokerHeartbeatRequest::decode(request.ext())?;
    let broker = BrokerAddress {
        cluster: header.cluster_name,
        address: header.broker_addr,
    };
    server
        .routes
        .borrow_mut()
        .heartbeat(&broker, Source::from(connection.id()), Instant::now());
    Ok(Response::default())
}

pub(crate) fn query_data_version(
    server: &NameServer,
    connection: &Connection,
    request: &Frame,
) -> Result<Response, Refusal> {
    let header = QueryDataVersionRequest::decode(request.ext())?;
    let requested: DataVersion = from_request(request.body())?;
    let broker = BrokerAddress {
        cluster: header.cluster_name,
        address: header.broker_addr,
    };
    let mut routes = server.routes.borrow_mut();
    let known = routes.data_version(&broker);
    routes.heartbeat(&broker, Source::from(connection.id()), Instant::now());
    let response = Response::header(QueryDataVersionResponse {
        changed: known != Some(requested),
    });
    Ok(match known {
        Some(known) => response.with_body(to_java_json(&known)),
        None => response,
    })
}

pub(crate) fn member_group(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    let header = GetBrokerMemberGroupRequest::decode(request.ext())?;
    let group = server
        .routes
        .borrow()
        .member_group(&header.cluster_name, &header.broker_name);
    let body = to_java_json(&GetBrokerMemberGroupResponseBody {
        broker_member_group: Some(group),
    });
    let advertised = server.expected_brokers.advertised_by_group(&header.broker_name);
    let fields = Response::fields(move |out| {
        if let Some(advertised) = advertised {
            out.put(
                MEMBER_ADDRESSES,
                &String::from_utf8_lossy(&to_standard_json(&advertised)),
            );
        }
    });
    Ok(fields.with_body(body))
}

pub(crate) fn register_topic(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    let header = RegisterTopicRequest::decode(request.ext())?;
    let route: TopicRouteData = from_request(request.body())?;
    if !route.queue_datas.is_empty() {
        server
            .routes
            .borrow_mut()
            .register_topic(&header.topic, &route.queue_datas)?;
    }
    Ok(Response::default())
}
