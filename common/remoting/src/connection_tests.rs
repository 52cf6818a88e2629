//! Connection tests over real loopback sockets.

use crate::{
    CloseReason, Connection, ConnectionId, Connections, Handler, Limits, Memory, MemorySizes, NoRequests, RequestError,
    RpcClient, serve,
};
use bytes::{Bytes, BytesMut};
use protocol::frame::{Frame, Serialize, split_frame};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::probe::IoPath;
use runtime::{TcpListener, TcpStream, sleep, spawn, timeout};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const ECHO: RequestCode = RequestCode(10);
/// Held until the test responds to it.
const HOLD: RequestCode = RequestCode(11);
const WAIT: Duration = Duration::from_secs(10);

/// Echoes bodies, holds [`HOLD`] requests and records events.
#[derive(Default)]
struct Echo {
    held: RefCell<Vec<(Rc<Connection>, i32)>>,
    seen: Cell<usize>,
    opened: RefCell<Vec<ConnectionId>>,
    closed: RefCell<Vec<(ConnectionId, CloseReason)>>,
}

fn write_reply(out: &mut BytesMut, opaque: i32, body_size: usize) {
    HeaderWriter::response(out, Serialize::Json, ResponseCode::SUCCESS, opaque)
        .finish(body_size)
        .unwrap();
}

impl Handler for Echo {
    fn on_open(&self, connection: &Rc<Connection>) {
        self.opened.borrow_mut().push(connection.id());
    }

    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        self.seen.set(self.seen.get() + 1);
        let opaque = request.opaque();
        if request.is_oneway() {
            return;
        }
        if request.request_code() == HOLD {
            self.held.borrow_mut().push((Rc::clone(connection), opaque));
            return;
        }
        let body = request.into_body();
        connection.reply_parts(|out| write_reply(out, opaque, body.len()), [body.clone()]);
    }

    fn on_close(&self, connection: &Rc<Connection>, reason: &CloseReason) {
        self.closed.borrow_mut().push((connection.id(), reason.clone()));
    }
}

impl Echo {
    fn respond_to_held(&self) {
        for (connection, opaque) in self.held.take() {
            connection.reply(|out| write_reply(out, opaque, 0));
        }
    }
}

struct Ignore;

impl Handler for Ignore {
    fn on_request(&self, connection: &Rc<Connection>, _request: Frame) {
        connection.finish_request();
    }
}

struct Server {
    address: SocketAddr,
    echo: Rc<Echo>,
    connections: Connections,
    memory: Arc<Memory>,
}

impl Server {
    fn request_memory(&self) -> usize {
        self.memory.usage()[0].used
    }
}

fn for_requests(requests: usize, signed: bool) -> Arc<Memory> {
    Memory::new(
        MemorySizes {
            requests,
            ..MemorySizes::default()
        },
        signed,
    )
}

fn start(limits: Limits) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
    let address = listener.local_address().unwrap();
    let echo = Rc::new(Echo::default());
    let memory = Arc::clone(&limits.memory);
    let connections = Connections::new(limits);
    spawn(serve(
        listener,
        connections.clone(),
        Rc::clone(&echo) as Rc<dyn Handler>,
    ));
    Server {
        address,
        echo,
        connections,
        memory,
    }
}

pub(crate) fn run<F: Future>(test: F) -> F::Output {
    let io = IoPath::Blocking(runtime::probe::Refusal::Configured);
    runtime::core::run_here(&io, async {
        timeout(Duration::from_secs(60), test)
            .await
            .expect("the test timed out")
    })
    .unwrap()
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    for _attempt in 0..2000 {
        if condition() {
            return;
        }
        sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting until: {what}");
}

async fn client(server: &Server) -> (Connections, Rc<Connection>) {
    let connections = Connections::new(Limits::default());
    let connection = connections.connect(server.address, Rc::new(Ignore)).await.unwrap();
    (connections, connection)
}

async fn write_all(stream: &TcpStream, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        match stream.try_write(&[IoSlice::new(bytes)]) {
            Ok(count) => bytes = &bytes[count..],
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => stream.writable().await.unwrap(),
            Err(_gone) => return,
        }
    }
}

async fn read_frame(stream: &TcpStream, buffer: &mut BytesMut) -> Option<Frame> {
    loop {
        if let Some(frame) = split_frame(buffer).unwrap() {
            return Some(frame);
        }
        buffer.reserve(65536);
        if stream.read(buffer).await.unwrap_or(0) == 0 {
            return None;
        }
    }
}

fn request_bytes(code: RequestCode, opaque: i32, flag: i32, body: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    HeaderWriter::request(&mut out, Serialize::Json, code, opaque, flag)
        .finish(body.len())
        .unwrap();
    out.extend_from_slice(body);
    out
}

#[test]
fn bodies_of_every_size_are_echoed_to_the_matching_request() {
    run(async {
        let server = start(Limits::default());
        let (_mine, connection) = client(&server).await;
        let sizes = [
            0, 1, 63, 64, 511, 512, 2048, 2049, 65_535, 65_536, 70_000, 1_000_000, 15_000_000,
        ];
        let requests: Vec<_> = sizes
            .iter()
            .map(|&size| {
                let body = Bytes::from(vec![u8::try_from(size % 251).unwrap(); size]);
                (body.clone(), connection.request(ECHO, |_header| {}, body).unwrap())
            })
            .collect();
        for (body, response) in requests {
            let response = timeout(WAIT, response).await.unwrap().unwrap();
            assert_eq!(response.body().len(), body.len());
            assert!(response.body() == &body);
        }
        assert_eq!(connection.waiting(), 0);
    });
}

#[test]
fn frames_sent_byte_by_byte_are_reassembled() {
    run(async {
        let server = start(Limits::default());
        let stream = TcpStream::connect(server.address).await.unwrap();
        let bytes = request_bytes(ECHO, 7, 0, b"body");
        for byte in &bytes {
            write_all(&stream, &[*byte]).await;
            runtime::yield_now().await;
        }
        let response = read_frame(&stream, &mut BytesMut::new()).await.unwrap();
        assert_eq!((response.opaque(), &response.body()[..]), (7, &b"body"[..]));
    });
}

#[test]
fn a_proxy_header_names_the_client_only_if_its_sender_is_trusted() {
    const HEADER: &str = "PROXY TCP4 192.0.2.1 192.0.2.2 7 80\r\n";
    run(async {
        for (trusted, header, client, frontend) in [
            ("127.0.0.0/8", HEADER, "192.0.2.1", "192.0.2.2"),
            ("127.0.0.0/8", "PROXY UNKNOWN\r\n", "0.0.0.0", "127.0.0.1"),
            ("127.0.0.0/8", "", "127.0.0.1", "127.0.0.1"),
            ("192.0.2.1", HEADER, "0.0.0.0", "127.0.0.1"),
            ("", HEADER, "0.0.0.0", "127.0.0.1"),
        ] {
            let balancers = crate::Balancers::parse(trusted).unwrap();
            let server = start(Limits {
                balancers,
                ..Limits::default()
            });
            let stream = TcpStream::connect(server.address).await.unwrap();
            write_all(
                &stream,
                &[header.as_bytes(), &request_bytes(ECHO, 7, 0, b"body")].concat(),
            )
            .await;
            assert_eq!(read_frame(&stream, &mut BytesMut::new()).await.unwrap().opaque(), 7);
            let accepted = server.connections.all().remove(0);
            assert_eq!(
                [accepted.peer(), accepted.frontend()].map(|address| address.ip().to_string()),
                [client, frontend]
            );
        }
    });
}

#[test]
fn an_incomplete_proxy_header_times_out() {
    run(async {
        let server = start(Limits {
            introduction: Duration::from_millis(50),
            ..Limits::default()
        });
        let stream = TcpStream::connect(server.address).await.unwrap();
        write_all(&stream, b"PROXY TCP4 192.").await;
        until("the connection is closed", || !server.echo.closed.borrow().is_empty()).await;
        assert_eq!(server.echo.closed.borrow()[0].1, CloseReason::Stranger);
    });
}

#[test]
fn garbage_closes_only_its_own_connection() {
    run(async {
        let server = start(Limits::default());
        let (_mine, good) = client(&server).await;
        let garbage: [&[u8]; 10] = [
            &[0x16, 3, 1, 2, 0],
            b"GET / HTTP/1.1\r\n\r\n",
            b"PROXY TCP4 1.2.3.4 5.6.7.8 1\r\n",
            b"PROXY UNKNOWN\r\nPROXY TCP4 1.2.3.4 5.6.7.8 1 2\r\n",
            &[0xff; 8],
            &[0, 0, 0, 3, 0, 0, 0],
            &[1, 0, 0, 1, 0, 0, 0, 9],
            &[0, 0, 0, 9, 0, 0, 0, 200, 1, 2, 3, 4, 5],
            &[0, 0, 0, 9, 7, 0, 0, 2, b'{', b'}', 0, 0, 0],
            &[0, 0, 0, 9, 0, 0, 0, 5, b'{', b'{', b'{', b'{', b'{'],
        ];
        for bytes in garbage {
            let stream = TcpStream::connect(server.address).await.unwrap();
            write_all(&stream, bytes).await;
            let ended = timeout(WAIT, read_frame(&stream, &mut BytesMut::new())).await;
            assert!(ended.unwrap().is_none(), "{bytes:?} must close its connection");
            good.invoke(ECHO, |_header| {}, Bytes::from_static(b"still here"), WAIT)
                .await
                .unwrap();
        }
        until("all bad peers are closed", || server.connections.count() == 1).await;
        let closed = server.echo.closed.borrow();
        assert_eq!(closed.len(), garbage.len());
        for (_id, reason) in closed.iter() {
            assert!(
                matches!(reason, CloseReason::Malformed(_) | CloseReason::OtherProtocol(_)),
                "{reason:?}"
            );
        }
    });
}

#[test]
fn reading_pauses_at_the_in_flight_limit_and_resumes_after_responses() {
    run(async {
        let server = start(Limits {
            in_flight_max: 4,
            ..Limits::default()
        });
        let (_mine, connection) = client(&server).await;
        let mut responses: Vec<_> = (0..20)
            .map(|_request| connection.request(HOLD, |_header| {}, Bytes::new()).unwrap())
            .collect();
        until("four are held", || server.echo.held.borrow().len() == 4).await;
        sleep(Duration::from_millis(50)).await;
        assert_eq!(
            server.echo.seen.get(),
            4,
            "no more than the bound may reach the handler"
        );
        while !responses.is_empty() {
            let open = responses.len();
            until("some are held", || server.echo.held.borrow().len() == open.min(4)).await;
            server.echo.respond_to_held();
            for response in responses.drain(..open.min(4)) {
                timeout(WAIT, response).await.unwrap().unwrap();
            }
        }
        assert_eq!(server.echo.seen.get(), 20);
    });
}

#[test]
fn oneway_requests_do_not_count_as_in_flight() {
    run(async {
        let server = start(Limits {
            in_flight_max: 2,
            ..Limits::default()
        });
        let (_mine, connection) = client(&server).await;
        for _request in 0..50 {
            connection.notify(ECHO, |_header| {}, Bytes::from_static(b"x")).unwrap();
        }
        connection.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        assert_eq!(server.echo.seen.get(), 51);
    });
}

#[test]
fn a_slow_reader_is_throttled_and_gets_every_response() {
    const REQUESTS: usize = 64;
    const BODY: usize = 1 << 20;
    run(async {
        let server = start(Limits {
            output_pause: 2 << 20,
            output_max: 8 << 20,
            ..Limits::default()
        });
        let stream = Rc::new(TcpStream::connect(server.address).await.unwrap());
        let writer = Rc::clone(&stream);
        spawn(async move {
            let body = vec![b'x'; BODY];
            for opaque in 0..REQUESTS {
                write_all(&writer, &request_bytes(ECHO, i32::try_from(opaque).unwrap(), 0, &body)).await;
            }
        });
        let queued = || server.connections.statistics().queued;
        until("responses are queued", || queued() >= 2 << 20).await;
        let (_mine, good) = client(&server).await;
        good.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        assert!(server.echo.seen.get() < REQUESTS && queued() < 4 << 20);
        let (mut buffer, mut responses) = (BytesMut::new(), 0);
        while responses < REQUESTS {
            buffer.reserve(BODY);
            assert!(stream.read(&mut buffer).await.unwrap() > 0, "{:?}", server.echo.closed);
            while split_frame(&mut buffer).unwrap().is_some() {
                responses += 1;
            }
        }
    });
}

#[test]
fn two_peers_with_backlogged_output_do_not_deadlock() {
    const REQUESTS: usize = 32;
    run(async {
        let limits = || Limits {
            output_pause: 1 << 20,
            ..Limits::default()
        };
        let server = start(limits());
        let connections = Connections::new(limits());
        let connection = connections.connect(server.address, Rc::new(Ignore)).await.unwrap();
        let body = Bytes::from(vec![b'x'; 1 << 20]);
        let requests: Vec<_> = (0..REQUESTS)
            .map(|_request| {
                let (connection, body) = (Rc::clone(&connection), body.clone());
                spawn(async move {
                    connection
                        .invoke(ECHO, |_header| {}, body, WAIT)
                        .await
                        .unwrap()
                        .body()
                        .len()
                })
            })
            .collect();
        for response in requests {
            assert_eq!(response.await, Some(1 << 20));
        }
    });
}

#[test]
fn a_peer_above_the_output_limit_is_closed() {
    run(async {
        let server = start(Limits {
            output_max: 8 << 20,
            ..Limits::default()
        });
        let stream = TcpStream::connect(server.address).await.unwrap();
        write_all(&stream, &request_bytes(HOLD, 1, 0, b"")).await;
        until("it is held", || server.echo.held.borrow().len() == 1).await;
        let (connection, _opaque) = server.echo.held.borrow()[0].clone();
        let part = Bytes::from(vec![b'x'; 1 << 20]);
        for _message in 0..64 {
            connection.send_parts(|out| write_reply(out, 1, part.len()), [part.clone()]);
        }
        until("it is closed", || !server.echo.closed.borrow().is_empty()).await;
        let closed = server.echo.closed.borrow().clone();
        assert!(
            matches!(closed[..], [(_, CloseReason::SlowReader { .. })]),
            "{closed:?}"
        );
    });
}

#[test]
fn a_peer_that_stops_reading_is_closed_after_the_stall_limit() {
    run(async {
        let stall = Duration::from_millis(300);
        let server = start(Limits {
            stall,
            ..Limits::default()
        });
        let stream = TcpStream::connect(server.address).await.unwrap();
        let bytes = request_bytes(ECHO, 1, 0, &vec![b'x'; 15 << 20]);
        write_all(&stream, &bytes).await;
        until("it is closed", || !server.echo.closed.borrow().is_empty()).await;
        let closed = server.echo.closed.borrow().clone();
        assert!(
            matches!(closed[..], [(_, CloseReason::SlowReader { queued })] if queued > 0),
            "{closed:?}"
        );
    });
}

/// Starts a server whose main share for requests fits exactly one frame of the returned size.
fn room_for_one(slow_frame: Duration) -> (Server, Vec<u8>) {
    let body = vec![b'x'; 800 << 10];
    let server = start(Limits {
        memory: for_requests(3 << 19, false),
        stall_under_pressure: slow_frame,
        ..Limits::default()
    });
    (server, body)
}

#[test]
fn large_frames_queue_for_memory_and_all_complete() {
    run(async {
        let (server, body) = room_for_one(Duration::from_secs(60));
        let slow = TcpStream::connect(server.address).await.unwrap();
        let bytes = request_bytes(ECHO, 1, 0, &body);
        write_all(&slow, &bytes[..400 << 10]).await;
        until("memory is reserved", || server.request_memory() > 0).await;
        let express = server.memory.uploads(true).express.try_reserve(1 << 19);
        let (_mine, other) = client(&server).await;
        let waits = other.request(ECHO, |_header| {}, body.clone().into()).unwrap();
        let (_mine, third) = client(&server).await;
        for _small in 0..20 {
            third
                .invoke(ECHO, |_header| {}, Bytes::from(vec![1; 60_000]), WAIT)
                .await
                .unwrap();
        }
        assert_eq!(server.echo.seen.get(), 20, "the second large frame has to wait");
        write_all(&slow, &bytes[400 << 10..]).await;
        assert_eq!(*read_frame(&slow, &mut BytesMut::new()).await.unwrap().body(), body);
        let response = timeout(WAIT, waits).await.unwrap().unwrap();
        assert_eq!(*response.body(), body);
        drop(express);
        until("all memory is released", || server.request_memory() == 0).await;
        assert!(server.echo.closed.borrow().is_empty());
    });
}

/// Without this rule, each connection could pin the memory of its largest frame by sending most of the frame and then
/// stalling.
#[test]
fn a_slow_sender_that_holds_contended_memory_is_closed() {
    run(async {
        let slow_frame = Duration::from_millis(200);
        let (server, body) = room_for_one(slow_frame);
        let slow = TcpStream::connect(server.address).await.unwrap();
        let bytes = request_bytes(ECHO, 1, 0, &body);
        write_all(&slow, &bytes[..400 << 10]).await;
        until("memory is reserved", || server.request_memory() > 0).await;
        sleep(slow_frame * 2).await;
        assert!(server.echo.closed.borrow().is_empty(), "no connection is waiting");
        let _express = server.memory.uploads(true).express.try_reserve(1 << 19);
        let (_mine, other) = client(&server).await;
        let response = other
            .invoke(ECHO, |_header| {}, body.clone().into(), WAIT)
            .await
            .unwrap();
        assert_eq!(*response.body(), body);
        let closed = server.echo.closed.borrow().clone();
        assert!(
            matches!(closed[..], [(_, CloseReason::SlowSender(after))] if after == slow_frame),
            "{closed:?}"
        );
    });
}

#[test]
fn a_frame_larger_than_the_budget_is_read_alone() {
    run(async {
        let (server, _body) = room_for_one(Duration::from_secs(60));
        let (_mine, connection) = client(&server).await;
        let body = Bytes::from(vec![7; 3 << 20]);
        let responses: Vec<_> = (0..3)
            .map(|_request| connection.request(ECHO, |_header| {}, body.clone()).unwrap())
            .collect();
        for response in responses {
            assert_eq!(*timeout(WAIT, response).await.unwrap().unwrap().body(), body);
        }
    });
}

#[test]
fn an_idle_connection_is_closed_and_a_busy_one_is_not() {
    run(async {
        let idle = Duration::from_millis(400);
        let server = start(Limits {
            idle,
            ..Limits::default()
        });
        let (_mine, busy) = client(&server).await;
        let (_theirs, _silent) = client(&server).await;
        until("both are connected", || server.connections.count() == 2).await;
        for _turn in 0..12 {
            busy.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(server.connections.count(), 1);
        let closed = server.echo.closed.borrow().clone();
        assert!(matches!(closed[..], [(_, CloseReason::Idle(_))]), "{closed:?}");
    });
}

#[test]
fn the_client_closes_an_idle_connection_before_the_server() {
    run(async {
        let limits = Limits {
            idle: Duration::from_millis(400),
            ..Limits::default()
        };
        let server = start(limits.clone());
        let mine = Connections::new(limits);
        mine.connect(server.address, Rc::new(Ignore)).await.unwrap();
        until("it is closed", || !server.echo.closed.borrow().is_empty()).await;
        let closed = server.echo.closed.borrow().clone();
        assert!(matches!(closed[..], [(_, CloseReason::Peer)]), "{closed:?}");
    });
}

#[test]
fn an_idle_connection_frees_its_buffers_and_keeps_working() {
    run(async {
        let server = start(Limits {
            idle: Duration::from_secs(2),
            ..Limits::default()
        });
        let (_mine, connection) = client(&server).await;
        connection
            .invoke(ECHO, |_header| {}, Bytes::from(vec![1; 300_000]), WAIT)
            .await
            .unwrap();
        sleep(Duration::from_millis(900)).await;
        connection
            .invoke(ECHO, |_header| {}, Bytes::from(vec![2; 300_000]), WAIT)
            .await
            .unwrap();
        assert_eq!(server.connections.count(), 1);
    });
}

#[test]
fn a_server_can_send_requests_to_its_client() {
    run(async {
        let server = start(Limits::default());
        let mine = Connections::new(Limits::default());
        let responder = Rc::new(Echo::default());
        let _connection = mine
            .connect(server.address, Rc::clone(&responder) as Rc<dyn Handler>)
            .await
            .unwrap();
        until("it is accepted", || server.connections.count() == 1).await;
        let id = server.echo.opened.borrow()[0];
        let to_peer = server.connections.get(id).unwrap();
        let response = to_peer
            .invoke(ECHO, |header| header.put("k", "v"), Bytes::from_static(b"ping"), WAIT)
            .await
            .unwrap();
        assert_eq!(&response.body()[..], b"ping");
        let late = to_peer
            .invoke(HOLD, |_header| {}, Bytes::new(), Duration::from_millis(50))
            .await;
        assert!(matches!(late, Err(RequestError::TimedOut { .. })), "{late:?}");
        responder.respond_to_held();
        let next = to_peer
            .invoke(ECHO, |_header| {}, Bytes::from_static(b"next"), WAIT)
            .await
            .unwrap();
        assert_eq!(
            &next.body()[..],
            b"next",
            "the late response must not match this request"
        );
    });
}

#[test]
fn in_flight_requests_fail_when_the_connection_closes() {
    run(async {
        let server = start(Limits::default());
        let (_mine, connection) = client(&server).await;
        let response = connection.request(HOLD, |_header| {}, Bytes::new()).unwrap();
        until("it is held", || server.echo.held.borrow().len() == 1).await;
        for accepted in server.connections.all() {
            accepted.close(CloseReason::Ours("test"));
        }
        let failed = timeout(WAIT, response).await.unwrap();
        assert!(matches!(failed, Err(RequestError::Closed { .. })), "{failed:?}");
        let refused = connection
            .request(ECHO, |_header| {}, Bytes::new())
            .map(|_invocation| ());
        assert!(matches!(refused, Err(RequestError::Closed { .. })), "{refused:?}");
    });
}

#[test]
fn a_stale_id_does_not_resolve_after_its_slot_is_reused() {
    run(async {
        let server = start(Limits::default());
        let (_mine, first) = client(&server).await;
        first.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        let old = server.echo.opened.borrow()[0];
        first.close(CloseReason::Ours("test"));
        until("it is removed", || server.connections.count() == 0).await;
        let (_theirs, second) = client(&server).await;
        second.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        let new = server.echo.opened.borrow()[1];
        assert_eq!(old.key, new.key, "the slot is reused");
        assert!(server.connections.get(old).is_none());
        assert!(server.connections.get(new).is_some());
    });
}

#[test]
fn close_all_delivers_what_is_queued_first() {
    run(async {
        let server = start(Limits::default());
        let stream = TcpStream::connect(server.address).await.unwrap();
        let body = vec![b'x'; 8 << 20];
        write_all(&stream, &request_bytes(ECHO, 5, 0, &body)).await;
        until("the response is queued", || server.connections.statistics().queued > 0).await;
        let connections = server.connections.clone();
        let closing = spawn(async move { connections.close_all("test", Duration::from_secs(20)).await });
        let mut buffer = BytesMut::new();
        let response = timeout(WAIT, read_frame(&stream, &mut buffer)).await.unwrap().unwrap();
        assert_eq!(response.body().len(), body.len());
        assert!(timeout(WAIT, read_frame(&stream, &mut buffer)).await.unwrap().is_none());
        timeout(WAIT, closing).await.unwrap().unwrap();
        assert_eq!(server.connections.count(), 0);
    });
}

#[test]
fn connections_beyond_the_limit_are_refused_and_the_others_served() {
    run(async {
        let server = start(Limits {
            connections_max: 2,
            ..Limits::default()
        });
        let (_a, first) = client(&server).await;
        let (_b, second) = client(&server).await;
        first.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        second.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        let third = TcpStream::connect(server.address).await.unwrap();
        assert!(
            timeout(WAIT, read_frame(&third, &mut BytesMut::new()))
                .await
                .unwrap()
                .is_none()
        );
        first.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        assert_eq!(server.connections.statistics().refused, 1);
    });
}

#[test]
fn every_open_is_followed_by_one_close() {
    run(async {
        let server = start(Limits::default());
        for _round in 0..20 {
            let (_mine, connection) = client(&server).await;
            connection.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        }
        until("all are closed", || server.connections.count() == 0).await;
        let mut closed: Vec<_> = server.echo.closed.borrow().iter().map(|(id, _reason)| *id).collect();
        let mut opened = server.echo.opened.borrow().clone();
        closed.sort_unstable();
        opened.sort_unstable();
        assert_eq!(opened, closed);
        assert_eq!(opened.len(), 20);
    });
}

fn rpc() -> RpcClient {
    RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests))
}

async fn echo(client: &RpcClient, address: &str) -> Result<Frame, RequestError> {
    client
        .invoke(address, ECHO, |_header| {}, Bytes::from_static(b"x"), WAIT)
        .await
}

#[test]
fn requests_of_a_client_share_one_connection() {
    run(async {
        let server = start(Limits::default());
        let address = server.address.to_string();
        let client = rpc();
        let tasks: Vec<_> = (0..50)
            .map(|_task| {
                let (client, address) = (client.clone(), address.clone());
                spawn(async move { echo(&client, &address).await })
            })
            .collect();
        for task in tasks {
            task.await.unwrap().unwrap();
        }
        assert_eq!(server.connections.statistics().made, 1);
    });
}

#[test]
fn a_client_reconnects_after_its_connection_closes() {
    run(async {
        let server = start(Limits::default());
        let address = server.address.to_string();
        let client = rpc();
        for round in 1..4 {
            echo(&client, &address).await.unwrap();
            assert_eq!(server.connections.statistics().made, round);
            for connection in server.connections.all() {
                connection.close(CloseReason::Ours("test"));
            }
            until("the client notices", || client.open_connection(&address).is_none()).await;
        }
    });
}

#[test]
fn a_client_backs_off_while_a_server_is_down_and_then_reconnects() {
    run(async {
        let address = loopback::private_address();
        let client = rpc();
        for _attempt in 0..100 {
            let error = echo(&client, &address.to_string()).await.unwrap_err();
            assert!(matches!(error, RequestError::Connect { .. }), "{error}");
        }
        let listener = TcpListener::bind(address, false).unwrap();
        let connections = Connections::new(Limits::default());
        spawn(serve(listener, connections, Rc::new(Echo::default())));
        for _attempt in 0..200 {
            if echo(&client, &address.to_string()).await.is_ok() {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
        panic!("the client did not reconnect");
    });
}

#[test]
fn an_invalid_address_is_named_in_the_error() {
    run(async {
        let error = echo(&rpc(), "nonsense").await.unwrap_err();
        assert!(error.to_string().contains("\"nonsense\" is not host:port"), "{error}");
    });
}

#[test]
fn only_unauthenticated_peers_are_closed_after_the_timeout() {
    run(async {
        let server = start(Limits {
            introduction: Duration::from_millis(200),
            ..Limits::default()
        });
        let (_mine, known) = client(&server).await;
        known.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        let silent = TcpStream::connect(server.address).await.unwrap();
        // A partial frame does not count as a first request.
        let slow = TcpStream::connect(server.address).await.unwrap();
        write_all(&slow, &request_bytes(ECHO, 1, 0, b"x")[..10]).await;
        until("both are closed", || server.echo.closed.borrow().len() == 2).await;
        let closed = server.echo.closed.borrow().clone();
        assert!(closed.iter().all(|(_id, reason)| *reason == CloseReason::Stranger));
        drop(silent);
        known.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
    });
}

#[test]
fn a_flood_of_silent_peers_does_not_lock_out_clients() {
    run(async {
        let server = start(Limits {
            strangers_max: 10,
            connections_max: 20,
            ..Limits::default()
        });
        let (_mine, known) = client(&server).await;
        known.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        let mut silent = Vec::new();
        for flooded in 1..=50_usize {
            silent.push(TcpStream::connect(server.address).await.unwrap());
            until("it is accepted", || server.echo.opened.borrow().len() > flooded).await;
        }
        let (_mine, late) = client(&server).await;
        for connection in [&known, &late] {
            connection.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        }
        until("few are left", || server.connections.count() <= 12).await;
    });
}

#[test]
fn unauthenticated_peers_have_a_separate_large_frame_budget() {
    run(async {
        let server = start(Limits {
            memory: for_requests(6 << 20, true),
            signed: true,
            ..Limits::default()
        });
        let body = vec![b'x'; 800 << 10];
        let (_mine, known) = client(&server).await;
        known.invoke(ECHO, |_header| {}, Bytes::new(), WAIT).await.unwrap();
        server.connections.all()[0].recognize();
        let peer = TcpStream::connect(server.address).await.unwrap();
        write_all(&peer, &request_bytes(ECHO, 1, 0, &body)[..400 << 10]).await;
        until("memory is reserved", || server.request_memory() > 0).await;
        assert_eq!(server.memory.uploads(true).main.used(), 0);
        let response = known
            .invoke(ECHO, |_header| {}, body.clone().into(), WAIT)
            .await
            .unwrap();
        assert_eq!(*response.body(), body);
    });
}

#[test]
fn large_output_of_many_connections_lets_other_tasks_and_small_output_pass() {
    run(async {
        let server = start(Limits::default());
        let mut peers = Vec::new();
        for count in 1..=65 {
            peers.push(TcpStream::connect(server.address).await.unwrap());
            until("the peer is accepted", || server.connections.count() == count).await;
        }
        let connections = server.connections.all();
        let large = Bytes::from(vec![7; 2 << 20]);
        let body = |number| large.slice(..if number < 64 { large.len() } else { 1 });
        for (number, connection) in connections.iter().enumerate() {
            // Parts of this size are copied, however much the socket accepts.
            let body = body(number);
            let parts = body.chunks(64 << 10).map(|part| body.slice_ref(part));
            connection.send_parts(|out| write_reply(out, 1, body.len()), parts);
        }
        // The flusher is ahead of this task.
        let queued = spawn(async move { connections.iter().map(|peer| peer.queued()).collect::<Vec<_>>() });
        let queued = queued.await.unwrap();
        assert!(queued[8..64].iter().all(|bytes| *bytes > large.len()), "{queued:?}");
        assert_eq!(queued[64], 0);
        for (number, peer) in peers.iter().enumerate().rev() {
            let response = read_frame(peer, &mut BytesMut::new()).await.unwrap();
            assert!(response.into_body() == body(number), "peer {number}");
        }
    });
}
