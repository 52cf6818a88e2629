//! `mqbench mix` removes the topics and groups that it has created, and no others.

use super::LIMIT;
use std::process::Command;
use tests::harness::{FlushMode, Process, Separate, await_that, binary};

#[test]
fn a_mix_leaves_only_what_existed_however_it_ends() {
    let servers = Separate::start(FlushMode::Async);
    let command = |program: &str, arguments: &str| {
        let mut command = Command::new(binary(program));
        command
            .args(arguments.split(' '))
            .args(["-n", &servers.ports.namesrv_address()]);
        command
    };
    let mqadmin = |arguments: &str| command("mqadmin", arguments).output().expect("mqadmin runs");
    let names = || {
        let listed = [mqadmin("topicList").stdout, mqadmin("group summary").stdout].concat();
        let listed = String::from_utf8_lossy(&listed).into_owned();
        Vec::from_iter(
            listed
                .split_whitespace()
                .filter(|word| word.contains("load"))
                .map(str::to_owned),
        )
    };
    for create in ["updateTopic -t load-1 -r 1 -w 1", "updateSubGroup -g load-2"] {
        await_that(create, LIMIT, || {
            mqadmin(&format!("{create} -c DefaultCluster")).status.success()
        });
    }
    let existing = ["load-1", "load-2"];
    await_that("the route", LIMIT, || names() == existing);
    let mix = |more: &str| {
        command(
            "mqbench",
            &format!("mix --quiet -t load -g load --topics 3 --rate 50 --lag 0.1 {more}"),
        )
    };

    let done = mix("--duration 0.3").output().expect("mqbench runs");
    assert!(done.status.success(), "{done:?}");
    assert_eq!(names(), existing);

    let running = Process::start("mqbench", &mut mix("--duration 600"));
    await_that("the topics and groups", LIMIT, || names().len() == 6);
    let (status, lines) = running.stop(LIMIT);
    assert_eq!(status.code(), Some(1), "{lines:?}");
    assert_eq!(names(), existing);

    assert!(
        mqadmin("updateTopicPerm -t load-1 -p 4 -c DefaultCluster")
            .status
            .success()
    );
    await_that("a run fails for the read-only topic", LIMIT, || {
        mix("--duration 0.3").output().expect("mqbench runs").status.code() == Some(1)
    });
    assert_eq!(names(), existing);
}
