//! Data directories that are mounted late, replaced or moved.

use super::{Host, LIMIT, require_root};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tests::harness::{Process, binary, boot, write};
use tests::hosts::Hosts;

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => [(path.clone(), fs::read(path).unwrap())].into(),
    };
    paths.flat_map(read).collect()
}

fn assert_waits_for_mount(host: &Host, server: &str, point: &Path) {
    let script = r#"mount -t overlay overlay -o "lowerdir=$HOME/etc:/etc" /etc && exec "$@""#;
    let command = |script: &str| host.command(&["unshare", "--mount", "sh", "-c", script, "sh"], server);
    let (status, log) = Process::start(server, &mut command(script)).finish(LIMIT);
    assert_eq!(status.code(), Some(255), "{log:#?}");
    assert!(log.concat().contains("but is not mounted"), "{log:#?}");
    assert_eq!(fs::read_dir(point).unwrap().count(), 0);
    boot(server, &mut command(&script.replace("exec", "mount -a && exec"))).stop_cleanly(LIMIT);
}

#[test]
fn no_server_creates_its_data_beneath_an_unmounted_entry_of_fstab() {
    require_root();
    for (server, point) in [
        ("mqbroker", "store"),
        ("mqbroker", "logs"),
        ("mqcontroller", "raft"),
        ("mqnamesrv", "namesrv"),
    ] {
        let host = Host::new("storePathCommitLog=${HOME}/link/commitlog");
        let (home, point) = (host.directory.path(), host.directory.path().join(point));
        fs::create_dir(home.join("logs")).unwrap();
        fs::create_dir_all(&point).unwrap();
        std::os::unix::fs::symlink("logs", home.join("link")).unwrap();
        write(
            &home.join("etc"),
            "fstab",
            &format!("tmpfs {} tmpfs nofail\n", point.display()),
        );
        assert_waits_for_mount(&host, server, &point);
    }
}

#[test]
fn a_broker_waits_for_the_disk_of_a_shard() {
    require_root();
    let host = Host::new("cores=1");
    let [etc, point, disk] = ["etc", "store/shard-00/commitlog", "disk"].map(|name| host.directory.path().join(name));
    boot("mqbroker", &mut host.command(&[], "mqbroker")).stop_cleanly(LIMIT);
    fs::rename(&point, &disk).unwrap();
    fs::create_dir(&point).unwrap();
    write(
        &etc,
        "fstab",
        &format!("{} {} none bind\n", disk.display(), point.display()),
    );
    assert_waits_for_mount(&host, "mqbroker", &point);
}

#[test]
fn a_broker_exits_without_writing_to_a_disk_that_is_mounted_over_its_directory() {
    require_root();
    for (late, disk) in [
        ("store", "store.disk"),
        ("logs", "logs.disk"),
        ("store/shard-00", "store.disk/shard-00"),
    ] {
        let host = Host::new("storePathCommitLog=${HOME}/logs\ncores=1");
        let path = |name: &str| host.directory.path().join(name);
        boot("mqbroker", &mut host.command(&[], "mqbroker")).stop_cleanly(LIMIT);
        for name in ["store", "logs"] {
            fs::rename(path(name), path(name).with_extension("disk")).unwrap();
        }
        let disk = path(disk);
        let before = contents(&disk);
        let broker = boot("mqbroker", &mut host.command(&["unshare", "--mount"], "mqbroker"));
        let mut mount = Command::new("nsenter");
        mount.args(["--mount", "--target", &broker.pid().to_string(), "mount", "--bind"]);
        assert!(mount.args([&disk, &path(late)]).status().unwrap().success());
        let (status, log) = broker.finish(LIMIT);
        assert_eq!(status.code(), Some(255), "{log:#?}");
        assert!(log.concat().contains("has replaced a data directory"), "{log:#?}");
        assert!(contents(&disk) == before, "the disk of {late} has changed");
    }
}

#[test]
fn a_name_server_does_not_overwrite_files_that_it_has_not_read() {
    let host = Host::new("");
    let (server, directory) = (
        boot("mqnamesrv", &mut host.command(&[], "mqnamesrv")),
        host.directory.path().join("namesrv"),
    );
    fs::rename(&directory, directory.with_extension("hidden")).unwrap();
    fs::create_dir(&directory).unwrap();
    let file = write(&directory, "kvConfig.json", "{}");
    let mut update = Command::new(binary("mqadmin"));
    update
        .args("updateKvConfig -s a -k b -v c -n".split(' '))
        .arg(host.ports.namesrv_address());
    assert!(!update.output().unwrap().status.success());
    assert_eq!(server.finish(LIMIT).0.code(), Some(255));
    assert_eq!(fs::read_to_string(file).unwrap(), "{}");
}

#[test]
fn a_moved_local_cluster_is_refused_until_its_files_are_corrected() {
    let hosts = Hosts::new(1).unwrap_or_else(|why| skip::because(&why));
    let home = tempfile::tempdir().unwrap();
    let (old, new) = (home.path().join("old"), home.path().join("new"));
    let up = |data: &Path| {
        Process::start(
            "ringmq",
            hosts
                .command(1, binary("ringmq"))
                .args(["up", "1m-noslave", "--data"])
                .arg(data),
        )
    };
    let run = |data: &Path| {
        let mut cluster = up(data);
        cluster.await_line("the ready line", LIMIT, |line| line.starts_with("ready"));
        cluster.stop_cleanly(LIMIT);
    };
    run(&old);
    fs::rename(&old, &new).unwrap();
    let (status, log) = up(&new).finish(LIMIT);
    assert!(
        !status.success() && log.concat().contains("was moved or copied"),
        "{log:#?}"
    );
    for file in ["broker-a/broker.conf", "namesrv-1/namesrv.conf"].map(|name| new.join(name)) {
        fs::write(&file, fs::read_to_string(&file).unwrap().replace("/old/", "/new/")).unwrap();
    }
    run(&new);
    assert!(!old.exists());
}
