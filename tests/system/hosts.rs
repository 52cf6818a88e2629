//! The servers on ordinary hosts: stalled or closed output, signals, few descriptors, IPv6, read-only configuration.

mod addresses;
mod arm64;
mod container;
mod kubernetes;
mod listeners;
mod mapped_ports;
mod mounts;
mod scripts;

use client::{Admin, Client};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tests::harness::{FlushMode, PortBlock, Process, Separate, Setup, binary, boot, write};
use tests::load::{Load, Options, check, read_back, run_on_loop};

const LIMIT: Duration = Duration::from_secs(60);

/// Executes its arguments under a seccomp filter that imitates Linux 4.18 without IPv6 in a strict sandbox: ENOSYS for
/// every system call added since (424 and up) and for the optional older ones, and EAFNOSUPPORT for IPv6 sockets.
const OLD_KERNEL: &str = r#"
import ctypes, errno, os, platform, socket, struct, sys
# socket, statx, preadv2, sync_file_range, fallocate
new_socket, *optional = {"x86_64": (41, 332, 327, 277, 285), "aarch64": (198, 291, 286, 84, 47)}[platform.machine()]
load = lambda offset: (0x20, 0, 0, offset)
fail = lambda error: (0x06, 0, 0, 0x00050000 | error)
rules = [load(0), (0x35, 0, 1, 424), fail(errno.ENOSYS)]
for call in optional:
    rules += [(0x15, 0, 1, call), fail(errno.ENOSYS)]
rules += [(0x15, 0, 3, new_socket), load(16), (0x15, 0, 1, socket.AF_INET6), fail(errno.EAFNOSUPPORT), (0x06, 0, 0, 0x7FFF0000)]
memory = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
libc = ctypes.CDLL(None)
assert libc.prctl(38, 1, 0, 0, 0) == libc.prctl(22, 2, struct.pack("HP", len(rules), ctypes.addressof(memory)), 0, 0) == 0
os.execv(sys.argv[1], sys.argv[1:])
"#;

/// Configuration files of all four servers in `etc`, and their data beside it.
struct Host {
    directory: TempDir,
    ports: PortBlock,
}

const SERVERS: [&str; 4] = ["mqnamesrv", "mqbroker", "mqcontroller", "mqproxy"];

impl Host {
    fn new(broker_lines: &str) -> Host {
        let (directory, ports) = (tempfile::tempdir().unwrap(), PortBlock::free());
        let (root, etc) = (directory.path().display(), directory.path().join("etc"));
        fs::create_dir(&etc).unwrap();
        let broker = format!(
            "listenPort={}\nbrokerIP1=127.0.0.1\nstorePathRootDir={root}/store\nmappedFileSizeCommitLog=16777216\n{broker_lines}\n",
            ports.broker
        );
        let controller = format!(
            "controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-127.0.0.1:{}\ncontrollerDLegerSelfId=n0\ncontrollerStorePath={root}/raft\n",
            ports.namesrv + 1
        );
        let proxy = format!(
            r#"{{"grpcServerPort": {}, "remotingListenPort": {}, "namesrvAddr": "{}"}}"#,
            ports.grpc,
            ports.remoting_proxy,
            ports.namesrv_address()
        );
        let name_server = format!("listenPort={}\n", ports.namesrv);
        for (name, text) in SERVERS.into_iter().zip([name_server, broker, controller, proxy]) {
            write(&etc, name, &text);
        }
        Host { directory, ports }
    }

    fn file(&self, server: &str) -> PathBuf {
        self.directory.path().join("etc").join(server)
    }

    fn port(&self, server: &str) -> u16 {
        match server {
            "mqnamesrv" => self.ports.namesrv,
            "mqbroker" => self.ports.broker,
            "mqcontroller" => self.ports.namesrv + 1,
            _ => self.ports.grpc,
        }
    }

    /// The server's command line after `wrapper`.
    fn command(&self, wrapper: &[&str], server: &str) -> Command {
        let mut command = Command::new("env");
        command.args(wrapper).arg(binary(server));
        command.arg(if server == "mqproxy" { "-pc" } else { "-c" });
        command.arg(self.file(server)).env("HOME", self.directory.path());
        command.env_remove("NAMESRV_ADDR");
        command
    }

    /// Starts a server in a mount namespace where `etc` is read-only.
    fn boot_read_only(&self, server: &str) -> Process {
        let script = r#"mount --bind -o ro "$HOME/etc" "$HOME/etc" && exec "$@""#;
        boot(
            server,
            &mut self.command(&["unshare", "--mount", "sh", "-c", script, "sh"], server),
        )
    }

    fn admin<T>(&self, work: impl AsyncFnOnce(Admin) -> T) -> T {
        run_on_loop(async {
            let client = Client::new(&self.ports.namesrv_address()).unwrap();
            // An unoptimized broker on a busy machine needs seconds for a large configuration value.
            client.set_request_limit(LIMIT);
            work(Admin::new(&client)).await
        })
    }

    fn update_broker(&self, key: &str, value: &str) {
        let broker = self.ports.broker_address();
        self.admin(async |admin| admin.update_broker_config(&broker, &[(key, value)]).await.unwrap());
    }

    fn broker_value(&self, key: &str) -> String {
        let broker = self.ports.broker_address();
        self.admin(async |admin| admin.broker_config(&broker).await.unwrap()[key].clone())
    }
}

/// A server whose standard error the test controls; killed when dropped.
struct Server(Child);

impl Server {
    fn boot(mut command: Command, errors: impl Into<Stdio>) -> Server {
        let mut server = Server(command.stdout(Stdio::piped()).stderr(errors).spawn().unwrap());
        let mut line = String::new();
        BufReader::new(server.0.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert!(line.contains("boot success"), "{command:?}: {line}");
        server
    }

    fn assert_stops(mut self) {
        signal(self.0.id(), Signal::TERM);
        let status = self.0.wait().unwrap();
        assert!(status.success(), "{status}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn pid(id: u32) -> Pid {
    Pid::from_raw(id.try_into().unwrap()).unwrap()
}

fn signal(id: u32, signal: Signal) {
    kill_process(pid(id), signal).unwrap();
}

fn only_child(parent: u32) -> u32 {
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
    children.trim().parse().unwrap()
}

fn require_root() {
    if !rustix::process::geteuid().is_root() {
        skip::because("namespaces need root");
    }
}

fn full_pipe() -> (std::io::PipeReader, std::io::PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    let capacity = rustix::pipe::fcntl_getpipe_size(&writer).unwrap();
    writer.write_all(&vec![b'\n'; capacity]).unwrap();
    (reader, writer)
}

fn limit_descriptors(process: u32, limit: u64) {
    let (current, maximum) = (Some(limit), Some(limit));
    prlimit(Some(pid(process)), Resource::Nofile, Rlimit { current, maximum }).unwrap();
}

/// Opens `count` connections, more than the server admits, and waits until it has refused the last one.
fn flood(port: u16, count: usize) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    let connections: Vec<TcpStream> = (0..count).map(connect).collect();
    let mut last = connections.last().unwrap();
    last.set_read_timeout(Some(LIMIT)).unwrap();
    assert_eq!(last.read(&mut [0]).unwrap(), 0, "port {port}");
    connections
}

#[test]
fn servers_start_and_stop_while_standard_error_is_full_or_closed() {
    let host = Host::new("");
    for server in SERVERS {
        let (reader, writer) = full_pipe();
        Server::boot(host.command(&[], server), writer.try_clone().unwrap()).assert_stops();
        drop(reader);
        Server::boot(host.command(&[], server), writer).assert_stops();
    }
}

#[test]
fn a_broker_serves_through_a_log_stall_and_then_reports_the_dropped_lines() {
    let host = Host::new("");
    let (reader, writer) = full_pipe();
    let broker = Server::boot(host.command(&[], "mqbroker"), writer);
    // Each change is logged with its value, so that these overflow the queue.
    for round in 10..60 {
        host.update_broker("regionId", &round.to_string().repeat(30_000));
    }
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("dropped log lines")));
    broker.assert_stops();
    assert!(lines.any(|line| line.contains("SIGTERM")), "the last lines are flushed");
}

#[test]
fn sighup_does_not_stop_a_server() {
    let host = Host::new("");
    for server in SERVERS {
        let mut process = boot(server, &mut host.command(&[], server));
        signal(process.pid(), Signal::HUP);
        process.await_line("the signal", LIMIT, |line| line.contains("ignoring SIGHUP"));
        assert!(process.stop(LIMIT).0.success(), "{server}");
    }
}

#[test]
fn as_process_1_a_waiting_broker_stops_on_sigterm() {
    require_root();
    let peer = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = peer.local_addr().unwrap();
    for lines in [
        format!("brokerRole=SLAVE\nbrokerId=1\nhaMasterAddress={address}"),
        format!("enableControllerMode=true\ncontrollerAddr={address}"),
    ] {
        let host = Host::new(&lines);
        let mut command = host.command(&["unshare", "--pid", "--fork", "--kill-child"], "mqbroker");
        let mut outer = Process::start("mqbroker", &mut command);
        outer.await_line("the first log line", LIMIT, |line| line.contains("WARN"));
        signal(only_child(outer.pid()), Signal::TERM);
        let (status, log) = outer.finish(LIMIT);
        assert!(status.success(), "{lines}: {status}: {log:#?}");
    }
}

#[test]
fn as_process_1_a_tool_stops_on_sigterm() {
    require_root();
    let host = Host::new("");
    let _name_server = boot("mqnamesrv", &mut host.command(&[], "mqnamesrv"));
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--kill-child"]).arg(binary("mqadmin"));
    command.args(["clusterList", "--watch=1", "-n", &host.ports.namesrv_address()]);
    let mut outer = Process::start("mqadmin", &mut command);
    for _round in 0..2 {
        outer.await_line("the table", LIMIT, |line| line.contains("#Cluster Name"));
    }
    signal(only_child(outer.pid()), Signal::TERM);
    assert_eq!(outer.finish(LIMIT).0.code(), Some(143));
}

#[test]
fn a_broker_stores_and_recovers_on_an_old_kernel_without_ipv6() {
    skip::unless_installed("python3");
    for (mode, fallback_of_mode) in [
        ("ASYNC_FLUSH", "RWF_NOWAIT is not available"),
        ("SYNC_FLUSH", "statx does not report"),
    ] {
        let host = Host::new(&format!("flushDiskType={mode}"));
        let name_server = host.ports.namesrv_address();
        let start = |server| {
            let mut command = host.command(&["python3", "-c", OLD_KERNEL], server);
            boot(server, command.args(["-n", &name_server]))
        };
        let (_name_server, broker) = (start("mqnamesrv"), start("mqbroker"));
        let options = Options {
            senders: 4,
            size: 256 << 10,
            limit: LIMIT,
            ..Options::new("old")
        };
        let load = Load::start(&name_server, &options);
        load.await_more(100, LIMIT);
        let history = load.stop();
        broker.kill();
        let broker = start("mqbroker");
        let verdict = check(&history, None, &read_back(&name_server, &history.topic).unwrap());
        assert!(verdict.is_ok(), "{mode}: {verdict}");
        let log = broker.stop(LIMIT).1.join("\n");
        for fallback in ["blocking threads", "listening on IPv4 only", fallback_of_mode] {
            assert!(log.contains(fallback), "{fallback}: {log}");
        }
    }
}

#[test]
fn every_server_keeps_descriptors_from_its_clients() {
    let host = Host::new("cores=1");
    for server in SERVERS {
        let process = boot(server, &mut host.command(&[], server));
        limit_descriptors(process.pid(), 200);
        let _clients = flood(host.port(server), 220);
        let open = fs::read_dir(format!("/proc/{}/fd", process.pid())).unwrap().count();
        assert!(open <= 150, "{server} has {open} of 200 descriptors open");
    }
}

#[test]
fn the_log_rolls_over_while_clients_have_used_up_their_descriptors() {
    let setup = Setup::new(FlushMode::Sync).line("mappedFileSizeCommitLog=8388608");
    let servers = Separate::with(&setup.line("cores=1"));
    let options = Options {
        senders: 1,
        size: 512 << 10,
        limit: LIMIT,
        ..Options::new("flood")
    };
    let load = Load::start(&servers.ports.namesrv_address(), &options);
    load.await_more(1, LIMIT);
    limit_descriptors(servers.broker_pid(), 256);
    let _clients = flood(servers.ports.broker, 280);
    load.await_more(50, LIMIT);
    assert_eq!(load.failed(), 0, "{}", load.history().reasons());
}

#[test]
fn default_listeners_accept_ipv6() {
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        skip::because("this machine has no IPv6 loopback");
    }
    let host = Host::new("");
    let _servers = SERVERS.map(|server| boot(server, &mut host.command(&[], server)));
    let ports = host.ports;
    let further = [ports.broker - 2, ports.broker + 1, ports.remoting_proxy];
    for port in SERVERS.map(|server| host.port(server)).into_iter().chain(further) {
        TcpStream::connect((Ipv6Addr::LOCALHOST, port)).unwrap();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
}

#[test]
fn a_live_change_keeps_the_link_and_mode_of_the_configuration_file() {
    let host = Host::new("");
    let (link, target) = (host.file("mqbroker"), host.directory.path().join("target.conf"));
    fs::rename(&link, &target).unwrap();
    fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let _broker = boot("mqbroker", &mut host.command(&[], "mqbroker"));
    host.update_broker("fileReservedTime", "240");
    assert!(link.is_symlink() && fs::read_to_string(&target).unwrap().contains("fileReservedTime=240"));
    assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o640);
}

#[test]
fn an_override_lasts_until_its_key_is_edited_in_the_read_only_file() {
    require_root();
    let host = Host::new("fileReservedTime=48");
    let (file, broker) = (host.file("mqbroker"), host.ports.broker_address());
    let original = fs::read_to_string(&file).unwrap();
    let running = host.boot_read_only("mqbroker");
    host.update_broker("fileReservedTime", "240");
    host.update_broker("deleteWhen", "03");
    running.kill();
    for (text, hours, overridden) in [
        (original.clone(), "240", "deleteWhen, fileReservedTime"),
        (original.replace("Time=48", "Time=12"), "12", "deleteWhen"),
        (original, "48", "deleteWhen"),
    ] {
        fs::write(&file, text).unwrap();
        let running = host.boot_read_only("mqbroker");
        assert_eq!(host.broker_value("fileReservedTime"), hours);
        assert_eq!(host.broker_value("deleteWhen"), "03");
        let info = host.admin(async |admin| admin.runtime_info(&broker).await.unwrap());
        assert_eq!(info["configOverrides"], overridden);
        let log = running.stop(LIMIT).1.join("\n");
        assert!(log.contains("overrides the configuration file"), "{log}");
    }
    // Once the file is writable, a change goes there and retires the override.
    let running = boot("mqbroker", &mut host.command(&[], "mqbroker"));
    host.update_broker("deleteWhen", "05");
    running.kill();
    let _running = host.boot_read_only("mqbroker");
    assert_eq!(host.broker_value("deleteWhen"), "05");
}

#[test]
fn name_server_and_controller_keep_live_changes_of_a_read_only_file() {
    require_root();
    let host = Host::new("");
    let boot_both = || ["mqnamesrv", "mqcontroller"].map(|server| host.boot_read_only(server));
    let (name_server, controller) = (
        host.ports.namesrv_address(),
        format!("127.0.0.1:{}", host.port("mqcontroller")),
    );
    let running = boot_both();
    host.admin(async |admin| {
        admin
            .update_name_server_config(&[("orderMessageEnable", "true")])
            .await
            .unwrap();
        let change = [("electMasterMaxRetryCount", "7")];
        admin.update_controller_config(&controller, &change).await.unwrap();
    });
    running.into_iter().for_each(Process::kill);
    let _running = boot_both();
    host.admin(async |admin| {
        assert_eq!(
            admin.name_server_config(&name_server).await.unwrap()["orderMessageEnable"],
            "true"
        );
        let config = admin.controller_config(&controller).await.unwrap();
        assert!(config.contains("electMasterMaxRetryCount=7"), "{config}");
    });
}

/// The first allocation precedes `main`. On a kernel with pages of 64 KiB, a huge page for it would have 512 MiB.
#[test]
fn a_broker_has_no_huge_page() {
    let setting = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if !setting.is_ok_and(|setting| !setting.contains("[never]")) {
        skip::because("this kernel has no transparent huge pages");
    }
    // This program links mimalloc too, and the broker would inherit its setting.
    rustix::thread::disable_transparent_huge_pages(false).unwrap();
    let host = Host::new("");
    let broker = boot("mqbroker", &mut host.command(&[], "mqbroker"));
    let memory = fs::read_to_string(format!("/proc/{}/smaps_rollup", broker.pid())).unwrap();
    let huge = memory.lines().find_map(|line| line.strip_prefix("AnonHugePages:"));
    assert_eq!(huge.map(str::trim), Some("0 kB"));
}
