//! Tests the output and exit codes of the `mqbroker` process.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

const MQBROKER: &str = env!("CARGO_BIN_EXE_mqbroker");

struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Folder {
        let path = std::env::temp_dir().join(format!("programs-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        Folder(path)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _left_behind = std::fs::remove_dir_all(&self.0);
    }
}

fn run(arguments: &[&str]) -> Output {
    Command::new(MQBROKER)
        .args(arguments)
        .env_remove("NAMESRV_ADDR")
        .output()
        .unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[test]
fn a_broken_file_is_refused_with_253() {
    let folder = Folder::new("broken");
    let file = folder.path("broker.conf");
    std::fs::write(&file, "brokerName=broker-a\nfileReservedTime=48h\nbrokerIp1=10.0.0.1\n").unwrap();
    let output = run(&["-c", &file]);
    assert_eq!(output.status.code(), Some(253));
    assert_eq!(text(&output.stdout), "");
    let errors = text(&output.stderr);
    assert_eq!(errors.lines().count(), 2, "{errors}");
    assert!(
        errors.contains("line 2 is not a number") && errors.contains("did you mean brokerIP1?"),
        "{errors}"
    );
}

#[test]
fn printing_ends_with_0_and_bad_arguments_with_2() {
    assert_eq!(run(&["-p"]).status.code(), Some(0));
    assert_eq!(run(&["-h"]).status.code(), Some(0));
    assert_eq!(run(&["--nonsense"]).status.code(), Some(2));
    assert_eq!(run(&["--enable-proxy"]).status.code(), Some(2));
}

#[test]
fn an_embedded_proxy_must_fit_into_the_descriptors_that_its_broker_leaves() {
    let folder = Folder::new("proxy-plan");
    let (file, proxy_file) = (folder.path("broker.conf"), folder.path("proxy.json"));
    let settings = "brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort=25945\ncores=1";
    std::fs::write(&file, format!("{settings}\nstorePathRootDir={}", folder.path("store"))).unwrap();
    // 14 threads need 472 descriptors, which would fit without the broker.
    for (threads, code, expected) in [
        (0, 0, "\nproxy: 1 threads"),
        (7, 0, "warning: the proxy's threads leave few file descriptors"),
        (14, 253, "stop: grpcThreads=14 does not fit"),
    ] {
        std::fs::write(&proxy_file, format!("{{grpcThreads: {threads}}}")).unwrap();
        let output = Command::new("sh")
            .args(["-c", "ulimit -n 512 && exec \"$@\"", "sh", MQBROKER])
            .args(["--check", "-c", &file, "--enable-proxy", "-pc", &proxy_file])
            .output()
            .unwrap();
        let report = text(&output.stdout);
        assert!(
            output.status.code() == Some(code) && report.contains(expected),
            "{report}"
        );
    }
}

/// Counts the shared memory segments that a process leaked. Column 5 of /proc/sysvipc/shm is the creator's PID.
fn memory_left_by(pid: u32) -> usize {
    let table = std::fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default();
    let makers = table.lines().filter_map(|line| line.split_whitespace().nth(4));
    makers.filter(|maker| *maker == pid.to_string()).count()
}

#[test]
fn a_failed_start_leaks_no_shared_memory_and_the_next_one_loads_the_tables() {
    let folder = Folder::new("refused");
    let (file, tables) = (folder.path("broker.conf"), folder.path("store/config"));
    std::fs::create_dir_all(&tables).unwrap();
    let topics = format!("{tables}/topics.json");
    std::fs::write(&topics, "{\"topicConfigTable\":").unwrap();
    let text = format!(
        "brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort=25931\nmappedFileSizeCommitLog=16777216\nstorePathRootDir={}\n",
        folder.path("store")
    );
    std::fs::write(&file, text).unwrap();
    let start = || {
        let mut command = Command::new(MQBROKER);
        command.args(["-c", &file]).env_remove("NAMESRV_ADDR");
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let refused = start();
    let pid = refused.id();
    let ended = refused.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(255), "{errors}");
    assert!(errors.contains("topics.json"), "{errors}");
    assert_eq!(memory_left_by(pid), 0);

    let topic = "{\"topicName\":\"Kept\",\"readQueueNums\":4,\"writeQueueNums\":4,\"perm\":6}";
    std::fs::write(&topics, format!("{{\"topicConfigTable\":{{\"Kept\":{topic}}}}}")).unwrap();
    let mut started = start();
    let mut line = String::new();
    BufReader::new(started.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert!(line.contains("boot success"), "{line}");
    let stopped = Command::new("kill").arg(started.id().to_string()).status().unwrap();
    assert!(stopped.success() && started.wait().unwrap().success());
    assert!(std::fs::read_to_string(&topics).unwrap().contains("Kept"));
}
