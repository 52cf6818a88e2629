//! Tests the generated systemd units and compose file, and the notifications to the service manager.

use crate::{Process, RINGMQ, path, run, text};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

const SERVICES: [&str; 5] = ["namesrv-1", "broker-a", "broker-b", "broker-a-s", "broker-b-s"];

fn up(data: &str, option: &str, directory: &str) -> String {
    let arguments = [
        "up",
        "2m2s",
        "--data",
        data,
        "--namesrv-port",
        "25576",
        "--port",
        "25511",
        option,
        directory,
    ];
    let output = run(&arguments);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).to_owned()
}

#[test]
fn units_are_written_for_every_service_and_systemd_finds_nothing_wrong_with_them() {
    let folder = tempfile::tempdir().unwrap();
    let (data, units) = (path(&folder, "da ta"), path(&folder, "units"));
    let output_text = up(&data, "--systemd", &units);
    assert!(
        output_text.contains("systemctl enable --now ringmq-namesrv-1.service"),
        "{output_text}"
    );
    let mut files = Vec::new();
    for name in SERVICES {
        let file = format!("{units}/ringmq-{name}.service");
        let unit = std::fs::read_to_string(&file).unwrap();
        for line in [
            "Type=notify",
            "Restart=always",
            "RestartPreventExitStatus=2 253",
            "LimitNOFILE=655350",
        ] {
            assert!(unit.lines().any(|found| found == line), "{unit}");
        }
        assert_eq!(
            unit.contains("ringmq-namesrv-1.service"),
            name.starts_with("broker"),
            "{unit}"
        );
        assert!(std::fs::exists(format!("{data}/{name}")).unwrap());
        files.push(file);
    }
    skip::unless_installed("systemd-analyze");
    let output = Command::new("systemd-analyze")
        .arg("verify")
        .args(&files)
        .output()
        .unwrap();
    let output_text = format!("{}{}", text(&output.stdout), text(&output.stderr));
    // systemd-analyze also reports on the machine's own units.
    let ours: Vec<&str> = output_text.lines().filter(|line| line.contains("ringmq-")).collect();
    assert_eq!(ours, Vec::<&str>::new(), "{}", output.status);
}

#[test]
fn a_compose_file_comes_with_a_profile_that_allows_io_uring() {
    let folder = tempfile::tempdir().unwrap();
    let (data, directory) = (path(&folder, "data"), path(&folder, "compose"));
    up(&data, "--compose", &directory);
    let compose = std::fs::read_to_string(format!("{directory}/compose.yaml")).unwrap();
    for name in SERVICES {
        assert!(compose.contains(&format!("\n  {name}:\n")), "{compose}");
    }
    assert_eq!(compose.matches(&format!("seccomp={directory}/seccomp.json")).count(), 5);
    assert_eq!(compose.matches("depends_on: [namesrv-1]").count(), 4);
    let profile = std::fs::read(format!("{directory}/seccomp.json")).unwrap();
    let profile: serde_json::Value = serde_json::from_slice(&profile).unwrap();
    let allowed = profile["syscalls"][0]["names"].as_array().unwrap();
    for call in ["io_uring_setup", "io_uring_enter", "io_uring_register", "fdatasync"] {
        assert!(allowed.iter().any(|name| name == call), "{call}");
    }
    for call in ["ptrace", "mount", "bpf", "unshare", "init_module", "keyctl"] {
        assert!(allowed.iter().all(|name| name != call), "{call}");
    }
}

#[test]
fn the_service_manager_is_notified_of_readiness_and_shutdown() {
    let folder = tempfile::tempdir().unwrap();
    let (socket, conf) = (path(&folder, "notify"), path(&folder, "namesrv.conf"));
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let hear = || {
        let mut buffer = [0; 512];
        let length = manager.recv(&mut buffer).unwrap();
        text(&buffer[..length]).to_owned()
    };
    let graceful = "enableShutdownGracefully=true\nshutdownWaitTimeSeconds=1\n";
    std::fs::write(&conf, format!("listenPort=25296\nbindAddress=127.0.0.1\n{graceful}")).unwrap();
    let root = path(&folder, "store");
    let broker = path(&folder, "broker.conf");
    let lines = format!(
        "brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort=25281\nmappedFileSizeCommitLog=16777216\nstorePathRootDir={root}\n"
    );
    std::fs::write(&broker, lines + graceful).unwrap();
    for (kind, file) in [("namesrv", &conf), ("broker", &broker)] {
        let mut command = Command::new(RINGMQ);
        command
            .args(["serve", kind, "-c", file])
            .env("NOTIFY_SOCKET", &socket)
            .env("HOME", folder.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut process = Process(command.spawn().unwrap());
        let ready = hear();
        assert!(ready.starts_with("READY=1\nSTATUS="), "{kind}: {ready}");
        let ended = process.signal_and_wait("-TERM");
        assert_eq!((ended, hear().as_str()), (Some(0), "STOPPING=1"), "{kind}");
        let status = hear();
        assert!(
            status.starts_with("STATUS=") && status.contains("exiting in 1 s"),
            "{kind}: {status}"
        );
    }
}
