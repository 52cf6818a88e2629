//! Route queries: code 105.

mod missing_queues;

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::kv_config::{ORDER_TOPIC_CONFIG, wiped_groups};
use crate::name_server::NameServer;
use crate::route_table::keep_zone;
use missing_queues::MissingQueues;
use protocol::body::route::TopicRouteData;
use protocol::body::to_standard_json;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::{GetRouteInfoRequest, GetRouteInfoResponse};
use protocol::language::Language;
use protocol::response_code::ResponseCode;
use remoting::Connection;

/// Ext fields with which a client restricts routes to its zone.
const ZONE_NAME: &str = "__ZONE_NAME";
const ZONE_MODE: &str = "__ZONE_MODE";

pub(crate) fn get_route(server: &NameServer, connection: &Connection, request: &Frame) -> Result<Response, Refusal> {
    let header = GetRouteInfoRequest::decode(request.ext())?;
    if !server.is_ready() {
        return Err(Refusal::rule(ResponseCode::SYSTEM_ERROR, "name server not ready"));
    }
    let route = server.routes.borrow().route(&header.topic, server.rules());
    // Clients keep their last route while the topic is not found, but an empty one would take their queues.
    let has_absent = || server.routes.borrow().layouts.of(&header.topic).next().is_some();
    let empty = || (request.ext().get("withExpected").is_some() && has_absent()).then(TopicRouteData::default);
    let Some(mut route) = route.or_else(empty) else {
        let remark = format!("No topic route info in name server for the topic: {}", header.topic);
        return Err(Refusal::rule(ResponseCode::TOPIC_NOT_EXIST, remark));
    };
    server.mark_route_found();
    wiped_groups::apply(&server.kv.borrow(), &mut route);
    if server.settings().bool("orderMessageEnable") {
        route.order_topic_conf = server
            .kv
            .borrow()
            .get(ORDER_TOPIC_CONFIG, &header.topic)
            .map(str::to_owned);
    }
    let zone = zone_of(request);
    let missing = MissingQueues::of(server, &header.topic, &route, zone.as_deref());
    if let Some(zone_name) = &zone {
        keep_zone(&mut route, zone_name);
    }
    server.view(connection).translate_groups(&mut route.broker_datas);
    let mut is_order_conf_automatic = None;
    if route.order_topic_conf.is_none() {
        route.order_topic_conf = missing.order_conf(&route);
        is_order_conf_automatic = route.order_topic_conf.is_some().then_some(true);
    }
    if request.language() == Language::Go {
        missing.show_as_writable(&mut route);
    }
    let standard_only = header.accept_standard_json_only.unwrap_or(false);
    let body = route.encode_for(request.version(), standard_only);
    let deleted = server
        .deleted_topics
        .borrow()
        .age(&header.topic, runtime::Instant::now());
    let absent = Some(missing.unlisted()).filter(|groups| !groups.is_empty());
    let header = GetRouteInfoResponse {
        topic_deleted_ago_ms: deleted.and_then(|age| i64::try_from(age.as_millis()).ok()),
        absent_groups: absent.and_then(|groups| String::from_utf8(to_standard_json(&groups)).ok()),
        is_order_conf_automatic,
    };
    Ok(Response::header(header).with_body(body))
}

pub(crate) fn zone_of(request: &Frame) -> Option<String> {
    let wanted = request.ext().get(ZONE_MODE)?.into_cow().eq_ignore_ascii_case("true");
    let name = request.ext().get(ZONE_NAME)?.into_cow().into_owned();
    (wanted && !name.is_empty()).then_some(name)
}
