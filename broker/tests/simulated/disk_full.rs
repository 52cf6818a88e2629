//! A completely full disk.

use crate::world::{LIMIT, STORE, World};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::file::{self, File, OpenOptions};
use runtime::sim::Options;
use std::path::Path;

const BALLAST: &str = "/ballast";

/// Uses up all free space, as another process might.
async fn fill_disk() {
    let free = file::disk_space(Path::new(STORE)).await.unwrap().available;
    let ballast = File::open(Path::new(BALLAST), OpenOptions::read_write()).await.unwrap();
    ballast.allocate(ballast.len().await.unwrap() + free).await.unwrap();
    assert_eq!(file::disk_space(Path::new(STORE)).await.unwrap().available, 0);
}

#[test]
fn a_broker_starts_and_stops_on_a_disk_without_a_free_byte() {
    let options = Options {
        disk_capacity: 1 << 30,
        ..Options::default()
    };
    let world = World::with_options("", &[], options);
    let mut sent = 0;
    while sent < 20 {
        assert_eq!(world.send("T", 0, &[1; 1000]).code(), ResponseCode::SUCCESS);
        sent += 1;
    }
    world.run_for(30);
    world.simulation.block_on(world.broker, fill_disk(), LIMIT).unwrap();
    world.simulation.kill(world.broker);
    world.restart();
    assert_eq!(world.pull("g", "T", 0, sent - 1).code(), ResponseCode::SUCCESS);
    world.stop();
    world.restart();
    assert_eq!(world.pull("g", "T", 0, sent - 1).code(), ResponseCode::SUCCESS);
    // Sends may succeed while the preallocated segments have room. Eventually they fail with a code that clients
    // handle.
    world.run_for(11);
    let refused = world.send("T", 0, &[1; 1000]);
    assert_eq!(refused.code(), ResponseCode::SERVICE_NOT_AVAILABLE);
    assert!(refused.remark().contains("is full"), "{}", refused.remark());
    let freed = file::remove(Path::new(BALLAST));
    world.simulation.block_on(world.broker, freed, LIMIT).unwrap().unwrap();
    world.run_for(2);
    assert_eq!(world.send("T", 0, b"again").code(), ResponseCode::SUCCESS);
}

#[test]
fn a_broker_starts_although_the_released_reserve_was_taken_by_others() {
    let options = Options {
        disk_capacity: 1 << 30,
        ..Options::default()
    };
    let world = World::with_options("", &[], options);
    assert_eq!(world.send("T", 0, b"m").code(), ResponseCode::SUCCESS);
    for _start in 0..4 {
        world.simulation.block_on(world.broker, fill_disk(), LIMIT).unwrap();
        world.simulation.kill(world.broker);
        world.restart();
        assert_eq!(world.pull("g", "T", 0, 0).code(), ResponseCode::SUCCESS);
    }
}

#[test]
fn a_change_that_the_log_refuses_is_not_applied_and_not_confirmed_when_repeated() {
    let options = Options {
        disk_capacity: 1 << 30,
        ..Options::default()
    };
    let world = World::with_options("", &[], options);
    assert_eq!(world.send("T", 0, b"m").code(), ResponseCode::SUCCESS);
    world.simulation.block_on(world.broker, fill_disk(), LIMIT).unwrap();
    world.await_that("sends are refused", |world| {
        world.send("T", 0, b"m").code() != ResponseCode::SUCCESS
    });
    for _attempt in 0..2 {
        let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        let refused = world.request(code, &[], br#"{"groupName":"refused"}"#);
        assert_eq!(refused.code(), ResponseCode::SERVICE_NOT_AVAILABLE);
    }
    let groups = world.request(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[], b"");
    assert!(!String::from_utf8_lossy(groups.0.body()).contains("refused"));
}
