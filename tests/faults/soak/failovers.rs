//! A soak with a controller, in which the brokers swap their roles, and messages and lite topics expire by age.
//!
//! Each broker has a memory limit, an embedded proxy and a wall clock that runs ahead. None is ever restarted, because
//! that would free what it has leaked.

use super::MIB;
use super::churn::{BROKER_NAME, Cluster, PERMANENT, queue, until};
use super::growth::Growth;
use super::node::Node;
use super::usage::{self, Usage};
use super::visitors::Visitors;
use client::{Admin, PullConsumer};
use protocol::body::controller::ReplicasInfo;
use std::path::Path;
use std::time::{Duration, Instant};
use tests::disks::{self, Requirement};
use tests::fake_clock::FakeClock;
use tests::harness::{Config, MemoryCgroup, PortBlock, minutes, write};
use tests::load::run_on_loop;

const MEMORY_BYTES: u64 = 512 * MIB;
const SAMPLES: u32 = 30;
/// The log's caches and the allocator's free memory take over three minutes to level off, and a reopened store starts
/// again. In a shorter run, the early samples would precede the steady state.
const LONG_MINUTES_MIN: u64 = 16;
/// When the tail cache begins to evict, the allocator's free memory grows once, by about 8 MiB. With the default size,
/// that would happen between the compared samples of a short run.
const SHORT_CACHE: &str = "tailCacheBytes=1048576";
/// The samples up to the middle of the run are compared with the last ones.
const COMPARED_SAMPLES: usize = 4;
const SAMPLES_PER_FAILOVER: u32 = 4;
/// A long run starts one session and one visit in this time, so that its steady state does not depend on the machine.
const PACE: Duration = Duration::from_secs(1);
/// Enough to find one leaked file, descriptor or metric series per session in a short run.
const SESSIONS_PER_SAMPLE: u64 = 3;
/// A broker believes a clock that gains up to an hour, which is also the shortest retention. The first step therefore
/// expires all messages that are older than 5 s. The second is discounted as a jump, and renews that tolerance.
const CLOCK_STEPS_SECONDS: [i64; 2] = [3595, 3660];
/// The time between steps, in a short and a long run.
const SHORT_CLOCK_INTERVAL: Duration = Duration::from_secs(3);
const CLOCK_INTERVAL: Duration = Duration::from_secs(15);
/// State that expires in real time does so within a few samples.
const EXPIRY: &str = "fileReservedTime=1\ncleanResourceInterval=1000\nminLiteTTl=0\nliteTtlCheckInterval=1000\n\
    subscriptionExpiredTimeout=10000\nbroadcastOffsetExpireSecond=10\ntransactionCheckInterval=2000";

struct Soak {
    /// The brokers, the name server and the controller.
    nodes: [Node; 4],
    master: usize,
    cluster: Cluster,
    clock: FakeClock,
    clock_steps: usize,
    stepped_at: Instant,
    sessions: u64,
}

#[test]
fn servers_level_off_through_failovers_and_expiry() {
    if let Some(missing) = disks::missing(&[Requirement::FakeTime]) {
        skip::because(&missing);
    }
    let length = Duration::from_secs(60 * minutes().map_or(0, |minutes| minutes.max(LONG_MINUTES_MIN)));
    let (dir, cgroups) = (tempfile::tempdir().unwrap(), [MEMORY_BYTES; 2].map(MemoryCgroup::new));
    let samples = run_on_loop(Soak::start(dir.path(), &cgroups, length).run(length));
    let (first_half, second_half) = samples.split_at(samples.len() / 2);
    let [early, late] = [first_half, second_half].map(|half| &half[half.len() - COMPARED_SAMPLES..]);
    let mut growth = Growth::between(early, late);
    growth.check_leaks();
    // The first abandoned transaction creates a system topic.
    growth.check("topics", |usage| usage.topics, |before| before + 1);
    let uncached = "memory beside the log's caches";
    if length.is_zero() {
        // The messages that have not expired yet depend on the machine's speed.
        growth.check(uncached, Usage::uncached, |before| before + before / 4 + 4 * MIB);
    } else {
        growth.check(uncached, Usage::uncached, |before| before + before / 20 + 2 * MIB);
        growth.check_resident_memory();
        growth.check_segments();
        growth.check("LMQs", |usage| usage.lmqs, |before| before + 500);
    }
    growth.assert_none();
}

impl Soak {
    fn start(dir: &Path, cgroups: &[MemoryCgroup; 2], length: Duration) -> Soak {
        let (name_server, controller, clock) = (Node::name_server(dir), Node::controller(dir), FakeClock::new(dir));
        let every_hour: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
        let [first, second] = [0, 1].map(|number| {
            let (name, ports) = (format!("broker-{number}"), PortBlock::free());
            let store = dir.join(format!("{name}-store"));
            let proxy = format!(
                r#"{{"grpcServerPort": {}, "remotingListenPort": {}, "bindAddress": "127.0.0.1"}}"#,
                ports.grpc, ports.remoting_proxy
            );
            let server = Config::broker(BROKER_NAME, ports, &store)
                .name_servers(&[name_server.ports])
                .set("controllerAddr", controller.ports.namesrv_address())
                .http_port(Node::http_port(ports))
                .lines("enableControllerMode=true\nallAckInSyncStateSet=true")
                // A loaded machine must not cause an election.
                .set("controllerHeartBeatTimeoutMills", 8000)
                .lines("cores=2\nmaxMessageSize=65536\nmappedFileSizeCommitLog=1048576")
                .lines(EXPIRY)
                .lines(if length.is_zero() { SHORT_CACHE } else { "" })
                .set("deleteWhen", every_hour.join(";"))
                .write(dir, &name)
                .flag("--enable-proxy")
                .option("-pc", write(dir, &format!("{name}.json"), &proxy).to_str().unwrap())
                .variables(clock.variables());
            Node::broker(&name, cgroups[number].boot(&server), ports, &store)
        });
        Soak {
            cluster: Cluster {
                namesrv: name_server.ports.namesrv_address(),
                master: String::new(),
                long_delay: Duration::from_secs(1),
                awaits_timer: false,
                pending_delay: Duration::from_secs(2 * 3600),
            },
            nodes: [first, second, name_server, controller],
            master: 0,
            clock,
            clock_steps: 0,
            stepped_at: Instant::now(),
            sessions: 0,
        }
    }

    async fn run(mut self, length: Duration) -> Vec<Vec<Usage>> {
        self.await_full_group().await;
        self.cluster.await_slave().await;
        self.visitors().prepare().await;
        let (begin, mut samples) = (Instant::now(), Vec::new());
        for sample in 1..=SAMPLES {
            while self.sessions < u64::from(sample) * SESSIONS_PER_SAMPLE || begin.elapsed() < length * sample / SAMPLES
            {
                let started = Instant::now();
                self.step_clock_every(if length.is_zero() {
                    SHORT_CLOCK_INTERVAL
                } else {
                    CLOCK_INTERVAL
                });
                let session = runtime::spawn(self.cluster.clone().session(self.sessions));
                self.visitors().visit(self.sessions).await;
                session.await.unwrap();
                self.sessions += 1;
                if !length.is_zero() {
                    runtime::sleep(PACE.saturating_sub(started.elapsed())).await;
                }
            }
            samples.push(usage::sample(&mut self.nodes, begin, self.sessions).await);
            if sample % SAMPLES_PER_FAILOVER == 1 {
                // A pause takes long. It can also make a broker reopen its store, so none is near the compared samples. In a
                // long run, one broker first does so after the early samples, which must not increase its memory.
                let failover = sample / SAMPLES_PER_FAILOVER;
                self.fail_over(failover == 1 || (!length.is_zero() && failover == 4))
                    .await;
            }
        }
        self.cluster.await_long_timers(self.sessions).await;
        self.await_expiry().await;
        samples
    }

    fn visitors(&self) -> Visitors<'_> {
        Visitors {
            cluster: &self.cluster,
            grpc_port: self.nodes[self.master].ports.grpc,
        }
    }

    /// Call this only between sessions, so that none of them sees more than one step.
    fn step_clock_every(&mut self, interval: Duration) {
        if self.stepped_at.elapsed() >= interval {
            (self.clock_steps, self.stepped_at) = (self.clock_steps + 1, Instant::now());
            self.clock
                .set(CLOCK_STEPS_SECONDS.iter().cycle().take(self.clock_steps).sum());
        }
    }

    /// The master hands over, or is paused until the controller has replaced it.
    async fn fail_over(&mut self, by_pause: bool) {
        let (master, successor) = (&self.nodes[self.master], 1 - self.master);
        if by_pause {
            let address = Some(self.nodes[successor].ports.broker_address());
            master.process.pause();
            until("the slave is elected", async || {
                self.group().await.master_address == address
            })
            .await;
            master.process.resume();
        } else {
            let admin = Admin::new(&self.cluster.client());
            // The slave can delete expired messages a moment before its master.
            admin
                .hand_over_accepting_loss(&self.cluster.master, None)
                .await
                .unwrap();
        }
        self.await_full_group().await;
        assert_eq!(self.master, successor);
        self.cluster.await_slave().await;
    }

    async fn group(&self) -> ReplicasInfo {
        let (admin, controller) = (
            Admin::new(&self.cluster.client()),
            self.nodes[3].ports.namesrv_address(),
        );
        let groups = admin.replicas(&controller, &[BROKER_NAME.to_owned()]).await;
        let group = groups
            .ok()
            .and_then(|mut groups| groups.replicas_info_table.remove(BROKER_NAME));
        group.unwrap_or_default()
    }

    /// Waits until both brokers are in sync and the name server knows their roles.
    async fn await_full_group(&mut self) {
        let (admin, mut master) = (Admin::new(&self.cluster.client()), None);
        until("the group has a master and a slave", async || {
            let group = self.group().await;
            let registered = admin
                .cluster_info()
                .await
                .unwrap()
                .broker_addr_table
                .remove(BROKER_NAME);
            let registered = registered.map(|group| group.broker_addrs).unwrap_or_default();
            master = group.master_address;
            group.in_sync_replicas.len() == 2 && registered.len() == 2 && registered.get(&0) == master.as_ref()
        })
        .await;
        self.cluster.master = master.unwrap();
        self.master = usize::from(self.nodes[1].ports.broker_address() == self.cluster.master);
    }

    /// Proves that the run has covered expiry. Each session has created eight lite topics. One with a message in flight
    /// can outlive its time, if retention has deleted the message first.
    async fn await_expiry(&mut self) {
        let client = self.cluster.client();
        let (admin, consumer) = (Admin::new(&client), PullConsumer::new(&client, "soak"));
        until("messages and lite topics have expired", async || {
            self.step_clock_every(SHORT_CLOCK_INTERVAL);
            consumer.min_offset(&queue(PERMANENT, 1)).await.unwrap() > 0
                && usage::lmq_count(&admin, &self.cluster.master).await < self.sessions
        })
        .await;
    }
}
