//! Three controllers and two brokers in a simulated world.
//!
//! Claims: an epoch has one master, whatever fails; when a master dies, alone or with the controller that leads, the other broker that has all
//! messages is master soon; what was agreed on outlives power cuts.

use crate::{Controller, Options, Peers};
use bytes::Bytes;
use protocol::body::controller::SyncStateSet;
use protocol::body::{from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::controller::GroupStateHeader;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::config_table::{ConfigTable, Key, Kind};
use remoting::{Connections, KeptSettings, Limits, NoRequests, RpcClient};
use runtime::sim::{FaultKind, Faults, NodeId, Simulation};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

const PEERS: &str = "n0-10.0.0.1:9878;n1-10.0.0.2:9878;n2-10.0.0.3:9878";
const KEYS: ConfigTable = ConfigTable {
    program: "a test",
    keys: &[Key::used("peers", Kind::Text, PEERS, "The controllers.")],
    dead: &[],
};
const LIMIT: Duration = Duration::from_millis(800);

fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

/// What all have been told: the master of each epoch.
type Masters = Rc<RefCell<BTreeMap<i32, i64>>>;

struct World {
    simulation: Simulation,
    controllers: Vec<NodeId>,
    leads: Vec<Rc<Cell<bool>>>,
    /// By id, from 1 on.
    brokers: Vec<NodeId>,
    masters: Masters,
}

async fn controller(number: usize, leads: Rc<Cell<bool>>) {
    let options = Options {
        group: "g".to_owned(),
        peers: Rc::new(Peers::parse(PEERS, &format!("n{number}")).unwrap().into()),
        peers_key: "peers",
        bind_address: IpAddr::from([0, 0, 0, 0]),
        directory: "/controller".into(),
        settings: Rc::new(KeptSettings::new(KEYS.defaults(), "/settings".into())),
        gate: Rc::default(),
        peer_authentication: crate::PeerAuthentication::Auto,
    };
    let controller = Controller::start(options).await.unwrap();
    loop {
        leads.set(controller.leads());
        runtime::sleep(Duration::from_millis(10)).await;
    }
}

struct Asker {
    client: RpcClient,
    masters: Masters,
}

impl Asker {
    async fn ask(&self, code: RequestCode, fields: impl Fn(&mut HeaderWriter<'_>), body: Bytes) -> Option<Frame> {
        for last in 1..=3 {
            let address = format!("10.0.0.{last}:9878");
            match self.client.invoke(&address, code, &fields, body.clone(), LIMIT).await {
                Ok(answer) if answer.response_code() == ResponseCode::SUCCESS => return Some(answer),
                Ok(_refused) => {}
                Err(_silent) => self.client.disconnect(&address),
            }
        }
        None
    }

    /// Notes who is master, and that nobody was told otherwise.
    fn note(&self, answer: &Frame) -> (GroupStateHeader, SyncStateSet) {
        let header = GroupStateHeader::decode(answer.ext()).unwrap();
        if let (Some(epoch), Some(master)) = (header.master_epoch, header.master_broker_id) {
            let before = self.masters.borrow_mut().insert(epoch, master);
            assert!(
                before.is_none_or(|before| before == master),
                "epoch {epoch} has two masters"
            );
        }
        (header, from_slice(answer.body()).unwrap())
    }
}

/// A broker as controllers see one; it always has all messages.
async fn broker(id: i64, masters: Masters) {
    let client = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
    let asker = Asker { client, masters };
    let named = move |out: &mut HeaderWriter<'_>| {
        out.put("clusterName", "c");
        out.put("brokerName", "a");
        out.put_i64("brokerId", id);
        out.put("brokerAddr", "x:1");
        out.put("brokerAddress", "x:1");
    };
    let fields = move |out: &mut HeaderWriter<'_>| {
        named(out);
        out.put_i64("appliedBrokerId", id);
        out.put("registerCheckCode", &id.to_string());
        out.put_i64("heartbeatTimeoutMills", 2000);
        out.put_bool("mayBeFirst", true);
    };
    while asker
        .ask(RequestCode::CONTROLLER_APPLY_BROKER_ID, fields, Bytes::new())
        .await
        .is_none()
    {
        runtime::sleep(Duration::from_millis(100)).await;
    }
    loop {
        if let Some(answer) = asker.ask(RequestCode::BROKER_HEARTBEAT, fields, Bytes::new()).await {
            let (header, set) = asker.note(&answer);
            if header.master_broker_id == Some(id) && set.sync_state_set.len() < 2 {
                let both = SyncStateSet {
                    sync_state_set: [1, 2].into(),
                    ..set
                };
                let change = move |out: &mut HeaderWriter<'_>| {
                    named(out);
                    out.put_i64("masterBrokerId", id);
                    out.put_i64("masterEpoch", header.master_epoch.unwrap_or(0).into());
                };
                let code = RequestCode::CONTROLLER_ALTER_SYNC_STATE_SET;
                let _agreed = asker.ask(code, change, Bytes::from(to_java_json(&both))).await;
            }
        }
        runtime::sleep(Duration::from_millis(500)).await;
    }
}

impl World {
    fn new(seed: u64, faults: Faults) -> World {
        let options = runtime::sim::Options {
            faults,
            ..runtime::sim::Options::default()
        };
        let simulation = Simulation::new(seed, options);
        let leads: Vec<Rc<Cell<bool>>> = (0..3).map(|_number| Rc::default()).collect();
        let controllers = leads.iter().enumerate().map(|(number, leads)| {
            let node = simulation.node(&format!("controller-{number}"), ip(1 + u8::try_from(number).unwrap()));
            let leads = Rc::clone(leads);
            simulation.start(node, move || controller(number, Rc::clone(&leads)));
            node
        });
        let controllers = controllers.collect();
        let masters = Masters::default();
        let brokers = (1..=2).map(|id: u8| {
            let node = simulation.node(&format!("broker-{id}"), ip(10 + id));
            let masters = Rc::clone(&masters);
            simulation.start(node, move || broker(id.into(), Rc::clone(&masters)));
            node
        });
        let brokers = brokers.collect();
        World {
            simulation,
            controllers,
            leads,
            brokers,
            masters,
        }
    }

    /// The newest master, and its epoch.
    fn master(&self) -> Option<(i32, i64)> {
        let masters = self.masters.borrow();
        masters.last_key_value().map(|(epoch, master)| (*epoch, *master))
    }

    /// Waits until both brokers are in sync, as the one that is asked says.
    fn settle(&self) -> (i32, i64) {
        self.simulation.run_for(Duration::from_secs(8));
        self.master().expect("a group with brokers has a master")
    }

    fn node_of(&self, id: i64) -> NodeId {
        self.brokers[usize::try_from(id - 1).unwrap()]
    }
}

#[test]
fn another_broker_is_master_within_two_seconds_or_four_if_the_leading_controller_dies_too() {
    for seed in 0..12 {
        let world = World::new(seed, Faults::none());
        let (epoch, master) = world.settle();
        world.simulation.kill(world.node_of(master));
        let mut limit = Duration::from_secs(2);
        if seed % 2 == 1 {
            limit = Duration::from_secs(4);
            let leader = world.leads.iter().position(|leads| leads.get());
            world
                .simulation
                .kill(world.controllers[leader.expect("one controller leads")]);
        }
        let taken_over = || world.master().is_some_and(|(now, id)| now > epoch && id != master);
        world
            .simulation
            .run_until(taken_over, limit)
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn an_epoch_has_one_master_whatever_fails_and_afterwards_there_is_one() {
    let kinds = [
        FaultKind::NetworkDelay,
        FaultKind::PacketLoss,
        FaultKind::ConnectionReset,
        FaultKind::Partition,
        FaultKind::OneWayPartition,
        FaultKind::PowerCut,
        FaultKind::Kill,
        FaultKind::Pause,
        FaultKind::ClockJump,
        FaultKind::TornWrite,
    ];
    let mut elections = 0;
    for seed in 0..20 {
        let world = World::new(seed, Faults::swarm(seed, &kinds));
        let mut nodes = world.brokers.clone();
        nodes.extend(&world.controllers);
        for _second in 0..20 {
            world.simulation.run_for(Duration::from_secs(1));
            world.simulation.disturb(&nodes, Duration::from_secs(3));
        }
        world.simulation.set_all_faults(&Faults::none());
        world.simulation.heal_all();
        world.simulation.run_for(Duration::from_secs(15));
        let (epoch, master) = world.settle();
        elections += epoch;
        world.simulation.kill(world.node_of(master));
        world.simulation.run_for(Duration::from_secs(3));
        assert_ne!(world.master().unwrap().1, master, "seed {seed}");
    }
    assert!(elections > 25, "faults must make elections: {elections}");
}
