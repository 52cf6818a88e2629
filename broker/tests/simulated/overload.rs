//! A request that exceeds a limit is rejected with a code that makes clients back off and retry.

mod borrowing;
mod connections;
mod grpc;
mod handlers;
mod limits;
mod listings;
mod peers;
mod registrations;
mod seeded;
mod tables;

use crate::world::World;
use protocol::response_code::ResponseCode;

#[test]
fn a_pull_over_the_held_pull_limit_gets_system_busy() {
    let world = World::new("maxHeldPullsPerCore=1100\n", &[]);
    world.send("T", 0, b"one");
    world.hold_pulls("g", "T", 0, 1, 1100);
    let refused = world.pull_held("g", "T", 0, 1);
    assert_eq!(refused.code(), ResponseCode::SYSTEM_BUSY);
    assert!(
        refused.remark().starts_with("[OVERLOAD]") && refused.remark().contains("maxHeldPullsPerCore"),
        "{}",
        refused.remark()
    );
    // A new message wakes all held pulls.
    world.send("T", 0, b"two");
    assert_eq!(world.pull("g", "T", 0, 1).code(), ResponseCode::SUCCESS);
    assert_eq!(world.pull_held("g", "T", 0, 2).code(), ResponseCode::PULL_NOT_FOUND);
}
