//! Seeded runs in which a lane is opened and closed under load, while brokers crash and fail over. No acknowledged
//! message may be missed, and none that does not match may reach the canary.

use super::{Group, Member};
use crate::lanes::{base, lane};
use crate::world::{LIMIT, Response, seed};
use bytes::Bytes;
use metadata::lanes::Step;
use protocol::body::heartbeat::{ConsumeType, HeartbeatData};
use protocol::body::{to_java_json, to_standard_json};
use protocol::header_writer::HeaderWriter;
use protocol::message::receipt::{PopTopic, ReceiptHandle};
use protocol::message::record::{RecordView, Records};
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::rng::random_below;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const SEEDS: u64 = 4;
const FAULTS: usize = 8;
const CONF: &str = "allAckInSyncStateSet=true\nminInSyncReplicas=2\nslaveReadEnable=true\nmessageDelayLevel=1s\n";
const INVISIBLE_MS: i64 = 3000;

/// What the clients share.
#[derive(Default)]
struct Run {
    /// The master, as of the clients' latest route.
    master: RefCell<String>,
    is_ending: Cell<bool>,
    acknowledged: RefCell<BTreeSet<u64>>,
    of_base: RefCell<BTreeSet<u64>>,
    of_lane: RefCell<BTreeSet<u64>>,
    closings: Cell<usize>,
}

fn matches(key: u64) -> bool {
    key.is_multiple_of(3)
}

async fn pause(max_ms: u64) {
    runtime::sleep(Duration::from_millis(1 + random_below(max_ms))).await;
}

struct Client {
    run: Rc<Run>,
    rpc: RpcClient,
}

impl Client {
    fn new(run: &Rc<Run>) -> Client {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let run = Rc::clone(run);
        Client { run, rpc }
    }

    /// `fields` are `NAME=VALUE`, separated by `|`. `None` if there is no response.
    async fn request(&self, code: Code, fields: &str, body: Vec<u8>) -> Option<Response> {
        let address = self.run.master.borrow().clone();
        let fields = fields.split('|').filter_map(|field| field.split_once('='));
        let fill = |out: &mut HeaderWriter<'_>| fields.for_each(|(name, value)| out.put(name, value));
        let response = self
            .rpc
            .invoke(&address, code, fill, Bytes::from(body), Duration::from_secs(3));
        let response = response.await.inspect_err(|_error| self.rpc.disconnect(&address));
        response.ok().map(Response)
    }

    async fn succeeds(&self, code: Code, fields: &str, body: Vec<u8>) -> bool {
        let response = self.request(code, fields, body).await;
        response.is_some_and(|response| response.code() == ResponseCode::SUCCESS)
    }

    async fn produce(self, first: u64) {
        for key in (first..).take_while(|_key| !self.run.is_ending.get()) {
            let env = if matches(key) { "gray" } else { "blue" };
            let fields = format!("a=p|b=T|c=TBW102|d=2|e={}|f=0|g=1|h=0|i=env\u{1}{env}\u{2}", key % 2);
            if self
                .succeeds(Code::SEND_MESSAGE_V2, &fields, key.to_string().into_bytes())
                .await
            {
                self.run.acknowledged.borrow_mut().insert(key);
            }
            pause(60).await;
        }
    }

    /// Like an operator, it does not always repeat a command that has failed.
    async fn operate(self) {
        let change = async |step| {
            self.succeeds(Code::CHANGE_LANE, "", to_standard_json(&lane(step)))
                .await
        };
        while !self.run.is_ending.get() {
            let step = [Step::Open, Step::Open, Step::Close, Step::Disable][usize::try_from(random_below(4)).unwrap()];
            if change(step).await && step == Step::Close {
                self.run.closings.update(|count| count + 1);
            }
            pause(1500).await;
        }
        while !change(Step::Close).await {
            pause(1000).await;
        }
    }

    async fn register_base(self, consume_type: ConsumeType) {
        let mut beat = HeartbeatData {
            client_id: "stable".to_owned(),
            consumer_data_set: vec![base("*")],
            ..HeartbeatData::default()
        };
        beat.consumer_data_set[0].consume_type = consume_type;
        loop {
            self.request(Code::HEART_BEAT, "", to_java_json(&beat)).await;
            pause(2000).await;
        }
    }

    /// Returns whether the handler has succeeded. The canary fails some messages.
    fn handle(&self, group: &str, record: &RecordView<'_>) -> bool {
        let key = String::from_utf8_lossy(record.body).parse().unwrap();
        if group == "g" {
            self.run.of_base.borrow_mut().insert(key);
            return true;
        }
        assert!(matches(key), "the canary got message {key}");
        let is_consumed = random_below(5) > 0;
        self.run.of_lane.borrow_mut().extend(is_consumed.then_some(key));
        is_consumed
    }

    /// A push consumer, which keeps its position through closings and failovers. The canary hangs at times.
    async fn pull(self, group: &str, topic: &str, queue_id: u32) {
        let queue = format!("consumerGroup={group}|topic={topic}|queueId={queue_id}");
        let mut position = None;
        'pulling: loop {
            pause(if group != "g" && random_below(20) == 0 {
                5000
            } else {
                100
            })
            .await;
            let Some(at) = position else {
                let found = self.request(Code::QUERY_CONSUMER_OFFSET, &queue, Vec::new()).await;
                let found = found.filter(|found| found.code() == ResponseCode::SUCCESS);
                position = found.map(|found| found.number("offset"));
                continue;
            };
            let fields = format!(
                "{queue}|queueOffset={at}|commitOffset={at}|maxMsgNums=8|sysFlag=7|subscription=*|subVersion=0|\
                 suspendTimeoutMillis=1000"
            );
            let pulled = self.request(Code::PULL_MESSAGE, &fields, Vec::new()).await;
            let Some(pulled) = pulled.filter(|pulled| pulled.0.ext().get("nextBeginOffset").is_some()) else {
                continue;
            };
            for record in Records::new(pulled.0.body()).flatten() {
                let back = format!("group={group}|offset={}|delayLevel=0", record.physical_offset.to_wire());
                if !self.handle(group, &record) && !self.succeeds(Code::CONSUMER_SEND_MSG_BACK, &back, Vec::new()).await
                {
                    continue 'pulling;
                }
            }
            position = Some(pulled.number("nextBeginOffset"));
        }
    }

    async fn pop(self, group: &str) {
        let names = format!("consumerGroup={group}|topic=T");
        loop {
            pause(if group != "g" && random_below(20) == 0 {
                5000
            } else {
                100
            })
            .await;
            let fields = format!(
                "{names}|queueId=-1|maxMsgNums=8|invisibleTime={INVISIBLE_MS}|pollTime=1000|bornTime=1|initMode=0"
            );
            let popped = self.request(Code::POP_MESSAGE, &fields, Vec::new()).await;
            let Some(popped) = popped else { continue };
            for record in Records::new(popped.0.body())
                .flatten()
                .filter(|record| self.handle(group, record))
            {
                let (queue_id, queue_offset) = (record.queue_id.to_wire(), record.queue_offset.0);
                let receipt = ReceiptHandle {
                    start_offset: queue_offset,
                    pop_time: popped.number("popTime"),
                    invisible_time: INVISIBLE_MS,
                    revive_queue_id: 0,
                    topic: if record.topic == "T" {
                        PopTopic::Normal
                    } else {
                        PopTopic::RetryV2
                    },
                    broker_name: "a".to_owned(),
                    queue_id,
                    queue_offset,
                    physical_offset: None,
                };
                let topic = record.topic;
                let fields = format!(
                    "consumerGroup={group}|topic={topic}|queueId={queue_id}|offset={queue_offset}|extraInfo={receipt}"
                );
                self.request(Code::ACK_MESSAGE, &fields, Vec::new()).await;
            }
        }
    }
}

fn start_clients(run: &Rc<Run>, (base_pops, lane_pops): (bool, bool)) {
    let client = || Client::new(run);
    runtime::spawn(client().produce(0));
    runtime::spawn(client().produce(1 << 32));
    runtime::spawn(client().operate());
    runtime::spawn(client().register_base(if base_pops {
        ConsumeType::Pop
    } else {
        ConsumeType::Passively
    }));
    if !base_pops {
        runtime::spawn(client().pull("g", "%RETRY%g", 0));
    }
    for (group, pops) in [("g", base_pops), ("gray", lane_pops)] {
        for queue_id in 0..2 {
            match pops {
                true => runtime::spawn(client().pop(group)),
                false => runtime::spawn(client().pull(group, "T", queue_id)),
            };
        }
    }
}

fn run_seed(seed: u64, pops: (bool, bool)) {
    let (group, first, second) = Group::with_seed(seed).with_pair(CONF);
    let (simulation, run) = (&group.simulation, Rc::<Run>::default());
    let run_for = |steps: u64| {
        for _step in 0..steps {
            group.step();
            if simulation.draw(5) == 0
                && let Some(master) = group.state().master
            {
                run.master.replace(master);
            }
        }
    };
    run.master.replace(first.address());
    let shared = Rc::clone(&run);
    let prepare = async move {
        let (client, topic) = (
            Client::new(&shared),
            "topic=T|defaultTopic=T|readQueueNums=2|writeQueueNums=2|perm=6|topicFilterType=SINGLE_TAG|order=false",
        );
        assert!(client.succeeds(Code::UPDATE_AND_CREATE_TOPIC, topic, Vec::new()).await);
        assert!(
            client
                .succeeds(Code::CHANGE_LANE, "", to_standard_json(&lane(Step::Create)))
                .await
        );
        start_clients(&shared, pops);
    };
    simulation.block_on(group.client, prepare, LIMIT).unwrap();
    for _fault in 0..FAULTS {
        run_for(30 + simulation.draw(50));
        let is_master = |member: &Member| member.address() == *run.master.borrow();
        let (master, slave) = if is_master(&first) {
            (first, second)
        } else {
            (second, first)
        };
        let down = match simulation.draw(4) {
            0 => vec![master.node, slave.node],
            1 => vec![master.node],
            // The master keeps serving, and applies changes that its successor will lack.
            isolated => {
                simulation.partition(master.node, slave.node);
                simulation.partition(master.node, group.controller);
                run_for(10 + simulation.draw(100));
                Vec::from_iter((isolated == 2).then_some(master.node))
            }
        };
        down.iter().for_each(|&node| simulation.crash(node));
        simulation.heal_all();
        run_for(simulation.draw(60));
        down.iter().for_each(|&node| simulation.restart(node));
        group.await_that("both brokers are in sync", || group.state().in_sync == 2);
    }
    run_for(100);
    run.is_ending.set(true);
    run_for(400);
    let (of_base, of_lane, acknowledged) = (run.of_base.borrow(), run.of_lane.borrow(), run.acknowledged.borrow());
    let missed = Vec::from_iter(
        acknowledged
            .iter()
            .filter(|key| !of_base.contains(key) && !of_lane.contains(key)),
    );
    assert!(missed.is_empty(), "seed {seed}: missed {missed:?}");
    let only_of_lane = of_lane.difference(&of_base).count();
    let (closings, copies) = (run.closings.get(), simulation.hits("messages of a closing lane copied"));
    assert!(
        acknowledged.len() > 500 && only_of_lane > 0 && closings > 0 && copies > 0,
        "seed {seed}: {} messages, {only_of_lane} only in the lane, {closings} closings, {copies} copies",
        acknowledged.len()
    );
}

fn run_seeds(pops: (bool, bool)) {
    (0..SEEDS).for_each(|number| run_seed(seed() * SEEDS + number, pops));
}

#[test]
fn pull_consumers_miss_nothing() {
    run_seeds((false, false));
}

#[test]
fn pop_consumers_miss_nothing() {
    run_seeds((true, true));
}

#[test]
fn a_canary_may_consume_in_another_way_than_its_base() {
    run_seed(seed(), (true, false));
    run_seed(seed(), (false, true));
}
