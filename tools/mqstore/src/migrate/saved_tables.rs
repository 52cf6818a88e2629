//! `mqstore save-tables`: saves the tables of a running Apache broker for `mqstore import --tables`.
//!
//! Apache keeps users and ACLs in RocksDB, and with some settings also topics, groups, offsets and consume queues. The
//! broker is the only reader of these databases that a migration needs. The tables get the names and formats of
//! Apache's JSON files. The [`Manifest`] is written last, so a directory without it is incomplete.

use crate::migrate::run_requests;
use crate::verify::RunError;
use auth::Account;
use bytes::Bytes;
use clap::Args;
use client::{Admin, Client};
use metadata::file_names::{CONSUMER_OFFSETS, GROUPS, REQUEST_MODES, TOPICS};
use migration::{ACCOUNTS_FILE, Access, Plan, TableSettings, listed};
use mqadmin::output::counted;
use protocol::body::assignment::MessageRequestModes;
use protocol::body::topic::TopicConfigAndMappingSerializeWrapper;
use protocol::body::{lenient, to_java_json};
use protocol::model::names::LMQ_PREFIX;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{NoRequests, RpcClient};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

pub(crate) const MANIFEST: &str = "savedTables.json";
/// A large table takes the broker a while to serialize.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A failure to save the tables.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "{0}; fix: pass the address of the running Apache broker, and sign as a super user if it has authentication"
    )]
    Request(#[from] client::Error),
    #[error("the broker returned an invalid {what}: {cause}")]
    Invalid { what: &'static str, cause: String },
    #[error("failed to write {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} has other files than saved tables; fix: pass a new or empty directory", directory.display())]
    NotEmpty { directory: PathBuf },
    #[error(transparent)]
    Files(#[from] crate::files::Error),
}

/// Describes the broker at the time of saving.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) saved_ms: i64,
    /// The end of the commitlog before the tables were requested.
    pub(crate) log_end: i64,
    pub(crate) settings: TableSettings,
    /// Each user that is missing from the accounts, with the reason.
    pub(crate) omitted_users: Vec<String>,
}

/// The end offset of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueEnd {
    pub topic: String,
    pub queue_id: u32,
    /// The next queue offset.
    pub queue_offset: i64,
}

/// Arguments of `mqstore save-tables`.
#[derive(Debug, Args)]
pub struct SaveTablesArgs {
    /// Address of the running Apache broker
    #[arg(value_name = "HOST:PORT")]
    broker: String,
    /// Directory for the tables; it will contain passwords
    #[arg(value_name = "DIR")]
    to: PathBuf,
}

/// Runs `mqstore save-tables`.
///
/// # Errors
/// A request or a write fails.
pub fn save_tables(arguments: &SaveTablesArgs, out: &mut dyn Write) -> Result<bool, RunError> {
    let saved = run_requests(async {
        let client = mqadmin::signed_client(&arguments.broker)
            .await
            .map_err(RunError::Cluster)?;
        let saved = Broker::new(&client, &arguments.broker).save(&arguments.to).await;
        saved.map_err(|error| RunError::Cluster(error.to_string()))
    })?;
    writeln!(out, "saved {saved}")?;
    writeln!(
        out,
        "next: stop the Apache broker now, and run mqstore import with --tables {}",
        arguments.to.display()
    )?;
    Ok(true)
}

/// Adds the users, request modes, static topics and compacted topics of a running broker to the plan of a live copy.
///
/// # Errors
/// A request fails.
pub async fn plan_live(client: &Client, address: &str, plan: &mut Plan) -> Result<(), Error> {
    let broker = Broker::new(client, address);
    let settings = broker.settings().await?;
    let (accounts, omitted_users) = broker.accounts(settings).await?;
    let access = Access {
        protection: settings.protection,
        omitted_users,
    };
    plan_accounts(&accounts, &access, plan);
    plan_request_modes(&parse("request mode table", &broker.request_modes().await?)?, plan);
    let topics: TopicConfigAndMappingSerializeWrapper =
        parse("topic table", &broker.table(RequestCode::GET_ALL_TOPIC_CONFIG).await?)?;
    plan.migrates(
        "static-topics",
        Some(topics.topic_queue_mapping_detail_map.len() as u64),
        "",
    );
    let compacted = topics
        .topic_config_table
        .values()
        .filter(|topic| migration::is_compacted(topic));
    let compacted: Vec<&String> = compacted.map(|topic| &topic.topic_name).collect();
    if compacted.is_empty() {
        plan.migrates("compacted-keys", Some(0), "");
    } else {
        plan.migrates("compacted-keys", None, format!("in {}", listed(compacted)));
    }
    Ok(())
}

/// Requests a table that the broker returns in one response, which may exceed the frame limit.
pub(crate) async fn whole_table<T: DeserializeOwned>(
    client: &Client,
    address: &str,
    request: RequestCode,
) -> Result<T, Error> {
    parse("table", &Broker::new(client, address).table(request).await?)
}

/// Adds users and ACLs to a plan.
pub(crate) fn plan_accounts(accounts: &[Account], access: &Access, plan: &mut Plan) {
    let note = match (access.protection.authentication, access.protection.authorization) {
        (false, false) => "",
        (true, false) => "the new broker must have authentication enabled",
        (_, true) => "the new broker must have authentication and authorization enabled, and any ACL 1.0 files",
    };
    plan.migrates("users", Some(accounts.len() as u64), note);
    let with_rules = accounts.iter().filter(|account| !account.policies.is_empty());
    plan.migrates("acls", Some(with_rules.count() as u64), "");
    access.check_users(plan);
}

/// Adds request modes to a plan.
pub(crate) fn plan_request_modes(modes: &MessageRequestModes, plan: &mut Plan) {
    let count: usize = modes.message_request_mode_map.values().map(BTreeMap::len).sum();
    plan.migrates("request-modes", Some(count as u64), "");
}

/// A broker before 5.3 reports the settings in its file, but has no users or ACLs.
fn if_supported<T>(list: Result<Vec<T>, client::Error>) -> Result<Vec<T>, client::Error> {
    match list {
        Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(Vec::new()),
        list => list,
    }
}

fn parse<T: DeserializeOwned>(what: &'static str, text: &[u8]) -> Result<T, Error> {
    lenient::from_slice(text).map_err(|error| Error::Invalid {
        what,
        cause: error.to_string(),
    })
}

/// The keys of the tables, without their values.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Names {
    pub(crate) topic_config_table: BTreeMap<String, IgnoredAny>,
    subscription_group_table: BTreeMap<String, IgnoredAny>,
    offset_table: BTreeMap<String, IgnoredAny>,
    pub(crate) topic_queue_mapping_info_map: BTreeMap<String, IgnoredAny>,
}

struct Broker<'a> {
    admin: Admin,
    address: &'a str,
    /// For whole tables, which can exceed the frame limit.
    large: RpcClient,
}

impl<'a> Broker<'a> {
    fn new(client: &Client, address: &'a str) -> Broker<'a> {
        client.set_request_limit(REQUEST_TIMEOUT);
        Broker {
            admin: Admin::new(client),
            address,
            large: RpcClient::new(client.rpc().connections().for_large_responses(), Rc::new(NoRequests)),
        }
    }

    /// Saves the tables, and returns a description of them.
    async fn save(&self, directory: &Path) -> Result<String, Error> {
        // The broker may run on this machine.
        let config = self.admin.broker_config(self.address).await?;
        let store = config.get("storePathRootDir").map(PathBuf::from);
        let store = store.filter(|store| store.is_absolute() && store.is_dir());
        crate::overlap::check_separate(&store, directory)?;
        let settings = self.settings().await?;
        let saved_ms = runtime::wall_clock_ms();
        let info = self.admin.runtime_info(self.address).await?;
        let log_end = info.get("commitLogMaxOffset").map_or("", String::as_str);
        let log_end = log_end.parse().map_err(|_invalid| Error::Invalid {
            what: "commitLogMaxOffset",
            cause: format!("{log_end:?}"),
        })?;
        let topics = self.table(RequestCode::GET_ALL_TOPIC_CONFIG).await?;
        let groups = self.table(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG).await?;
        let offsets = self.table(RequestCode::GET_ALL_CONSUMER_OFFSET).await?;
        let topic_names = parse::<Names>("topic table", &topics)?.topic_config_table;
        let group_names = parse::<Names>("group table", &groups)?.subscription_group_table;
        let offset_rows = parse::<Names>("offset table", &offsets)?.offset_table;
        let mut ends = Vec::new();
        if settings.rocksdb_queues {
            ends = self.queue_ends(topic_names.keys(), offset_rows.keys()).await?;
        }
        let (accounts, omitted_users) = self.accounts(settings).await?;
        let manifest = Manifest {
            saved_ms,
            log_end,
            settings,
            omitted_users,
        };
        let files = [
            (TOPICS, topics),
            (GROUPS, groups),
            (CONSUMER_OFFSETS, offsets),
            (REQUEST_MODES, self.request_modes().await?),
            (migration::QUEUE_ENDS_FILE, to_java_json(&ends)),
            (ACCOUNTS_FILE, to_java_json(&accounts)),
            (MANIFEST, to_java_json(&manifest)),
        ];
        write(directory, files).await?;
        Ok(format!(
            "{}, {}, the offsets of {} and {}",
            counted(topic_names.len(), "topic"),
            counted(group_names.len(), "group"),
            counted(offset_rows.len(), "subscription"),
            counted(accounts.len(), "user")
        ))
    }

    async fn settings(&self) -> Result<TableSettings, Error> {
        let config = self.admin.broker_config(self.address).await?;
        Ok(TableSettings::of(config.iter().map(|(key, value)| (&**key, &**value))))
    }

    /// Requests a whole table. Without paging fields, every version returns it in one response.
    async fn table(&self, request: RequestCode) -> Result<Vec<u8>, client::Error> {
        let address = self.address.to_owned();
        let response = self
            .large
            .invoke(self.address, request, |_none| {}, Bytes::new(), REQUEST_TIMEOUT);
        match response.await {
            Ok(response) if response.response_code() == ResponseCode::SUCCESS => Ok(response.into_body().into()),
            Ok(response) => Err(client::Error::Refused {
                request,
                address,
                code: response.response_code(),
                remark: response.remark().unwrap_or_default().into_owned(),
            }),
            Err(error) => Err(client::Error::NoAnswer {
                request,
                address,
                error,
            }),
        }
    }

    async fn request_modes(&self) -> Result<Vec<u8>, client::Error> {
        match self.table(RequestCode::GET_ALL_MESSAGE_REQUEST_MODE).await {
            // Versions before 5.0 have no request modes.
            Err(client::Error::Refused { code, .. }) if code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED => {
                Ok(b"{}".into())
            }
            table => table,
        }
    }

    async fn accounts(&self, settings: TableSettings) -> Result<(Vec<Account>, Vec<String>), Error> {
        let (mut users, mut acls) = (Vec::new(), Vec::new());
        if settings.has_users {
            users = if_supported(self.admin.users(self.address, None).await)?;
        }
        if settings.has_acls {
            acls = if_supported(self.admin.acls(self.address, None, None).await)?;
        }
        Ok(migration::convert_accounts(&users, &acls))
    }

    /// Requests the ends of the queues of all topics, and of the LMQs that have consumer offsets.
    async fn queue_ends(
        &self,
        topics: impl Iterator<Item = &String>,
        offset_rows: impl Iterator<Item = &String>,
    ) -> Result<Vec<QueueEnd>, Error> {
        let mut ends = Vec::new();
        let mut add = |topic: &str, queue_id: i32, queue_offset: i64| {
            if let (Ok(queue_id), 1..) = (u32::try_from(queue_id), queue_offset) {
                ends.push(QueueEnd {
                    topic: topic.to_owned(),
                    queue_id,
                    queue_offset,
                });
            }
        };
        for topic in topics {
            for (queue, offsets) in self.admin.topic_stats(self.address, topic).await?.offset_table {
                add(topic, queue.queue_id, offsets.max_offset);
            }
        }
        let consumed = offset_rows.filter_map(|row| Some(row.split_once('@')?.0));
        for lmq in consumed
            .filter(|topic| topic.starts_with(LMQ_PREFIX))
            .collect::<BTreeSet<_>>()
        {
            add(lmq, 0, self.admin.end_of_queue(self.address, lmq, 0).await?);
        }
        Ok(ends)
    }
}

/// Replaces the tables in a directory. It never holds a manifest together with the tables of another run.
async fn write<const N: usize>(directory: &Path, files: [(&str, Vec<u8>); N]) -> Result<(), Error> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| Error::Io { path, source }
    };
    runtime::file::create_directory(directory)
        .await
        .map_err(failed(directory))?;
    let existing = runtime::file::list(directory).await.map_err(failed(directory))?;
    // Apache's own config directory has files of the same names, and must not be overwritten.
    if existing.iter().any(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.ends_with(".bak") || !files.iter().any(|(own, _text)| name.starts_with(own))
    }) {
        let directory = directory.to_owned();
        return Err(Error::NotEmpty { directory });
    }
    let manifest = directory.join(MANIFEST);
    if existing.contains(&manifest) {
        runtime::file::remove(&manifest).await.map_err(failed(&manifest))?;
    }
    for (name, text) in files {
        let path = directory.join(name);
        runtime::file::replace_private(&path, text)
            .await
            .map_err(failed(&path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::frame::{FRAME_LENGTH_MAX, split_frame};
    use runtime::probe::{IoPath, Refusal};
    use std::io::Read as _;
    use std::net::TcpListener;

    #[test]
    fn a_table_may_exceed_the_frame_limit() {
        let size = FRAME_LENGTH_MAX as usize + 1;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let ((mut stream, _peer), mut received) = (listener.accept().unwrap(), bytes::BytesMut::new());
            let request = loop {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                received.extend_from_slice(&byte);
                if let Some(request) = split_frame(&mut received).unwrap() {
                    break request;
                }
            };
            let header = format!(r#"{{"code":0,"flag":1,"opaque":{}}}"#, request.opaque());
            let [all, own] = [4 + header.len() + size, header.len()].map(|n| u32::try_from(n).unwrap().to_be_bytes());
            let response = [&all[..], &own, header.as_bytes(), &vec![b' '; size]].concat();
            stream.write_all(&response).unwrap();
            stream
        });
        let table = runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), async {
            let broker = Broker::new(&Client::new(&address).unwrap(), &address);
            broker.table(RequestCode::GET_ALL_CONSUMER_OFFSET).await
        });
        assert_eq!(table.unwrap().unwrap().len(), size);
        server.join().unwrap();
    }
}
