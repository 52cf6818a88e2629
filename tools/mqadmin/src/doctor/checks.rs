//! Derives findings from a snapshot of the cluster.

use super::collect::{Broker, BrokerState, Group, NameServer, Snapshot};
use super::lag::causes::{Cause, STUCK_AFTER_S, diagnose};
use super::lag::failures::failures;
use super::lag::limited_notice;
use super::{
    Finding, Limits, ServerLimits, Severity, broadcasting, capacity, certificates, controllers, error, info, listeners,
    masters, members, memory, ordering, tiered, warning,
};
use crate::output::counted;
use metadata::backlog::CLIENTS_RETURN;
use protocol::body::route::ClusterInfo;
use protocol::body::topic::TopicConfig;
use protocol::message::sys_flag::perm;
use protocol::model::names::{DLQ_PREFIX, RETRY_PREFIX, is_system_topic};
use protocol::response_code::ResponseCode;
use protocol::user_text::shell_word;
use std::collections::{BTreeMap, BTreeSet};

/// Runs all checks.
pub(super) fn evaluate(snapshot: &Snapshot, limits: &Limits) -> Vec<Finding> {
    let mut findings = servers(snapshot, &limits.servers);
    findings.extend(topics(snapshot));
    findings.extend(unreadable_queues(snapshot));
    findings.extend(ordering::findings(snapshot));
    findings.extend(broadcasting::findings(snapshot));
    findings.extend(super::suspensions::findings(snapshot));
    findings.extend_from_slice(&snapshot.compared);
    findings.extend(consumer_groups(snapshot, limits));
    findings
}

/// Runs the checks of name servers, brokers and controllers.
pub(super) fn servers(snapshot: &Snapshot, limits: &ServerLimits) -> Vec<Finding> {
    let (mut findings, rivals) = (name_servers(snapshot), masters::findings(snapshot));
    // Its fix would register both masters everywhere, and clients would then alternate between them.
    findings.retain(|finding| rivals.is_empty() || finding.code != "name_server_brokers_differ");
    findings.extend(rivals);
    for broker in &snapshot.brokers {
        findings.extend(check_broker(broker, limits));
        findings.extend(small_slave(snapshot, broker));
    }
    findings.extend(broker_groups(snapshot, limits));
    findings.extend(members::findings(snapshot));
    findings.extend(super::shared_ids::findings(snapshot));
    findings.extend(snapshot.controllers.iter().flat_map(controllers::findings));
    findings.extend(certificates::findings(snapshot));
    findings.extend(listeners::findings(snapshot));
    // From outside, two brokers with one address look like one, and the other must not be retired for that.
    if snapshot.listeners.listener.is_some() && findings.iter().any(|found| found.code == "external_address_wrong") {
        findings.retain(|found| !["replica_group_missing", "broker_missing"].contains(&found.code));
    }
    findings
}

fn name_servers(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut first: Option<(&NameServer, &ClusterInfo)> = None;
    for server in &snapshot.name_servers {
        let about = format!("name server {}", server.address);
        let routes = match &server.response {
            Ok(routes) => routes,
            Err(failure) => {
                let fix = "start it, or remove it from namesrvAddr on brokers and clients";
                let finding = error("name_server_unreachable", about, failure.summary(), fix);
                findings.push(unless_denied(finding, failure));
                continue;
            }
        };
        if routes.broker_addr_table.is_empty() {
            let fix = "start a broker with this name server in -n or namesrvAddr";
            findings.push(error("name_server_empty", about, "no broker is registered", fix));
            continue;
        }
        if let Some(Err(failure)) = &server.topics {
            findings.push(unchecked(&about, failure));
        }
        let (reference, reference_routes) = *first.get_or_insert((server, routes));
        let brokers = |routes: &ClusterInfo| -> BTreeSet<String> {
            let all = routes.broker_addr_table.values();
            all.flat_map(|data| data.broker_addrs.values().cloned()).collect()
        };
        let (here, there, other) = (brokers(routes), brokers(reference_routes), &reference.address);
        let fix = "list all name servers in every broker's namesrvAddr; name servers do not replicate registrations";
        if here != there {
            let only = format!("{:?}", Vec::from_iter(here.symmetric_difference(&there)));
            let fix = match splits_a_group(routes, reference_routes) {
                true => {
                    "if the two belong to different sites, keep the sites apart and run doctor for each \
                     (docs/operating/second-site.md); only within one site, list both in every broker's namesrvAddr"
                }
                false => fix,
            };
            let cause = format!("its brokers differ from those of {other}: {only} registered with only one of them");
            findings.push(
                error("name_server_brokers_differ", about, cause, fix)
                    .with("other", other)
                    .with("brokers", only),
            );
        } else if let (Some(Ok(here)), Some(Ok(there))) = (&server.topics, &reference.topics)
            && here != there
        {
            let only = format!("{:?}", Vec::from_iter(here.symmetric_difference(there).take(5)));
            let cause = format!("its topics differ from those of {other}, for example {only}");
            findings.push(
                warning("name_server_topics_differ", about, cause, fix)
                    .with("other", other)
                    .with("topics", only),
            );
        }
    }
    findings
}

/// Whether both name servers know a replica group, but have none of its brokers in common.
fn splits_a_group(one: &ClusterInfo, other: &ClusterInfo) -> bool {
    one.broker_addr_table.iter().any(|(name, here)| {
        let is_here = |address: &String| here.broker_addrs.values().any(|known| known == address);
        let there = other.broker_addr_table.get(name);
        there.is_some_and(|there| !there.broker_addrs.values().any(is_here))
    })
}

fn unchecked(about: &str, failure: &crate::error::Error) -> Finding {
    let reason = failure.summary();
    let cause = format!("it responds, but its topics and groups were not fully checked: {reason}");
    let fix = "run doctor again, with a longer --timeout";
    unless_denied(warning("tables_unchecked", about, cause, fix), failure)
}

pub(super) fn is_denied(failure: &crate::error::Error) -> bool {
    failure.code() == Some(ResponseCode::NO_PERMISSION)
}

/// Returns `finding` about a failed request, unless the request was denied, which says nothing about the server.
pub(super) fn unless_denied(finding: Finding, failure: &crate::error::Error) -> Finding {
    let reason = failure.summary();
    if !is_denied(failure) {
        return finding.with("error", reason);
    }
    let cause = format!("it was not checked: {reason}");
    let fix = "authenticate as a user with the permission that the error names";
    warning("permission_denied", finding.about, cause, fix).with("error", reason)
}

/// Lists the first few names, and counts the others.
pub(super) fn first_names<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    const LISTED_MAX: usize = 10;
    let omitted = names.len().saturating_sub(LISTED_MAX);
    let listed = names
        .take(LISTED_MAX)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");
    match omitted {
        0 => listed,
        _ => format!("{listed} and {omitted} more"),
    }
}

pub(super) fn name_of(broker: &Broker) -> String {
    let role = if broker.id == 0 {
        "master".to_owned()
    } else {
        format!("slave {}", broker.id)
    };
    format!("{} {role} {}", broker.name, broker.address)
}

fn small_slave(snapshot: &Snapshot, slave: &Broker) -> Option<Finding> {
    let master = snapshot
        .brokers
        .iter()
        .find(|other| other.name == slave.name && other.id == 0)?;
    let (own, of_master) = (slave.response.as_ref().ok()?, master.response.as_ref().ok()?);
    memory::small_slave(&name_of(slave), &own.statistics, &of_master.statistics)
}

fn check_broker(broker: &Broker, limits: &ServerLimits) -> Vec<Finding> {
    let about = name_of(broker);
    let response = match &broker.response {
        Ok(response) => response,
        Err(failure) => {
            let fix = "check that it is running and that its registered address (brokerIP1 and listenPort, or advertisedListeners) is reachable";
            let finding = error("broker_unreachable", about, failure.summary(), fix);
            return vec![unless_denied(finding, failure)];
        }
    };
    let mut findings = capacity::findings(&about, &response.statistics);
    findings.extend(memory::findings(&about, &response.statistics));
    findings.extend(super::protections::findings(&about, &response.statistics));
    findings.extend(tiered::findings(&about, &response.statistics));
    if broker.id == 0 {
        findings.extend(tiered::inherited_retention(
            (&about, &broker.address),
            &response.statistics,
        ));
    }
    findings.extend(response.incomplete.iter().map(|failure| unchecked(&about, failure)));
    let text = |name: &str| response.statistics.get(name).map_or("", String::as_str);
    for (name, reason) in response.statistics.iter().filter(|(name, _)| name.ends_with("Fenced")) {
        let fix = "a disk write or sync failed: check the broker's log, repair the disk and restart the broker";
        findings.push(
            error(
                "shard_fenced",
                &about,
                format!("{name}: {reason}; it rejects writes"),
                fix,
            )
            .with("shard", name)
            .with("error", reason),
        );
    }
    for (name, reason) in response
        .statistics
        .iter()
        .filter(|(name, _)| name.ends_with("Unavailable"))
    {
        let fix = "check the broker's disk space, open file limit and memory; it retries and needs no restart";
        findings.push(
            error("shard_unavailable", &about, format!("{name}: {reason}"), fix)
                .with("shard", name)
                .with("error", reason),
        );
    }
    if text("truncationRefused") == "true" {
        let what = "it has acknowledged messages that its master lacks, and has stopped replicating";
        let fix = "choose which log to keep: its log line `refusing to truncate the log` has the commands";
        findings.push(error("truncation_refused", &about, what, fix));
    }
    if !["", &broker.name].contains(&text("masterBrokerName")) {
        let what = format!(
            "it replicates {}, and serves that group's messages as its own",
            text("masterBrokerName")
        );
        let fix = "correct its brokerName; or correct its haMasterAddress, and start it with an empty store";
        findings.push(error("slave_of_other_group", &about, what, fix).with("group", text("masterBrokerName")));
    }
    if let Some((what, fix)) = text("tailRecovery").split_once("; fix: ") {
        findings.push(error("master_awaits_slaves", &about, what, fix));
    }
    if text("fenced") == "true" {
        let fix = "stop it if it runs on a copy of another broker's store; its log names that broker";
        findings.push(error(
            "broker_fenced",
            &about,
            "another live broker has its identity",
            fix,
        ));
    }
    if text("brokerActive") == "false" {
        findings.push(error(
            "broker_inactive",
            &about,
            "it reports that it is inactive",
            "check its log for the cause",
        ));
    }
    findings.extend(disk(&about, response, limits));
    findings.extend(unread_hold(&about, &response.statistics));
    findings.extend(possible_loss(&about, &response.statistics));
    if let Some(directories) = response.statistics.get("staleLogs") {
        let cause = format!("it has moved a log aside to {directories}, which may have messages that its master lacks");
        let fix = "recover them with mqstore extract and mqstore resend, and then delete that log";
        findings.push(warning("stale_log_kept", &about, cause, fix).with("directories", directories));
    }
    if let Ok(lost @ 1..) = text("lostMessages").parse::<u64>() {
        let (place, fix) = match text("tieredStoreBytes").is_empty() {
            true => (
                "on disk",
                "run `mqstore verify STORE` to locate the corruption; a slave may have intact copies",
            ),
            false => (
                "on disk or in tiered storage",
                "run `mqstore tiered verify` and `mqstore verify STORE` to locate the corruption",
            ),
        };
        let cause = format!(
            "failed to read {} because of corruption {place}",
            counted(lost, "message")
        );
        findings.push(error("messages_lost", &about, cause, fix).with("count", lost));
    }
    let permission = response
        .config
        .get("brokerPermission")
        .and_then(|text| text.parse::<i32>().ok());
    if text("drained") == "true" {
        let fix = "no action is needed; `mqadmin broker drain --help` explains how to retire it or lift the drain";
        findings.push(info(
            "broker_drained",
            &about,
            "it is drained and accepts no new messages",
            fix,
        ));
    } else if let Some(permission) = permission
        && permission & (perm::READ | perm::WRITE) != perm::READ | perm::WRITE
    {
        let what = if permission & perm::WRITE == 0 {
            "written"
        } else {
            "read"
        };
        let command = format!(
            "mqadmin updateBrokerConfig -b {} -k brokerPermission -v 6",
            broker.address
        );
        let cause = format!("brokerPermission={permission}: it cannot be {what}");
        let finding = warning(
            "broker_permission_limited",
            &about,
            cause,
            format!("unless this is intended, run `{command}`"),
        );
        findings.push(finding.with("permission", permission).with("command", command));
    }
    if let Some(keys) = response.statistics.get("configOverrides") {
        let cause = format!("live changes override its read-only configuration file: {keys}");
        let fix = "write the values that getBrokerConfig shows into the configuration file";
        findings.push(warning("broker_config_overridden", &about, cause, fix).with("keys", keys));
    }
    if let Some(apart) = clock_difference(&response.statistics, broker.request_ms)
        && apart.abs() > limits.clock.max(1_000)
    {
        let fix = "run NTP or chrony on both machines; message timestamps, delays and retention use the broker's clock";
        let direction = if apart > 0 { "ahead of" } else { "behind" };
        findings.push(
            warning(
                "broker_clock_skew",
                &about,
                format!("its clock is {} ms {direction} this machine's", apart.abs()),
                fix,
            )
            .with("difference", apart),
        );
    }
    findings
}

/// Nothing can repair a loss, so the warning becomes a notice, which the broker ends after a day.
fn possible_loss(about: &str, statistics: &BTreeMap<String, String>) -> Option<Finding> {
    const WARNING_S: i64 = 3600;
    let number = |name: &str| statistics.get(name)?.parse::<i64>().ok();
    let time = jiff::Timestamp::from_second(number("possibleLossTimestamp")? / 1_000).ok()?;
    let cause = format!(
        "it may have lost the newest messages from before it became master at {time}: {}",
        statistics.get("possibleLoss")?
    );
    let fix = "compare with the producers' records, and send missing messages again; this is a warning for an hour, \
               and then a notice for the rest of a day";
    let mut finding = warning("messages_possibly_lost", about, cause, fix);
    if number("possibleLossSecondsAgo")? >= WARNING_S {
        finding.severity = Severity::Info;
    }
    Some(
        finding
            .with("time", time)
            .with("event", statistics.get("possibleLossCause")?),
    )
}

/// Names the group whose unread messages will make a full disk reject sends. An alert shows only the subject.
fn unread_hold(about: &str, statistics: &BTreeMap<String, String>) -> Option<Finding> {
    let (group, percent) = (statistics.get("unreadHoldGroup")?, statistics.get("unreadHoldPercent")?);
    let (backlog, fix) = statistics.get("unreadHold")?.split_once("; fix: ")?;
    let cause =
        format!("{backlog}, which keeps {percent}% of the space for messages; at 100%, the broker rejects all sends");
    let subject = format!("consumer group {group} on {about}");
    Some(warning("consumer_group_fills_disk", subject, cause, fix).with("percent", percent))
}

/// Checks the commitlog disk. A broker may reject writes regardless of disk usage, for example when the disk has no
/// free inodes.
fn disk(about: &str, broker: &BrokerState, limits: &ServerLimits) -> Option<Finding> {
    let number = |text: Option<&String>| text?.parse::<f64>().ok();
    let percent = number(broker.statistics.get("commitLogDiskRatio")).map(|ratio| ratio * 100.0);
    // Apache's broker does not report the state, so compare with its threshold too.
    let threshold = number(broker.config.get("diskSpaceWarningLevelRatio"));
    let is_full = broker
        .statistics
        .keys()
        .any(|name| name.starts_with("shard") && name.ends_with("DiskFull"))
        || percent
            .zip(threshold)
            .is_some_and(|(used, threshold)| used >= threshold);
    if is_full {
        let used = percent.map_or(String::new(), |percent| format!(" ({percent:.0}% used)"));
        let fix = if tiered::holds_the_log(&broker.statistics) {
            "resolve tiered_upload_failing, which prevents deletion, or enlarge the disk; writes resume without a restart"
        } else if broker.statistics.contains_key("unreadHold") {
            "resolve consumer_group_fills_disk, which prevents deletion, or enlarge the disk; writes resume without a restart"
        } else {
            "free space or inodes, or enlarge the disk; writes resume without a restart"
        };
        return Some(error(
            "disk_full",
            about,
            format!("disk full{used}: it rejects writes"),
            fix,
        ));
    }
    let percent = percent.filter(|percent| *percent >= f64::from(limits.disk))?;
    let fix = "enlarge the disk or free space; a lower fileReservedTime also deletes old messages that are unconsumed";
    let cause = format!("its commitlog disk is {percent:.0}% full");
    let finding = warning("disk_usage_high", about, cause, fix).error_if(percent >= 90.0);
    Some(finding.with("percent", format!("{percent:.0}")))
}

/// Returns how many milliseconds a broker's clock is ahead. Derived from its uptime, so accurate to one second.
fn clock_difference(statistics: &BTreeMap<String, String>, request_ms: i64) -> Option<i64> {
    let boot: i64 = statistics.get("bootTimestamp")?.parse().ok()?;
    let numbers: Vec<i64> = statistics
        .get("runtime")?
        .split(|letter: char| !letter.is_ascii_digit())
        .filter_map(|text| text.parse().ok())
        .collect();
    let [days, hours, minutes, seconds] = numbers[..] else {
        return None;
    };
    let age_ms = (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1_000;
    // Add half a second, because the uptime is rounded down to whole seconds.
    Some(boot + age_ms + 500 - request_ms)
}

/// Checks the master and slaves of each replica group.
fn broker_groups(snapshot: &Snapshot, limits: &ServerLimits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, members) in members::registered(snapshot) {
        let Some(master) = members.iter().find(|broker| broker.id == 0) else {
            let fix = "start its master, unless a second site takes over; with controllers, the log line \
                       `cannot elect a master` of its brokers has the cause and the commands";
            findings.push(error(
                "master_missing",
                format!("replica group {name}"),
                "it has no master",
                fix,
            ));
            continue;
        };
        let Ok(of_master) = &master.response else { continue };
        let number = |text: Option<&String>| text?.parse::<usize>().ok();
        if let Some(size) = number(of_master.statistics.get("syncStateSetSize"))
            && let Some(minimum) = number(of_master.config.get("minInSyncReplicas"))
            && size < minimum
        {
            let cause =
                format!("it rejects sends: its SyncStateSet has size {size}, below minInSyncReplicas={minimum}");
            let fix = "start the slaves that are down, or wait until they have caught up; getSyncStateSet lists them";
            findings.push(
                error("sync_state_set_below_minimum", name_of(master), cause, fix)
                    .with("size", size)
                    .with("minimum", minimum),
            );
        }
        for slave in members.iter().filter(|broker| broker.id != 0) {
            let Ok(of_slave) = &slave.response else { continue };
            for key in ["minInSyncReplicas", "inSyncReplicas"] {
                let elects = of_master.statistics.contains_key("electedAs");
                if let (Some(now), Some(after)) = (of_master.config.get(key), of_slave.config.get(key))
                    && elects
                    && now != after
                {
                    let cause = format!(
                        "it has {key}={after} and its master has {now}, so a failover would change the number of copies"
                    );
                    let fix = format!(
                        "mqadmin updateBrokerConfig -b {} -k {key} -v {now_word}",
                        slave.address,
                        now_word = shell_word(now)
                    );
                    let finding = error("replica_settings_differ", name_of(slave), cause, &fix).with("command", fix);
                    findings.push(finding.with("key", key).with("value", after).with("master", now));
                }
            }
            findings.extend(tiered::unprepared_slave(
                name_of(slave),
                &of_master.statistics,
                &of_slave.statistics,
            ));
            let names = (&*name_of(slave), &*slave.address);
            findings.extend(tiered::differing_settings(names, &of_master.config, &of_slave.config));
            let behind = bytes_behind(&of_master.statistics, &of_slave.statistics);
            if behind > limits.slave_lag {
                let fix = "check the slave's log for a replication error; otherwise its disk or network is too slow";
                findings.push(
                    error(
                        "slave_lag",
                        name_of(slave),
                        format!("it is {behind} bytes behind its master"),
                        fix,
                    )
                    .with("bytes", behind),
                );
            }
        }
    }
    findings
}

/// Returns a slave's lag in bytes, summed per shard if the brokers report shards.
fn bytes_behind(master: &BTreeMap<String, String>, slave: &BTreeMap<String, String>) -> i64 {
    let ends = |statistics: &BTreeMap<String, String>| -> BTreeMap<String, i64> {
        let shards = statistics
            .iter()
            .filter(|(name, _)| name.starts_with("shard") && name.ends_with("CommitLogMaxOffset"));
        let shards: BTreeMap<_, _> = shards
            .filter_map(|(name, text)| Some((name.clone(), text.parse().ok()?)))
            .collect();
        if !shards.is_empty() {
            return shards;
        }
        let whole = statistics.get("commitLogMaxOffset").and_then(|text| text.parse().ok());
        whole.map(|end| (String::new(), end)).into_iter().collect()
    };
    let of_slave = ends(slave);
    let missing = ends(master)
        .into_iter()
        .map(|(shard, end)| end - of_slave.get(&shard).copied().unwrap_or(0));
    missing.map(|bytes| bytes.max(0)).fold(0, i64::saturating_add)
}

/// Finds topics that are missing on some masters of their cluster.
fn topics(snapshot: &Snapshot) -> Vec<Finding> {
    let is_own =
        |topic: &str| topic.starts_with(RETRY_PREFIX) || topic.starts_with(DLQ_PREFIX) || is_system_topic(topic);
    let mut findings = Vec::new();
    for (cluster, masters) in snapshot.complete_masters() {
        let mut by_topic: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (master, state) in &masters {
            for (topic, config) in &state.topics {
                if config.write_queue_nums > 0 {
                    by_topic.entry(topic).or_default().insert(&master.name);
                }
            }
        }
        let names: BTreeSet<&str> = masters.iter().map(|(master, _state)| master.name.as_str()).collect();
        // Each broker has a topic named after itself.
        let is_user = |topic: &str| !is_own(topic) && !names.contains(topic) && !topic.starts_with(cluster);
        for (topic, have_it) in by_topic.iter().filter(|(topic, _)| is_user(topic)) {
            if have_it.len() < names.len() {
                let without: Vec<_> = names.difference(have_it).copied().collect();
                let config = masters.iter().find_map(|(_master, state)| state.topics.get(*topic));
                findings.extend(config.map(|config| missing_topic(topic, config, &without.join(", "))));
            }
        }
    }
    findings
}

/// The command has the queue counts, because a master may have the topic without write queues.
fn missing_topic(topic: &str, config: &TopicConfig, masters: &str) -> Finding {
    let (read, write) = (config.read_queue_nums, config.write_queue_nums);
    let command = format!(
        "mqadmin updateTopic -b ADDRESS -t {topic_word} -r {read} -w {write} -p {}",
        config.perm,
        topic_word = shell_word(topic)
    );
    let cause = format!("it has no queues on {masters}, so its load is not shared");
    let fix = format!(
        "unless this is intended, run `{command}` for each of these masters, or `mqadmin apply` or \
         `mqadmin broker copy-metadata` for a new replica group, which also needs the users and consumer groups; \
         new queues move the keys of ordered messages"
    );
    let finding = warning("topic_missing_on_masters", format!("topic {topic}"), cause, fix);
    finding.with("masters", masters).with("command", command)
}

/// Finds topics with more write queues than read queues. No group's lag includes the messages in the excess queues.
fn unreadable_queues(snapshot: &Snapshot) -> Vec<Finding> {
    let mut by_topic: BTreeMap<(&str, i32, i32), Vec<&String>> = BTreeMap::new();
    for (master, state) in snapshot.complete_masters().into_values().flatten() {
        for (topic, config) in &state.topics {
            let (read, write) = (config.read_queue_nums, config.write_queue_nums);
            if write > read && config.perm & perm::WRITE != 0 {
                by_topic.entry((topic, read, write)).or_default().push(&master.name);
            }
        }
    }
    let findings = by_topic.into_iter().map(|((topic, read, write), masters)| {
        let masters = first_names(masters.into_iter());
        let cause = format!(
            "it has writeQueueNums={write} and readQueueNums={read} on {masters}, \
             so producers fill queues that no consumer can read"
        );
        let fix = format!(
            "run `mqadmin updateTopic` with `-r {write} -w {write}`; \
             to remove queues, lower -w first, and -r once they are consumed"
        );
        let finding = warning("topic_queues_unreadable", format!("topic {topic}"), cause, fix);
        finding.with("masters", masters).with("read", read).with("write", write)
    });
    findings.collect()
}

/// Reports a group that has lag on a master where its consumption is disabled.
fn disabled_group(snapshot: &Snapshot, name: &str) -> Option<Finding> {
    let (mut masters, mut lag) = (Vec::new(), 0_i64);
    for broker in &snapshot.brokers {
        if let Ok(state) = &broker.response
            && state.disabled_groups.contains(name)
        {
            masters.push(broker.name.clone());
            lag = lag.saturating_add(state.groups.get(name).map_or(0, |group| group.lag));
        }
    }
    (lag > 0).then(|| {
        let (masters, behind) = (first_names(masters.iter()), counted(lag, "message"));
        let cause = format!("it has consumeEnable=false on {masters}, and is {behind} behind there");
        let fix = format!(
            "enable it with `mqadmin updateSubGroup -c CLUSTER -g {name_word} -s true`; \
             a broker with disableConsumeIfConsumerReadSlowly=true disables slow groups",
            name_word = shell_word(name)
        );
        warning("consumer_group_disabled", format!("consumer group {name}"), cause, fix)
            .with("masters", masters)
            .with("lag", lag)
    })
}

fn consumer_groups(snapshot: &Snapshot, limits: &Limits) -> Vec<Finding> {
    let mut groups: BTreeMap<&str, Vec<(&BrokerState, &Group)>> = BTreeMap::new();
    let mut limited = BTreeSet::new();
    for state in snapshot.brokers.iter().flat_map(|broker| &broker.response) {
        // The broker's own groups have no consumers.
        let of_clients = state
            .groups
            .iter()
            .filter(|(name, _part)| !name.starts_with(protocol::model::names::SYSTEM_GROUP_PREFIX));
        for (name, part) in of_clients {
            groups.entry(name).or_default().push((state, part));
            let unexplained = part.report.iter().filter(|report| report.is_limited && part.lag > 0);
            limited.extend(unexplained.map(|report| report.broker_name.as_str()));
        }
    }
    // Only the first findings may be listed.
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_name, parts)| std::cmp::Reverse(total_lag(parts)));
    let findings = groups
        .iter()
        .flat_map(|(name, parts)| consumer_group(snapshot, name, parts, limits));
    findings
        .chain(limited_notice("consumer groups", &Vec::from_iter(limited)))
        .collect()
}

fn total_lag(parts: &[(&BrokerState, &Group)]) -> i64 {
    parts.iter().map(|(_state, part)| part.lag).fold(0, i64::saturating_add)
}

fn consumer_group(snapshot: &Snapshot, name: &str, parts: &[(&BrokerState, &Group)], limits: &Limits) -> Vec<Finding> {
    let clients_unknown = parts.iter().any(|(state, part)| {
        let age_s = state
            .statistics
            .get("electedSecondsAgo")
            .and_then(|text| text.parse::<u64>().ok());
        part.report.is_none() || age_s.is_some_and(|age_s| age_s < CLIENTS_RETURN.as_secs())
    });
    let disabled = disabled_group(snapshot, name);
    let reports: Vec<_> = parts.iter().filter_map(|(_state, part)| part.report.as_ref()).collect();
    let mut causes = diagnose(&reports, STUCK_AFTER_S * 1000).findings(name);
    causes.retain(|(cause, _finding)| match cause {
        Cause::Disabled => disabled.is_none(),
        Cause::NoConsumer => disabled.is_none() && !clients_unknown,
        // Retries are part of normal operation.
        Cause::AwaitingRetry => false,
        _ => true,
    });
    let has_members = reports.iter().any(|report| !report.backlog.members.is_empty());
    let is_paused = reports.iter().any(|report| report.is_paused());
    let is_unread = disabled.is_some()
        || is_paused
        || !has_members && causes.iter().any(|(cause, _finding)| *cause == Cause::NoConsumer);
    let mut findings: Vec<_> = causes
        .into_iter()
        .map(|(_cause, finding)| finding)
        .chain(disabled)
        .chain(failures(name, &reports))
        .collect();
    let lag = total_lag(parts);
    if lag > limits.lag && !is_unread {
        let topics: BTreeSet<_> = parts.iter().flat_map(|(_state, part)| &part.topics).collect();
        let topics = first_names(topics.into_iter());
        let cause = format!("it is {} behind ({topics})", counted(lag, "message"));
        let fix = format!(
            "find the lagging queues, their clients and the cause with `mqadmin group diagnose -g {}`",
            shell_word(name)
        );
        let finding = warning("consumer_group_lag", format!("consumer group {name}"), cause, fix);
        findings.push(finding.with("lag", lag).with("topics", topics));
    }
    findings
}

#[cfg(test)]
#[path = "checks_tests.rs"]
mod tests;
