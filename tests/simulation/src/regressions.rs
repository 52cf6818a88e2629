//! Seeds that once failed, with the bugs that they found. `cargo xtask test --all` runs them.

/// Seeds of `--operator`.
pub const OPERATOR_SEEDS: [(u64, &str); 11] = [
    (
        1117,
        "after the controllers were wiped, an empty broker received the id of a member that was down",
    ),
    (
        2064,
        "a slave silently ignored the master that wiped controllers had elected in a lower epoch",
    ),
    (
        258,
        "an operator could elect a restored copy beside a live member with a longer log",
    ),
    (
        578,
        "one failed checkpoint at a master's start left a shard read-only for ever",
    ),
    (
        628,
        "consumer offsets that a full disk had rejected were saved in a checkpoint and never replicated",
    ),
    (
        3079,
        "after a truncation, a slave deleted compacted values before it had the topic table again",
    ),
    (
        78,
        "after a site outage, a restored master was elected although the member with the newer log was alive",
    ),
    (765, "a restored controller rejected every SyncStateSet change for ever"),
    (
        478,
        "controllers that had lost their state elected an empty broker beside the old master",
    ),
    (
        19,
        "a new slave lacked the end offsets of queues that forced cleaning had emptied, and reused them as master",
    ),
    (
        177,
        "a replaced slave lacked the progress of a delay level whose queue had expired",
    ),
];

/// Seeds of `--transient`.
pub const TRANSIENT_SEEDS: [(u64, &str); 3] = [
    (72, "a checkpoint that had failed on a slave was never retried"),
    (
        98,
        "a topic whose log record was refused stayed in the master's table and never reached the slave",
    ),
    (154, "delay progress that the log had refused was never saved"),
];

/// Seeds of the default scenario.
pub const SEEDS: [(u64, &str); 14] = [
    (
        105,
        "a restarted broker was missing from one name server until it registered again, because a request of its previous process arrived late",
    ),
    (247, "the same, with paused brokers"),
    (
        2231,
        "a test bug: the loss that a failed sync allows was recorded before the process had exited",
    ),
    (391, "the same, with power cuts and half-open connections"),
    (
        13990,
        "unreadable messages: a batch was verified only if the cache held all of its blocks",
    ),
    (
        54744,
        "reused queue offsets: after a corrupt checkpoint, recovery used the previous one and took its position as the end of the log",
    ),
    (207_195, "the same"),
    (
        342_935,
        "a consumer skipped a message that a failed sync had corrupted in the page cache but that was intact on disk",
    ),
    (
        335_173,
        "a test bug: after a kill, corruption in a batch not yet proven durable is truncated as a torn write, and its offsets are reused",
    ),
    (
        317_495,
        "a test bug: a producer had not yet deleted its topic at the final read",
    ),
    (13994, "the same, with power cuts under async flush"),
    (
        702_221,
        "a batch ended on a block boundary so close to the segment's end that the segment's final seal did not fit",
    ),
    (
        2_005_352,
        "a fenced shard kept acknowledged messages only in memory until a power cut, long after the disk had recovered",
    ),
    (
        188,
        "a broker exited when its fenced shard wrote again: a write across two segments had failed in the second",
    ),
];
