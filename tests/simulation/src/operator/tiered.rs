//! Tiered storage (`--tiered`): its configuration, its faults, and the checks of the bucket.
//!
//! With a bucket, local retention excuses nothing: a queue keeps its min offset of 0, unless its topic was given a short
//! `reserve.time`.

use super::ledger::id_of;
use super::machines::{BROKER_NAME, level_setting};
use super::site::{Repair, Site, Stop};
use crate::cluster::CLUSTER;
use crate::plan::Rng;
use protocol::body::topic::TopicConfig;
use protocol::message::delay_levels::DelayLevels;
use protocol::message::record::RecordView;
use runtime::objects::Bucket;
use runtime::sim::{LATE_WRITE_MAX, MILLION, ObjectFaults};
use std::time::Duration;
use tiered::prefix::Prefix;
use tiered::restore::{Restore, Users};

const URL: &str = "/bucket";
const LEVEL_KEY: &str = "tieredStorageLevel";
/// Longer than any seed.
const LONG_HOURS: u32 = 100_000;
/// Covers the uploader's longest pause, a request timeout and a cleanup.
const CLEANUP_LIMIT: Duration = Duration::from_secs(40);

/// One seed's tiered storage.
#[derive(Clone, Debug)]
pub(super) struct Tiering {
    pub(super) config: String,
    pub(super) faults: ObjectFaults,
    /// Whether the operator pauses tiered storage in place of each outage.
    pauses: bool,
}

impl Tiering {
    pub(super) fn new(seed: u64, draws: &mut Rng) -> Tiering {
        let mut pick = |choices: &[u32]| choices[draws.below_usize(choices.len() as u64)];
        let config = format!(
            "tieredStoreUrl={URL}\ntieredStoreFileReservedTime={LONG_HOURS}\ntieredStoreGroupCommitTimeout={}\n\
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

    pub(super) fn change_reserve_time(&mut self) -> Result<(), Stop> {
        let Some((stream, topic)) = self.pick_stream() else {
            return Ok(());
        };
        let hours = self.pick(&[0, 1, LONG_HOURS + 1, LONG_HOURS + 2]).unwrap_or(0);
        self.note(format!("{} {hours}h", topic.name));
        let queues = self.ledger.borrow().streams[stream].queues;
        self.ledger.borrow_mut().streams[stream].may_expire |= hours == 1;
        let config = TopicConfig {
            topic_name: topic.name.to_owned(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            attributes: [("+reserve.time".to_owned(), hours.to_string())].into(),
            ..TopicConfig::default()
        };
        self.insist("change reserve.time", async move |link, master| {
            link.admin().create_topic(&master, &config).await
        })
    }

    /// Checks that no queue has lost its start, and that the bucket ends up intact, with nothing left over.
    pub(super) fn verify_bucket(&mut self) -> Result<(), Stop> {
        self.note("| verify the bucket");
        for stream in self
            .ledger
            .borrow()
            .streams
            .iter()
            .filter(|stream| !stream.may_expire && !stream.topic.is_compacted())
        {
            if let Some(queue) = (0..stream.topic.queues_max()).find(|queue| stream.start(*queue) > 0) {
                let (topic, start) = (stream.topic.name, stream.start(queue));
                return Err(Stop::Failed(format!(
                    "history lost: queue {queue} of {topic} has started at {start}"
                )));
            }
        }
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
                for object in catalog.tiered_objects(&(0..u64::MAX)) {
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

    /// Destroys every disk after the last upload. The restored store must have every message.
    pub(super) fn verify_restore(&mut self) -> Result<(), Stop> {
        self.note("| restore from the bucket");
        self.mark("restored from the bucket");
        let streams = self.ledger.borrow().live_streams();
        let kept = |stream: &usize| {
            let stream = &self.ledger.borrow().streams[*stream];
            !stream.may_expire && !stream.topic.is_compacted()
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
