//! A cluster with authentication, and an application user that has only the permissions that RocketMQ requires.

use super::{Client, FlushMode, Proxy, Separate, Setup, binary, write};
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(super) const USER: &str = "application";
pub(super) const PASSWORD: &str = "application-secret";
const ADMIN_LIMIT: Duration = Duration::from_secs(30);

const PLAIN_ACL: &str = "accounts:
- accessKey: root
  secretKey: root-secret
  admin: true
- accessKey: application
  secretKey: application-secret
  defaultTopicPerm: PUB|SUB
  defaultGroupPerm: SUB
";
pub(super) const USERS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"root","password":"root-secret"}"#;

/// Where the broker finds its users.
#[derive(Clone, Copy, Debug)]
pub enum Acl {
    /// ACL 1.0: the file `plain_acl.yml`.
    Plain,
    /// ACL 2.0: users and policies that mqadmin creates.
    Users,
}

/// Only the broker requires authentication: RocketMQ's clients do not sign all requests to name servers.
#[derive(Debug)]
pub struct Secured {
    acl: Acl,
    servers: Separate,
    _home: TempDir,
}

impl Secured {
    /// The application's credentials, as arguments of the Java gRPC scenarios.
    pub const ARGUMENTS: [&str; 4] = ["--access-key", USER, "--secret-key", PASSWORD];

    pub fn start(acl: Acl) -> Secured {
        let home = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(home.path().join("conf")).expect("it is writable");
        write(home.path(), "conf/plain_acl.yml", PLAIN_ACL);
        let setup =
            Setup::new(FlushMode::Async).line("cores=2\ntransactionTimeOut=1000\ntransactionCheckInterval=1000");
        let servers = Separate::with(&match acl {
            Acl::Plain => setup.line(&format!("aclEnable=true\nrocketmqHome={}", home.path().display())),
            Acl::Users => setup.line(USERS),
        });
        let cluster = Secured {
            acl,
            servers,
            _home: home,
        };
        if let Acl::Users = acl {
            cluster.admin(&format!("createUser -u {USER} -p {PASSWORD}"));
            cluster.admin(&format!("createAcl -s User:{USER} -r Topic:* -a Pub,Sub,Get -d Allow"));
            cluster.admin(&format!("createAcl -s User:{USER} -r Group:* -a Sub -d Allow"));
        }
        let output = cluster.mqadmin(USER, "updateTopic -t forbidden");
        assert!(!output.status.success(), "the application is an administrator");
        cluster
    }

    /// Returns the same client, signing its requests as the application.
    pub fn sign(client: Client) -> Client {
        client.signed(USER, PASSWORD)
    }

    pub fn namesrv(&self) -> String {
        self.servers.ports.namesrv_address()
    }

    /// Starts a proxy that requires the same authentication. `more` is as for [`Proxy::start_with`].
    pub fn proxy(&self, more: &str) -> Proxy {
        let key = match self.acl {
            Acl::Plain => "enableACL",
            Acl::Users => "authenticationEnabled",
        };
        let keys = format!(
            r#", "{key}": true, "authorizationEnabled": true,
            "innerClientAuthenticationCredentials": {{"accessKey": "root", "secretKey": "root-secret"}}{more}"#
        );
        Proxy::start_with(self.servers.ports, &keys)
    }

    /// Runs a cluster-wide mqadmin command as root, retrying until the cluster has a master.
    pub fn admin(&self, command: &str) {
        let began = Instant::now();
        loop {
            let output = self.mqadmin("root", command);
            if output.status.success() {
                return;
            }
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(began.elapsed() < ADMIN_LIMIT, "{command}: {error}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn mqadmin(&self, user: &str, command: &str) -> Output {
        Command::new(binary("mqadmin"))
            .args(command.split(' '))
            .args(["-c", "DefaultCluster", "-n", &self.namesrv()])
            .env("RINGMQ_ACCESS_KEY", user)
            .env("RINGMQ_SECRET_KEY", format!("{user}-secret"))
            .output()
            .expect("mqadmin runs")
    }
}
