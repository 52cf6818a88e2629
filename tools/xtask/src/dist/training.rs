//! The training load for profile-guided optimization: sends at several depths and sizes, tail and backlog reads,
//! gRPC calls, and replication to a slave, in both flush modes. It does not measure speed, so the machine may be busy.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Messages per step: enough for the profile to distinguish hot paths from cold ones.
const MESSAGES: &str = "200000";

/// The `mqbench` commands, in order.
const STEPS: [&[&str]; 5] = [
    &["produce", "--connections", "64", "--depth", "1", "--quantity", MESSAGES],
    &[
        "produce",
        "--connections",
        "64",
        "--depth",
        "16",
        "--quantity",
        MESSAGES,
    ],
    &[
        "produce",
        "--connections",
        "16",
        "--depth",
        "4",
        "--size",
        "100..4000",
        "--quantity",
        MESSAGES,
    ],
    &["e2e", "--connections", "16", "--depth", "8", "--quantity", MESSAGES],
    &["consume", "--from-first", "--group", "training", "--quantity", MESSAGES],
];

/// The `mqbench` commands for the master's proxy. A gRPC message runs several times as much code, so fewer of them
/// give the proxy a similar weight in the profile.
const GRPC_STEPS: [&str; 2] = [
    "e2e --connections 16 --depth 4 --quantity 50000",
    "e2e --connections 4 --depth 16 --size 100..4000 --keys 1000 --tags 10 --ack-batch 32 --quantity 20000",
];

/// A server that is stopped and awaited on drop. It writes its profile only when it exits.
struct Server(Child);

impl Server {
    /// Starts a server and waits for its `boot success` line.
    fn start(program: &Path, arguments: &[&str]) -> Result<Server, String> {
        let child = Command::new(program)
            .args(arguments)
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot start {}: {error}", program.display()))?;
        let mut server = Server(child);
        let output = server.0.stdout.take().ok_or("cannot capture the server's output")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        if !lines.any(|line| line.contains("boot success")) {
            return Err(format!("{} exited during startup", program.display()));
        }
        // Discard further output, because a full pipe would block the server.
        std::thread::spawn(move || lines.for_each(drop));
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let signalled = Command::new("kill").arg(self.0.id().to_string()).status();
        if !signalled.is_ok_and(|status| status.success()) {
            eprintln!("xtask: cannot send SIGTERM to process {}", self.0.id());
            return;
        }
        if let Err(error) = self.0.wait() {
            eprintln!("xtask: cannot wait for process {}: {error}", self.0.id());
        }
    }
}

/// Runs the training load. The servers keep their stores in `data`, and write their profiles on exit.
pub(super) fn run(programs: &Path, data: &Path) -> Result<(), String> {
    for flush in ["ASYNC_FLUSH", "SYNC_FLUSH"] {
        let [name_server, master, slave, grpc, proxy_remoting] = free_ports()?;
        let address = format!("127.0.0.1:{name_server}");
        let folder = data.join(flush);
        fs::create_dir(&folder).map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
        let write = |name: &str, text: String| {
            let path = folder.join(name);
            fs::write(&path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            Ok::<_, String>(path.display().to_string())
        };
        let broker = |id: u32, role: &str, port: u16| {
            format!(
                "brokerClusterName=training\nbrokerName=training\nbrokerId={id}\nbrokerRole={role}\nflushDiskType={flush}\n\
                 bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nlistenPort={port}\nnamesrvAddr={address}\nstorePathRootDir={}\n",
                folder.join(id.to_string()).display()
            )
        };
        let names = format!(
            "bindAddress=127.0.0.1\nlistenPort={name_server}\nkvConfigPath={}\n",
            folder.join("kv.json").display()
        );
        let names = write("namesrv.properties", names)?;
        let first = write("master.properties", broker(0, "ASYNC_MASTER", master))?;
        let second = write("slave.properties", broker(1, "SLAVE", slave))?;
        let proxy = write("rmq-proxy.json", proxy_config(grpc, proxy_remoting))?;
        let _names = Server::start(&programs.join("mqnamesrv"), &["-c", &names])?;
        let _master = Server::start(
            &programs.join("mqbroker"),
            &["-c", &first, "--enable-proxy", "-pc", &proxy],
        )?;
        let _slave = Server::start(&programs.join("mqbroker"), &["-c", &second])?;
        for step in STEPS {
            load(&programs.join("mqbench"), step, &address, data)?;
        }
        for step in GRPC_STEPS {
            let line = format!("{step} --grpc 127.0.0.1:{grpc}");
            load(
                &programs.join("mqbench"),
                &Vec::from_iter(line.split(' ')),
                &address,
                data,
            )?;
        }
    }
    Ok(())
}

/// The polling time is short, because a step ends when its last receives time out.
fn proxy_config(grpc_port: u16, remoting_port: u16) -> String {
    format!(
        r#"{{"bindAddress": "127.0.0.1", "grpcServerPort": {grpc_port}, "remotingListenPort": {remoting_port},
            "grpcClientConsumerMinLongPollingTimeoutMillis": 1000}}"#
    )
}

fn load(generator: &Path, step: &[&str], address: &str, data: &Path) -> Result<(), String> {
    println!("+ mqbench {}", step.join(" "));
    let done = Command::new(generator)
        .args(step)
        .args(["--namesrv", address])
        // Exclude the generator's profile, because its hot paths would make those of the servers look cold.
        .env("LLVM_PROFILE_FILE", data.join("generator.profraw"))
        .output()
        .map_err(|error| format!("cannot start {}: {error}", generator.display()))?;
    if done.status.success() {
        return Ok(());
    }
    Err(format!(
        "mqbench {} failed with {}: {}",
        step.join(" "),
        done.status,
        String::from_utf8_lossy(&done.stderr)
    ))
}

/// Finds ports for a name server, a master, a slave and the proxy's two protocols. A broker also listens two ports
/// below its own, and one above.
fn free_ports() -> Result<[u16; 5], String> {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut bases = (20_000..30_000_u16).step_by(20);
    let base = bases.find(|&base| [0, 2, 3, 8, 10, 11, 14, 16, 17].iter().all(|more| is_free(base + more)));
    let base = base.ok_or("cannot find nine free ports between 20000 and 30000")?;
    Ok([base, base + 10, base + 16, base + 2, base + 3])
}
