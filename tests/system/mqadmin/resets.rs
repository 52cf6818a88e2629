//! A reset changes the offsets that its arguments name, in both reset modes and in the JVM's time zone.

use protocol::body::queue::WireQueue;
use runtime::probe::{IoPath, Refusal};
use std::process::{Command, Output};
use tests::harness::{Config, FlushMode, PortBlock, Process, Separate, Setup, await_that, binary};

/// The group's offset in every queue before each reset. Each queue has two messages.
const BEFORE: i64 = 1;

/// Two masters with two queues each. Only the first resets on the server side.
struct Masters {
    _second: Process,
    addresses: [String; 2],
    first: Separate,
    _folder: tempfile::TempDir,
}

impl Masters {
    fn start() -> Masters {
        let common = "cores=1\nmappedFileSizeCommitLog=33554432\nenableLmq=true\nenableMultiDispatch=true";
        let first = Separate::with(&Setup::new(FlushMode::Async).line(common));
        let (folder, ports) = (tempfile::tempdir().expect("a temporary directory"), PortBlock::free());
        let second = Config::broker("broker-b", ports, &folder.path().join("store"))
            .name_servers(&[first.ports])
            .lines(common)
            .set("useServerSideResetOffset", false);
        let masters = Masters {
            _second: second.write(folder.path(), "broker").boot(),
            addresses: [first.ports.broker_address(), ports.broker_address()],
            first,
            _folder: folder,
        };
        for address in &masters.addresses {
            masters.must(&format!("updateTopic -b {address} -t T -r 2 -w 2"));
            masters.must(&format!("updateSubGroup -b {address} -g G"));
        }
        await_that(
            "both masters are in the route",
            std::time::Duration::from_secs(60),
            || {
                let route = masters.mqadmin("topicRoute -t T", &[]).stdout;
                String::from_utf8_lossy(&route).matches("readQueueNums").count() == 2
            },
        );
        for (broker, queue) in ["broker-a", "broker-b"]
            .iter()
            .flat_map(|name| [0, 0, 1, 1].map(|id| (name, id)))
        {
            masters.must(&format!("sendMessage -t T -p body -b {broker} -i {queue}"));
        }
        masters
    }

    fn mqadmin(&self, line: &str, variables: &[(&str, &str)]) -> Output {
        let mut command = Command::new(binary("mqadmin"));
        command.args(line.split(' ')).args(["--timeout", "30"]);
        command.env("NAMESRV_ADDR", self.first.ports.namesrv_address());
        command.env("TZ", "UTC").envs(variables.iter().copied());
        command.output().expect("mqadmin runs")
    }

    fn must(&self, line: &str) {
        let output = self.mqadmin(line, &[]);
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// The offsets of a new group after a command, and whether the command succeeded.
    fn after(&self, command: &str, variables: &[(&str, &str)]) -> (Vec<i64>, bool) {
        let group = format!("G{}", runtime::rng::random_below(u64::MAX));
        self.must(&format!("updateSubGroup -c DefaultCluster -g {group}"));
        let work = async {
            let client = client::Client::new(&self.first.ports.namesrv_address()).expect("the address is valid");
            let admin = client::Admin::new(&client);
            for (address, queue_id) in self.addresses.iter().flat_map(|address| [(address, 0), (address, 1)]) {
                let queue = WireQueue {
                    topic: "T".to_owned(),
                    broker_name: String::new(),
                    queue_id,
                };
                let committed = admin.update_offset(address, &group, &queue, BEFORE).await;
                committed.expect("the commit succeeds");
            }
            let output = self.mqadmin(&format!("{command} -g {group} -t T"), variables);
            let mut offsets = Vec::new();
            for address in &self.addresses {
                let stats = admin.stored_consume_stats(address, &group, Some("T")).await;
                let queues = stats.expect("the group exists").offset_table.into_values();
                offsets.extend(queues.map(|queue| queue.consumer_offset));
            }
            (offsets, output.status.success())
        };
        runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).expect("an event loop")
    }
}

/// Apache's form of the time that is `hours` ahead of UTC.
fn local_time(hours: i32) -> String {
    let mut date = Command::new("date");
    date.args(["-u", "-d", &format!("{hours} hours"), "+%Y-%m-%d#%H:%M:%S:000"]);
    let text = String::from_utf8(date.output().expect("date runs").stdout);
    text.expect("the time is text").trim().to_owned()
}

#[test]
fn a_reset_acts_no_more_widely_than_its_arguments_say() {
    let masters = Masters::start();
    let [first, second] = &masters.addresses;
    for (options, expected) in [
        ("-s 0".to_owned(), [0, 0, 0, 0]),
        ("-s -1".to_owned(), [2, 2, 2, 2]),
        ("-s 0 -c true --cplus".to_owned(), [0, 0, 0, 0]),
        ("-s 0 -c DefaultCluster -f False".to_owned(), [0, 0, 0, 0]),
        ("-s now -f false".to_owned(), [1, 1, 1, 1]),
        ("-s 0 true  localhost:9876".to_owned(), [0, 0, 0, 0]),
        ("-s 0 --cplus false".to_owned(), [0, 0, 0, 0]),
        ("-s 9000000000000".to_owned(), [2, 2, 2, 2]),
        (format!("-s {}", local_time(23)), [2, 2, 2, 2]),
        (format!("-s {} -f false", local_time(25)), [1, 1, 1, 1]),
        ("-s 1h".to_owned(), [0, 0, 0, 0]),
        ("-s 1d -b broker-b".to_owned(), [1, 1, 0, 0]),
        ("-s 0 -b broker-a -q 1 -o 2".to_owned(), [1, 2, 1, 1]),
        ("-s now --dry-run".to_owned(), [1, 1, 1, 1]),
        ("-s now -q 1".to_owned(), [1, 2, 1, 2]),
        (format!("-s now -b {first}"), [2, 2, 1, 1]),
        (format!("-s 0 -b {second} -q -1"), [1, 1, 0, 0]),
        (format!("-s -1 -b {first} -q 1 -o 0"), [1, 0, 1, 1]),
        (format!("-s 0 -b {second} -q 0 -o 2"), [1, 1, 2, 1]),
    ] {
        let after = masters.after(&format!("resetOffsetByTime {options}"), &[]);
        assert_eq!(after, (expected.to_vec(), true), "{options}");
    }
    assert_eq!(masters.after("skipAccumulatedMessage", &[]), (vec![2; 4], true));
    let without_offsets = masters.mqadmin("resetOffsetByTime -g G -t T -s now -f false", &[]);
    let error = String::from_utf8_lossy(&without_offsets.stderr);
    assert!(
        !without_offsets.status.success() && error.contains("has no offset of group G"),
        "{error}"
    );
    masters.must("resetOffsetByTime -g G -t T -s 0 -f false");
    for options in [
        "-s now -o 0".to_owned(),
        "-s -3600000".to_owned(),
        "-s now -c OtherCluster".to_owned(),
        "-s now -b ".to_owned(),
        "-s now -c ".to_owned(),
        "-s 2999-31-01#00:00:00:000".to_owned(),
        format!("-s {}", local_time(25)),
        "-s 2999-01-31T08:00:00Z".to_owned(),
        "-s 20240131080000000".to_owned(),
        "-s 1704067200000000".to_owned(),
        "-s 1704067200000000000".to_owned(),
        "-s now -b broker-z".to_owned(),
        "-s 0 -b broker-a -q 0 -o 3".to_owned(),
        "-s 0 -b broker-b -q 0 -o 3".to_owned(),
        "-s now DefaultCluster".to_owned(),
        "-s now false".to_owned(),
        format!("-s now -b {first} 1"),
        format!("-s now {first}"),
        format!("-s now -b {first} -o 0"),
        format!("-s now -b {first} -q -1 -o 0"),
        format!("-s now -b {first} -q 0 -o -1"),
        format!("-s now -b {first} -q 0 -o 9"),
        format!("-s now -b {second} -q 0 -o 9"),
        format!("-s now -b {second} -q 9"),
        format!("-s {}", local_time(-1).replace(":000", ":999999999")),
        format!("-s {}", local_time(-1).replace(":000", "").replace(['-', '#', ':'], "")),
    ] {
        let after = masters.after(&format!("resetOffsetByTime {options}"), &[]);
        assert_eq!(after, (vec![BEFORE; 4], false), "{options}");
    }
}

#[test]
fn a_rewind_by_an_hour_never_skips_in_any_time_zone() {
    let masters = Masters::start();
    let rewind = |hours: i32| format!("resetOffsetByTime -s {}", local_time(hours - 1));
    for variables in [
        [("TZ", "GMT+8")].as_slice(),
        &[("TZ", "CST-8")],
        &[("TZ", ":posix/PRC")],
        &[("TZ", "Asia/Shanghai"), ("TZDIR", "/nonexistent")],
        &[("JAVA_OPT", "-Duser.timezone=GMT+08:00")],
        &[("TZ", "CST-8"), ("JAVA_TOOL_OPTIONS", "-Duser.timezone=Asia/Beijing")],
    ] {
        assert_eq!(
            masters.after(&rewind(8), variables),
            (vec![0; 4], true),
            "{variables:?}"
        );
    }
    // `date` and the JVM read this zone with opposite signs.
    let zone = [("TZ", "GMT-8")];
    assert_eq!(masters.after(&rewind(-8), &zone), (vec![0; 4], true));
    assert_eq!(masters.after(&rewind(8), &zone), (vec![BEFORE; 4], false));
}

#[test]
fn an_lmq_is_rewound_without_force_in_both_modes() {
    let masters = Masters::start();
    let send = async {
        let client = client::Client::new(&masters.first.ports.namesrv_address()).unwrap();
        let producer = client::Producer::new(&client, "producers");
        for queue in producer.queues("T").await.unwrap().iter() {
            let message = client::Message::new("T", "body").property("INNER_MULTI_DISPATCH", "%LMQ%box");
            producer.send_to(queue, &message).await.unwrap();
        }
    };
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), send).unwrap();
    for (options, expected) in [("-s -1", 2), ("-s 0 -f false", 0), ("-s -1 -f false", 0)] {
        let line = format!("resetOffsetByTime -g G -t %LMQ%box -c DefaultCluster -o json {options}");
        let output = masters.mqadmin(&line, &[]);
        assert!(output.status.success(), "{options}: {output:?}");
        let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let offsets = document["offsets"].as_array().unwrap().iter();
        assert_eq!(
            Vec::from_iter(offsets.map(|row| &row["offset"])),
            [expected; 2],
            "{options}"
        );
    }
}

#[test]
fn a_dry_run_counts_the_messages_that_would_repeat_or_be_skipped() {
    let masters = Masters::start();
    let effect = |options: &str| {
        let output = masters.mqadmin(&format!("group reset -g G -t T --dry-run --output json {options}"), &[]);
        assert!(output.status.success(), "{options}: {output:?}");
        let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        ["repeated", "skipped"].map(|count| document[count].as_i64())
    };
    assert_eq!(effect("-s 1h"), [None; 2]);
    masters.must("group reset -g G -t T -s 1h");
    masters.must("group reset -g G -t T -s now -b broker-b");
    for (options, expected) in [
        ("-s 1h", [4, 0]),
        ("-s now", [0, 4]),
        ("-s now -f false", [0, 0]),
        ("-s now -q 1", [0, 2]),
        ("-s 0 -b broker-b -q 0 -o 1", [1, 0]),
    ] {
        assert_eq!(effect(options), expected.map(Some), "{options}");
    }
}
