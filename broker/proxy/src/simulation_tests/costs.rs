//! The work of the proxy's periodic tasks and tables, at N and 10 N clients and topics.

use super::world::World;
use crate::api::wire::{PubSub, Publishing, Resource, Settings};
use crate::clients::caller::Caller;
use crate::clients::links::Stream;
use crate::clients::registry::Clients;
use crate::config::File;
use crate::{Options, Proxy, work};
use runtime::Instant;
use runtime::sync::mpsc;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_secs(120);

fn add_producer(clients: &mut Clients, number: usize, topic: &str) -> (Caller, Stream) {
    let id = format!("{number:04}");
    let mut caller = Caller::of([(&b"x-mq-client-id"[..], id.as_bytes())], ([10, 0, 3, 1], 1).into()).unwrap();
    caller.scope = crate::cluster::scope::Scope::All;
    let topics = vec![Resource {
        name: topic.to_owned(),
        ..Resource::default()
    }];
    let settings = Settings {
        pub_sub: Some(PubSub::Publishing(Publishing {
            topics,
            ..Publishing::default()
        })),
        ..Settings::default()
    };
    let (commands, close) = (mpsc::channel(1).0, Arc::default());
    let stream = Stream { commands, close };
    clients.set(&caller, settings, None, &stream);
    (caller, stream)
}

#[test]
fn a_new_client_and_the_monitor_cost_the_same_with_ten_times_the_clients_and_topics() {
    let costs = |count: usize| {
        let world = World::new();
        let script = Rc::clone(&world.script);
        world.run(async move {
            let options = Options::read(&File::default(), Some("10.0.1.9:1000".to_owned())).unwrap();
            let (proxy, _no_workers) = Proxy::start(options, 1).unwrap();
            let add = |number| drop(add_producer(&mut proxy.clients(), number, &format!("T{number:04}")));
            (0..count).for_each(add);
            let serving = Rc::clone(&proxy);
            runtime::spawn(async move { serving.serve(std::future::pending()).await });
            runtime::sleep(Duration::from_secs(3)).await;
            assert_eq!(
                script.borrow_mut().take_received().reported_clients,
                2 * count,
                "on both masters"
            );
            add(count);
            proxy.brokers.cluster().note_use(Duration::ZERO);
            runtime::sleep(Duration::from_secs(2)).await;
            let received = script.borrow_mut().take_received();
            (received.reported_clients, received.route_queries)
        })
    };
    assert_eq!([128, 1280].map(costs), [(2, 6); 2]);
}

#[test]
fn an_idle_proxy_stops_querying_the_name_servers() {
    let world = World::new();
    let queries_in = |seconds| {
        world.script.borrow_mut().take_received();
        world.wait(seconds);
        world.script.borrow().received.route_queries
    };
    for _round in 0..2 {
        assert!(world.send(0, &[String::new()])[0].is_ok());
        assert!(queries_in(40) > 0);
        assert_eq!(queries_in(60), 0);
    }
}

#[test]
fn an_expiry_round_and_a_transaction_check_visit_the_same_entries_with_ten_times_the_clients() {
    let visited = |count: usize| {
        let mut clients = Clients::new(IDLE_MAX, &runtime::memory::Share::new(1 << 30));
        let all: Vec<_> = (0..count)
            .map(|number| add_producer(&mut clients, number, "T"))
            .collect();
        for (_caller, stream) in all.iter().chain(all.first()) {
            assert!(clients.pick_producer("T").unwrap().1.same_channel(&stream.commands));
        }
        let (caller, stream) = &all[count / 2];
        clients.stream_ended(&caller.client_id, stream);
        work::visited_by(|| {
            let later = Instant::now() + Duration::from_secs(16);
            assert_eq!(clients.check_next_expiry(later).unwrap().0, caller.client_id);
            assert!(!clients.has_due_expiry(later));
            clients.pick_producer("T").unwrap();
        })
    };
    assert_eq!([100, 1000].map(visited), [2, 2]);
}
