//! The request table: the required permission and the handler of every supported request. With authentication enabled,
//! permissions are read from this table, so no request can skip authorization.

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::handlers::{admin, broker, kv, members, route, topic_lists};
use crate::name_server::NameServer;
use auth::AccessRequest;
use protocol::access::Access::{self, Cluster, Open, Topic, Topics};
use protocol::access::Action::{Delete, Get, List, Update};
use protocol::frame::Frame;
use protocol::request_code::RequestCode as Code;
use remoting::Connection;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;

/// The result of a handler.
pub(crate) type HandlerResult = Result<Response, Refusal>;
type HandlerFuture = Pin<Box<dyn Future<Output = HandlerResult>>>;
pub(crate) type OrderedHandler = fn(Rc<NameServer>, Rc<Connection>, Frame) -> HandlerFuture;

/// The table entry for one request code.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) code: Code,
    /// The permission that the sender needs.
    pub(crate) access: Access,
    pub(crate) serve: Serve,
    /// Only brokers send the request. On a listener's port, an outsider could use it to redirect the clients.
    pub(crate) is_internal: bool,
}

impl Row {
    const fn new(code: Code, access: Access, serve: Serve) -> Row {
        Row {
            code,
            access,
            serve,
            is_internal: false,
        }
    }

    const fn internal(mut self) -> Row {
        self.is_internal = true;
        self
    }

    pub(crate) fn question<'a>(&self, frame: &'a Frame, peer: IpAddr) -> AccessRequest<'a> {
        let access = self.access;
        AccessRequest { frame, access, peer }
    }

    /// Whether any authenticated user may send the request. Most mqadmin commands start by listing the brokers, and
    /// routes already expose the broker addresses.
    pub(crate) fn is_for_any_user(&self) -> bool {
        self.code == Code::GET_BROKER_CLUSTER_INFO
    }
}

/// How a request is handled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Serve {
    /// Synchronously.
    Sync(fn(&Rc<NameServer>, &Connection, &Frame) -> HandlerResult),
    /// Asynchronously, because the handler writes a file or takes several time slices.
    Async(fn(Rc<NameServer>, Frame) -> HandlerFuture),
    /// Asynchronously, but after the earlier requests of this kind on the same connection.
    Ordered(OrderedHandler),
}

const fn row(code: Code, access: Access, serve: fn(&Rc<NameServer>, &Connection, &Frame) -> HandlerResult) -> Row {
    Row::new(code, access, Serve::Sync(serve))
}

/// Declares a row with an asynchronous handler.
macro_rules! async_row {
    ($code:expr, $access:expr, $handler:path) => {
        Row::new(
            $code,
            $access,
            Serve::Async(|server, request| Box::pin(async move { $handler(&server, &request).await })),
        )
    };
}

/// Declares a row with an [`OrderedHandler`].
macro_rules! ordered_row {
    ($code:expr, $access:expr, $handler:path) => {
        Row::new(
            $code,
            $access,
            Serve::Ordered(|server, connection, request| {
                Box::pin(async move { $handler(&server, &connection, &request).await })
            }),
        )
    };
}

/// The table, sorted by code.
#[rustfmt::skip]
pub(crate) const REQUESTS: &[Row] = &[
    async_row!(Code::PUT_KV_CONFIG, Cluster(Update), kv::put),
    row(Code::GET_KV_CONFIG, Cluster(Get), |server, _, request| kv::get(server, request)),
    async_row!(Code::DELETE_KV_CONFIG, Cluster(Update), kv::delete),
    ordered_row!(Code::REGISTER_BROKER, Cluster(Update), broker::register).internal(),
    ordered_row!(Code::UNREGISTER_BROKER, Cluster(Update), broker::unregister).internal(),
    row(Code::GET_ROUTEINFO_BY_TOPIC, Open, |server, connection, request| route::get_route(server, connection, request)),
    row(Code::GET_BROKER_CLUSTER_INFO, Cluster(Get), |server, connection, request| Ok(admin::cluster_info(server, connection, request))),
    ordered_row!(Code::WIPE_WRITE_PERM_OF_BROKER, Cluster(Update), admin::wipe_write_perm),
    async_row!(Code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, Topics(List), topic_lists::all),
    row(Code::DELETE_TOPIC_IN_NAMESRV, Topic(Delete, "topic"), |server, connection, request| admin::delete_topic(server, connection, request)),
    row(Code::REGISTER_TOPIC_IN_NAMESRV, Cluster(Update), |server, _, request| broker::register_topic(server, request)).internal(),
    row(Code::GET_KVLIST_BY_NAMESPACE, Cluster(Get), |server, _, request| kv::list(server, request)),
    async_row!(Code::GET_TOPICS_BY_CLUSTER, Topics(List), topic_lists::of_cluster),
    row(Code::GET_SYSTEM_TOPIC_LIST_FROM_NS, Topics(List), |server, connection, _| Ok(admin::system_topics(server, connection))),
    async_row!(Code::GET_UNIT_TOPIC_LIST, Topics(List), topic_lists::unit),
    async_row!(Code::GET_HAS_UNIT_SUB_TOPIC_LIST, Topics(List), topic_lists::unit_sub),
    async_row!(Code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST, Topics(List), topic_lists::unit_sub_ununit),
    async_row!(Code::UPDATE_NAMESRV_CONFIG, Cluster(Update), admin::update_config),
    row(Code::GET_NAMESRV_CONFIG, Cluster(Get), |server, _, _| Ok(admin::get_config(server))),
    row(Code::QUERY_DATA_VERSION, Cluster(Get), |server, connection, request| broker::query_data_version(server, connection, request)).internal(),
    ordered_row!(Code::ADD_WRITE_PERM_OF_BROKER, Cluster(Update), admin::add_write_perm),
    row(Code::GET_BROKER_MEMBER_GROUP, Cluster(Get), |server, _, request| broker::member_group(server, request)).internal(),
    row(Code::BROKER_HEARTBEAT, Cluster(Update), |server, connection, request| broker::heartbeat(server, connection, request)).internal(),
    row(Code::GET_EXPECTED_BROKERS, Cluster(Get), |server, connection, _| Ok(members::list(server, connection))),
    async_row!(Code::FORGET_BROKERS, Cluster(Update), members::forget),
];

/// Returns the row for a code, or `None` if the code is unsupported.
pub(crate) fn row_of(code: Code) -> Option<&'static Row> {
    let found = REQUESTS.binary_search_by_key(&code, |row| row.code).ok()?;
    REQUESTS.get(found)
}

const HEAD: &str = "\
# Name server request codes

Unlisted codes get the response REQUEST_CODE_NOT_SUPPORTED (3). \"Permission\" is the permission that the sender needs when
authentication is enabled. Internal requests are refused on the ports in `listeners`.

This page is generated by `mqnamesrv --requests-reference`.

| code | name | permission |
|---|---|---|
";

/// Renders the table as Markdown, for `mqnamesrv --requests-reference` and docs/reference/namesrv-requests.md.
pub(crate) fn reference() -> String {
    let mut page = HEAD.to_owned();
    for row in REQUESTS {
        let extension = row.code.extension_name().map(|name| format!("{name} (RingMQ only)"));
        let name = row.code.name().or(extension.as_deref()).unwrap_or_default();
        let access = if row.is_for_any_user() {
            "any user".to_owned()
        } else {
            row.access.to_string()
        };
        let scope = if row.is_internal { " (internal)" } else { "" };
        // Writing to a string cannot fail.
        let _written = writeln!(page, "| {} | {name}{scope} | {access} |", row.code.0);
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_page_matches_the_table() {
        assert!(
            include_str!("../../docs/reference/namesrv-requests.md") == reference(),
            "docs/reference/namesrv-requests.md is out of date; fix: cargo run -p namesrv --bin mqnamesrv -- --requests-reference > docs/reference/namesrv-requests.md"
        );
    }

    #[test]
    fn each_code_has_one_row_and_is_found_by_it() {
        for pair in REQUESTS.windows(2) {
            assert!(pair[0].code < pair[1].code, "{} is out of order", pair[1].code);
        }
        for row in REQUESTS {
            assert_eq!(row_of(row.code).map(|found| found.code), Some(row.code));
        }
        assert!(row_of(Code(-1)).is_none());
    }
}
