//! The clients of one replica group, and what its brokers have promised them.

use super::plan::GroupPlan;
use crate::cluster::NAME_SERVERS;
use crate::operator::ledger::{self, Id, Place};
use crate::producers::TOPIC;
use client::{Admin, Client, Message, Producer, PullConsumer, PullOptions, RouteQueue, SendStatus};
use protocol::frame::Frame;
use remoting::{Connection, Invocation, RequestError};
use runtime::rng::random_below;
use runtime::sync::{Notify, race};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The default timeout of a Java producer.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(3);
const ROUTE_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause between two sends to a queue, except in a burst.
const PAUSE: Duration = Duration::from_millis(1_500);

/// A replica group as its clients see it. It belongs to no machine, so it survives all faults.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) plan: GroupPlan,
    /// The master in the last route that had one.
    pub(super) route: RefCell<String>,
    /// While this is not empty, producers send to these brokers, as with routes of different ages.
    pub(super) former_masters: RefCell<Vec<String>>,
    /// When this changes, the producers drop their connections and the failures that they remember.
    pub(super) generation: Cell<u32>,
    /// Messages that were acknowledged or delivered.
    promised: RefCell<BTreeMap<Id, Place>>,
    /// Messages whose last copy was lost in a power cut.
    pub(super) destroyed: RefCell<BTreeSet<Id>>,
    /// The newest send that has failed, and why.
    pub(super) last_failure: RefCell<Option<(Id, String)>>,
    pub(super) next_id: Cell<Id>,
    pub(super) in_flight: RefCell<BTreeSet<Id>>,
    /// The sends that remain of a burst, and the longest pause between two of them in one queue.
    burst: Cell<(u32, Duration)>,
    burst_began: Notify,
}

impl Group {
    pub(super) fn new(plan: GroupPlan) -> Rc<Group> {
        Rc::new(Group {
            plan,
            route: RefCell::default(),
            former_masters: RefCell::default(),
            generation: Cell::new(0),
            promised: RefCell::default(),
            destroyed: RefCell::default(),
            last_failure: RefCell::default(),
            next_id: Cell::new(0),
            in_flight: RefCell::default(),
            burst: Cell::default(),
            burst_began: Notify::new(),
        })
    }

    /// The messages that the group must serve.
    pub(super) fn owed(&self) -> BTreeMap<Id, Place> {
        let mut owed = self.promised.borrow().clone();
        owed.retain(|id, _place| !self.destroyed.borrow().contains(id));
        owed
    }

    /// Sends a dozen messages per queue in about this time. A high rate is expensive, and matters only near a fault.
    pub(super) fn burst(&self, length: Duration) {
        self.burst.set((12 * self.plan.shards.unsigned_abs(), length / 6));
        self.burst_began.notify_waiters();
    }

    /// Starts a producer per queue. Only controller mode hides unreplicated messages, so only it gets a consumer.
    pub(super) fn start_clients(self: &Rc<Self>, elected: bool) {
        for queue_id in 0..self.plan.shards {
            runtime::spawn(Rc::clone(self).produce(queue_id));
        }
        if elected {
            runtime::spawn(Rc::clone(self).consume());
        }
        runtime::spawn(Rc::clone(self).refresh_route());
    }

    async fn produce(self: Rc<Self>, queue_id: i32) {
        let (mut client, mut generation) = (new_client(), 0);
        loop {
            let (left, pause) = self.burst.get();
            self.burst.set((left.saturating_sub(1), pause));
            let pause = if left > 0 { pause } else { PAUSE } * u32::try_from(random_below(100)).unwrap_or(0) / 100;
            race(runtime::sleep(pause), self.burst_began.notified()).await;
            if generation != self.generation.get() {
                (client, generation) = (new_client(), self.generation.get());
            }
            let id = self.next_id.get();
            let former = self.former_masters.borrow().iter().cycle().nth(id).cloned();
            let address = former.unwrap_or_else(|| self.route.borrow().clone());
            self.in_flight.borrow_mut().insert(id);
            if let Err(error) = self.send(&client, &address, queue_id).await {
                let newest = self.last_failure.take().max(Some((id, error)));
                self.last_failure.replace(newest);
            }
            self.in_flight.borrow_mut().remove(&id);
        }
    }

    async fn consume(self: Rc<Self>) {
        let (client, mut queue_offset) = (new_client(), 0);
        loop {
            let address = self.route.borrow().clone();
            match self.pull(&client, &address, (0, queue_offset), PAUSE).await {
                Ok((messages, next)) if next != queue_offset => {
                    tracing::info!(group = self.plan.name, address, ?messages, "delivered");
                    for (id, place) in messages {
                        self.promised.borrow_mut().entry(id).or_insert(place);
                    }
                    queue_offset = next;
                }
                _ => runtime::sleep(ROUTE_INTERVAL / 2).await,
            }
        }
    }

    /// Like a Java client, stays with one name server until it fails.
    async fn refresh_route(self: Rc<Self>) {
        for server in (0..super::servers::SERVERS).cycle() {
            let client = new_client();
            runtime::sleep(ROUTE_INTERVAL / 2).await;
            while let Ok(master) = self.routed_master(&client, server).await {
                self.route.replace(master);
                runtime::sleep(ROUTE_INTERVAL).await;
            }
        }
    }

    pub(super) async fn routed_master(&self, client: &Client, server: usize) -> Result<String, String> {
        let address = format!("10.0.0.{}:9876", server + 1);
        let cluster = Admin::new(client).cluster_info_of(&address).await;
        let cluster = cluster.map_err(|error| error.to_string())?;
        let group = cluster.broker_addr_table.get(self.plan.name);
        let master = group.and_then(|group| group.broker_addrs.get(&0).cloned());
        master.ok_or_else(|| format!("the route of group {} at {address} has no master", self.plan.name))
    }

    fn queue(&self, queue_id: i32) -> RouteQueue {
        RouteQueue {
            topic: TOPIC.into(),
            broker_name: self.plan.name.into(),
            queue_id,
        }
    }

    /// Sends one message without retries.
    pub(super) async fn send(&self, client: &Client, address: &str, queue_id: i32) -> Result<(), String> {
        let id = self.next_id.replace(self.next_id.get() + 1);
        let (producer, queue) = (Producer::new(client, "producers"), self.queue(queue_id));
        let message = Message::new(TOPIC, ledger::body(id, 32 << random_below(7)));
        let response = request(client, address, |to| producer.start_send(to, &queue, &message)).await?;
        let result = Producer::result(address, &queue, &response).map_err(|error| error.to_string())?;
        if result.status != SendStatus::Ok {
            return Err(format!("{address} returned {:?}", result.status));
        }
        let place = (queue_id, result.queue_offset);
        tracing::info!(group = self.plan.name, address, id, ?place, "acknowledged");
        self.promised.borrow_mut().insert(id, place);
        Ok(())
    }

    /// Returns the intact messages from this place on, and the next queue offset.
    pub(super) async fn pull(
        &self,
        client: &Client,
        address: &str,
        (queue_id, queue_offset): Place,
        hold: Duration,
    ) -> Result<(Vec<(Id, Place)>, i64), String> {
        let (consumer, queue) = (PullConsumer::new(client, "consumers"), self.queue(queue_id));
        let options = PullOptions {
            hold,
            ..PullOptions::default()
        };
        let response = request(client, address, |to| {
            consumer.start_pull(to, &queue, queue_offset, &options)
        })
        .await?;
        let result = PullConsumer::result(address, response).map_err(|error| error.to_string())?;
        let messages = result.messages().map_err(|error| error.to_string())?;
        let found = messages
            .iter()
            .filter_map(|message| Some((ledger::id_of(&message.body)?, (queue_id, message.queue_offset))));
        Ok((found.collect(), result.next_begin_offset))
    }
}

pub(super) fn new_client() -> Client {
    let client = Client::new(NAME_SERVERS).expect("the name server addresses are valid");
    client.set_request_limit(Duration::from_secs(1));
    client
}

async fn request(
    client: &Client,
    address: &str,
    start: impl FnOnce(&Rc<Connection>) -> Result<Invocation, RequestError>,
) -> Result<Frame, String> {
    let exchange = async { start(&client.rpc().connection(address).await?)?.await };
    match runtime::timeout(SEND_TIMEOUT, exchange).await {
        Ok(response) => response.map_err(|error| format!("{address}: {error}")),
        Err(_elapsed) => {
            // The connection may be half open.
            client.rpc().disconnect(address);
            Err(format!("{address} did not respond"))
        }
    }
}

pub(super) fn report(groups: &[Rc<Group>]) -> checker::Report {
    let sum = |count: fn(&Group) -> usize| groups.iter().map(|group| count(group) as u64).sum();
    checker::Report {
        sent: sum(|group| group.next_id.get()),
        acknowledged: sum(|group| group.promised.borrow().len()),
        lost_to_power_cut: sum(|group| group.promised.borrow().len() - group.owed().len()),
        ..checker::Report::default()
    }
}
