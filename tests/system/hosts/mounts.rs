//! Data directories that are mounted late, replaced or moved.

use super::{Host, LIMIT, require_root};
use protocol::body::topic::TopicConfig;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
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

/// The server's command in a mount namespace with the host's `etc/fstab`, after the shell command `setup`.
fn after(setup: &str, host: &Host, server: &str) -> Command {
    let overlay = r#"mount -t overlay overlay -o "lowerdir=$HOME/etc:/etc" /etc"#;
    let script = format!(r#"set -e; cd "$HOME"; {overlay}; {setup}; exec "$@""#);
    host.command(&["unshare", "--mount", "sh", "-c", &script, "sh"], server)
}

fn assert_is_retried(command: &mut Command, cause: &str) {
    let (status, log) = Process::start("server", command).finish(LIMIT);
    let log = log.concat();
    assert_eq!(status.code(), Some(255), "{log}");
    assert!(log.contains(cause) && !log.contains("delete"), "{log}");
}

fn assert_waits_for_mount(host: &Host, server: &str, point: &Path) {
    assert_is_retried(&mut after("true", host, server), "but is not mounted");
    assert_eq!(fs::read_dir(point).unwrap().count(), 0);
    boot(server, &mut after("mount -a", host, server)).stop_cleanly(LIMIT);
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
        symlink("logs", home.join("link")).unwrap();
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
fn a_broker_waits_for_a_missing_log_that_fstab_does_not_list() {
    for (lines, part) in [
        ("", "store/shard-00"),
        ("", "store/shard-00/commitlog"),
        ("storePathCommitLog=${HOME}/logs", "store"),
        ("storePathCommitLog=${HOME}/logs", "store/shard-00"),
        ("storePathCommitLog=${HOME}/logs", "logs/shard-00"),
    ] {
        let host = Host::new(&format!("cores=1\n{lines}"));
        let [part, point, disk] = [part, "point", "disk"].map(|name| host.directory.path().join(name));
        let (command, address) = (|| host.command(&[], "mqbroker"), host.ports.broker_address());
        let broker = boot("mqbroker", &mut command());
        let topic = TopicConfig {
            topic_name: "T".to_owned(),
            ..TopicConfig::default()
        };
        host.admin(async |admin| admin.create_topic(&address, &topic).await.unwrap());
        broker.stop_cleanly(LIMIT);
        fs::rename(&part, &disk).unwrap();
        symlink(&point, &part).unwrap();
        assert_is_retried(&mut command(), "is a dangling link");
        fs::create_dir(&point).unwrap();
        assert_is_retried(&mut command(), "mount its disk");
        assert_eq!(command().arg("--check").output().unwrap().status.code(), Some(253));
        // This fails unless the mount point is still empty.
        fs::rename(&disk, &point).unwrap();
        boot("mqbroker", &mut command()).stop_cleanly(LIMIT);
    }
}

#[test]
fn an_entry_of_fstab_that_hides_nothing_blocks_no_start() {
    require_root();
    for (entry, setup) in [
        ("DATA tmpfs noauto", "mkdir data"),
        ("DATA tmpfs nofail", "true"),
        ("DATA tmpfs nofail", "mkdir -p data/own; mount -t tmpfs tmpfs data/own"),
        // The configuration file is beneath it.
        ("HOME tmpfs nofail", "true"),
    ] {
        for server in ["mqbroker", "mqcontroller", "mqnamesrv"] {
            let host = Host::new("cores=1");
            let home = host.directory.path().display().to_string();
            let own = format!("{home}/data/own/");
            let text = fs::read_to_string(host.file(server))
                .unwrap()
                .replace(&format!("{home}/"), &own);
            let kv = if server == "mqnamesrv" {
                format!("kvConfigPath={own}kv.json")
            } else {
                String::new()
            };
            fs::write(host.file(server), text + &kv).unwrap();
            let entry = entry.replace("DATA", "HOME/data").replace("HOME", &home);
            write(&host.directory.path().join("etc"), "fstab", &format!("tmpfs {entry}\n"));
            boot(server, &mut after(setup, &host, server)).stop_cleanly(LIMIT);
        }
    }
}

#[test]
fn a_file_system_that_does_not_respond_is_retried() {
    require_root();
    if !Path::new("/dev/fuse").exists() {
        skip::because("the kernel has no FUSE");
    }
    let secret = "innerClientAuthenticationCredentials=${file:dead/secret}";
    for (server, point, lines, java_option) in [
        ("mqbroker", "store", "", ""),
        ("mqbroker", "etc", "", ""),
        ("mqbroker", "dead", "storePathCommitLog=${HOME}/dead/logs", ""),
        ("mqbroker", "dead", "aclEnable=true\nrocketmqHome=dead", ""),
        ("mqbroker", "dead", secret, ""),
        ("mqbroker", "dead", "", "-Dtls.config.file=dead/tls"),
        ("mqnamesrv", "etc", "", ""),
        ("mqnamesrv", "namesrv", "", ""),
        ("mqnamesrv", "dead", "", "-Duser.home=dead"),
        ("mqcontroller", "raft", "", ""),
    ] {
        let host = Host::new(lines);
        // Without a daemon, every access fails with ENOTCONN.
        let options = "fd=3,rootmode=40000,user_id=0,group_id=0";
        let setup = format!("mkdir -p {point}; mount -i -t fuse -o {options} dead {point} 3<>/dev/fuse");
        assert_is_retried(
            after(&setup, &host, server).env("JAVA_OPT", java_option),
            "not connected",
        );
    }
}

fn mount_beneath(server: &Process, disk: &Path, point: &Path) {
    let mut mount = Command::new("nsenter");
    mount.args(["--mount", "--target", &server.pid().to_string(), "mount", "--bind"]);
    assert!(mount.args([disk, point]).status().unwrap().success());
}

#[test]
fn a_broker_exits_without_writing_to_a_disk_that_is_mounted_at_the_target_of_a_link() {
    require_root();
    let host = Host::new("cores=1");
    let [shard, point, disk] = ["store/shard-00", "point", "disk"].map(|name| host.directory.path().join(name));
    boot("mqbroker", &mut host.command(&[], "mqbroker")).stop_cleanly(LIMIT);
    fs::rename(&shard, &point).unwrap();
    symlink(&point, &shard).unwrap();
    fs::create_dir(&disk).unwrap();
    let broker = boot("mqbroker", &mut host.command(&["unshare", "--mount"], "mqbroker"));
    mount_beneath(&broker, &disk, &point);
    let (status, log) = broker.stop(LIMIT);
    assert_eq!(status.code(), Some(255), "{log:#?}");
    assert!(log.concat().contains("has replaced a data directory"), "{log:#?}");
    assert_eq!(fs::read_dir(disk).unwrap().count(), 0);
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
        mount_beneath(&broker, &disk, &path(late));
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
