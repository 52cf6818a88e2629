//! The training load for profile-guided optimization. Code that it does not run is optimized for size, so it covers
//! every common kind of traffic. It does not measure speed, so the machine may be busy.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The settings of the clusters that get the load, and whether they require authentication.
const CLUSTERS: [(&str, bool); 3] = [
    ("flushDiskType=ASYNC_FLUSH\ncores=1", false),
    ("flushDiskType=SYNC_FLUSH\ncores=1", false),
    ("flushDiskType=ASYNC_FLUSH\ncores=2", true),
];

/// The `mqbench` commands, in order. They have enough messages for the profile to distinguish hot paths from cold ones.
const STEPS: [&str; 11] = [
    "produce --connections 64 --depth 1 --quantity 200000",
    "produce --connections 64 --depth 16 --quantity 200000",
    "produce --connections 16 --depth 4 --size 100..4000 --keys 1000 --tags 10 --quantity 200000",
    "e2e --connections 16 --depth 8 --quantity 200000",
    "consume --from-first --group training --quantity 200000",
    "produce --connections 8 --batch 100 --size 100 --quantity 200000",
    "e2e --topic pops --pop --connections 16 --depth 4 --quantity 50000",
    "produce --topic transactions --transactions --connections 32 --quantity 50000",
    // These become due during the later steps.
    "produce --topic timers --timer 1..3 --connections 16 --depth 4 --quantity 50000",
    "produce --topic levels --delay-level 1 --connections 16 --depth 4 --quantity 50000",
    "mix --rate 5000 --duration 4",
];

/// The `mqbench` commands for the master's proxy. A gRPC message runs several times as much code, so fewer of them
/// give the proxy a similar weight in the profile.
const GRPC_STEPS: [&str; 2] = [
    "e2e --connections 16 --depth 4 --quantity 50000",
    "e2e --connections 4 --depth 16 --size 100..4000 --keys 1000 --tags 10 --ack-batch 32 --quantity 20000",
];

/// The longest wait for the slave to connect.
const SLAVE_WAIT: Duration = Duration::from_secs(60);

/// The super user of the cluster with authentication, which listens only on loopback.
const USER: &str = "training";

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
    for (number, (settings, is_signed)) in CLUSTERS.into_iter().enumerate() {
        let folder = data.join(number.to_string());
        fs::create_dir(&folder).map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
        train(programs, &folder, settings, is_signed)?;
    }
    Ok(())
}

fn train(programs: &Path, folder: &Path, settings: &str, is_signed: bool) -> Result<(), String> {
    let [name_server, master, slave, grpc, proxy_remoting] = free_ports()?;
    let address = format!("127.0.0.1:{name_server}");
    let write = |name: &str, text: String| {
        let path = folder.join(name);
        super::write(&path, text).map(|()| path.display().to_string())
    };
    let access = format!(
        "authenticationEnabled=true\nauthorizationEnabled=true\n\
         initAuthenticationUser={{\"username\":\"{USER}\",\"password\":\"{USER}\"}}\n\
         innerClientAuthenticationCredentials={{\"accessKey\":\"server\",\"secretKey\":\"server\"}}"
    );
    let access = if is_signed { access.as_str() } else { "" };
    let broker = |id: u32, role: &str, port: u16| {
        format!(
            "brokerClusterName=training\nbrokerName=training\nbrokerId={id}\nbrokerRole={role}\n{settings}\n{access}\n\
             bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nlistenPort={port}\nnamesrvAddr={address}\n\
             storePathRootDir={}\n",
            folder.join(id.to_string()).display()
        )
    };
    let names = format!(
        "bindAddress=127.0.0.1\nlistenPort={name_server}\nkvConfigPath={}\n",
        folder.join("kv.json").display()
    );
    let names = write("namesrv.properties", names)?;
    let first = write("master.properties", broker(0, "SYNC_MASTER", master))?;
    let second = write("slave.properties", broker(1, "SLAVE", slave))?;
    let proxy = write("rmq-proxy.json", proxy_config(grpc, proxy_remoting))?;
    let _names = Server::start(&programs.join("mqnamesrv"), &["-c", &names])?;
    let _master = Server::start(
        &programs.join("mqbroker"),
        &["-c", &first, "--enable-proxy", "-pc", &proxy],
    )?;
    let _slave = Server::start(&programs.join("mqbroker"), &["-c", &second])?;
    let run_step = |step: &str| load(programs, &format!("{step} --namesrv {address}"), folder, is_signed);
    let deadline = Instant::now() + SLAVE_WAIT;
    // A send gets SLAVE_NOT_AVAILABLE until the slave has connected.
    while let Err(error) = run_step("produce --connections 1 --quantity 1 --slo errors<1") {
        if Instant::now() > deadline {
            return Err(error);
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    let grpc_steps = GRPC_STEPS.map(|step| format!("{step} --grpc 127.0.0.1:{grpc}"));
    for step in STEPS.map(str::to_owned).into_iter().chain(grpc_steps) {
        run_step(&step)?;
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

fn load(programs: &Path, step: &str, folder: &Path, is_signed: bool) -> Result<(), String> {
    println!("+ mqbench {step}");
    let generator = programs.join("mqbench");
    let mut command = Command::new(&generator);
    // Exclude the generator's profile, because its hot paths would make those of the servers look cold.
    command.env("LLVM_PROFILE_FILE", folder.join("generator.profraw"));
    if is_signed {
        command.env("RINGMQ_ACCESS_KEY", USER).env("RINGMQ_SECRET_KEY", USER);
    }
    let done = command.args(step.split(' ')).output();
    let done = done.map_err(|error| format!("cannot start {}: {error}", generator.display()))?;
    if done.status.success() {
        return Ok(());
    }
    Err(format!(
        "mqbench {step} failed with {}: {}",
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
