//! Tiered storage (`--tiered`): its configuration, its faults, and the checks of the bucket.
//!
//! With a bucket, local retention excuses no deletion ([`super::deletions`]).

use super::ledger::id_of;
use super::machines::{BROKER_NAME, level_setting};
use super::site::{HOUR, Repair, Site, Stop};
use crate::cluster::CLUSTER;
use crate::plan::Rng;
use engine::Position;
use protocol::message::delay_levels::DelayLevels;
use protocol::message::record::RecordView;
use runtime::objects::Bucket;
use runtime::sim::{LATE_WRITE_MAX, MILLION, ObjectFaults};
use std::time::Duration;
use tiered::prefix::Prefix;
use tiered::restore::{Restore, Users};

const URL: &str = "/bucket";
const LEVEL_KEY: &str = "tieredStorageLevel";
pub(super) const RETENTION_KEY: &str = "tieredStoreFileReservedTime";
/// Longer than any seed.
const LONG_HOURS: u32 = 100_000;
/// The retentions of the bucket. A wrong clock can take the ages that seeds reach past the shorter ones.
const HOURS: [u32; 6] = [2, 20, 90, LONG_HOURS, LONG_HOURS, LONG_HOURS];
/// Longer than the interval between two cleanups.
const CLEANUP_RUNS: Duration = Duration::from_secs(5);
/// Covers the uploader's longest pause, a request timeout and a cleanup.
const CLEANUP_LIMIT: Duration = Duration::from_secs(40);

/// One seed's tiered storage.
#[derive(Clone, Debug)]
pub(super) struct Tiering {
    pub(super) config: String,
    /// The retention at the start.
    pub(super) hours: u32,
    pub(super) faults: ObjectFaults,
    /// Whether the operator pauses tiered storage in place of each outage.
    pauses: bool,
}

impl Tiering {
    pub(super) fn new(seed: u64, draws: &mut Rng) -> Tiering {
        let mut pick = |choices: &[u32]| choices[draws.below_usize(choices.len() as u64)];
        let hours = pick(&HOURS);
        let config = format!(
            "tieredStoreUrl={URL}\n{RETENTION_KEY}={hours}\ntieredStoreGroupCommitTimeout={}\n\
             tieredStoreGroupCommitSize={}\ntieredStoreDeleteFileInterval={}\ntieredStoreCacheBytes={}\n{LEVEL_KEY}={}",
            pick(&[100, 400, 1_500]),
            pick(&[4_096, 65_536, 1 << 20]),
            pick(&[1_000, 4_000]),
            pick(&[30_000, 1 << 20]),
            pick(&[1, 1, 2, 3]),
        );
        let faults = ObjectFaults {
            failed: pick(&[0, 20_000, 200_000]),
            ambiguous: pick(&[0, 20_000, 200_000]),
            late: pick(&[0, 20_000, 200_000]),
            slow: pick(&[0, 2_000, 20_000]),
            corrupted: pick(&[0, 50_000]),
        };
        Tiering {
            config,
            hours,
            faults,
            pauses: seed % 4 == 1,
        }
    }
}

fn prefix() -> Prefix {
    Prefix::new(
        Bucket::simulated(URL).expect("this runs in a simulation"),
        CLUSTER,
        BROKER_NAME,
    )
}

impl Site {
    pub(super) fn fail_object_store(&mut self) {
        if self.plan.tiering.as_ref().is_some_and(|tiering| tiering.pauses) {
            self.note("(pause)");
            self.set_tiering_paused(true);
            self.repairs
                .push((self.now() + self.draw_ms(15_000), Repair::ResumeTiering));
            return;
        }
        let outage = match self.draw(2) {
            0 => ObjectFaults {
                failed: MILLION,
                ..ObjectFaults::default()
            },
            _ => ObjectFaults {
                ambiguous: MILLION,
                ..ObjectFaults::default()
            },
        };
        self.simulation.set_object_faults(outage);
        self.repairs
            .push((self.now() + self.draw_ms(8_000), Repair::ObjectStore));
    }

    /// The key takes effect at a restart, which the supervisor performs.
    pub(super) fn set_tiering_paused(&mut self, is_paused: bool) {
        for machine in &mut self.machines {
            machine.overrides.remove(LEVEL_KEY);
            machine
                .overrides
                .extend(is_paused.then(|| (LEVEL_KEY, "DISABLE".to_owned())));
        }
        for index in self.members() {
            self.kill(index);
        }
    }

    pub(super) fn set_object_faults(&self, are_on: bool) {
        if !self
            .repairs
            .iter()
            .any(|(_at, repair)| matches!(repair, Repair::ObjectStore))
        {
            let tiering = self.plan.tiering.as_ref().filter(|_| are_on);
            self.simulation
                .set_object_faults(tiering.map(|tiering| tiering.faults).unwrap_or_default());
        }
    }

    /// Like [`Site::settle`], and also waits for the first upload, by which every shard has recorded its retention.
    pub(super) fn settle_with_bucket(&mut self) -> Result<(), Stop> {
        if self.plan.tiering.is_some() {
            self.settle()?;
            let load = |site: &mut Site| {
                site.call(async {
                    let loaded = tiered::restore::load_all(&prefix()).await;
                    loaded
                        .map(drop)
                        .map_err(|error| format!("nothing is uploaded: {error}"))
                })
            };
            self.eventually(CLEANUP_LIMIT, load).map_err(Stop::Failed)?;
        }
        self.settle()
    }

    pub(super) fn change_bucket_retention(&mut self) {
        let hours = self.pick(&HOURS).unwrap_or(LONG_HOURS);
        if self.draw(3) == 0 {
            // The log may then hold messages that are older than the retention which is replaced.
            self.skip_time(30 * HOUR);
            self.wait(self.draw_ms(2_500));
        }
        self.note(format!("{hours}h"));
        // A shorter retention would excuse earlier deletions.
        self.note_queue_starts();
        if let Some(bucket) = &mut self.ledger.borrow_mut().bucket {
            bucket.default.request(hours, self.now());
        }
        if self.set_everywhere(RETENTION_KEY, hours) {
            self.mark("bucket retention changed by a command");
        } else {
            self.mark("bucket retention changed in the files");
        }
        if let Some(bucket) = &mut self.ledger.borrow_mut().bucket {
            bucket.default.confirm(self.now());
        }
    }

    pub(super) fn change_reserve_time(&mut self) -> Result<(), Stop> {
        let Some((stream, topic)) = self.pick_stream().filter(|(_stream, topic)| topic.is_ordinary()) else {
            return Ok(());
        };
        let hours = self.pick(&[0, 1, LONG_HOURS + 1, LONG_HOURS + 2]).unwrap_or(0);
        self.note(format!("{} {hours}h", topic.name));
        // In a cluster with faults, a failover can undo the change, and then the earlier value applies.
        let is_certain = self.draw(2) == 0;
        if is_certain {
            self.settle()?;
        }
        self.ledger.borrow_mut().streams[stream]
            .reserve_time
            .request(hours, self.now());
        self.write_attributes(stream, &[("+reserve.time", &hours.to_string())])?;
        if is_certain {
            self.ledger.borrow_mut().streams[stream]
                .reserve_time
                .confirm(self.now());
        }
        Ok(())
    }

    /// Checks that no queue has lost its start, and that the bucket ends up intact, with nothing left over.
    pub(super) fn verify_bucket(&mut self) -> Result<(), Stop> {
        self.note("| verify the bucket");
        self.verify_history_starts()?;
        self.wait(LATE_WRITE_MAX);
        self.eventually(CLEANUP_LIMIT, |site| site.check_bucket())
            .map_err(Stop::Failed)
    }

    fn check_bucket(&self) -> Result<(), String> {
        let (link, master) = (self.link.clone(), self.machines[self.master].address.clone());
        self.call(async move {
            let info = link
                .accept(&master, link.admin().runtime_info(&master).await)
                .ok_or("the master does not respond")?;
            let problem = ["tieredStoreUploadError", "tieredStoreDamage"]
                .iter()
                .find_map(|key| info.get(*key));
            if let Some(problem) = problem {
                return Err(format!("tiered storage fails: {problem}"));
            }
            if info["tieredStoreBacklogBytes"] != "0" || info["tieredStoreDroppedBytes"] != "0" {
                return Err(format!(
                    "not uploaded: {} bytes, {} dropped",
                    info["tieredStoreBacklogBytes"], info["tieredStoreDroppedBytes"]
                ));
            }
            let shards = tiered::restore::load_all(&prefix())
                .await
                .map_err(|error| error.to_string())?;
            for (shard, (_head, catalog, _chain)) in (0..).zip(shards) {
                let (prefix, failed) = (prefix().of_shard(shard), |error: tiered::Error| error.to_string());
                let verified = tiered::verify::verify(&prefix, true, &mut |_, _| {})
                    .await
                    .map_err(failed)?;
                if !verified.damaged.is_empty() || !verified.unlisted.is_empty() {
                    return Err(format!("damaged or leaked objects: {verified:?}"));
                }
                for object in catalog.tiered_objects(&(Position::ZERO..Position::MAX)) {
                    let runs = tiered::messages::read_object(&prefix, &object).await.map_err(failed)?;
                    let views = runs
                        .iter()
                        .flat_map(|run| &run.messages)
                        .flat_map(|message| RecordView::decode(&message.record));
                    if let Some(id) = views
                        .filter_map(|view| link.ledger.borrow().deleted_message(view.topic, id_of(view.body)?))
                        .next()
                    {
                        return Err(format!("leaked: message {id} of a deleted topic is in {}", object.id));
                    }
                }
            }
            Ok(())
        })
    }

    /// From now on, the bucket's ages grow only by the minutes that the restored brokers run.
    fn stop_ages(&self) {
        if let Some(bucket) = &mut self.ledger.borrow_mut().bucket {
            bucket.lost = Some(self.now() + HOUR / 10);
        }
    }

    /// Destroys every disk after the last upload. The restored store must have every message that retention covers,
    /// also if it starts days later or its file has a shorter retention.
    pub(super) fn verify_restore(&mut self) -> Result<(), Stop> {
        self.note("| restore from the bucket");
        self.mark("restored from the bucket");
        self.stop_ages();
        let streams = self.ledger.borrow().live_streams();
        let kept = |stream: &usize| {
            let ledger = self.ledger.borrow();
            let stream = &ledger.streams[*stream];
            ledger.is_tiered(stream) && !ledger.may_have_left_bucket(stream, self.began, self.now())
        };
        let streams: Vec<usize> = streams.into_iter().filter(kept).collect();
        let read = |site: &Site| {
            streams
                .iter()
                .map(|stream| site.read_stream(0, *stream))
                .collect::<Option<Vec<_>>>()
        };
        let before = read(self).ok_or_else(|| Stop::Failed("failed to read before the restore".to_owned()))?;
        self.eventually(CLEANUP_LIMIT, |site| site.check_bucket())
            .map_err(Stop::Failed)?;
        for index in self.members() {
            self.replace_disk(index, self.empty_disk.clone());
        }
        if self.draw(2) == 0 {
            self.mark("restored with a shorter retention");
            self.note("with retention 0");
            self.machines[0].overrides.insert(RETENTION_KEY, "0".to_owned());
        }
        if self.draw(2) == 0 {
            self.mark("restored days later");
            self.skip_time(100 * HOUR);
        }
        let node = self.machines[0].node;
        self.simulation.start(node, runtime::signal::terminated);
        let restore = async {
            let restore = Restore {
                prefix: prefix(),
                to: "/store".into(),
                commitlog: None,
                users: Users::Skip,
                delay_levels: DelayLevels::parse(&level_setting()).expect("the levels are valid"),
            };
            restore
                .run(&mut |_, _| {})
                .await
                .map_err(|error| format!("failed to restore: {error}"))
        };
        let restored = self.simulation.block_on(node, restore, CLEANUP_LIMIT);
        restored
            .unwrap_or_else(|stopped| Err(stopped.to_string()))
            .map_err(Stop::Failed)?;
        self.simulation.crash(node);
        // Its probes would reveal a reused offset to the ledger.
        self.settle()?;
        if self.draw(2) == 0 {
            self.note("and restart");
            self.stop(0);
            self.settle()?;
        }
        self.wait(CLEANUP_RUNS);
        let after = read(self).ok_or_else(|| Stop::Failed("failed to read after the restore".to_owned()))?;
        let mut pairs = before
            .iter()
            .zip(&after)
            .flat_map(|(before, after)| before.iter().map(move |entry| (entry, after)));
        match pairs.find(|((place, id), after)| after.get(place) != Some(id)) {
            Some(((place, id), _after)) => Err(Stop::Failed(format!("lost in the restore: message {id} at {place:?}"))),
            None => self.verify_replicas_agree().map(drop),
        }
    }
}
