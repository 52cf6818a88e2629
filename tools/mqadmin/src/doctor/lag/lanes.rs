//! Finds lanes that keep messages from their base without consuming them.

use super::causes::Report;
use super::findings::listed;
use crate::doctor::finding::{Finding, warning};
use crate::lanes::close_command;
use crate::output::counted;
use metadata::lanes::State;
use protocol::body::subscription::ALL;
use std::collections::BTreeSet;

fn about(lane: &str) -> String {
    format!("consumer group {lane}")
}

pub(super) fn findings(lane: &str, reports: &[&Report]) -> Vec<Finding> {
    let in_state = |state| {
        let is_in = |report: &&&Report| report.backlog.lane.as_ref().is_some_and(|lane| lane.state == state);
        listed(reports.iter().filter(is_in).map(|report| report.broker_name.clone()))
    };
    let [open, unfinished, closed] = [State::Open, State::Unfinished, State::Closed].map(in_state);
    let (command, mut findings) = (close_command(lane), Vec::new());
    let fix = format!("repeat `mqadmin lane open`, or run `{command}`");
    if !unfinished.is_empty() {
        let cause = format!("opening or closing this lane has not finished on {unfinished}, where its messages wait");
        findings.push(warning("lane_unfinished", about(lane), cause, &fix).with("brokers", unfinished));
    }
    if !open.is_empty() && !closed.is_empty() {
        let cause = format!("this lane is closed on {closed}, where its base receives the matching messages");
        findings.push(warning("lane_partly_open", about(lane), cause, fix).with("brokers", closed));
    }
    let missed = listed(reports.iter().flat_map(|report| missed_subscriptions(report)));
    if !missed.is_empty() {
        let cause = format!(
            "its clients lack the subscription of its base to {missed}, so some matching messages may never reach the canary"
        );
        let fix = format!("give the lane's clients the subscriptions of the base, or run `{command}`");
        findings.push(warning("lane_subscription_differs", about(lane), cause, fix).with("subscriptions", missed));
    }
    findings
        .into_iter()
        .map(|finding| finding.with("command", &command))
        .chain(of_base(lane, reports))
        .collect()
}

/// The messages that wait in an unfinished lane are not in its base's lag.
fn of_base(base: &str, reports: &[&Report]) -> Option<Finding> {
    let lane = reports
        .iter()
        .find_map(|report| report.backlog.unfinished_lane.as_ref())?;
    let (command, cause) = (
        close_command(lane),
        format!("some of its messages may wait in its unfinished lane {lane}"),
    );
    let fix = format!("repeat `mqadmin lane open`, or run `{command}`");
    Some(warning("lane_unfinished", about(base), cause, fix).with("command", command))
}

/// The tags and filters of the base that a client of the open lane lacks, each with its topic.
fn missed_subscriptions(report: &Report) -> BTreeSet<String> {
    let mut missed = BTreeSet::new();
    let open = report.backlog.lane.iter().filter(|lane| lane.state == State::Open);
    for (topic, of_base) in open.flat_map(|lane| &lane.base_subscriptions) {
        for own in report.backlog.members.values().flat_map(|member| &member.subscriptions) {
            let own = Vec::from_iter(own.get(topic).into_iter().flat_map(|own| own.split(" || ")));
            let lacking = of_base.split(" || ").filter(|part| !own.contains(part) && own != [ALL]);
            missed.extend(lacking.map(|part| format!("{topic} [{part}]")));
        }
    }
    missed
}

pub(super) fn no_consumer(lane: &str, lag: i64) -> Finding {
    let (command, messages) = (close_command(lane), counted(lag, "message"));
    let cause = format!("this lane is {messages} behind and has no consumer, and its base skips those messages");
    let fix = format!("start the canary, or return them to the base with `{command}`");
    warning("lane_offline", about(lane), cause, fix)
        .with("lag", lag)
        .with("command", command)
}
