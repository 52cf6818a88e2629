//! The name server, the broker and the proxy of one row, with their counters.

use super::scenario::{Kind, Reader, Scenario, TOPIC};
use crate::process::ServerProcess;
use counts::{Client, Request};
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use tempfile::TempDir;

const GET_BROKER_RUNTIME_INFO: i32 = 28;
const GET_ROUTEINFO_BY_TOPIC: i32 = 105;
const UPDATE_AND_CREATE_SUBSCRIPTIONGROUP: i32 = 200;
const ROUTE_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Cluster {
    /// The proxy, the broker and the name server.
    servers: [ServerProcess; 3],
    pub(super) programs: PathBuf,
    pub(super) namesrv: SocketAddr,
    pub(super) broker: SocketAddr,
    pub(super) proxy: SocketAddr,
    pub(super) grpc: SocketAddr,
    pub(super) directory: TempDir,
}

impl Cluster {
    pub(super) fn start(programs: &Path, cores: usize) -> io::Result<Cluster> {
        // The rows reuse their ports, because new ones for each would reach the ephemeral range.
        static ADDRESSES: std::sync::OnceLock<[SocketAddr; 4]> = std::sync::OnceLock::new();
        let [namesrv, broker, proxy, grpc] = *ADDRESSES.get_or_init(|| [(); 4].map(|()| loopback::private_address()));
        let directory = tempfile::tempdir()?;
        let start = |program: &str, config: &str| {
            let home = directory.path().join(program);
            fs::create_dir(&home)?;
            let mut command = Command::new(programs.join(program));
            command.env("HOME", &home);
            if program != "mqproxy" {
                return ServerProcess::start(command, &home, config);
            }
            fs::write(home.join("conf"), config)?;
            command.args(["-pc", "conf"]);
            ServerProcess::launch(command, &home)
        };
        let ip = namesrv.ip();
        let name_server = start(
            "mqnamesrv",
            &format!("bindAddress={ip}\nlistenPort={}\n", namesrv.port()),
        )?;
        let broker_config = format!(
            "{}namesrvAddr={namesrv}\nenablePropertyFilter=true\nenableLmq=true\nenableMultiDispatch=true\n",
            counts::default_broker_config(broker, &directory.path().join("store"), cores)
        );
        let broker_server = start("mqbroker", &broker_config)?;
        // The first receive of each gRPC consumer only sets its position, and would otherwise wait for 5 s.
        let proxy_config = json!({
            "namesrvAddr": namesrv.to_string(), "bindAddress": ip.to_string(), "grpcServerPort": grpc.port(),
            "remotingListenPort": proxy.port(), "grpcClientConsumerMinLongPollingTimeoutMillis": 1,
        });
        Ok(Cluster {
            servers: [start("mqproxy", &proxy_config.to_string())?, broker_server, name_server],
            programs: programs.to_owned(),
            namesrv,
            broker,
            proxy,
            grpc,
            directory,
        })
    }

    /// Creates the topic and the groups, and waits for the topic's route.
    pub(super) fn create(&self, scenario: &Scenario) -> io::Result<()> {
        let (kind, reader) = (scenario.feature.kind, scenario.feature.reader);
        let topic_attributes = match kind {
            Kind::Fifo => "+message.type=FIFO",
            Kind::Priority => "+message.type=PRIORITY",
            Kind::Lite => "+message.type=LITE",
            Kind::Compacted => "+cleanup.policy=COMPACTION",
            _ => "",
        };
        let attributes = match (kind, reader) {
            (Kind::Lite, _) => json!({"+lite.bind.topic": TOPIC}),
            (_, Reader::Member) => json!({"+consume.model": "BROADCASTING"}),
            _ => json!({}),
        };
        let mut admin = Client::connect(self.broker, None)?;
        admin.call([counts::create_topic(TOPIC, scenario.queues, topic_attributes)])?;
        let mut groups: Vec<String> = (0..scenario.subscribers).map(|one| scenario.group_of(one)).collect();
        groups.dedup();
        admin.call(groups.iter().map(|name| {
            let group =
                json!({"groupName": name, "consumeMessageOrderly": kind == Kind::Fifo, "attributes": attributes});
            Request::new(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group.to_string().into())
        }))?;
        let (mut name_server, start) = (Client::connect(self.namesrv, None)?, Instant::now());
        while let Err(error) = name_server.call([route_request()]) {
            if start.elapsed() > ROUTE_LIMIT {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// The CPU time of the proxy and the broker.
    pub(super) fn cpu_time(&self) -> io::Result<Duration> {
        let time_of = |server: &ServerProcess| {
            let clock = clock_getcpuclockid(Pid::from_raw(server.id().cast_signed()))?;
            Ok(Duration::from(clock.now()?))
        };
        self.servers[..2].iter().map(time_of).sum()
    }

    /// The bytes that the broker has appended to its commitlogs.
    pub(super) fn log_bytes(&self) -> io::Result<u64> {
        let request = Request::new(GET_BROKER_RUNTIME_INFO, &[], Vec::new());
        let info: Value = serde_json::from_slice(&Client::connect(self.broker, None)?.call([request])?[0].body)?;
        let end = info["table"]["commitLogMaxOffset"].as_str().unwrap_or_default();
        end.parse().map_err(io::Error::other)
    }
}

pub(super) fn route_request() -> Request {
    Request::new(GET_ROUTEINFO_BY_TOPIC, &[("topic", TOPIC)], Vec::new())
}
