//! Route queries: code 105.

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::kv_config::{ORDER_TOPIC_CONFIG, wiped_groups};
use crate::name_server::NameServer;
use crate::route_table::keep_zone;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::{GetRouteInfoRequest, GetRouteInfoResponse};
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
    let Some(mut route) = server.routes.borrow().route(&header.topic, server.rules()) else {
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
    if let Some(zone_name) = zone_of(request) {
        keep_zone(&mut route, &zone_name);
    }
    server.view(connection).translate_groups(&mut route.broker_datas);
    let standard_only = header.accept_standard_json_only.unwrap_or(false);
    let body = route.encode_for(request.version(), standard_only);
    let deleted = server
        .deleted_topics
        .borrow()
        .age(&header.topic, runtime::Instant::now());
    Ok(match deleted.and_then(|age| i64::try_from(age.as_millis()).ok()) {
        Some(topic_deleted_ago_ms) => Response::header(GetRouteInfoResponse { topic_deleted_ago_ms }).with_body(body),
        None => Response::body(body),
    })
}

pub(crate) fn zone_of(request: &Frame) -> Option<String> {
    let wanted = request.ext().get(ZONE_MODE)?.into_cow().eq_ignore_ascii_case("true");
    let name = request.ext().get(ZONE_NAME)?.into_cow().into_owned();
    (wanted && !name.is_empty()).then_some(name)
}
