//! Dispatches requests to their handlers and sends the responses. Unsupported requests get code 3, as in RocketMQ.

use crate::access;
use crate::error::Refusal;
use crate::name_server::NameServer;
use crate::production;
use crate::request_table::{self, Row, Serve};
use auth::Principal;
use bytes::Bytes;
use controller::memory::{PendingRequest, admit_response};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::RouteState;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::Connection;
use remoting::access::AuditedChange;
use std::rc::Rc;

/// Writes the ext fields of a response.
type WriteFields = Box<dyn FnOnce(&mut HeaderWriter<'_>)>;

/// The response to a successful request.
#[derive(Default)]
pub(crate) struct Response {
    fields: Option<WriteFields>,
    body: Bytes,
    remark: Option<String>,
}

impl Response {
    pub(crate) fn body(body: Vec<u8>) -> Response {
        Response {
            body: body.into(),
            ..Response::default()
        }
    }

    pub(crate) fn header(header: impl Header + 'static) -> Response {
        Response::fields(move |writer| header.encode(writer))
    }

    pub(crate) fn fields(write: impl FnOnce(&mut HeaderWriter<'_>) + 'static) -> Response {
        Response {
            fields: Some(Box::new(write)),
            ..Response::default()
        }
    }

    pub(crate) fn remark(remark: Option<String>) -> Response {
        Response {
            remark,
            ..Response::default()
        }
    }

    pub(crate) fn with_body(self, body: Vec<u8>) -> Response {
        Response {
            body: body.into(),
            ..self
        }
    }
}

/// Authorizes and handles a request according to the request table, then responds unless it is one-way.
pub(crate) fn dispatch(server: &Rc<NameServer>, connection: &Rc<Connection>, request: Frame) {
    let Some(row) = request_table::row_of(request.request_code()) else {
        let remark = format!(" request type {} not supported", request.code());
        let refusal = Refusal::rule(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark);
        return respond(server, connection, &request, Err(refusal));
    };
    if row.is_internal
        && let Some(listener) = server.listeners.name_of(connection)
    {
        let remark = format!(
            "the listener {listener} is only for clients; fix: put the name server's listenPort in namesrvAddr"
        );
        let refusal = Refusal::rule(ResponseCode::NO_PERMISSION, remark);
        return respond(server, connection, &request, Err(refusal));
    }
    let peer = connection.peer().ip();
    if let Ok(principal) = server.gate.admit_configured(row.question(&request, peer)) {
        return serve(server, connection, row, &principal, request, None);
    }
    let (server, connection) = (Rc::clone(server), Rc::clone(connection));
    let pending = PendingRequest::of(&connection);
    runtime::spawn(async move {
        let admitted = server
            .gate
            .admit(&*server, row.question(&request, peer), row.is_for_any_user());
        match admitted.await {
            Ok(principal) => serve(&server, &connection, row, &principal, request, Some(pending)),
            Err(denied) => {
                let refusal = Refusal::rule(denied.response_code(), denied.to_string());
                respond(&server, &connection, &request, Err(refusal));
            }
        }
    });
}

/// `pending` is set if the request has already waited for its authorization.
fn serve(
    server: &Rc<NameServer>,
    connection: &Rc<Connection>,
    row: &Row,
    principal: &Principal,
    request: Frame,
    pending: Option<PendingRequest>,
) {
    let pending = || pending.unwrap_or_else(|| PendingRequest::of(connection));
    let change = access::audit(row, principal, &request);
    match row.serve {
        Serve::Sync(serve) => match (serve(server, connection, &request), &server.production) {
            (Err(refusal), Some(production)) if production::should_forward(&request, &refusal) => {
                let (production, connection) = (Rc::clone(production), Rc::clone(connection));
                let (server, pending) = (Rc::clone(server), pending());
                runtime::spawn(async move {
                    let _pending = pending;
                    let found = production.route(&request).await;
                    respond(
                        &server,
                        &connection,
                        &request,
                        found.and_then(|route| route.ok_or(refusal)),
                    );
                });
            }
            (result, _) => respond(server, connection, &request, audited(change, result)),
        },
        Serve::Async(serve) => {
            let (server, connection) = (Rc::clone(server), Rc::clone(connection));
            let pending = pending();
            runtime::spawn(async move {
                let _pending = pending;
                let result = serve(Rc::clone(&server), request.clone()).await;
                respond(&server, &connection, &request, audited(change, result));
            });
        }
        Serve::Ordered(serve) => {
            let queued = (serve, request, change, pending());
            if server.ordered_requests.push(connection.id(), queued) {
                runtime::spawn(serve_in_order(Rc::clone(server), Rc::clone(connection)));
            }
        }
    }
}

async fn serve_in_order(server: Rc<NameServer>, connection: Rc<Connection>) {
    while let Some((serve, request, change, _pending)) = server.ordered_requests.pop(connection.id()) {
        let result = serve(Rc::clone(&server), Rc::clone(&connection), request.clone()).await;
        respond(&server, &connection, &request, audited(change, result));
    }
}

fn audited(change: Option<AuditedChange>, result: Result<Response, Refusal>) -> Result<Response, Refusal> {
    if let Some(change) = change {
        change.finish(
            result
                .as_ref()
                .map_or_else(Refusal::code, |_response| ResponseCode::SUCCESS),
        );
    }
    result
}

fn respond(server: &NameServer, connection: &Rc<Connection>, request: &Frame, result: Result<Response, Refusal>) {
    let result = result.and_then(|response| {
        let admitted = admit_response(&server.memory, connection, response.body.len());
        admitted.map_err(|remark| Refusal::rule(ResponseCode::SYSTEM_BUSY, remark))?;
        Ok(response)
    });
    if let Err(refusal) = &result {
        tracing::debug!(peer = %connection.peer(), code = %request.request_code(), cause = %refusal, "request refused");
    }
    if request.is_oneway() {
        return;
    }
    let (code, remark, response) = match result {
        Ok(mut response) => (ResponseCode::SUCCESS, response.remark.take(), response),
        Err(refusal) => (refusal.code(), Some(refusal.to_string()), Response::default()),
    };
    let body = response.body;
    let body_size = body.len();
    connection.finish_request();
    let write = |out: &mut bytes::BytesMut| {
        let mut writer = HeaderWriter::response(out, request.serialize(), code, request.opaque());
        if let Some(remark) = &remark {
            writer.set_remark(remark);
        }
        if let Some(fields) = response.fields {
            fields(&mut writer);
        }
        if request.request_code() == RequestCode::GET_ROUTEINFO_BY_TOPIC {
            let awaits_brokers = server.awaits_brokers().then_some(true);
            RouteState { awaits_brokers }.encode(&mut writer);
        }
        writer.finish(body_size)
    };
    if let Err(error) = connection.try_send_parts(write, [body]) {
        // The response exceeds the frame limit. Send an error so that the client does not wait for its timeout.
        tracing::warn!(peer = %connection.peer(), code = %request.request_code(), %error, "response exceeds the frame limit; sending an error instead");
        let refuse = |out: &mut bytes::BytesMut| {
            let code = ResponseCode::SYSTEM_ERROR;
            let writer = HeaderWriter::response(out, request.serialize(), code, request.opaque());
            writer.remark("the response exceeds the maximum frame size").finish(0)
        };
        if let Err(error) = connection.try_send_parts(refuse, []) {
            tracing::error!(%error, "failed to send the error response");
        }
    }
}
