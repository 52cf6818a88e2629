//! `mqbench --grpc` against a proxy and a broker.

use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Mutex;
use tests::harness::{Acl, FlushMode, PortBlock, Proxy, Secured, Separate, binary};

/// A run ends when its last receives time out.
const SHORT_POLLS: &str = r#", "grpcClientConsumerMaxLongPollingTimeoutMillis": 500"#;

fn mqbench(namesrv: &str, proxy: &str, arguments: &str) -> Command {
    let mut command = Command::new(binary("mqbench"));
    command
        .args(arguments.split(' '))
        .args(["-n", namesrv, "--grpc", proxy]);
    command.args("-w 4 --cores 2 --duration 60 -o json".split(' '));
    command
}

fn report(command: &mut Command) -> Value {
    let output = command.output().expect("mqbench runs");
    assert!(output.status.success(), "{command:?}: {output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("mqbench prints JSON");
    assert_eq!(report["errors_by_cause"], json!({}), "{command:?}");
    assert_eq!(report["protocol"], "grpc");
    report
}

fn assert_fails(command: &mut Command, code: i32, text: &str) {
    let output = command.output().expect("mqbench runs");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
}

#[test]
fn every_message_is_sent_received_and_verified() {
    let servers = Separate::on_two_cores(FlushMode::Async);
    let proxy = Proxy::start_with(servers.ports, SHORT_POLLS);
    let run = |arguments| {
        report(&mut mqbench(
            &servers.ports.namesrv_address(),
            &proxy.endpoints,
            arguments,
        ))
    };

    let sent = run("produce --topics 2 -q 200 --batch 5 --size 100..40000 --keys 9 --tags 3 -p 20 --verify");
    assert_eq!([&sent["messages"], &sent["verify"]["acknowledged"]], [200, 200]);
    // Each run skips the messages of the earlier ones.
    for arguments in [
        "e2e --topics 2 -q 200 --verify --depth 4",
        "e2e --topics 2 -q 200 --verify --rate 1000 --open-loop",
    ] {
        let both = run(arguments);
        assert_eq!(
            [&both["received_messages"], &both["verify"]["acknowledged"]],
            [200, 200]
        );
        for latency in ["response_ms", "delivery_ms", "acknowledgement_ms"] {
            assert!(both[latency].is_object(), "{latency}: {both}");
        }
    }
    let read = run("consume --topics 2 -q 600 --from-first --ack-batch 32 --invisible 90");
    assert_eq!(read["received_messages"], 600);

    // Each of the 8 receivers stops at its first invalid request.
    for (run, errors) in [("consume -q 1", 8), ("e2e -q 100 --rate 200", 8 + 100)] {
        let invalid = &format!("{run} --pull-max 0 --slo errors<1");
        let output = mqbench(&servers.ports.namesrv_address(), &proxy.endpoints, invalid)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert_eq!(
            serde_json::from_slice::<Value>(&output.stdout).unwrap()["errors"],
            errors
        );
    }
}

#[test]
fn existing_groups_are_not_damaged() {
    let servers = Separate::start(FlushMode::Async);
    let proxy = Proxy::start_with(servers.ports, SHORT_POLLS);
    let namesrv = servers.ports.namesrv_address();
    let admin = |line: &str| {
        let mut command = Command::new(binary("mqadmin"));
        let output = command.args(line.split(' ')).args(["-n", &namesrv]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    for group in ["mqbench-consumer", "billing"] {
        admin(&format!("updateSubGroup -c DefaultCluster -g {group} -r 4711"));
        let mut run = mqbench(&namesrv, &proxy.endpoints, &format!("e2e -q 10 -g {group}"));
        if group == "billing" {
            assert_fails(&mut run, 2, "use a --group that starts with mqbench-");
        } else {
            assert_eq!(report(&mut run)["received_messages"], 10);
        }
        let config = admin(&format!("getConsumerConfig -g {group}"));
        assert!(config.contains("4711"), "{config}");
    }
}

#[test]
fn only_calls_that_a_goaway_left_unprocessed_are_retried() {
    let servers = Separate::start(FlushMode::Async);
    let proxy = Proxy::start_with(servers.ports, SHORT_POLLS);
    let run = |ending, arguments| {
        mqbench(
            &servers.ports.namesrv_address(),
            &start_balancer(&proxy, ending),
            arguments,
        )
    };
    for arguments in [
        "e2e -q 500 --verify --depth 4",
        "e2e -q 500 --verify --rate 1000 --open-loop",
    ] {
        let both = report(&mut run(Ending::Graceful, arguments));
        assert_eq!([&both["messages"], &both["received_messages"]], [500, 500]);
    }
    let output = run(Ending::Abrupt, "produce -q 200").output().unwrap();
    let sent: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(sent["errors"].as_u64().unwrap() > 0, "{sent}");
}

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    /// The GOAWAY excludes the newest call, and the earlier calls finish.
    Graceful,
    /// The GOAWAY includes the newest call, but the connection closes before its response.
    Abrupt,
}

/// Starts a load balancer that sends GOAWAY after 20 calls on a connection, and returns its address. It serves only 32
/// connections at a time, so clients must close their old ones.
fn start_balancer(proxy: &Proxy, ending: Ending) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    for _connection in 0..32 {
        let (listener, proxy) = (listener.try_clone().expect("a descriptor"), proxy.endpoints.clone());
        std::thread::spawn(move || -> std::io::Result<()> {
            loop {
                let (client, server) = (listener.accept()?.0, TcpStream::connect(&proxy)?);
                client.set_nodelay(true).and(server.set_nodelay(true))?;
                let to_client = Mutex::new(&client);
                let respond = |frame: &[u8]| to_client.lock().expect("no writer panics").write_all(frame);
                std::thread::scope(|scope| {
                    scope.spawn(|| while read_frame(&server).and_then(|frame| respond(&frame)).is_ok() {});
                    let _closed = forward_requests(&client, &server, ending, respond);
                    let _closed = server.shutdown(Shutdown::Both);
                });
            }
        });
    }
    listener.local_addr().expect("it is bound").to_string()
}

fn forward_requests(
    client: &TcpStream,
    mut server: &TcpStream,
    ending: Ending,
    respond: impl Fn(&[u8]) -> std::io::Result<()>,
) -> std::io::Result<()> {
    const PREFACE_SIZE: u64 = 24;
    const LAST_STREAM: u8 = 39;
    let goaway = |last_stream| respond(&[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0]);
    std::io::copy(&mut client.take(PREFACE_SIZE), &mut server)?;
    loop {
        let frame = read_frame(client)?;
        if u32::from_be_bytes([frame[5], frame[6], frame[7], frame[8]]) <= LAST_STREAM.into() {
            server.write_all(&frame)?;
        } else if ending == Ending::Graceful {
            goaway(LAST_STREAM)?;
        } else {
            return goaway(LAST_STREAM + 2);
        }
    }
}

fn read_frame(mut stream: &TcpStream) -> std::io::Result<Vec<u8>> {
    const HEADER_SIZE: usize = 9;
    let mut frame = vec![0; HEADER_SIZE];
    stream.read_exact(&mut frame)?;
    let payload_size = u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize;
    frame.resize(HEADER_SIZE + payload_size, 0);
    stream.read_exact(&mut frame[HEADER_SIZE..])?;
    Ok(frame)
}

#[test]
fn calls_are_signed_with_the_credentials_of_the_environment() {
    let cluster = Secured::start(Acl::Users);
    let proxy = cluster.proxy(SHORT_POLLS);
    let signed = |arguments, secret| {
        let mut command = mqbench(&cluster.namesrv(), &proxy.endpoints, arguments);
        command
            .env("RINGMQ_ACCESS_KEY", "root")
            .env("RINGMQ_SECRET_KEY", secret);
        command
    };
    assert_eq!(report(&mut signed("e2e -q 50", "root-secret"))["received_messages"], 50);
    assert_fails(&mut signed("produce -q 50", "wrong"), 1, "40100");
}

#[test]
fn workloads_that_need_remoting_are_refused_by_name() {
    let unused = PortBlock::free().namesrv_address();
    for (arguments, name) in [
        ("produce --transactions", "--transactions"),
        ("produce --timer 5", "--timer"),
        ("produce -d true", "--delay-level"),
        ("produce --ordered-keys 5", "--ordered-keys"),
        (&format!("produce --against a={unused}"), "--against"),
        ("consume --sql a=1", "--sql"),
        ("consume --pop", "--pop"),
        ("consume --in-hand 5", "--in-hand"),
        ("catch-up --backlog 5", "catch-up"),
        ("mix", "mix"),
    ] {
        assert_fails(&mut mqbench(&unused, &unused, arguments), 2, name);
    }
}
