//! The daily jobs of an operator, and the console of a user with few permissions.

use super::messages::until;
use super::{browse, browse_with_authentication, browse_without_authentication};
use tests::harness::{Config, FlushMode, PortBlock, Separate, Setup, binary};

#[test]
fn lists_sort_one_queue_resets_bodies_are_searched_and_redelivery_resumes() {
    browse_without_authentication(&["--suite", "jobs", "--brief", "yes"], 6);
}

#[test]
fn the_user_of_the_quick_start_sees_only_its_own() {
    browse_with_authentication(&["--suite", "tenant", "--brief", "yes"], 4);
}

#[test]
#[ignore = "long: redelivers thousands of dead letters, and checks the pages in both languages"]
fn daily_jobs_work_at_size_and_in_both_languages() {
    browse_without_authentication(&["--suite", "jobs"], 6);
    browse_with_authentication(&["--suite", "tenant"], 4);
}

#[test]
#[ignore = "long: runs two brokers and a browser"]
fn pages_report_that_a_slave_was_read() {
    let setup = Setup::new(FlushMode::Async).line("cores=1\nmappedFileSizeCommitLog=8388608\nbrokerRole=SYNC_MASTER");
    let mut servers = Separate::with(&setup);
    let (namesrv, folder, ports) = (
        servers.ports.namesrv_address(),
        tempfile::tempdir().unwrap(),
        PortBlock::free(),
    );
    let _slave = Config::broker("broker-a", ports, &folder.path().join("store"))
        .role("SLAVE", 1)
        .name_servers(&[servers.ports])
        .lines("cores=1\nmappedFileSizeCommitLog=8388608")
        .http_port(ports.grpc)
        .write(folder.path(), "slave")
        .boot();
    until(&namesrv, "clusterList", |list| list.contains(&ports.broker_address()));
    until(&namesrv, "sendMessage -t probe -p probe", |result| {
        result.contains("SEND_OK")
    });
    until(&namesrv, "updateSubGroup -c DefaultCluster -g billing", |_output| true);
    for topic in ["orders", "%DLQ%billing"] {
        until(
            &namesrv,
            &format!("updateTopic -c DefaultCluster -t {topic}"),
            |_output| true,
        );
        until(&namesrv, &format!("sendMessage -t {topic} -p hello"), |result| {
            result.contains("SEND_OK")
        });
    }
    servers.kill_broker();
    let (url, mqadmin) = (
        format!("http://127.0.0.1:{}", ports.grpc),
        binary("mqadmin").display().to_string(),
    );
    browse(
        &[
            "--suite",
            "slave",
            "--url",
            &url,
            "--namesrv",
            &namesrv,
            "--mqadmin",
            &mqadmin,
        ],
        1,
    );
}
