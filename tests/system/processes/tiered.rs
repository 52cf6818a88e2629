//! Tiered storage with real processes. Each scenario runs on a directory, and as an ignored test on SeaweedFS.

mod bucket;
mod group;
mod released;
mod speed;

use bucket::{Bucket, S3_URL};
use client::{Admin, Client, Message, Producer, PullConsumer};
use group::Group;
use serde_json::Value;
use std::collections::HashSet;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use tests::harness::{
    FlushMode, JavaLoad, PortBlock, Process, Separate, Setup, assert_nothing_lost, await_that, binary, setting,
    workspace, write,
};
use tests::load::{Load, Options, count, read_back, run_on_loop};

const LIMIT: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;
const SMALL: &str = "maxMessageSize=65536\nmappedFileSizeCommitLog=1048576\ntieredStoreGroupCommitTimeout=500\n";

/// Returns the exit code and the output.
fn run(program: &str, arguments: &str) -> (i32, String) {
    let mut command = Command::new(binary(program));
    command.env_remove("NAMESRV_ADDR").args(arguments.split(' '));
    let (status, lines) = Process::start(program, &mut command).finish(5 * LIMIT);
    (status.code().unwrap(), lines.join("\n"))
}

fn expect(code: i32, program: &str, arguments: &str) -> String {
    let (actual, output) = run(program, arguments);
    assert_eq!(actual, code, "{program} {arguments}:\n{output}");
    output
}

/// A value of the broker's runtime information; empty if it has none.
fn info(broker: &str, key: &str) -> String {
    let info = run_on_loop(async { Admin::new(&Client::new(broker).unwrap()).runtime_info(broker).await });
    info.unwrap().remove(key).unwrap_or_default()
}

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_millis()
        .try_into()
        .unwrap()
}

fn await_uploaded(broker: &str) {
    let now_ms = now_ms();
    await_that("the upload", 5 * LIMIT, || {
        info(broker, "tieredStoreRecoveryPoint").parse().unwrap_or(0) >= now_ms
            || info(broker, "tieredStoreBacklogBytes") == "0"
    });
}

fn outgrow_the_disk(bucket: &Bucket, disk_size: usize, history_size: usize, lines: &str) {
    const SIZE: usize = 16 << 10;
    let mut group = Group::start(bucket, disk_size, lines);
    let arguments = format!(
        "--namesrv {} --size {SIZE} --poll 500 --retries 50",
        group.name_server()
    );
    let mut load = JavaLoad::start_with(&[], "History", &Vec::from_iter(arguments.split(' ')));
    let messages = (history_size / SIZE) as u64;
    let await_thirds = |load: &mut JavaLoad, thirds: u64| {
        while load.acknowledged() < messages * thirds / 3 {
            load.await_more(100);
        }
    };
    await_thirds(&mut load, 1);

    group.destroy(0);
    group.await_in_sync(1);
    group.start_broker(0);
    await_thirds(&mut load, 2);
    // The load can outrun the uploads. The disk must fill because of the outage, after an upload has begun to wait.
    load.pause_during(|| {
        await_uploaded(&group.await_in_sync(2));
        bucket.set_available(false);
    });
    await_that("a full disk refuses sends", LIMIT, || {
        let sent = run_on_loop(async {
            let producer = Producer::new(&Client::new(&group.name_server()).unwrap(), "p");
            producer.send(&Message::new("Probe", "x")).await
        });
        sent.is_err_and(|error| error.to_string().contains("disk"))
    });
    await_that("the outage is reported", LIMIT, || {
        !info(&group.await_in_sync(2), "tieredStoreUploadError").is_empty()
    });
    bucket.set_available(true);
    load.await_more(100);
    await_thirds(&mut load, 3);

    let began = Instant::now();
    let report = load.result();
    println!("read and checked in {:.1?}: {report}", began.elapsed());
    assert_nothing_lost(&report, messages, 0);
    // A master hands over if its slave has space first.
    let master = group.await_in_sync(2);
    assert_eq!(info(&master, "tieredStoreDroppedBytes"), "0");
    let deleted: usize = info(&master, "commitLogMinOffset").parse().unwrap();
    assert!(deleted > history_size / 2, "only {deleted} bytes have left the disk");
    let verified = expect(
        0,
        "mqstore",
        &format!("tiered verify --quiet -c {}", group.file(1).display()),
    );
    println!("{verified}");
}

#[test]
fn history_outgrows_the_disk_through_a_failover_and_an_outage() {
    // Reserves and indexes take most of the usable space, which leaves about 30 MiB for the logs.
    let lines =
        format!("{SMALL}diskMaxUsedSpaceRatio=42\ndiskSpaceCleanForciblyRatio=42\ndiskSpaceWarningLevelRatio=48\n");
    outgrow_the_disk(&Bucket::directory(), 320 * MIB, 90 * MIB, &lines);
}

#[test]
#[ignore = "long: 10 GiB through SeaweedFS; RINGMQ_TEST_DISK_MIB sets the size of the disks"]
fn history_outgrows_the_disk_on_s3() {
    let disk_size = usize::try_from(setting("RINGMQ_TEST_DISK_MIB", 1024)).unwrap() * MIB;
    let lines = format!("mappedFileSizeCommitLog={}\n", (disk_size / 32).max(8 * MIB));
    outgrow_the_disk(&Bucket::seaweedfs(), disk_size, 10 * disk_size, &lines);
}

/// Follows docs/operating/disaster-recovery.md.
fn restore_both_replicas(bucket: &Bucket, disk_size: usize, messages: u64, lines: &str) {
    let mut group = Group::start(bucket, disk_size, lines);
    let options = Options {
        size: 4096,
        gap: Duration::from_millis(5),
        ..Options::new("History")
    };
    let (origin, origin_ms) = (Instant::now(), now_ms());
    let load = Load::start(&group.name_server(), &options);
    load.await_more(messages, 10 * LIMIT);
    await_uploaded(&group.await_in_sync(2));
    load.await_more(messages / 10, LIMIT);
    (0..2).rev().for_each(|broker| group.destroy(broker));
    let (destroyed, history) = (Instant::now(), load.stop());

    let began = Instant::now();
    group.tell_controller("cleanBrokerMetadata");
    let (file, store) = (group.file(0), group.store(0));
    let restore = format!(
        "tiered restore --quiet -o json -c {} {}",
        file.display(),
        store.display()
    );
    assert!(expect(1, "mqstore", &restore).contains("--take-over"));
    let (separate, text) = (file.with_extension("separate"), std::fs::read_to_string(&file).unwrap());
    std::fs::write(&separate, text + "\nstorePathCommitLog=/elsewhere\n").unwrap();
    let incomplete = format!(
        "tiered restore --take-over -c {} {}",
        separate.display(),
        store.display()
    );
    assert!(expect(1, "mqstore", &incomplete).contains("--commitlog"));
    let restored: Value = serde_json::from_str(&expect(0, "mqstore", &format!("{restore} --take-over"))).unwrap();
    group.start_broker(0);
    group.tell_controller("electMaster -c DefaultCluster -b 1");
    group.await_in_sync(1);
    let later = Load::start(&group.name_server(), &Options::new("Later"));
    later.await_more(1, LIMIT);
    println!("first send after {:.2?}: {restored}", began.elapsed());
    drop(later);
    assert!(restored["downloadedBytes"].as_u64().unwrap() < restored["tieredBytes"].as_u64().unwrap() / 4);

    // A slave that has never seen the history serves it after a failover.
    group.start_broker(1);
    group.await_in_sync(2);
    group.destroy(0);
    group.await_in_sync(1);
    let pulls = read_back(&group.name_server(), "History").unwrap();
    let ids = pulls.iter().flat_map(|pull| &pull.messages);
    let ids: HashSet<_> = ids.map(|(_offset, body)| body.as_ref().unwrap().id).collect();
    assert_eq!(ids.len(), count(&pulls));
    let missing = history.acknowledged(None).filter(|sent| {
        !ids.contains(&checker::MessageId {
            producer: sent.sender,
            sequence: sent.number.into(),
        })
    });
    let missing: Vec<Instant> = missing.map(|sent| sent.at).collect();
    let oldest = missing.iter().copied().min().unwrap_or(destroyed);
    println!(
        "read {}; {} are missing, from the last {:.2?}",
        ids.len(),
        missing.len(),
        destroyed - oldest
    );
    let points = restored["shards"].as_array().unwrap().iter();
    let point_ms = points.map(|shard| shard["recoveryPointMs"].as_i64().unwrap()).min();
    let oldest_ms = origin_ms + i64::try_from((oldest - origin).as_millis()).unwrap();
    assert!(
        ids.len() as u64 >= messages && Some(oldest_ms + 2) >= point_ms,
        "{oldest_ms}: {restored}"
    );
}

#[test]
fn both_replicas_are_restored_from_the_bucket() {
    restore_both_replicas(&Bucket::directory(), 256 * MIB, 2000, SMALL);
}

#[test]
#[ignore = "long: 1 GB through SeaweedFS"]
fn both_replicas_are_restored_from_s3() {
    let lines = "mappedFileSizeCommitLog=33554432\n";
    restore_both_replicas(&Bucket::seaweedfs(), 1024 * MIB, 250_000, lines);
}

/// `wrong` has lines that make the bucket unusable, and the words of their errors.
fn report_mistakes_and_corruption(bucket: &Bucket, wrong: &[(&str, &str)]) {
    let lines = format!("{}{SMALL}shards=1\nbindAddress=127.0.0.1", bucket.lines());
    let mut servers = Separate::with(&Setup::new(FlushMode::Async).line(&lines));
    let load = Load::start(&servers.ports.namesrv_address(), &Options::new("History"));
    load.await_more(200, LIMIT);
    drop(load);
    await_uploaded(&servers.ports.broker_address());
    assert!(servers.stop_broker());

    let file = servers.conf_file();
    for (line, words) in [("", "belongs to store")].iter().chain(wrong) {
        let store = tempfile::tempdir().unwrap();
        let (other, path) = (file.with_extension("other"), store.path().display());
        let text = std::fs::read_to_string(&file).unwrap();
        let more = format!("storePathRootDir={path}\nstorePathCommitLog={path}/commitlog\n{line}\n");
        std::fs::write(&other, text + &more).unwrap();
        let (code, output) = run("mqbroker", &format!("-c {}", other.display()));
        let error = output.lines().last().unwrap();
        assert!(code != 0 && error.contains(words) && error.contains("fix:"), "{output}");
        assert!(!output.contains("testsecret"), "{output}");
    }

    let verify = format!("tiered verify --quiet -c {}", file.display());
    assert!(expect(0, "mqstore", &verify).contains("0 damaged"));
    let name = bucket.with_client(async |client| {
        let directory = "DefaultCluster/broker-a/shard-00/objects";
        let listed = client.list(directory).await.unwrap();
        let largest = listed.into_iter().max_by_key(|object| object.size).unwrap();
        let path = format!("{directory}/{}", largest.name);
        let mut bytes = client.get(&path, 0..largest.size).await.unwrap().to_vec();
        bytes[200] ^= 1;
        client.delete(&path).await.unwrap();
        client.create(&path, bytes.into()).await.unwrap();
        largest.name
    });
    let output = expect(1, "mqstore", &verify);
    assert!(output.contains("1 damaged") && output.contains(&name), "{output}");
}

#[test]
fn mistakes_and_corruption_are_reported() {
    let bucket = Bucket::directory();
    let missing = format!("tieredStoreUrl={}/missing", bucket.url());
    report_mistakes_and_corruption(&bucket, &[(&missing, "create or mount it")]);
    let created = std::fs::metadata(format!("{}/DefaultCluster", bucket.url())).unwrap();
    assert_eq!(created.permissions().mode() & 0o007, 0);
}

/// A name server stands in for the object store, because it accepts TLS with a self-signed certificate.
#[test]
fn an_untrusted_certificate_and_a_wrong_authority_file_prevent_the_first_start() {
    let servers = Separate::with(&Setup::new(FlushMode::Async).line("bindAddress=127.0.0.1"));
    let (home, address) = (tempfile::tempdir().unwrap(), servers.ports.namesrv_address());
    let lines = format!(
        "{SMALL}tieredStoreUrl=https://{address}/history\nobjectStoreAccessKey=key\nobjectStoreSecretKey=secret\n\
         bindAddress=127.0.0.1\nlistenPort={}\nstorePathRootDir={}/store\n",
        PortBlock::free().broker,
        home.path().display()
    );
    let file = write(home.path(), "broker.conf", &lines);
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
    let cases = [
        (
            write(home.path(), "other.pem", &other.cert.pem()),
            "certificate is not trusted",
        ),
        (
            write(home.path(), "text.pem", "text"),
            "text.pem: it contains no certificate",
        ),
        (home.path().join("absent.pem"), "failed to load SSL_CERT_FILE"),
    ];
    for (authority, words) in cases {
        let mut command = Command::new(binary("mqbroker"));
        command.env_remove("NAMESRV_ADDR").env_remove("SSL_CERT_DIR");
        command.env("SSL_CERT_FILE", authority).arg("-c").arg(&file);
        let (status, output) = Process::start("mqbroker", &mut command).finish(LIMIT);
        let error = output.last().unwrap();
        assert!(
            !status.success() && error.contains(words) && error.contains("fix:"),
            "{output:?}"
        );
    }
}

#[test]
#[ignore = "ci: runs SeaweedFS"]
fn mistakes_and_corruption_are_reported_on_s3() {
    let missing = format!("tieredStoreUrl={S3_URL}-missing");
    let wrong = [
        (missing.as_str(), "the bucket does not exist"),
        ("objectStoreSecretKey=wrong", "objectStoreSecretKey"),
        ("objectStoreAccessKey=wrong", "objectStoreAccessKey"),
    ];
    report_mistakes_and_corruption(&Bucket::seaweedfs(), &wrong);
}

#[test]
fn a_bucket_of_the_first_format_is_restored() {
    let (bucket, home) = (Bucket::directory(), tempfile::tempdir().unwrap());
    let mut tar = Command::new("tar");
    tar.arg("xzf")
        .arg(workspace().join("tests/fixtures/buckets/format-1.tar.gz"));
    assert!(tar.args(["-C", &bucket.url()]).status().unwrap().success());
    let lines = format!(
        "{}{SMALL}brokerName=broker-a\nbindAddress=127.0.0.1\ntieredStoreEncryptionKey=the key of the sample",
        bucket.lines()
    );
    let (file, store) = (write(home.path(), "broker.conf", &lines), home.path().join("store"));
    expect(0, "mqstore", &format!("tiered verify -c {}", file.display()));
    // Naming the default commitlog directory must not make it a separate one.
    let (file, directory) = (file.display(), store.display());
    let restore = format!("tiered restore --take-over -c {file} {directory} --commitlog {directory}/commitlog");
    // The first run writes the store and takes the bucket over, but cannot write its last file.
    let obstacle = store.join("may-lack-messages");
    for directory in [&obstacle, &store.join("restoring")] {
        std::fs::create_dir_all(directory).unwrap();
    }
    assert!(expect(1, "mqstore", &restore).contains("the store is unfinished"));
    std::fs::remove_dir(&obstacle).unwrap();
    expect(0, "mqstore", &restore);
    assert!(!store.join("restoring").exists());

    let servers = Separate::with(&Setup::new(FlushMode::Async).store(&store).line(&lines));
    let (name_server, broker) = (servers.ports.namesrv_address(), servers.ports.broker_address());
    let admin = |arguments: &str| expect(0, "mqadmin", &format!("{arguments} -n {name_server}"));
    assert_eq!(count(&read_back(&name_server, "Museum").unwrap()), 24);
    assert!(admin("queryMsgByKey -t Museum -k key-7 -o json").contains("body 7"));
    assert!(admin(&format!("listUser -b {broker}")).contains("curator"));
    // Other findings depend on the machine, and on whether the first upload has completed.
    let (_code, findings) = run("mqadmin", &format!("doctor -o json -n {name_server}"));
    assert!(
        findings.starts_with('[') && !findings.contains("disk_full"),
        "{findings}"
    );
    let offset = run_on_loop(async {
        let consumer = PullConsumer::new(&Client::new(&name_server).unwrap(), "Visitors");
        consumer
            .committed_offset(&consumer.queues("Museum").await.unwrap()[0])
            .await
    });
    assert_eq!(offset.unwrap(), Some(4));
}
