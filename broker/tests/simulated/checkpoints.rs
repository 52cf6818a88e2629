//! Checkpoints and exports of large tables: what they write, changes between the slices of a snapshot, and their loss.

use crate::admin::{create_topic, delete_topic, listing, lists, ok};
use crate::live_records::{SMALL_SEGMENTS, fill};
use crate::pop::{acknowledge, pop};
use crate::world::{STORE, World};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::{NodeId, Simulation};
use std::path::Path;
use std::time::Duration;

fn create_topics(world: &World, count: usize) {
    let topic = |number| format!(r#"{{"topicName":"many-{number}","readQueueNums":1,"writeQueueNums":1,"perm":6}}"#);
    let topics: Vec<String> = (0..count).map(topic).collect();
    for chunk in topics.chunks(500) {
        let body = format!(r#"{{"topicConfigList":[{}]}}"#, chunk.join(","));
        ok(world.request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, &[], body.as_bytes()));
    }
}

fn marks(world: &World, name: &str) -> u64 {
    world.simulation.report().marks.get(name).copied().unwrap_or(0)
}

fn control_checkpoint(world: &World) -> Vec<u8> {
    let path = Path::new("/store/shard-00/checkpoint");
    world.simulation.file(world.broker, path).unwrap()
}

#[test]
fn a_small_change_to_a_large_table_rewrites_no_file_and_survives_a_crash() {
    let world = World::new("", &[]);
    create_topics(&world, 4200);
    world.run_for(12);
    let before = (control_checkpoint(&world), world.file("config/topics.json"));
    create_topic(&world, "added", 1, "");
    delete_topic(&world, "many-1000");
    world.run_for(25);
    assert!(before == (control_checkpoint(&world), world.file("config/topics.json")));
    world.simulation.crash(world.broker);
    world.restart();
    let exists = |topic| {
        world
            .request(RequestCode::GET_TOPIC_CONFIG, &[("topic", topic)], b"")
            .code()
    };
    assert_eq!([exists("added"), exists("many-1001")], [ResponseCode::SUCCESS; 2]);
    assert_ne!(exists("many-1000"), ResponseCode::SUCCESS);
}

#[test]
fn changes_between_the_slices_of_a_snapshot_survive_a_crash() {
    let world = World::new("shards=1\n", &[]);
    create_topic(&world, "T", 1, "");
    ok(world.send("T", 0, b"m"));
    let popped = pop(&world, &[("invisibleTime", "600000")]).1;
    // After this checkpoint, the next one no longer replays the pop.
    world.run_for(12);
    create_topics(&world, 1500);
    let (slices, taken) = (marks(&world, "snapshot slice read"), marks(&world, "checkpoint taken"));
    let has_started = || marks(&world, "snapshot slice read") > slices + 1;
    world
        .simulation
        .run_until(has_started, Duration::from_secs(60))
        .unwrap();
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    let read = marks(&world, "snapshot slice read") - slices;
    assert!(
        read < 20,
        "the topics must still be in progress, but {read} slices were read"
    );
    delete_topic(&world, "many-0");
    world.await_that("the checkpoint is taken", |world| {
        marks(world, "checkpoint taken") > taken
    });
    world.run_for(1);
    world.simulation.crash(world.broker);
    world.restart();
    assert_eq!(ok(world.committed("g", "T", 0)).number("offset"), 1);
    assert!(!listing(&world, RequestCode::GET_ALL_TOPIC_CONFIG).contains("many-0"));
    assert!(lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "many-999"));
}

#[test]
fn a_list_that_spans_slices_is_validated_before_any_change() {
    let world = World::new("autoCreateSubscriptionGroup=false", &[]);
    let topics = (
        RequestCode::UPDATE_AND_CREATE_TOPIC_LIST,
        RequestCode::GET_TOPIC_CONFIG,
        "topic",
    );
    let groups = (
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
        RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG,
        "group",
    );
    for (update, get, kind) in [topics, groups] {
        let update_with = |last: &str| {
            let names = (0..600).map(|number| format!("many-{number}")).chain([last.to_owned()]);
            let entries: Vec<String> = names.map(|name| format!(r#"{{"{kind}Name":"{name}"}}"#)).collect();
            let body = format!(r#"{{"{kind}ConfigList":[{}]}}"#, entries.join(","));
            world.request(update, &[], body.as_bytes())
        };
        let exists = |name: &str| world.request(get, &[(kind, name)], b"").code() == ResponseCode::SUCCESS;
        assert_ne!(update_with("not valid").code(), ResponseCode::SUCCESS);
        assert!(!exists("many-0"));
        ok(update_with("valid"));
        assert!(exists("many-0") && exists("valid"));
    }
}

fn delete_from_shard(simulation: &Simulation, node: NodeId, shard: u8, name: &str) {
    simulation.kill(node);
    let mut disk = simulation.backup(node);
    disk.remove(format!("{STORE}/shard-{shard:02}/{name}").as_ref())
        .unwrap();
    simulation.set_disk(node, disk);
}

pub(crate) fn delete_checkpoints(simulation: &Simulation, node: NodeId, shard: u8) {
    for name in ["checkpoint", "checkpoint.previous"] {
        delete_from_shard(simulation, node, shard, name);
    }
}

pub(crate) fn accept_metadata_loss(simulation: &Simulation, node: NodeId, shard: u8) {
    delete_from_shard(simulation, node, shard, "metadata-lost");
}

#[test]
fn a_master_without_checkpoints_starts_only_with_its_whole_log_or_with_consent() {
    let world = World::new(&format!("{SMALL_SEGMENTS}fileReservedTime=1\n"), &[]);
    let has_topic = || lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "early");
    create_topic(&world, "early", 1, "");
    fill(&world);
    world.stop();
    delete_checkpoints(&world.simulation, world.broker, 0);
    world.restart();
    assert!(has_topic());
    fill(&world);
    world.run_for(2 * 3600);
    delete_checkpoints(&world.simulation, world.broker, 0);
    for _start in 0..2 {
        world.restart();
        let error = world.await_end().unwrap_err();
        assert!(error.contains("delete /store/shard-00/metadata-lost"), "{error}");
        world.simulation.kill(world.broker);
    }
    accept_metadata_loss(&world.simulation, world.broker, 0);
    world.restart();
    assert!(!has_topic());
    // The store with the accepted loss can be backed up.
    create_topic(&world, "late", 1, "");
    let restored = crate::backup::restored_disk(&world.simulation, world.broker);
    world.simulation.kill(world.broker);
    world.simulation.set_disk(world.broker, restored);
    world.restart();
    assert!(lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "late"));
}

#[test]
fn shards_under_the_same_load_take_their_checkpoints_at_different_times() {
    let world = World::new("shards=8\n", &[]);
    create_topic(&world, "T", 8, "");
    world.run_for(30);
    let taken_in_second = |_second| {
        let before = marks(&world, "checkpoint taken");
        (0..8).for_each(|queue_id| drop(ok(world.send("T", queue_id, b"m"))));
        world.run_for(1);
        marks(&world, "checkpoint taken") - before
    };
    let taken: Vec<u64> = (0..35).map(taken_in_second).collect();
    assert!(taken.iter().all(|count| *count <= 2), "{taken:?}");
    assert!((24..=32).contains(&taken.iter().sum::<u64>()), "{taken:?}");
}
