//! Refuses to replicate an Apache master, or to take over from it, if that would lose state that `migrationAcceptLoss`
//! does not name.
//!
//! The master's configuration and topics are checked before each connection. The takeover only checks that the
//! last of these checks succeeded.

use crate::apache::pages::Pages;
use crate::apache::{Error, compacted, empty_queues, fetch, record, runtime_info};
use crate::master_lookup::Peer;
use crate::replica::Replica;
use migration::{DELAY_LEVELS_FILE, Loss, Plan, SourceDelays, Unrecognized};
use protocol::body::topic::TopicConfigAndMappingSerializeWrapper;
use protocol::request_code::RequestCode;
use runtime::file;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

const KEY: &str = "migrationAcceptLoss=";
/// The file that records why replication was refused. It prevents a takeover from starting a master on an incomplete
/// store.
const REFUSED: &str = "apache-copy-refused";

fn accepted(replica: &Replica) -> Result<Vec<Loss>, Error> {
    let settings = replica.settings();
    let names = settings.config.migration_accept_loss.as_deref().unwrap_or_default();
    Loss::parse_list(names).map_err(|problem| Error::InvalidAcceptLoss {
        value: names.to_owned(),
        problem,
    })
}

fn refusal_file(replica: &Replica) -> PathBuf {
    replica.settings().config.store_path_root_dir.join(REFUSED)
}

/// Records `reason`, which prevents a takeover until [`check_master`] succeeds again, and returns it.
pub(super) async fn refuse(replica: &Replica, reason: Error) -> Error {
    let path = refusal_file(replica);
    match file::replace(&path, reason.to_string().into_bytes()).await {
        Ok(()) => reason,
        Err(source) => Error::File { path, source },
    }
}

/// Checks a master before its log is replicated.
pub(super) async fn check_master(replica: &Replica, master: &Peer) -> Result<(), Error> {
    let mut plan = Plan::default();
    let config = fetch(master, RequestCode::GET_BROKER_CONFIG).await?;
    // Apache writes one unescaped `key=value` per line.
    let config = String::from_utf8_lossy(&config);
    migration::check_settings(config.lines().filter_map(|line| line.split_once('=')), &mut plan);
    if let Some(delays) = SourceDelays::of_config(&config) {
        delays.check(&replica.settings().delay_levels, &mut plan);
        record(replica, DELAY_LEVELS_FILE, delays.encode()).await?;
    }
    if let Some(version) = runtime_info(master).await?.table.get("brokerVersionDesc") {
        migration::check_version(version, &mut plan);
    }
    check_topics(master, &mut plan).await?;
    compacted::check(replica, master, &mut plan).await?;
    let checked = accepted(replica).and_then(|accepted| plan.check(&accepted, KEY).map_err(Error::WouldLoseState));
    let path = refusal_file(replica);
    let recorded = match &checked {
        Err(refusal) => file::replace(&path, refusal.to_string().into_bytes()).await,
        Ok(()) => file::remove(&path).await,
    };
    match recorded {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::File { path, source }),
        _ => checked,
    }
}

/// Adds the master's unknown system topics and topic attributes to the plan.
async fn check_topics(master: &Peer, plan: &mut Plan) -> Result<(), Error> {
    let (mut pages, mut unrecognized) = (Pages::new(master, None), Unrecognized::default());
    let mut unknown = BTreeSet::new();
    while let Some(page) = pages.next::<TopicConfigAndMappingSerializeWrapper>().await? {
        for (topic, config) in page.topic_config_table {
            unrecognized.attributes(config.attributes.keys());
            if migration::is_unknown_system_topic(&topic) {
                unknown.insert(topic);
            }
        }
    }
    for topic in unknown {
        let stats = empty_queues::stats_of(master, &topic).await?;
        for (_queue, offsets) in stats.into_iter().flat_map(|stats| stats.offset_table) {
            unrecognized.messages(&topic, offsets.max_offset.abs_diff(offsets.min_offset));
        }
    }
    unrecognized.finish(plan);
    Ok(())
}

/// Checks the store before this broker becomes master.
pub(super) async fn check_takeover(replica: &Replica) -> Result<(), Error> {
    let path = refusal_file(replica);
    match file::read(&path).await {
        Ok(reason) => {
            let reason = String::from_utf8_lossy(&reason).into_owned();
            Err(Error::Incomplete { path, reason })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(Error::File { path, source }),
    }
}
