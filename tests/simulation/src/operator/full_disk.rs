//! The check that sends resume whenever consuming and expiry can free enough space.
//!
//! Other files fill every disk until it is above `diskSpaceWarningLevelRatio` by a part of the commitlog. Nobody removes
//! them. The backlog includes pending messages, which retention must keep until they are delivered.

use super::ledger::Kind;
use super::machines::{DISK_CAPACITY, SEGMENT_SIZE};
use super::producers::{probe, send};
use super::site::{HOUR, Site, Stop};
use super::topics::{QUEUES_MAX, SPARE, Traffic};
use super::verify::Phase;
use std::time::Duration;

/// The least free space with which a disk is below `diskSpaceWarningLevelRatio`.
const FREE_AT_LIMIT: u64 = DISK_CAPACITY / 10 + 1;
/// The segments of a shard that expiry cannot free: the newest ones, and room for relocated values.
const SEGMENTS_KEPT: u64 = 4;
/// The empty segments that a shard allocates ahead.
const SEGMENTS_AHEAD: u64 = 8;
const MESSAGE_SIZE: usize = 20_000;
/// Outlasts the pause of relocation in a log of live records.
const RESUME_LIMIT: Duration = Duration::from_secs(90);

impl Site {
    pub(super) fn verify_full_disk_drains(&mut self) -> Result<(), Stop> {
        self.note("| drain full disks");
        self.ledger.borrow_mut().retention.ended = None;
        // Forced cleaning would excuse the loss of the backlog.
        self.plan.cleans_forcibly = false;
        for index in self.members() {
            self.restore_config(index, "cleanFileForciblyEnable", "false");
        }
        self.set_retention(1);
        self.settle()?;
        self.write_topic(&SPARE, 1)?;
        self.send_backlog();
        for index in self.members() {
            self.limit_log(index);
        }
        // Each shard measures the disk once per second.
        self.wait(Duration::from_millis(1_200));
        let was_refused = self.check_sends().is_err();
        if self.draw(3) == 0 {
            self.restart_server();
        }
        self.consume_and_delete().map_err(|stop| match stop {
            Stop::Failed(problem) => Stop::Failed(format!("on a full disk: {problem}")),
            Stop::Refused => Stop::Refused,
        })?;
        if was_refused && self.check_sends().is_err() {
            self.mark("backlog consumed on a full disk");
        }
        // Downtime does not count towards retention.
        let started = self.eventually(RESUME_LIMIT, |site| site.check_members_serve());
        started.map_err(|problem| Stop::Failed(format!("on a full disk: {problem}")))?;
        self.note_queue_starts();
        let clock_error = self.ledger.borrow().retention.clock_error;
        self.skip_time(3 * HOUR + clock_error);
        let resumed = self.eventually(RESUME_LIMIT, |site| {
            let logs: Vec<u64> = site.members().into_iter().map(|index| site.limit_log(index)).collect();
            site.check_sends()
                .map_err(|problem| format!("sends do not resume: {problem}; the logs have {logs:?} bytes"))
        });
        resumed.map_err(Stop::Failed)?;
        if was_refused {
            self.mark("sends resumed on a disk that was full");
        }
        for index in self.members() {
            self.free_disk(self.machines[index].node);
        }
        self.settle()
    }

    /// Sends more than the logs may keep, to all kinds of topics. Deferred messages become due on the full disk.
    fn send_backlog(&self) {
        let (ledger, mut targets) = (self.ledger.borrow(), Vec::new());
        for queue in 0..QUEUES_MAX {
            for stream in ledger.live_streams() {
                let topic = ledger.streams[stream].topic;
                let kind = match topic.traffic {
                    Traffic::Retries | Traffic::Keyed => continue,
                    Traffic::Plain | Traffic::Bulk => Kind::Plain,
                    Traffic::Levels => Kind::Level(Duration::from_secs(2)),
                    Traffic::Timers => Kind::Timer(Duration::from_secs(2)),
                    Traffic::Transactions => Kind::Transaction {
                        commits: true,
                        undecided: true,
                    },
                };
                targets.push(((stream, queue % topic.queues_max()), kind));
            }
        }
        drop(ledger);
        let (link, bytes) = (self.link.clone(), self.plan.shards * SEGMENTS_KEPT * SEGMENT_SIZE);
        self.call(async move {
            for (_sent, (target, kind)) in (0..bytes).step_by(MESSAGE_SIZE).zip(targets.into_iter().cycle()) {
                send(&link, &link.master().await?, target, kind, MESSAGE_SIZE).await;
            }
            Some(())
        });
    }

    fn consume_and_delete(&mut self) -> Result<(), Stop> {
        self.await_deliveries(Phase::Due)?;
        let deleted = self.eventually(RESUME_LIMIT, |site| {
            let link = site.link.clone();
            let deleted = site.call(async move {
                let master = link.master().await?;
                link.accept(&master, link.delete_topic(&master, SPARE.name).await)
            });
            deleted.ok_or_else(|| "failed to delete a topic".to_owned())
        });
        deleted.map_err(Stop::Failed)
    }

    fn log_bytes_max(&self) -> u64 {
        self.plan.shards * (SEGMENTS_KEPT + SEGMENTS_AHEAD) * SEGMENT_SIZE
    }

    /// Fills a disk so that it is full exactly while the commitlog exceeds [`Site::log_bytes_max`], and returns the log's
    /// size. Index files are not scaled down like segments, so a repeated call makes up for their changes.
    fn limit_log(&self, index: usize) -> u64 {
        let node = self.machines[index].node;
        let files = self.simulation.disk(node).files().into_iter();
        let segments = files.filter(|(path, _length)| path.iter().any(|part| part == "commitlog"));
        let bytes: u64 = segments.map(|(_path, length)| length).sum();
        self.simulation
            .fill_disk(node, FREE_AT_LIMIT + self.log_bytes_max() - bytes);
        bytes
    }

    fn check_sends(&self) -> Result<(), String> {
        let link = self.link.clone();
        self.call(async move {
            let master = link.master().await.ok_or("there is no master")?;
            for queue in 0..QUEUES_MAX {
                probe(&link, &master, queue)
                    .await
                    .ok_or_else(|| format!("{master} does not acknowledge queue {queue}"))?;
            }
            Ok(())
        })
    }
}
