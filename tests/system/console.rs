//! The console in a real browser. After changing its pages, check all of them with
//! `cargo test --workspace --test system console:: -- --ignored`.
//! Its HTTP API is tested in `ringmq/tests/programs/http.rs`.

mod actions;
mod health;
mod jobs;
mod lag;
mod messages;
mod story;

use std::env;
use std::fs;
use std::time::Duration;
use tests::harness::{Client, FlushMode, PortBlock, Process, Separate, Setup, Up, binary};

const START_LIMIT: Duration = Duration::from_secs(60);

/// `RINGMQ_SHOTS` names a directory for screenshots of all pages.
fn screenshots() -> Vec<String> {
    let folder = env::var("RINGMQ_SHOTS").ok();
    folder
        .map(|folder| vec!["--shots".to_owned(), folder])
        .unwrap_or_default()
}

fn browse(arguments: &[&str], least: usize) {
    let screenshots = screenshots();
    let all: Vec<&str> = arguments
        .iter()
        .copied()
        .chain(screenshots.iter().map(String::as_str))
        .collect();
    Client::browser().run_with(&all).assert_all_passed(least);
}

fn browse_without_authentication(more: &[&str], least: usize) {
    let port = PortBlock::free().broker;
    let setup = Setup::new(FlushMode::Async)
        .line("metricsExporterType=PROM")
        .line(&format!("metricsPromExporterPort={port}"));
    let servers = Separate::with(&setup);
    let (url, mqadmin) = (format!("http://127.0.0.1:{port}"), binary("mqadmin"));
    let (namesrv, broker) = (servers.ports.namesrv_address(), servers.ports.broker_address());
    let mqadmin = mqadmin.display().to_string();
    let mut arguments = vec!["--url", &url, "--namesrv", &namesrv];
    arguments.extend(["--broker", &broker, "--mqadmin", &mqadmin]);
    arguments.extend(more);
    browse(&arguments, least);
}

#[test]
fn the_console_renders_data_as_text_and_confirms_changes() {
    browse_without_authentication(&["--brief", "yes"], 2);
}

#[test]
#[ignore = "long: drives a browser through every administration form"]
fn administration_forms_change_only_what_was_edited() {
    browse_without_authentication(&["--suite", "admin"], 7);
}

#[test]
#[ignore = "long: takes minutes where there is no graphics card"]
fn every_page_in_both_languages_on_a_phone_and_a_large_screen() {
    browse_without_authentication(&[], 4);
}

#[test]
#[ignore = "long: takes minutes where there is no graphics card"]
fn a_signed_in_user_sees_a_secured_cluster() {
    browse_with_authentication(&[], 1);
    browse_with_authentication(&["--suite", "accounts"], 1);
}

fn browse_with_authentication(more: &[&str], least: usize) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (ports, port) = (PortBlock::free(), PortBlock::free().broker);
    let mut command = Up::command(folder.path(), ports);
    command.args(["--secure", "--http-port", &port.to_string()]);
    let mut up = Process::start("ringmq up", &mut command);
    up.await_line("line that starts with `ready`", START_LIMIT, |line| {
        line.starts_with("ready")
    });
    let file =
        fs::read_to_string(folder.path().join("conf/tools.yml")).expect("`ringmq up` has written the credentials");
    let value = |name: &str| {
        let line = file.lines().find_map(|line| line.strip_prefix(name));
        let value = line
            .expect("the file has both")
            .trim_start_matches(':')
            .trim()
            .trim_matches('"');
        value.to_owned()
    };
    let url = format!("http://127.0.0.1:{port}");
    let (user, password) = (value("accessKey"), value("secretKey"));
    let (namesrv, broker) = (ports.namesrv_address(), ports.broker_address());
    let mqadmin = binary("mqadmin").display().to_string();
    let mut arguments = vec!["--url", &url, "--user", &user, "--password", &password];
    arguments.extend(["--namesrv", &namesrv, "--broker", &broker, "--mqadmin", &mqadmin]);
    arguments.extend(more);
    browse(&arguments, least);
}
