//! Broken configurations, each taken from a real report: refused or reported before anything starts, with file, line,
//! key, value and fix. The control runs Apache's broker with the same files.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tests::harness::{FlushMode, PortBlock, Process, Separate, apache_jars, binary};
use tests::hosts::Hosts;
use tests::preflight::{Case, Staged, corpus};

/// Skips the test if this machine cannot be prepared as the case requires.
fn require_machine(case: &Case) {
    match case.machine.as_str() {
        "small-disk" | "read-only" if !rustix::process::geteuid().is_root() => skip::because("mounting needs root"),
        "no-io-uring" => skip::unless_installed("python3"),
        _ => {}
    }
}

/// Runs the check and verifies its finding and exit code.
fn verify(staged: &Staged) -> Result<(), String> {
    let files = staged.files();
    let files: Vec<&str> = files
        .iter()
        .map(|file| file.to_str().expect("test paths are UTF-8"))
        .collect();
    let mut command = match files.as_slice() {
        [one] => staged.command(&binary("mqbroker"), &["--check", "-c", one]),
        many => staged.command(&binary("ringmq"), &[&["check"], many].concat()),
    };
    let output = command
        .output()
        .unwrap_or_else(|e| panic!("cannot run {command:?}: {e}"));
    let line = staged.verify(&String::from_utf8_lossy(&[output.stdout, output.stderr].concat()))?;
    if (output.status.code() == Some(253)) == line.starts_with("stop: ") {
        Ok(())
    } else {
        Err(format!("it exited with {}: {line}", output.status))
    }
}

fn verify_cases(at_least: usize, wanted: impl Fn(&Case) -> bool) {
    let cases: Vec<Case> = corpus().into_iter().filter(wanted).collect();
    assert!(cases.len() >= at_least, "only {} cases", cases.len());
    cases.iter().for_each(require_machine);
    let servers = Separate::start(FlushMode::Async);
    let (namesrv, port) = (servers.ports.namesrv_address(), PortBlock::free().broker);
    let problem = |case: &Case| {
        let problem = verify(&Staged::new(case, &namesrv, port)).err()?;
        Some(format!("{}: {problem}", case.name))
    };
    let wrong: Vec<String> = cases.iter().filter_map(problem).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_broken_configuration_is_reported_with_location_and_fix() {
    verify_cases(50, |case| case.machine == "none");
}

#[test]
fn every_unsuitable_machine_is_reported_with_a_fix() {
    verify_cases(10, |case| case.machine != "none");
}

/// How Apache's broker handles a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Apache {
    /// It starts without reporting the problem.
    AcceptedSilently,
    /// It exits without naming the key or the value.
    ExitedWithoutReason,
    /// It exits and names the key or the value.
    RefusedByName,
    /// It neither started nor exited in time, which is inconclusive on a busy machine.
    Undecided,
}

const JVM_LIMIT: Duration = Duration::from_secs(180);

fn apache(jars: &str, home: &std::path::Path, staged: &Staged) -> (Apache, String) {
    let java = std::env::var_os("JAVA").unwrap_or_else(|| "/usr/bin/java".into());
    let home_option = format!("-Duser.home={}", home.display());
    let classes = format!("{jars}/*");
    let command = |file: &std::path::Path| {
        let file = file.to_str().expect("test paths are UTF-8");
        let arguments = [
            "-Xmx320m",
            "-XX:+UseSerialGC",
            "-XX:MaxDirectMemorySize=512m",
            "-XX:TieredStopAtLevel=1",
            &home_option,
            "-cp",
            &classes,
            "org.apache.rocketmq.broker.BrokerStartup",
            "-c",
            file,
        ];
        let mut command = staged.command(java.as_ref(), &arguments);
        command
            .env("ROCKETMQ_HOME", home)
            .env("HOME", home)
            .stdin(Stdio::null());
        command
    };
    let files = staged.files();
    let (last, before) = files.split_last().expect("a case has a file");
    let start = |file: &std::path::PathBuf| {
        let mut broker = Process::start("BrokerStartup", &mut command(file));
        broker.await_boot(JVM_LIMIT);
        broker
    };
    // The other brokers keep running until the last file has been tried.
    let _running: Vec<Process> = before.iter().map(start).collect();
    outcome(staged, &mut command(last))
}

fn outcome(staged: &Staged, command: &mut Command) -> (Apache, String) {
    let log = staged.dir().join("apache.out");
    let file = std::fs::File::create(&log).expect("a log can be written");
    let errors = file.try_clone().expect("a handle can be copied");
    let mut child = command
        .stdout(file)
        .stderr(errors)
        .spawn()
        .expect("Java can be started");
    let end = Instant::now() + JVM_LIMIT;
    let outcome = loop {
        let ended = child.try_wait().expect("a child can be waited for");
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        if text.contains("boot success") {
            break (Apache::AcceptedSilently, text);
        }
        if ended.is_some() {
            // The directory name must not count as a mention of the key or value.
            let printed = text.replace(&staged.dir().display().to_string(), "");
            let what = match staged.names(&printed) {
                true => Apache::RefusedByName,
                false => Apache::ExitedWithoutReason,
            };
            break (what, text);
        }
        if Instant::now() > end {
            break (Apache::Undecided, text);
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    // An error means that the process has already exited.
    drop(child.kill());
    drop(child.wait());
    outcome
}

#[test]
#[ignore = "long: starts Apache's broker once per case"]
fn apache_is_run_with_the_same_configurations() {
    let jars = apache_jars().display().to_string();
    // Apache starts with most of these files, and then connects to the addresses in them.
    let hosts = Hosts::new(1).unwrap_or_else(|why| skip::because(&why));
    hosts.enter(1);
    let data = tempfile::tempdir().expect("a temporary directory");
    // Apache's brokers also use RingMQ's name server.
    let up = tests::harness::Up::start(data.path(), PortBlock::free());
    let mut counts: BTreeMap<Apache, Vec<String>> = BTreeMap::new();
    for case in corpus() {
        require_machine(&case);
        let home = tempfile::tempdir().expect("a temporary directory");
        let staged = Staged::new(&case, &up.ports.namesrv_address(), PortBlock::free().broker);
        let (what, text) = apache(&jars, home.path(), &staged);
        let last = text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        println!("{:40} {what:?}  {last}", case.name);
        counts.entry(what).or_default().push(case.name.clone());
    }
    for (what, names) in &counts {
        println!("{what:?}: {}", names.len());
    }
    // An Apache that cannot start at all would otherwise look like one that refuses every file.
    for outcome in [Apache::AcceptedSilently, Apache::RefusedByName] {
        assert!(counts.contains_key(&outcome), "{counts:?}");
    }
}
