//! Apache RocketMQ keeps all half messages in one queue, so an imported one is rarely in the home shard of its real
//! queue.

use crate::admin::{create_topic, ok};
use crate::pending_messages::{COMMIT, bodies, end_at};
use crate::store_editor::{Record, append};
use crate::world::World;
use protocol::model::names::TRANS_HALF_TOPIC;

#[test]
fn an_imported_transaction_commits_into_the_home_shard_of_its_queue() {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 4, "");
    world.stop();
    let half = |queue_id| Record::Message {
        properties: format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}REAL_TOPIC\u{1}T\u{2}REAL_QID\u{1}{queue_id}\u{2}"),
        body: format!("m{queue_id}"),
    };
    let physical_offsets = append(&world, TRANS_HALF_TOPIC, 0, (0..4).map(half).collect());
    world.restart();
    for (queue_id, physical_offset) in (0..).zip(physical_offsets) {
        let offsets = (physical_offset.to_wire().to_string(), queue_id.to_string());
        for _repeated in 0..2 {
            ok(end_at(&world, (&offsets.0, &offsets.1), "p", COMMIT));
        }
        assert_eq!(bodies(&world, "T", queue_id), [format!("m{queue_id}")]);
    }
}
