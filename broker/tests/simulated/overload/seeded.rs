//! Random overload of a broker with tiny shares, with a kill at the peak. No share is exceeded, every message reaches
//! every consumer, and all memory is returned afterwards.

use super::peers::{LARGE, Peer, assert_no_share_exceeded, pop, pull, request, run, send, tiny_world};
use crate::world::{Response, seed};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::rng::random_below;
use runtime::sim::Report;
use runtime::sync::{join_all, race};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const QUEUES: usize = 4;
const PRODUCERS: usize = 8;
const CARELESS_GROUPS: usize = 8;

/// Queues and offsets.
type Messages = BTreeSet<(usize, i64)>;

#[derive(Default)]
struct Sent {
    acknowledged: RefCell<Messages>,
    finished_producers: Cell<usize>,
}

impl Sent {
    fn is_complete(&self) -> bool {
        self.finished_producers.get() == PRODUCERS
    }
}

fn one_of<T: Copy>(choices: &[T]) -> T {
    choices[usize::try_from(random_below(choices.len() as u64)).unwrap()]
}

fn messages(response: &Response) -> Vec<(usize, i64)> {
    let records = Records::new(response.0.body()).map(Result::unwrap);
    records
        .map(|record| (record.queue_id.get() as usize, record.queue_offset.0))
        .collect()
}

/// A client that makes progress, so that only the kill may close its connection.
struct Client {
    peer: Peer,
    may_reconnect: bool,
}

impl Client {
    async fn new() -> Client {
        Client {
            peer: Peer::connect(one_of(&[0, 0, 20, 200])).await,
            may_reconnect: true,
        }
    }

    async fn call(&mut self, request: &[u8]) -> Response {
        loop {
            match self.peer.call(request).await {
                Some(response) if matches!(response.code(), ResponseCode::SYSTEM_BUSY | ResponseCode::POLLING_FULL) => {
                    runtime::sleep(Duration::from_secs(1)).await;
                }
                Some(response) => return response,
                None => {
                    assert!(
                        std::mem::take(&mut self.may_reconnect),
                        "a healthy client was disconnected"
                    );
                    self.peer = Client::new().await.peer;
                }
            }
        }
    }
}

async fn produce(sent: Rc<Sent>) {
    let mut client = Client::new().await;
    for number in 0..40 {
        let size = if number % 20 == 0 {
            LARGE
        } else {
            one_of(&[1, 100, 100, 3000, 10_000])
        };
        let queue = one_of(&[0, 1, 2, 3]);
        let offset = client.call(&send(queue, size)).await.number("queueOffset");
        sent.acknowledged.borrow_mut().insert((queue, offset));
    }
    sent.finished_producers.update(|count| count + 1);
}

async fn consume_by_pull(sent: Rc<Sent>, queue: usize) {
    let (mut client, mut next) = (Client::new().await, 0);
    while !sent.is_complete()
        || sent
            .acknowledged
            .borrow()
            .range((queue, next)..(queue + 1, 0))
            .next()
            .is_some()
    {
        let response = client.call(&pull(queue, next)).await;
        let end = response.number("nextBeginOffset");
        assert_eq!(
            messages(&response),
            (next..end).map(|offset| (queue, offset)).collect::<Vec<_>>()
        );
        next = end;
    }
}

async fn consume_by_pop(sent: Rc<Sent>, group: &str, is_orderly: bool) {
    let (mut client, mut received) = (Client::new().await, Messages::new());
    while !sent.is_complete() || !sent.acknowledged.borrow().is_subset(&received) {
        let response = client.call(&pop(group, is_orderly)).await;
        if random_below(10) == 0 && !sent.is_complete() {
            continue;
        }
        for (queue, offset) in messages(&response) {
            assert!(
                !is_orderly || offset == 0 || received.contains(&(queue, offset - 1)),
                "a message was passed"
            );
            received.insert((queue, offset));
            let [time, revive] = ["popTime", "reviveQid"].map(|field| response.number(field));
            let receipt = format!("{offset}~{time}~40000~{revive}~0~broker-a~{queue}~{offset}");
            let fields = format!("consumerGroup={group} topic=T queueId={queue} offset={offset} extraInfo={receipt}");
            client.call(&request(RequestCode::ACK_MESSAGE, &fields, b"")).await;
        }
    }
}

async fn never_acknowledge(group: usize) {
    let mut client = Client::new().await;
    loop {
        client.call(&pop(&format!("careless{group}"), false)).await;
    }
}

/// Its filter matches nothing, so it nearly always has a held pop.
async fn wait_in_vain() {
    let mut client = Client::new().await;
    loop {
        client.call(&pop("idle expType=TAG exp=none", false)).await;
    }
}

/// Stops reading its responses, or stops within a request.
async fn freeze() {
    runtime::sleep(Duration::from_millis(random_below(20_000))).await;
    let requests = match random_below(3) {
        0 => (0..QUEUES).flat_map(|queue| pull(queue, 0)).collect(),
        1 => pop("careless0", false).repeat(4),
        _ => send(0, LARGE)[..one_of(&[40_000, LARGE])].to_vec(),
    };
    let peer = Peer::connect(0).await;
    peer.write(&requests).await;
    std::future::pending().await
}

fn overload(seed: u64) -> Report {
    let (world, sent) = (
        tiny_world(seed, 1 + usize::try_from(seed % 3).unwrap()).with_boot_id(),
        Rc::<Sent>::default(),
    );
    world.send("T", 0, b"first");
    let tables_before = world.memory().tables.all.used();
    let (healthy, load) = world.simulation.on(world.client, || {
        let mut healthy: Vec<_> = (0..PRODUCERS)
            .map(|_| runtime::spawn(produce(Rc::clone(&sent))))
            .collect();
        healthy.extend((0..12).map(|number| runtime::spawn(consume_by_pull(Rc::clone(&sent), number % QUEUES))));
        healthy.push(runtime::spawn(consume_by_pop(Rc::clone(&sent), "any", false)));
        healthy.push(runtime::spawn(consume_by_pop(Rc::clone(&sent), "orderly", true)));
        let load = async {
            let (careless, frozen) = ((0..CARELESS_GROUPS).map(never_acknowledge), (0..16).map(|_| freeze()));
            race(wait_in_vain(), race(join_all(careless), join_all(frozen))).await;
        };
        (healthy, runtime::spawn(runtime::timeout(Duration::from_secs(70), load)))
    });
    let long_polls = std::sync::Arc::clone(&world.memory().connections.long_polls);
    for second in (0..2 + seed % 30).rev() {
        // Evicts all waiting requests.
        long_polls.set_limit(if second % 5 == 4 { 0 } else { long_polls.size() });
        world.run_for(1);
    }
    assert_no_share_exceeded(&world);
    world.simulation.kill(world.broker);
    world.restart();
    run(&world, async { drop((load.await, join_all(healthy).await)) });
    assert_no_share_exceeded(&world);
    let careless = (0..CARELESS_GROUPS).map(|group| format!("careless{group}"));
    world.run_for(30);
    for group in careless.chain(["any", "idle", "orderly", "pulling"].map(String::from)) {
        world.request(
            RequestCode::DELETE_SUBSCRIPTIONGROUP,
            &[("groupName", &group), ("cleanOffset", "true")],
            b"",
        );
    }
    world.run_for(20);
    for share in world.memory().usage() {
        assert_eq!(
            share.used,
            if share.name == "tables" { tables_before } else { 0 },
            "{share:?}"
        );
    }
    world.simulation.report()
}

fn run_seeds(count: u64) {
    let mut all = Report::default();
    for seed in seed()..seed() + count {
        let report = std::panic::catch_unwind(|| overload(seed));
        all.add(&report.unwrap_or_else(|_panic| panic!("failed with RINGMQ_TEST_SEED={seed}")));
    }
    let marks = [
        "read shrunk for memory",
        "read waits for memory",
        "large frame waits for memory",
        "pop refused for memory",
        "held pull evicted",
        "held pop evicted",
    ];
    assert_eq!(all.missing(&[], &marks), [""; 0]);
}

#[test]
fn overload_with_tiny_shares_loses_nothing() {
    run_seeds(6);
}

#[test]
#[ignore = "ci: 40 seeds"]
fn overload_with_tiny_shares_loses_nothing_for_many_seeds() {
    run_seeds(40);
}
