//! The migration procedures of the manual, each followed by a comparison of the old broker with the new one.

use super::brokers::{ADMIN, DELAY_LEVELS, LIMIT, SEGMENT_BYTES, Site, Source};
use super::driver::Driver;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use tempfile::TempDir;
use tests::harness::{Process, binary, counter};

/// Every source has more messages than this, and every ledger more sentinels.
const LEAST_MESSAGES: u64 = 60;
const LEAST_SENTINELS: u64 = 20;

/// An Apache broker and the RingMQ broker that it migrates to. The ledger `a` is filled on Apache, `b` on RingMQ.
pub(crate) struct Twins {
    driver: Driver,
    source: Source,
    horizon: u64,
    apache: Site,
    ringmq: Site,
    /// Stopped on drop.
    _namesrv: Process,
    dir: TempDir,
}

/// RingMQ is the master, and has served the same messages as Apache.
pub(crate) struct Migrated {
    master: Process,
    twins: Twins,
}

impl Twins {
    pub(crate) fn new(source: Source, horizon: u64) -> Twins {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ringmq = Site::new(dir.path().join("ringmq"), source);
        Twins {
            driver: Driver::start(dir.path()),
            source,
            horizon,
            apache: Site::new(dir.path().join("apache"), source),
            _namesrv: ringmq.start_namesrv(),
            ringmq,
            dir,
        }
    }

    /// The offline migration.
    pub(crate) fn import(mut self) -> Migrated {
        let apache = self.start_with_history();
        self.driver.run(&format!("pending a {}", apache_at(&self.apache)));
        let mut source = vec![self.apache.store()];
        if self.source.has_users() {
            let (address, tables) = (self.apache.ports.broker_address(), self.dir.path().join("tables"));
            run(mqstore("save-tables").arg(address).arg(&tables));
            source.extend(["--tables".into(), tables]);
        }
        self.stop_source(apache);
        let before = files(&self.apache.store());
        run(mqstore("plan").args(&source));
        let report = run(mqstore("import")
            .args(&source)
            .arg(self.ringmq.store())
            .args(["--shards", "4", "--segment-size", SEGMENT_BYTES])
            .args(["--delay-levels", DELAY_LEVELS]));
        // mqstore cannot read consume queues in RocksDB.
        assert!(report.contains("imported and verified") || self.source == Source::RocksDb);
        assert!(before == files(&self.apache.store()), "mqstore changed its source");
        self.take_over()
    }

    /// The live migration. The slave copies the history, and follows while the pending state is written.
    pub(crate) fn replicate(mut self) -> Migrated {
        let apache = self.start_with_history();
        run(mqstore("plan").arg("-b").arg(self.apache.ports.broker_address()));
        let mut slave = self.ringmq.start_slave_of(&self.apache);
        slave.await_line("the slave to catch up", LIMIT, |line| {
            line.contains("caught up with the Apache master's log")
        });
        let (master, copy) = (apache_at(&self.apache), ringmq_at(&self.ringmq));
        self.driver.run(&format!("pending a {master}"));
        self.driver.run(&format!("copied a {master} {copy}"));
        run(mqstore("verify-copy").args([&self.apache, &self.ringmq].map(|site| site.ports.broker_address())));
        self.stop_source(apache);
        slave.stop_cleanly(LIMIT);
        self.take_over()
    }

    fn start_with_history(&mut self) -> Process {
        let apache = self.apache.start_apache(self.horizon);
        let (at, missing) = (apache_at(&self.apache), self.source.missing_kinds());
        let (horizon, commitlog) = (self.horizon, self.apache.commitlog());
        self.driver
            .run(&format!("history a {at} {horizon} {} {missing}", commitlog.display()));
        apache
    }

    fn stop_source(&mut self, apache: Process) {
        let (_status, _lines) = apache.stop(LIMIT);
        self.driver.run("stopped a");
    }

    fn take_over(mut self) -> Migrated {
        let master = self.ringmq.start_master();
        let _apache = self.apache.start_apache(self.horizon);
        self.compare("a");
        Migrated { master, twins: self }
    }

    fn compare(&mut self, ledgers: &str) {
        let (apache, ringmq) = (apache_at(&self.apache), ringmq_at(&self.ringmq));
        let report = self.driver.run(&format!("compare {ledgers} {apache} {ringmq}"));
        println!("{}", report.join("\n"));
        let results = report.iter().filter(|line| line.starts_with("RESULT "));
        let results: Vec<&String> = results.collect();
        assert_eq!(results.len(), ledgers.split(',').count());
        for result in &results {
            assert_eq!(counter(result, "differences"), 0, "see the driver's report");
            assert!(counter(result, "messages") >= LEAST_SENTINELS, "{result}");
        }
        assert!(results.iter().any(|line| counter(line, "messages") >= LEAST_MESSAGES));
    }
}

impl Migrated {
    /// The way back. The store holds new state of every kind, and Apache's old state, of which nothing may return.
    pub(crate) fn export(self) {
        self.export_then(|_store| {});
    }

    /// Like `export`, but RingMQ continues with another number of shards.
    pub(crate) fn export_and_reshard(self) {
        self.export_then(|store| {
            let old = store.with_extension("old");
            fs::rename(store, &old).expect("the temporary directory is writable");
            run(mqstore("reshard").arg(old).arg(store).args(["--shards", "3"]));
        });
    }

    fn export_then(self, change_store: impl FnOnce(&Path)) {
        let Migrated { master, mut twins } = self;
        let (at, missing) = (ringmq_at(&twins.ringmq), twins.source.missing_kinds());
        // RingMQ stops within a moment, so it needs a shorter horizon.
        let horizon = twins.horizon / 4;
        // The imported queues have expired messages already.
        twins
            .driver
            .run(&format!("history b {at} {horizon} - expired {missing}"));
        twins.driver.run(&format!("pending b {at}"));
        master.stop_cleanly(LIMIT);
        twins.driver.run("stopped b");

        twins.apache = Site::new(twins.dir.path().join("exported"), twins.source.for_export());
        run(mqstore("plan").arg(twins.ringmq.store()));
        let stores = [twins.ringmq.store(), twins.apache.store()];
        run(mqstore("export").args(stores).args(["--file-size", "1048576"]));
        change_store(&twins.ringmq.store());
        let _apache = twins.apache.start_apache(twins.horizon);
        if twins.source.has_users() {
            let address = twins.apache.ports.broker_address();
            run(mqstore("restore-users").arg(twins.apache.store()).arg(address));
        }
        let _master = twins.ringmq.start_master();
        twins.compare("a,b");
    }
}

fn apache_at(site: &Site) -> String {
    format!("Apache:{}", site.ports.broker)
}

fn ringmq_at(site: &Site) -> String {
    format!("RingMQ:{}", site.ports.broker)
}

fn mqstore(subcommand: &str) -> Command {
    let mut command = Command::new(binary("mqstore"));
    command.arg(subcommand);
    command.envs([("RINGMQ_ACCESS_KEY", ADMIN.0), ("RINGMQ_SECRET_KEY", ADMIN.1)]);
    command
}

fn run(command: &mut Command) -> String {
    let (status, lines) = Process::start("mqstore", command).finish(LIMIT);
    let report = lines.join("\n");
    println!("{report}");
    assert!(status.success(), "{command:?}: {status}");
    report
}

/// The size and modification time of everything below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("the store is readable") {
        let path = entry.expect("the store is readable").path();
        let metadata = fs::metadata(&path).expect("the file exists");
        if metadata.is_dir() {
            found.extend(files(&path));
        }
        found.insert(
            path,
            (metadata.len(), metadata.modified().expect("Linux records the time")),
        );
    }
    found
}
