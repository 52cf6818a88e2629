//! Runs the scripts in `tests/deploy/hosts`, which test other host sizes and another kernel.

use std::path::Path;
use std::process::Command;
use tests::disks::{self, Requirement};
use tests::harness::binary;

fn script(name: &str) -> Command {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/hosts").join(name));
    command.env("BIN", binary("mqbroker").parent().unwrap());
    command
}

fn assert_succeeds(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?} failed with {status}");
}

#[test]
#[ignore = "long: writes 16 GiB"]
fn a_default_broker_keeps_its_messages_on_hosts_of_several_sizes() {
    if let Some(missing) = disks::missing(&[Requirement::LoopExt4]) {
        skip::because(&missing);
    }
    assert_succeeds(script("sizes.sh").env("VOLUMES_GIB", "2"));
    // The large volume permits many shards, which must still fit into the smallest memory.
    assert_succeeds(script("sizes.sh").envs([("VOLUMES_GIB", "20"), ("MEMORY_MIB", "512"), ("CORES", "64")]));
}

#[test]
#[ignore = "long: emulates a machine"]
fn a_master_and_its_slave_agree_after_a_kill_on_debians_kernel() {
    for program in ["qemu-system-x86_64", "cpio", "apt-cache"] {
        skip::unless_installed(program);
    }
    let dependencies = Command::new("apt-cache")
        .args(["depends", "linux-image-amd64"])
        .output();
    let dependencies = String::from_utf8(dependencies.unwrap().stdout).unwrap();
    let Some(kernel) = dependencies.lines().find_map(|line| line.strip_prefix("  Depends: ")) else {
        skip::because("apt does not know Debian's package linux-image-amd64");
    };
    let directory = tempfile::tempdir().unwrap();
    let download = |package: &str| {
        let into = directory.path().join(package);
        std::fs::create_dir(&into).unwrap();
        assert_succeeds(Command::new("apt-get").args(["download", package]).current_dir(&into));
        into.read_dir().unwrap().next().unwrap().unwrap().path()
    };
    assert_succeeds(script("kernel.sh").args([kernel, "busybox-static"].map(download)));
}
