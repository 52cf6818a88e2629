//! A request to its handler, and the answer back. What is not in the table is answered as RocketMQ does, with code 3.

use crate::access;
use crate::error::Refusal;
use crate::name_server::NameServer;
use crate::request_table::{self, Row, Serve};
use auth::Principal;
use bytes::Bytes;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header_writer::HeaderWriter;
use protocol::response_code::ResponseCode;
use remoting::Connection;
use std::rc::Rc;

/// Writes the fields of an answer.
type WriteFields = Box<dyn FnOnce(&mut HeaderWriter<'_>)>;

/// An answer to a request that was done.
#[derive(Default)]
pub(crate) struct Answer {
    fields: Option<WriteFields>,
    body: Bytes,
}

impl Answer {
    pub(crate) fn body(body: Vec<u8>) -> Answer {
        Answer {
            fields: None,
            body: body.into(),
        }
    }

    pub(crate) fn header(header: impl Header + 'static) -> Answer {
        Answer {
            fields: Some(Box::new(move |writer| header.encode(writer))),
            body: Bytes::new(),
        }
    }

    pub(crate) fn with_body(self, body: Vec<u8>) -> Answer {
        Answer {
            body: body.into(),
            ..self
        }
    }
}

/// Handles a request as its row says and answers it, unless it is oneway.
pub(crate) fn dispatch(server: &Rc<NameServer>, connection: &Rc<Connection>, request: Frame) {
    let Some(row) = request_table::row_of(request.request_code()) else {
        let remark = format!(" request type {} not supported", request.code());
        let refusal = Refusal::rule(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark);
        return answer(connection, &request, Err(refusal));
    };
    let peer = connection.peer().ip();
    if let Ok(principal) = server.gate.admit_configured(row.question(&request, peer)) {
        return serve(server, connection, row, &principal, request);
    }
    let (server, connection) = (Rc::clone(server), Rc::clone(connection));
    runtime::spawn(async move {
        let admitted = server
            .gate
            .admit(&*server, row.question(&request, peer), row.is_for_any_user());
        match admitted.await {
            Ok(principal) => serve(&server, &connection, row, &principal, request),
            Err(denied) => {
                let refusal = Refusal::rule(denied.response_code(), denied.to_string());
                answer(&connection, &request, Err(refusal));
            }
        }
    });
}

fn serve(server: &Rc<NameServer>, connection: &Rc<Connection>, row: &Row, principal: &Principal, request: Frame) {
    access::audit(row, principal);
    match row.serve {
        Serve::Now(serve) => answer(connection, &request, serve(server, connection, &request)),
        Serve::Saving(serve) => {
            let (server, connection) = (Rc::clone(server), Rc::clone(connection));
            runtime::spawn(async move {
                let done = serve(server, request.clone()).await;
                answer(&connection, &request, done);
            });
        }
    }
}

fn answer(connection: &Rc<Connection>, request: &Frame, done: Result<Answer, Refusal>) {
    if let Err(refusal) = &done {
        tracing::debug!(peer = %connection.peer(), code = %request.request_code(), cause = %refusal, "request refused");
    }
    if request.is_oneway() {
        return;
    }
    let (code, remark, answer) = match done {
        Ok(answer) => (ResponseCode::SUCCESS, None, answer),
        Err(refusal) => (refusal.code(), Some(refusal.to_string()), Answer::default()),
    };
    let body = answer.body;
    let body_size = body.len();
    connection.finish_request();
    let write = |out: &mut bytes::BytesMut| {
        let mut writer = HeaderWriter::response(out, request.serialize(), code, request.opaque());
        if let Some(remark) = &remark {
            writer.set_remark(remark);
        }
        if let Some(fields) = answer.fields {
            fields(&mut writer);
        }
        writer.finish(body_size)
    };
    if let Err(error) = connection.try_send_parts(write, [body]) {
        // More than a frame holds: better a clear refusal than a client that waits until its time limit.
        tracing::warn!(peer = %connection.peer(), code = %request.request_code(), %error, "answer too long");
        let refuse = |out: &mut bytes::BytesMut| {
            let code = ResponseCode::SYSTEM_ERROR;
            let writer = HeaderWriter::response(out, request.serialize(), code, request.opaque());
            writer.remark("the answer is longer than a frame may be").finish(0)
        };
        if let Err(error) = connection.try_send_parts(refuse, []) {
            tracing::error!(%error, "a short answer does not fit a frame");
        }
    }
}
