//! A cluster with authentication and two replica groups, `a` and `b`. Each has two brokers and fails over.

use super::secured::{PASSWORD, USER, USERS};
use super::{Client, Config, PortBlock, Process, Proxy, Recorder, Secured, Server, await_that, binary, write};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(120);
const SERVERS: &str = r#"{"accessKey":"server","secretKey":"server-secret"}"#;

/// Brokers 0 and 1 form group `a`, and 2 and 3 group `b`. Each has an embedded proxy, and there is a standalone one.
#[derive(Debug)]
pub struct Pairs {
    pub proxy: Proxy,
    brokers: [Option<Process>; 4],
    servers: [Server; 4],
    ports: [PortBlock; 4],
    /// The ports of the name server, its controller and the standalone proxy.
    front: PortBlock,
    _name_server: Process,
    _home: TempDir,
}

impl Pairs {
    /// `lines` are further lines of each `broker.conf`. The user of [`Secured::sign`] may use all topics and groups.
    pub fn start(lines: &str) -> Pairs {
        let home = tempfile::tempdir().expect("a temporary directory");
        let (dir, front, ports) = (home.path(), PortBlock::free(), [(); 4].map(|()| PortBlock::free()));
        let name_server = Config::name_server_with_controller(&[front], 0, dir);
        let name_server = name_server.write(dir, "namesrv").boot();
        let servers = [0, 1, 2, 3].map(|number| {
            let (name, block) = (format!("broker-{number}"), ports[number]);
            let proxy = format!(
                r#"{{"bindAddress": "127.0.0.1", "grpcServerPort": {}, "remotingListenPort": {}}}"#,
                block.grpc, block.remoting_proxy
            );
            let proxy = write(dir, &format!("{name}.json"), &proxy);
            Config::broker(["a", "b"][number / 2], block, &dir.join(&name))
                .name_servers(&[front])
                .controllers(&[front])
                .lines(USERS)
                .set("innerClientAuthenticationCredentials", SERVERS)
                .lines("mappedFileSizeCommitLog=8388608\nshards=2")
                .lines(lines)
                .write(dir, &name)
                .flag("--enable-proxy")
                .option("-pc", &proxy.display().to_string())
        });
        let secured = format!(
            r#", "authenticationEnabled": true, "authorizationEnabled": true,
            "innerClientAuthenticationCredentials": {SERVERS}"#
        );
        let pairs = Pairs {
            brokers: servers.each_ref().map(|server| Some(server.boot())),
            proxy: Proxy::start_with(front, &secured),
            servers,
            ports,
            front,
            _name_server: name_server,
            _home: home,
        };
        pairs.await_masters();
        for command in [
            format!("createUser -u {USER} -p {PASSWORD}"),
            format!("createAcl -s User:{USER} -r Topic:* -a Pub,Sub,Get -d Allow"),
            format!("createAcl -s User:{USER} -r Group:* -a Sub -d Allow"),
        ] {
            pairs.admin(&format!("{command} -c DefaultCluster"));
        }
        pairs
    }

    pub fn namesrv(&self) -> String {
        self.front.namesrv_address()
    }

    /// The gRPC address of the proxy inside a broker.
    pub fn embedded_proxy(&self, broker: usize) -> String {
        format!("127.0.0.1:{}", self.ports[broker].grpc)
    }

    /// Starts a consumer of [`Client::recorders`] as the application. One for gRPC uses the standalone proxy.
    pub fn record(&self, (name, program): &(&str, Client), topic: &str, group: &str) -> Recorder {
        let server = match *name {
            "grpc" => self.proxy.endpoints.clone(),
            _ => self.namesrv(),
        };
        Recorder::start(&Secured::sign(program.clone()), &server, topic, group)
    }

    /// Runs mqadmin as a super user. Returns whether it has succeeded, and its output.
    pub fn try_admin(&self, words: &[&str]) -> (bool, String) {
        let output = Command::new(binary("mqadmin"))
            .args(words)
            .env("NAMESRV_ADDR", self.namesrv())
            .env("RINGMQ_ACCESS_KEY", "root")
            .env("RINGMQ_SECRET_KEY", "root-secret")
            .output()
            .expect("mqadmin runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    /// Runs a command whose words have no spaces, and panics if it fails.
    pub fn admin(&self, command: &str) -> String {
        let (has_succeeded, text) = self.try_admin(&Vec::from_iter(command.split(' ')));
        assert!(has_succeeded, "{command}: {text}");
        text
    }

    /// The master of a group, if the name server lists it and the SyncStateSet has `in_sync` brokers.
    fn master(&self, group: &str, in_sync: usize) -> Option<usize> {
        let controller = self.front.controller_address();
        let (_, state) = self.try_admin(&["getSyncStateSet", "-a", &controller, "-b", group]);
        let is_master = |ports: &PortBlock| state.contains(&format!("#MasterAddr\t{}", ports.broker_address()));
        let master = self.ports.iter().position(is_master)?;
        let (_, route) = self.try_admin(&["topicRoute", "-t", group]);
        let route: String = route.split_whitespace().collect();
        let is_listed = route
            .replace('"', "")
            .contains(&format!("0:{}", self.ports[master].broker_address()));
        (is_listed && state.contains(&format!("#SyncStateSetNums\t{in_sync}"))).then_some(master)
    }

    /// Waits until all brokers are in sync, and returns the numbers of the masters.
    pub fn await_masters(&self) -> [usize; 2] {
        ["a", "b"].map(|group| {
            let mut master = None;
            await_that("a full SyncStateSet", LIMIT, || {
                master = self.master(group, 2);
                master.is_some()
            });
            master.expect("the wait has found it")
        })
    }

    /// Kills the master of group `a`, and restarts it once its slave has been elected.
    pub fn fail_over(&mut self) {
        let [master, _of_b] = self.await_masters();
        self.brokers[master].take().expect("the master runs").kill();
        await_that("the election", LIMIT, || self.master("a", 1) == Some(1 - master));
        self.brokers[master] = Some(self.servers[master].boot());
    }
}
