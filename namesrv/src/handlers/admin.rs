//! Admin requests: cluster info (106), write permission (205, 327), system topics (304), topic deletion (216) and
//! configuration (318, 319).

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::kv_config::wiped_groups;
use crate::name_server::NameServer;
use protocol::body::to_java_json;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::{
    AddWritePermOfBrokerRequest, AddWritePermOfBrokerResponse, DeleteTopicFromNamesrvRequest,
    WipeWritePermOfBrokerRequest, WipeWritePermOfBrokerResponse,
};
use protocol::response_code::ResponseCode;
use remoting::Connection;

pub(crate) fn cluster_info(server: &NameServer, connection: &Connection, request: &Frame) -> Response {
    let (mut info, view) = (server.routes.borrow().cluster_info(), server.view(connection));
    view.translate_groups(info.broker_addr_table.values_mut());
    if request.ext().get("withExpected").is_some() {
        return super::members::topology(server, view, info);
    }
    Response::body(to_java_json(&info))
}

pub(crate) async fn wipe_write_perm(
    server: &NameServer,
    connection: &Connection,
    request: &Frame,
) -> Result<Response, Refusal> {
    let header = WipeWritePermOfBrokerRequest::decode(request.ext())?;
    let topics = server.routes.borrow().topic_count(&header.broker_name);
    // A mistyped name must not affect a group that is created later.
    if topics > 0 {
        wiped_groups::insert(&mut server.kv.borrow_mut(), &header.broker_name)?;
        server.save_kv().await?;
    }
    tracing::info!(broker_name = header.broker_name, topics, peer = %connection.peer(), "write permission wiped");
    Ok(Response::header(WipeWritePermOfBrokerResponse {
        wipe_topic_count: count(topics),
    }))
}

pub(crate) async fn add_write_perm(
    server: &NameServer,
    connection: &Connection,
    request: &Frame,
) -> Result<Response, Refusal> {
    let header = AddWritePermOfBrokerRequest::decode(request.ext())?;
    let was_wiped = wiped_groups::remove(&mut server.kv.borrow_mut(), &header.broker_name);
    // Lifting a wipe restores the registered permissions, so read-only topics and a drain of the brokers stay.
    let topics = if was_wiped {
        if let Err(unsaved) = server.save_kv().await {
            // A retry must find the wipe again. Otherwise it would report success, and a restart would undo that.
            wiped_groups::insert(&mut server.kv.borrow_mut(), &header.broker_name)?;
            return Err(unsaved);
        }
        server.routes.borrow().topic_count(&header.broker_name)
    } else {
        server.routes.borrow_mut().add_write_perm(&header.broker_name)
    };
    tracing::info!(broker_name = header.broker_name, topics, peer = %connection.peer(), "write permission added");
    Ok(Response::header(AddWritePermOfBrokerResponse {
        add_topic_count: count(topics),
    }))
}

fn count(topics: usize) -> i32 {
    i32::try_from(topics).unwrap_or(i32::MAX)
}

pub(crate) fn system_topics(server: &NameServer, connection: &Connection) -> Response {
    let translate = |broker_name: &str, address: &mut String| server.view(connection).translate(broker_name, address);
    Response::body(to_java_json(&server.routes.borrow().system_topics(translate)))
}

pub(crate) fn delete_topic(server: &NameServer, connection: &Connection, request: &Frame) -> Result<Response, Refusal> {
    let header = DeleteTopicFromNamesrvRequest::decode(request.ext())?;
    if request
        .ext()
        .get("topic")
        .is_none_or(|authorized| authorized.to_cow() != header.topic)
    {
        return Err(Refusal::rule(
            ResponseCode::NO_PERMISSION,
            "the request names two topics",
        ));
    }
    let cluster = header.cluster_name.as_deref().filter(|cluster| !cluster.is_empty());
    server.routes.borrow_mut().delete_topic(&header.topic, cluster);
    server
        .deleted_topics
        .borrow_mut()
        .insert(&header.topic, runtime::Instant::now());
    tracing::info!(topic = header.topic, cluster, peer = %connection.peer(), "topic deleted");
    Ok(Response::default())
}

pub(crate) fn get_config(server: &NameServer) -> Response {
    Response::body(server.settings().to_text().into_bytes())
}

pub(crate) async fn update_config(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    let not_text = || Refusal::rule(ResponseCode::SYSTEM_ERROR, "the body is not UTF-8 text");
    let text = std::str::from_utf8(request.body()).map_err(|_error| not_text())?;
    Ok(Response::remark(server.kept_settings().update(text).await?))
}
