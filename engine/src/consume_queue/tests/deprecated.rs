//! The deprecated methods behave as they did in their releases.
#![expect(deprecated, reason = "this module tests them")]

use super::*;

/// Runs `test` on queues in which each of `names` has one message. It also gets the end of the log.
fn with_messages(names: &[Name], test: impl FnOnce(&ConsumeQueues, u64)) {
    let (directory, mut model) = (tempfile::tempdir().unwrap(), Model::default());
    for name in names {
        model.message(*name, 0);
    }
    block_on(async { test(&start(directory.path(), &model).await.0, model.end) });
}

fn bounds(queues: &ConsumeQueues, (topic, queue_id): Name) -> Option<Range<i64>> {
    queues.find(TOPICS[topic], queue_id).map(|slot| queues.bounds(slot))
}

#[test]
fn begin_empty_only_advances_an_empty_queue() {
    with_messages(&[(0, 0)], |queues, end| {
        for (queue_id, next) in [(0, 7), (1, 7), (1, 3)] {
            queues.begin_empty(TOPICS[0], queue_id, next, end).unwrap();
        }
        assert_eq!(
            [(0, 0), (0, 1)].map(|name| bounds(queues, name)),
            [Some(0..1), Some(7..7)]
        );
    });
}

#[test]
fn delete_topic_deletes_all_queues_of_one_topic() {
    let names = [(0, 0), (0, 1), (1, 0)];
    with_messages(&names, |queues, end| {
        queues.delete_topic(TOPICS[0], end);
        assert_eq!(names.map(|name| bounds(queues, name)), [None, None, Some(0..1)]);
    });
}
