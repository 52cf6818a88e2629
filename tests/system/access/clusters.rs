//! Two secured clusters on one name server, and a replica group that is added to one.

use super::{LIMIT, admin_with};
use tempfile::TempDir;
use tests::harness::{Config, PortBlock, Process};

const SERVER: (&str, &str) = ("server", "server-secret");
const SECURED: &str = r#"authenticationEnabled=true
innerClientAuthenticationCredentials={"accessKey":"server","secretKey":"server-secret"}"#;

struct Site {
    _name_server: Process,
    directory: TempDir,
    ports: PortBlock,
}

impl Site {
    fn new() -> Site {
        let (directory, ports) = (
            tempfile::tempdir().expect("a directory can be created"),
            PortBlock::free(),
        );
        let config = Config::name_server(ports).path("kvConfigPath", directory.path().join("kv.json"));
        Site {
            _name_server: config.lines(SECURED).write(directory.path(), "namesrv").boot(),
            directory,
            ports,
        }
    }

    /// The first password of `admin` is the name of the cluster.
    fn broker(&self, cluster: &str, name: &str, ports: PortBlock) -> Process {
        Config::broker(name, ports, &self.directory.path().join(name))
            .name_servers(&[self.ports])
            .lines(SECURED)
            .lines("authorizationEnabled=true\ncores=1\nmappedFileSizeCommitLog=16777216")
            .set("brokerClusterName", cluster)
            .set(
                "initAuthenticationUser",
                format!(r#"{{"username":"admin","password":"{cluster}"}}"#),
            )
            .write(self.directory.path(), name)
            .boot()
    }

    fn run(&self, user: (&str, &str), command: &str) -> String {
        let (succeeded, output) = admin_with(self.ports, user, command);
        assert!(succeeded, "{command}: {output}");
        output
    }

    fn assert_denied(&self, user: (&str, &str), command: &str) {
        let (succeeded, output) = admin_with(self.ports, user, command);
        assert!(
            !succeeded && output.contains("check signature failed"),
            "{command}: {output}"
        );
    }
}

#[test]
fn an_administrator_manages_its_own_cluster_and_not_the_other() {
    let site = Site::new();
    let _brokers = ["shop", "reports"].map(|cluster| site.broker(cluster, cluster, PortBlock::free()));
    for cluster in ["shop", "reports"] {
        site.run(
            ("admin", cluster),
            &format!("updateTopic -c {cluster} -t {cluster}-events"),
        );
    }
    for (own, other) in [("shop", "reports"), ("reports", "shop")] {
        for command in ["topic summary", "statsAll", "topicList -c"] {
            let topics = site.run(("admin", own), command);
            assert!(topics.contains(own) && !topics.contains(other), "{command}: {topics}");
        }
        site.assert_denied(("admin", own), &format!("deleteTopic -c {other} -t {other}-events"));
        site.assert_denied(("admin", own), &format!("sendMessage -t {other}-events -p x"));
    }
}

#[test]
fn copied_metadata_replaces_a_first_password_and_keeps_a_rotation() {
    let (site, added) = (Site::new(), PortBlock::free());
    let first = site.broker("shop", "a", site.ports);
    for command in [
        "createUser -u app -p old",
        "createAcl -s User:app -r Cluster:shop -a Get -d Allow",
        "updateUser -u app -p new --keep-old-password",
        "updateUser -u admin -p second",
    ] {
        site.run(SERVER, &format!("{command} -c shop"));
    }
    // The new group finds no other, and stops looking once it has a user of its own.
    first.stop_cleanly(12 * LIMIT);
    let _added = site.broker("shop", "b", added);
    site.run(
        SERVER,
        &format!("createUser -u early -p secret -b {}", added.broker_address()),
    );
    let _first = site.broker("shop", "a", site.ports);
    let status = format!("brokerStatus -b {}", added.broker_address());
    site.run(("admin", "shop"), &status);
    site.run(SERVER, "broker copy-metadata -b b");
    site.assert_denied(("admin", "shop"), &status);
    for user in [("admin", "second"), ("app", "old"), ("app", "new")] {
        site.run(user, &status);
    }
}
