//! The plan of a live migration, from read-only requests to the running Apache master.

use crate::migrate::inventory::{MessageCounts, Tables};
use crate::migrate::run_requests;
use crate::verify::RunError;
use client::{Admin, Client, NoFields};
use migration::{HaMode, Plan, REVIVE_TOPIC_PREFIX, Unrecognized};
use mqadmin::output::counted;
use protocol::model::names;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// A runtime info key that only RingMQ brokers report.
pub(crate) const RINGMQ_VERSION: &str = "ringmqVersion";

/// Long enough for a large table, or for a pause of the JVM.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A failure to inspect a running broker.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}{}", .0, fix_for(.0))]
    Request(#[from] client::Error),
    #[error(transparent)]
    Tables(#[from] crate::migrate::saved_tables::Error),
    #[error(
        "{address} is a RingMQ broker; fix: pass the Apache master's address, or a store directory to plan an export"
    )]
    NotApache { address: String },
    #[error("{address} is not a RingMQ broker; fix: pass the master's address first and the copy's second")]
    NotRingMq { address: String },
    #[error("{address} is a RingMQ broker; fix: pass the Apache master's address first and the copy's second")]
    CopyFirst { address: String },
    #[error(
        "failed to pull from {address}: {source}; fix: check that the broker is running, and run the command again"
    )]
    NoResponse {
        address: String,
        source: Box<remoting::RequestError>,
    },
    #[error("{}", migration::DLEDGER_STEPS)]
    DLedger,
    #[error("a request was cancelled; fix: run the command again")]
    Cancelled,
    #[error("{address} returned an invalid record: {cause}")]
    Record { address: String, cause: String },
}

fn fix_for(error: &client::Error) -> &'static str {
    match error {
        client::Error::NoAnswer { .. } => "; fix: check that a broker is running there, and run the command again",
        _ if error.code() == Some(ResponseCode::NO_PERMISSION) => {
            "; fix: set RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY to those of an admin user"
        }
        _ => "",
    }
}

/// Runs requests with the credentials and TLS settings of mqadmin.
pub(crate) fn with_client<T>(
    address: &str,
    work: impl AsyncFnOnce(&Client) -> Result<T, Error>,
) -> Result<T, RunError> {
    run_requests(async {
        // No request goes to a name server, but a client needs an address for one.
        let client = mqadmin::signed_client(address).await.map_err(RunError::Cluster)?;
        client.set_request_limit(REQUEST_TIMEOUT);
        work(&client)
            .await
            .map_err(|error| RunError::Cluster(error.to_string()))
    })
}

/// Fetches the runtime info of a broker that must be an Apache broker.
pub(crate) async fn apache_info(admin: &Admin, address: &str) -> Result<BTreeMap<String, String>, Error> {
    let info = admin.runtime_info(address).await?;
    if info.contains_key(RINGMQ_VERSION) {
        return Err(Error::NotApache {
            address: address.to_owned(),
        });
    }
    Ok(info)
}

/// Fetches the tables of a broker of either kind.
pub(crate) async fn tables(client: &Client, address: &str) -> Result<Tables, Error> {
    let admin = Admin::new(client);
    let (offsets, delays) = (RequestCode::GET_ALL_CONSUMER_OFFSET, RequestCode::GET_ALL_DELAY_OFFSET);
    Ok(Tables {
        topics: Some(admin.all_topic_config(address).await?),
        groups: Some(admin.all_group_config(address).await?),
        offsets: Some(crate::migrate::saved_tables::whole_table(client, address, offsets).await?),
        delays: Some(client.invoke_for_body(address, delays, &NoFields).await?),
    })
}

/// Fetches the offsets of every queue that has had a message, by topic and queue ID. Apache lists an LMQ only in the
/// offsets of its consumers.
pub(crate) async fn queues(
    admin: &Admin,
    address: &str,
    tables: &Tables,
) -> Result<BTreeMap<(String, u32), Range<i64>>, Error> {
    let mut topics: BTreeSet<String> = tables.topic_names().unwrap_or_default();
    for (key, _queue_id) in tables.offsets.iter().flat_map(|offsets| offsets.all().into_keys()) {
        let topic = key
            .split('@')
            .next()
            .filter(|topic| topic.starts_with(names::LMQ_PREFIX));
        topics.extend(topic.map(str::to_owned));
    }
    let mut queues = BTreeMap::new();
    for topic in topics {
        let stats = match admin.topic_stats(address, &topic).await {
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => continue,
            stats => stats?,
        };
        for (queue, offsets) in stats.offset_table {
            if let Some(id) = u32::try_from(queue.queue_id).ok().filter(|_id| offsets.max_offset > 0) {
                queues.insert((topic.clone(), id), offsets.min_offset..offsets.max_offset);
            }
        }
    }
    Ok(queues)
}

pub(super) async fn plan(client: &Client, address: &str) -> Result<Plan, Error> {
    let admin = Admin::new(client);
    let info = apache_info(&admin, address).await?;
    let config = admin.broker_config(address).await?;
    let settings: Vec<String> = config.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if HaMode::of_config(&settings.join("\n")) == HaMode::DLedger {
        return Err(Error::DLedger);
    }
    let tables = tables(client, address).await?;
    let (mut plan, mut unrecognized, mut counts) = (Plan::default(), Unrecognized::default(), MessageCounts::default());
    tables.report(&mut plan, &mut unrecognized);
    let queues = queues(&admin, address, &tables).await?;
    for ((topic, queue_id), offsets) in &queues {
        let messages = offsets.end.abs_diff(offsets.start);
        counts.add(&tables, (topic, *queue_id), messages, offsets.end);
        unrecognized.messages(topic, messages);
    }
    counts.report(&mut plan);
    crate::migrate::saved_tables::plan_live(client, address, &mut plan).await?;
    if config.get("enableLmq").is_some_and(|value| value == "true") {
        plan.migrates(
            "lmq-messages",
            None,
            "only LMQs with consumer offsets are counted above",
        );
    }
    if let Some(levels) = config
        .get("messageDelayLevel")
        .filter(|levels| *levels != protocol::message::delay_levels::DEFAULT)
    {
        plan.notes
            .push(format!("the new broker needs messageDelayLevel={levels}"));
    }
    pending(&admin, address, &queues, &mut plan).await?;
    migration::check_settings(
        config.iter().map(|(key, value)| (key.as_str(), value.as_str())),
        &mut plan,
    );
    if let Some(version) = info.get("brokerVersionDesc") {
        migration::check_version(version, &mut plan);
    }
    unrecognized.finish(&mut plan);
    Ok(plan)
}

/// Adds the pending work, which only the log can tell exactly.
async fn pending(
    admin: &Admin,
    address: &str,
    queues: &BTreeMap<(String, u32), Range<i64>>,
    plan: &mut Plan,
) -> Result<(), Error> {
    const SEE_STORE: &str = "mqstore plan DIR counts them in the broker's store";
    match admin.timer_metrics(address).await {
        Ok(metrics) => {
            let topics = metrics.timing_count.iter();
            let timers = topics.filter(|(topic, _timers)| !topic.starts_with(REVIVE_TOPIC_PREFIX));
            let count = timers.map(|(_topic, timers)| timers.count).sum();
            plan.migrates("pending-timers", Some(count), "according to the broker's timer metrics");
        }
        // Apache 4.9 has no timers, and later versions can run without the timer wheel.
        Err(error) if error.code().is_some() => plan.migrates("pending-timers", None, SEE_STORE),
        Err(error) => return Err(error.into()),
    }
    let halves = queues.get(&(names::TRANS_HALF_TOPIC.to_owned(), 0));
    let note = match halves.map(|offsets| offsets.end.abs_diff(offsets.start)) {
        Some(halves) => format!("among {}; {SEE_STORE}", counted(halves, "half message")),
        None => SEE_STORE.to_owned(),
    };
    plan.migrates("open-transactions", None, note);
    plan.migrates("in-flight-pops", None, SEE_STORE);
    Ok(())
}
