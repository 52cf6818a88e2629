//! Health checks search the output of Apache's commands for a broker, and must not find it in a warning.

use super::{Servers, registry, rows};

impl Servers {
    /// Both streams of a command that prints a table.
    fn all_output(&self, line: &str) -> String {
        let reply = self.mqadmin(&format!("{line} --output table"));
        reply.output + &reply.notes
    }
}

#[test]
fn apaches_listing_commands_do_not_name_an_absent_broker() {
    let mut servers = Servers::start();
    let [slave, master] = [0, 1].map(|number| servers.second[number].1.clone());
    servers.must(&format!("updateTopic -b {master} -t local"));
    servers.kill();
    for command in ["brokerStatus", "getBrokerConfig"] {
        let text = servers.all_output(&format!("{command} -c DefaultCluster"));
        let notes = text.split_once("warning:").expect("the command warns").1;
        assert!(text.contains(&slave) && !notes.contains(&master), "{command}: {notes}");
    }
    servers.kill();
    let (registry, mut violations) = (registry(), Vec::new());
    let listings = rows().filter(|row| ["read", "route", "live", "idle"].contains(&row.kind));
    let lines = listings
        .filter(|row| !registry[row.command].is_empty() && !row.options.contains("broker-b"))
        .map(|row| format!("{} {}", registry[row.command], row.options));
    for line in lines.chain(["printMsg -t shop", "topicRoute -t local"].map(str::to_owned)) {
        let line = line.replace("CLUSTER", "--clusterName=DefaultCluster");
        let text = servers.all_output(&line.replace("ID", &servers.unique_id));
        let is_named = ["broker-b", &master, &slave].iter().any(|name| text.contains(name));
        if is_named || !text.contains("`mqadmin cluster health` names it") {
            violations.push(format!("{line}: {text:.2000}"));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    for line in [
        "cluster health",
        "cluster list",
        "updateTopic -c DefaultCluster -t shop",
    ] {
        assert!(servers.all_output(line).contains("broker-b"), "{line}");
    }
    // No broker is left to query.
    let reply = servers.mqadmin("consumeMessage -t shop -b broker-b");
    assert!(!reply.is_ok && !reply.notes.contains("broker-b"), "{reply:?}");
    assert!(reply.notes.contains("mqadmin cluster health"), "{reply:?}");
}
