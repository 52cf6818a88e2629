//! Published clients work with ACL 1.0 and 2.0, as a user with only the permissions that RocketMQ requires.

use super::{admin, as_root};
use tests::harness::{Client, FlushMode, Proxy, Separate, Setup, grpc_topics, write};

#[derive(Clone, Copy, Debug)]
enum Acl {
    Plain,
    Users,
}

const PLAIN_ACL: &str = "accounts:
- accessKey: root
  secretKey: root-secret
  admin: true
- accessKey: application
  secretKey: application-secret
  defaultTopicPerm: PUB|SUB
  defaultGroupPerm: SUB
";

/// RocketMQ's name servers have no authentication, and its clients do not sign all requests to them.
fn secured(acl: Acl) -> (Separate, tempfile::TempDir) {
    let home = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(home.path().join("conf")).expect("it is writable");
    write(home.path(), "conf/plain_acl.yml", PLAIN_ACL);
    let setup = Setup::new(FlushMode::Async).line("cores=2\ntransactionTimeOut=1000\ntransactionCheckInterval=1000");
    let servers = Separate::with(&match acl {
        Acl::Plain => setup.line(&format!("aclEnable=true\nrocketmqHome={}", home.path().display())),
        Acl::Users => setup.line(&super::SECURED.join("\n")).line("authorizationEnabled=true"),
    });
    if let Acl::Users = acl {
        as_root(servers.ports, "createUser -u application -p application-secret");
        as_root(
            servers.ports,
            "createAcl -s User:application -r Topic:* -a Pub,Sub,Get -d Allow",
        );
        as_root(
            servers.ports,
            "createAcl -s User:application -r Group:* -a Sub -d Allow",
        );
    }
    let (succeeded, _output) = admin(
        servers.ports,
        "application",
        "updateTopic -c DefaultCluster -t forbidden",
    );
    assert!(!succeeded, "the application is an administrator");
    (servers, home)
}

fn signed(client: Client) -> Client {
    client.signed("application", "application-secret")
}

fn run_old_java(acl: Acl, version: &'static str) {
    let (servers, _home) = secured(acl);
    as_root(servers.ports, "updateTopic -t old -r 1 -w 1");
    let report = signed(Client::old_java(version)).run(&servers.ports.namesrv_address());
    report.assert_all_passed(4);
}

#[test]
fn java_4_7_commits_transactions_and_consumes_under_acl_1() {
    run_old_java(Acl::Plain, "4.7.1");
}

#[test]
#[ignore = "long: three client versions with each ACL"]
fn older_java_clients_work_with_either_acl() {
    for version in ["4.4.0", "4.7.1", "5.1.4"] {
        [Acl::Plain, Acl::Users]
            .into_iter()
            .for_each(|acl| run_old_java(acl, version));
    }
}

#[test]
#[ignore = "long: every client scenario with each ACL"]
fn every_remoting_client_works_with_either_acl() {
    for (acl, serializer) in [(Acl::Plain, "JSON"), (Acl::Users, "ROCKETMQ")] {
        let (servers, _home) = secured(acl);
        for (client, least) in [
            (Client::java(serializer).property("ringmq.adminKey", "root"), 97),
            (Client::go(), 17),
            (Client::cpp(), 6),
            (Client::later_cpp(), 1),
            (Client::rust(), 4),
        ] {
            println!("{acl:?}: {client:?}");
            signed(client)
                .run(&servers.ports.namesrv_address())
                .assert_all_passed(least);
        }
    }
}

#[test]
#[ignore = "long: every client scenario with each ACL"]
fn every_grpc_client_works_with_either_acl() {
    for acl in [Acl::Plain, Acl::Users] {
        let (servers, _home) = secured(acl);
        grpc_topics::commands().for_each(|command| as_root(servers.ports, &command));
        let keys = match acl {
            Acl::Plain => super::SECURED_PROXY.replace("authenticationEnabled", "enableACL"),
            Acl::Users => super::SECURED_PROXY.to_owned(),
        };
        let proxy = Proxy::start_with(servers.ports, &keys);
        let arguments = ["--endpoints", proxy.endpoints.as_str(), "--prefix", "grpc"];
        let credentials = ["--access-key", "application", "--secret-key", "application-secret"];
        Client::java_grpc()
            .run_with(&[arguments, credentials].concat())
            .assert_all_passed(18);
        for (client, least) in [
            (Client::python_grpc(), 3),
            (Client::node_grpc(), 3),
            (Client::rust_grpc(), 2),
        ] {
            signed(client).run_with(&arguments).assert_all_passed(least);
        }
    }
}
