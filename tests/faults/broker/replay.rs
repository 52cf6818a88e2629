//! Power cuts at arbitrary points, with a real ext4 and the real broker. A broker with sync flush runs on a disk that
//! records its writes. From the recording, the test builds the disk image for a power cut at each of many points, with
//! unflushed writes kept, dropped or torn. The broker starts on each image and must have all messages acknowledged
//! before that point.
//!
//! The control is a disk that ignores its last flushes. It must lose messages, or else the check is ineffective.

use super::Plan;
use checker::{Class, Report};
use std::path::Path;
use std::time::{Duration, Instant};
use tests::disks::{Ext4, Fate, Journal, Loop, RecordedDisk, Recording};
use tests::harness::{FlushMode, Separate, Setup, Waits, seed};
use tests::load::{History, Load, Options, check, read_back};

/// Small, because the image is rewritten for each state, but large enough not to trigger retention by disk usage.
const DISK_SIZE: usize = 160 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of flushes that the control ignores: more than one batch on each shard needs.
const IGNORED_FLUSHES: usize = 40;
/// States per recording. Each new recording adds different write sequences.
const STATES_OF_ONE: usize = 120;

pub(crate) fn run(plan: &Plan) {
    let wanted = plan.choose(8, 520);
    let (seed, begin) = (seed(), Instant::now());
    let mut waits = Waits::new(seed);
    let mut honest = Totals::default();
    let mut lying = Totals::default();
    let (mut harmed, mut unflushed) = (0, 0);
    // A long run stops at its deadline and reports the number of states that it checked.
    let end = plan.end();
    let is_over = |states: usize| states >= wanted || (states >= 8 && end.is_some_and(|end| Instant::now() >= end));
    while !is_over(honest.states) {
        let dir = in_memory();
        let mut stage = Stage::set(dir.path());
        let (recording, history) = stage.record(plan.choose(800, 4_000), &mut waits);
        let states = STATES_OF_ONE.min(wanted - honest.states);
        for cut in cuts(&recording, &history, states, &mut waits) {
            let mut writes = 0;
            let image = recording.after_power_cut(cut, 0, || {
                writes += 1;
                fate(&mut waits)
            });
            let verdict = stage.show(&image, &history, recording.at(cut));
            harmed += usize::from(writes > 0);
            unflushed += writes;
            if !verdict.is_ok() {
                let kept = keep(&image, seed);
                panic!("power cut before operation {cut}, seed {seed}: {verdict}; the disk is kept as {kept}");
            }
            honest.add(verdict);
            if is_over(honest.states) {
                break;
            }
        }
        if lying.states == 0 {
            for cut in cuts(&recording, &history, plan.choose(2, 6), &mut waits) {
                let image = recording.after_power_cut(cut, IGNORED_FLUSHES, || Fate::Dropped);
                lying.add(stage.show(&image, &history, recording.at(cut)));
            }
        }
    }
    println!(
        "  power cuts through ext4={} {}; states with unflushed writes={harmed}, such writes={unflushed}; {:.0?} in all, {:.0?} per state; seed {seed}",
        honest.states,
        honest.verdict,
        begin.elapsed(),
        begin.elapsed() / u32::try_from(honest.states + lying.states).unwrap()
    );
    println!(
        "  control, a disk that ignores {IGNORED_FLUSHES} flushes: states={} of which {} lost something, {} messages of {} acknowledged",
        lying.states,
        lying.with_loss,
        lying.verdict.count(Class::Lost),
        lying.verdict.acknowledged
    );
    assert_eq!(
        lying.with_loss, lying.states,
        "the control lost nothing, so the check is ineffective"
    );
}

/// Saves the image for debugging, because no seed reproduces the same writes.
fn keep(image: &[u8], seed: u64) -> String {
    let path = std::env::temp_dir().join(format!("ringmq-power-cut-{seed}.img"));
    match std::fs::write(&path, image) {
        Ok(()) => path.display().to_string(),
        Err(error) => format!("nothing: {error}"),
    }
}

#[derive(Default)]
struct Totals {
    states: usize,
    with_loss: usize,
    verdict: Report,
}

impl Totals {
    fn add(&mut self, verdict: Report) {
        self.states += 1;
        self.with_loss += usize::from(verdict.count(Class::Lost) > 0);
        self.verdict.add(verdict);
    }
}

/// A temporary directory, in memory if possible, because each state writes a full image.
fn in_memory() -> tempfile::TempDir {
    let mut builder = tempfile::Builder::new();
    builder.prefix("ringmq-replay-");
    let made = builder.tempdir_in("/dev/shm").or_else(|_| builder.tempdir());
    made.expect("a temporary directory")
}

/// Returns sorted random operation indexes after the first acknowledgements.
fn cuts(recording: &Recording, history: &History, count: usize, waits: &mut Waits) -> Vec<usize> {
    let settled = history
        .acknowledged(None)
        .nth(100)
        .expect("more than 100 messages were acknowledged")
        .at;
    let first = (0..recording.len()).find(|&at| recording.at(at) > settled);
    let first = first.expect("the load continues after its first messages");
    let span = u64::try_from(recording.len() - first).unwrap();
    let mut cuts: Vec<usize> = (0..count)
        .map(|_| first + usize::try_from(waits.below(span)).unwrap())
        .collect();
    cuts.sort_unstable();
    cuts
}

fn fate(waits: &mut Waits) -> Fate {
    match waits.below(4) {
        0 => Fate::Kept,
        1 => Fate::Dropped,
        _ => Fate::Torn(waits.below(u64::MAX)),
    }
}

/// The name server, the broker and the mount point of the broker's disk.
struct Stage<'a> {
    dir: &'a Path,
    servers: Separate,
    namesrv: String,
    disk: Option<(Ext4, Loop, RecordedDisk)>,
}

impl Stage<'_> {
    fn set(dir: &Path) -> Stage<'_> {
        let recorded = RecordedDisk::mount(&dir.join("fuse"), DISK_SIZE);
        let device = Loop::of(recorded.file(), true);
        let disk = Ext4::make(device.device(), &dir.join("mnt"), Journal::With);
        // Segments of 1 MiB make the log roll over during the recording.
        let setup = Setup::new(FlushMode::Sync)
            .store(&disk.path().join("store"))
            .line("maxMessageSize=65536")
            .line("mappedFileSizeCommitLog=1048576");
        let servers = Separate::with(&setup);
        Stage {
            dir,
            namesrv: servers.ports.namesrv_address(),
            servers,
            disk: Some((disk, device, recorded)),
        }
    }

    /// Records the disk while the broker is under load, then kills the broker.
    fn record(&mut self, messages: u64, waits: &mut Waits) -> (Recording, History) {
        let (_, _, recorded) = self.disk.as_ref().expect("the disk is mounted");
        recorded.record();
        let load = Load::start(&self.namesrv, &Options::new("replay"));
        load.await_more(messages + waits.below(messages), RESPONSE_TIMEOUT);
        let recording = recorded.recording();
        let history = load.stop();
        self.servers.kill_broker();
        self.disk = None;
        (recording, history)
    }

    /// Starts the broker on an image and compares its messages with those acknowledged before `until`.
    fn show(&mut self, image: &[u8], history: &History, until: Instant) -> Report {
        let file = self.dir.join("image");
        std::fs::write(&file, image).unwrap_or_else(|error| panic!("cannot write {}: {error}", file.display()));
        let device = Loop::of(&file, false);
        let disk = Ext4::mount(device.device(), &self.dir.join("mnt"));
        self.servers.start_broker();
        let received = match read_back(&self.namesrv, &history.topic) {
            Ok(received) => received,
            // A disk that ignores flushes may also lose the topic, and with it all messages.
            Err(problem) if problem.starts_with("no route") => Vec::new(),
            Err(problem) => panic!("{problem}"),
        };
        self.servers.kill_broker();
        drop(disk);
        check(history, Some(until), &received)
    }
}
