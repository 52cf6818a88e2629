//! `mqstore backup` with real processes.

use super::{LIMIT, name_server, tool};
use client::{Client, Message, Producer, PullConsumer};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{Config, PortBlock, Process, binary, workspace};
use tests::load::{Load, Options, check, count, create_topic, read_back, run_on_loop};

fn command(action: &str, paths: &[&Path], more: &[&str]) -> Command {
    let mut mqstore = Command::new(binary("mqstore"));
    mqstore.args(["backup", action]).args(paths).args(more);
    mqstore
}

/// Runs a program, checks its exit code, and returns its output.
fn expect(code: i32, command: &mut Command) -> String {
    let (status, lines) = Process::start("a program", command).finish(5 * LIMIT);
    assert_eq!(status.code(), Some(code), "{command:?}:\n{}", lines.join("\n"));
    lines.join("\n")
}

fn data_files(backups: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(backups.join("data")).expect("the directory exists");
    entries.map(|entry| entry.expect("it is readable").path()).collect()
}

fn await_that(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < 5 * LIMIT, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_store_of_each_format_is_backed_up_verified_pruned_and_restored() {
    for commit in ["6702b96", "0e35b23"] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [old, backups, new] = ["old", "backups", "new"].map(|name| dir.path().join(name));
        std::fs::create_dir(&old).expect("a directory can be created");
        let archive = workspace()
            .join("tests/fixtures/stores")
            .join(commit)
            .join("store.tar.gz");
        expect(0, Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(&old));
        expect(0, &mut command("create", &[&old, &backups], &[]));
        let mut files = data_files(&backups);
        let is_private = |path: &PathBuf| path.metadata().expect("it exists").permissions().mode() & 0o777 == 0o600;
        assert!(files.iter().all(is_private));

        let (flipped, missing) = (files.remove(0), files.remove(0));
        let mut bytes = std::fs::read(&flipped).expect("the file is readable");
        bytes[20] ^= 1;
        std::fs::write(&flipped, bytes).expect("the file is writable");
        std::fs::remove_file(&missing).expect("the file exists");
        let output = expect(1, &mut command("verify", &[&backups], &[]));
        assert!(
            output.contains(&format!("{} is corrupt", flipped.display())),
            "{output}"
        );
        assert!(
            output.contains(&format!("{} is missing", missing.display())),
            "{output}"
        );

        expect(0, &mut command("create", &[&old, &backups], &["--full"]));
        let output = expect(0, &mut command("prune", &[&backups], &["--keep", "1", "-o", "json"]));
        assert!(output.contains(r#""deleted":[1]"#), "{output}");
        assert_eq!(expect(0, &mut command("verify", &[&backups], &[])), "backup 2: intact");
        expect(0, &mut command("restore", &[&backups, &new], &[]));
        let messages = |store: &Path| {
            let mut dump = Command::new(binary("mqstore"));
            expect(0, dump.arg("dump").arg(store).args(["-t", "Museum", "--bodies"]))
        };
        assert!(messages(&old).lines().count() >= 24);
        assert_eq!(messages(&new), messages(&old));
    }
}

fn start_broker(dir: &Path, name: &str, ports: PortBlock) -> Process {
    let config = Config::broker("a", ports, &dir.join(name))
        .name_servers(&[ports])
        .lines("maxMessageSize=65536\nmappedFileSizeCommitLog=1048576\nshards=4");
    config.write(dir, name).boot()
}

/// Sends a timer message that is due in 20 s, and commits a consumer offset.
fn create_state(namesrv: &str, offset: i64) {
    run_on_loop(async {
        let client = Client::new(namesrv).expect("the address is valid");
        create_topic(&client, &Options::new("Timers")).await;
        let timer = Message::new("Timers", "timer").property("TIMER_DELAY_SEC", "20");
        let sent = Producer::new(&client, "p").send(&timer).await;
        sent.expect("the timer is stored");
        let consumer = PullConsumer::new(&client, "readers");
        for queue in consumer.queues("Load").await.expect("the topic has a route") {
            let committed = consumer.commit_offset(&queue, offset).await;
            committed.expect("the offset is committed");
        }
    });
}

fn assert_offsets(namesrv: &str, offset: i64) {
    run_on_loop(async {
        let client = Client::new(namesrv).expect("the address is valid");
        let consumer = PullConsumer::new(&client, "readers");
        for queue in consumer.queues("Load").await.expect("the topic has a route") {
            let committed = consumer.committed_offset(&queue).await;
            assert_eq!(committed.expect("the broker responds"), Some(offset));
        }
    });
}

#[test]
#[ignore = "ci: backs up a broker under load, and waits for restored timers"]
fn backups_under_load_restore_everything_that_was_acknowledged_before_them() {
    let (dir, ports) = (tempfile::tempdir().expect("a temporary directory"), PortBlock::free());
    let _namesrv = name_server(dir.path(), ports);
    let (namesrv, address) = (ports.namesrv_address(), ports.broker_address());
    let [store, backups] = ["store", "backups"].map(|name| dir.path().join(name));
    let start = |name: &str| start_broker(dir.path(), name, ports);
    let original = start("store");
    let options = Options {
        gap: Duration::from_millis(10),
        ..Options::new("Load")
    };
    let load = Load::start(&namesrv, &options);

    tool(
        "mqadmin",
        &["updateSubGroup", "-b", &address, "-g", "readers"],
        &namesrv,
    );

    let began = [1, 2].map(|id: u8| {
        load.await_more(8000, 5 * LIMIT);
        create_state(&namesrv, id.into());
        let user = format!("user{id}");
        let create = ["createUser", "-b", &address, "-u", &user, "-p", "secret-1234"];
        tool("mqadmin", &create, &namesrv);
        if id == 2 {
            let killed = Process::start("mqstore", &mut command("create", &[&store, &backups], &["--rate", "1"]));
            let signs = ["data/partial", "000002.manifest"].map(|name| backups.join(name));
            await_that("the copy begins", || signs.iter().any(|path| path.exists()));
            killed.kill();
        }
        let began = Instant::now();
        let output = expect(0, &mut command("create", &[&store, &backups], &["--quiet"]));
        println!("{output}");
        // On a slow machine, the other run may have finished before it was killed.
        let number = output.split([' ', ':']).nth(1).expect("the output names the backup");
        (id, number.to_owned(), began)
    });
    let history = load.stop();
    original.kill();
    expect(0, &mut command("verify", &[&backups], &[]));

    for (id, number, began) in began {
        let name = format!("restored{id}");
        let to = dir.path().join(&name);
        expect(0, &mut command("restore", &[&backups, &to], &["--id", &number]));
        let restored = start(&name);
        let read = read_back(&namesrv, "Load").expect("the messages are readable");
        let verdict = check(&history, Some(began), &read);
        assert!(verdict.is_ok() && count(&read) >= usize::from(id) * 8000, "{verdict}");
        assert_offsets(&namesrv, id.into());
        let users = tool("mqadmin", &["listUser", "-b", &address], &namesrv);
        assert!(
            users.contains("user1") && users.contains("user2") == (id == 2),
            "{users}"
        );
        await_that("the timers are delivered", || {
            read_back(&namesrv, "Timers").is_ok_and(|read| count(&read) == usize::from(id))
        });
        restored.stop_cleanly(LIMIT);
        expect(0, Command::new(binary("mqstore")).arg("verify").arg(&to));
    }
}
