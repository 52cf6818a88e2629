//! Describes the failures of a group that need not show as lag: lost messages, refused requests and shared client IDs.

use super::causes::Report;
use super::findings::listed;
use crate::doctor::finding::{Finding, error, warning};
use crate::output::counted;
use metadata::backlog::{Loss, Refusal, RefusalKind};
use protocol::user_text::shell_word;
use std::collections::BTreeMap;

/// A loss cannot be undone, so its finding ends after this time. Its count stays.
const LOSS_REPORTED_MS: u64 = 24 * 3_600_000;

pub(in crate::doctor) fn failures(group: &str, reports: &[&Report]) -> Vec<Finding> {
    let mut refusals: BTreeMap<RefusalKind, Vec<(&Report, &Refusal)>> = BTreeMap::new();
    for report in reports {
        for refusal in &report.backlog.refusals {
            refusals.entry(refusal.kind).or_default().push((report, refusal));
        }
    }
    let refused = refusals.values().map(|of_kind| refused(group, of_kind));
    refused
        .chain(shared_id(group, reports))
        .chain(lost(group, reports))
        .chain(super::lanes::findings(group, reports))
        .collect()
}

fn about(group: &str) -> String {
    format!("consumer group {group}")
}

fn refused(group: &str, all: &[(&Report, &Refusal)]) -> Finding {
    let (first, Refusal { kind, remark, .. }) = all[0];
    let brokers = listed(all.iter().map(|(report, _refusal)| report.broker_name.clone()));
    let count: u64 = all.iter().map(|(_report, refusal)| refusal.count).sum();
    let (about, requests) = (about(group), counted(count, "request"));
    let cause = format!("{brokers} refused {requests} of its clients: {remark}");
    let finding = match kind {
        RefusalKind::UnknownGroup => {
            let command = format!(
                "mqadmin updateSubGroup -b {} -g {}",
                shell_word(&first.address),
                shell_word(group)
            );
            let cause = format!("it does not exist on {brokers}, which refused {requests} of its clients");
            let fix = format!("create it with `{command}`, or stop its clients");
            error("consumer_group_missing", about, cause, fix).with("command", command)
        }
        RefusalKind::Denied => {
            let fix = "check the clients' credentials, and that their user has Sub on the group and its topics";
            error("consumer_group_denied", about, cause, fix)
        }
        RefusalKind::Subscription => {
            let fix =
                "correct the clients' filter, or check enablePropertyFilter and the group's consumeBroadcastEnable";
            error("consumer_group_subscription_refused", about, cause, fix)
        }
        RefusalKind::Read => {
            let cause = format!("{brokers} cannot read its next messages: {remark}");
            let fix = "check the broker's disk or bucket; the clients retry, and skip no message";
            error("consumer_group_reads_failing", about, cause, fix)
        }
        RefusalKind::SendBack => {
            let cause = format!("{brokers} cannot store its failed messages for a retry: {remark}");
            let fix = "resolve this cause on the broker; until then, the clients repeat these messages themselves";
            warning("consumer_group_retries_refused", about, cause, fix)
        }
    };
    finding
        .with("brokers", brokers)
        .with("count", count)
        .with("remark", remark)
}

fn shared_id(group: &str, reports: &[&Report]) -> Option<Finding> {
    let (client, addresses) = reports.iter().flat_map(|report| &report.backlog.shared_ids).next()?;
    let addresses = listed(addresses.iter().cloned());
    let cause = format!("the clients at {addresses} share the ID {client}, so they consume the same messages");
    let fix = "give each client its own instance name (instanceName or -Drocketmq.client.name), and restart them";
    let finding = error("consumer_group_client_id_shared", about(group), cause, fix);
    Some(finding.with("client", client).with("addresses", addresses))
}

fn lost(group: &str, reports: &[&Report]) -> Option<Finding> {
    let (mut sum, mut places) = (Loss::NONE, Vec::new());
    for report in reports {
        for (topic, loss) in report
            .backlog
            .losses
            .iter()
            .filter(|(_topic, loss)| loss.age_ms < LOSS_REPORTED_MS)
        {
            sum.merge(*loss);
            places.push(format!("{topic}/{}", report.broker_name));
        }
    }
    let (topics, minutes) = (listed(places.into_iter()), sum.age_ms / 60_000);
    let cause = format!(
        "it lost {} unread in {topics}, most recently {minutes} min ago: they were deleted or corrupt before it consumed them",
        counted(sum.messages, "message")
    );
    let fix = "send them again, from their source, a backup or a replica that still has them; then check the disk usage, fileReservedTime and clock of each replica";
    let finding = warning("consumer_group_messages_lost", about(group), cause, fix);
    (sum.messages > 0).then(|| {
        finding
            .with("count", sum.messages)
            .with("topics", topics)
            .with("minutes", minutes)
    })
}
