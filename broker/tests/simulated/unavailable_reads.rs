//! A read that fails with a system error delays delivery, and skips nothing.

use crate::admin::{create_topic, ok, runtime_info};
use crate::pending_messages::{bodies, half};
use crate::pop::pop;
use crate::world::World;
use protocol::response_code::ResponseCode;
use runtime::sim::{MILLION, Transient};
use std::time::Duration;

/// Restarts the broker after enough other messages that earlier ones must be read from closed segments.
pub(crate) fn evict(world: &World) {
    for number in 0..16 {
        ok(world.send("filling", number % 4, &[7; 400_000]));
    }
    world.stop();
    world.restart();
    runtime_info(world, "lostMessages");
}

#[test]
fn everything_pending_is_delivered_once_reads_work_again() {
    for kind in [Transient::Descriptors, Transient::ReadError, Transient::Memory] {
        let lines = "mappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\nmessageDelayLevel=20s\n\
                     transactionTimeOut=20000\ntransactionCheckInterval=15000\n";
        let world = World::new(lines, &[]);
        create_topic(&world, "T", 1, "");
        for _ in 0..10 {
            ok(world.send_delayed("delayed", 0, 1));
            ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}20\u{2}", b"timer"));
        }
        half(&world, "transaction", 0, "", "half");
        ok(world.send("T", 0, b"in flight"));
        assert_eq!(pop(&world, &[("invisibleTime", "20000")]).1.len(), 1);
        evict(&world);
        world.produce("p");
        world
            .simulation
            .inject(world.broker, kind, MILLION, Duration::from_secs(30));
        world.run_for(25);
        let (during, mut popped) = pop(&world, &[]);
        assert_ne!(during.code(), ResponseCode::POLLING_TIMEOUT, "{kind:?}");
        world.run_for(6);
        // The fault may have closed the producer's connection.
        world.produce("p");
        world.run_for(40);
        assert!(world.simulation.report().marks[kind.mark()] > 0);
        assert_eq!(bodies(&world, "delayed", 0).len(), 10, "{kind:?}");
        assert_eq!(bodies(&world, "timer", 0).len(), 10, "{kind:?}");
        assert_eq!(world.checks().pop().as_deref(), Some("transaction: half"), "{kind:?}");
        popped.extend(pop(&world, &[]).1);
        assert_eq!(crate::pop::bodies(&popped), ["in flight"], "{kind:?}");
        assert_eq!(runtime_info(&world, "lostMessages"), "0");
    }
}
