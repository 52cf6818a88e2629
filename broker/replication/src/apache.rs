//! Live migration: with brokerRole=SLAVE, this broker replicates a running Apache RocketMQ master in order to replace
//! it.
//!
//! The master's single commitlog arrives over Apache's HA protocol ([`ha`], [`commitlog`]). Records keep their topic,
//! queue, queue offset and all other bytes, and are stored in the home shard of their queue, at physical offsets of
//! this store. Topics, groups, consumer offsets and the progress of delay levels are polled, as Apache's own slaves do
//! ([`tables`]). The end offsets of queues whose messages have all expired are fetched once ([`empty_queues`]).
//! The old queues of a topic that the master has deleted or recreated are deleted here too ([`recreated`]).
//!
//! From a master in controller mode, only data that its whole SyncStateSet has is stored ([`confirmed`]). After a
//! failover, replication continues at the new master if its log includes that data ([`epochs`]).
//!
//! A slave of a RingMQ master stores that master's log, but this slave writes its own from the start. To take over,
//! stop the Apache master permanently and restart on the same store with brokerRole=ASYNC_MASTER and brokerId=0. The
//! file [`COPIES_APACHE`] marks a store that has not taken over yet. After the takeover, the store never replicates an
//! Apache master again.

mod accounts;
mod catch_up;
pub mod commitlog;
mod compacted;
mod confirmed;
mod deletions;
mod empty_queues;
mod epochs;
mod error;
mod former_master;
mod ha;
mod losses;
mod pages;
pub mod pending;
mod recreated;
pub mod tables;
pub mod takeover;

pub use error::Error;

use crate::master_lookup::Peer;
use crate::replica::Replica;
use bytes::Bytes;
use engine::StoreState;
use engine::store_files::COPIES_APACHE;
use migration::HaMode;
use protocol::body::lenient;
use protocol::body::stats::KvTable;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::file;
use serde::de::DeserializeOwned;
use shard::context::PerCore;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NOTE: &str =
    "This store replicates an Apache RocketMQ master. This file is deleted when the broker starts as a master.\n";
/// A runtime info key that only RingMQ brokers report.
pub const VERSION_KEY: &str = "ringmqVersion";
/// Timeout of a request to the master.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns how long ago the master had the metadata that this broker has now; `None` before it has all been fetched.
pub async fn metadata_age(replica: &Replica) -> Option<Duration> {
    let age = replica.call(0, |replica| {
        let polls = &replica.coordination().apache_polls;
        let started = polls.tables.get().zip(polls.queues.get());
        std::future::ready(started.map(|(tables, queues)| tables.elapsed().max(queues.elapsed())))
    });
    age.await.flatten()
}

/// Whether the broker at this address is an Apache broker.
///
/// # Errors
/// The request fails, or the response is invalid.
pub(crate) async fn is_apache(master: &Peer) -> Result<bool, Error> {
    let info = runtime_info(master).await?;
    Ok(!info.table.contains_key(VERSION_KEY))
}

/// Fetches the replication mode of an Apache master.
///
/// # Errors
/// The request fails, or the master uses DLedger.
pub(crate) async fn ha_mode(master: &Peer) -> Result<HaMode, Error> {
    let config = fetch(master, RequestCode::GET_BROKER_CONFIG).await?;
    match HaMode::of_config(&String::from_utf8_lossy(&config)) {
        HaMode::DLedger => Err(Error::DLedger),
        mode => Ok(mode),
    }
}

async fn runtime_info(master: &Peer) -> Result<KvTable, Error> {
    fetch_json(master, RequestCode::GET_BROKER_RUNTIME_INFO).await
}

/// Like [`fetch`], but parses the body as JSON.
async fn fetch_json<T: DeserializeOwned>(master: &Peer, code: RequestCode) -> Result<T, Error> {
    let body = fetch(master, code).await?;
    lenient::from_slice(&body).map_err(|source| Error::InvalidBody {
        master: master.address.clone(),
        code,
        source,
    })
}

/// Sends a request without header fields to the master, and returns the body of the response.
async fn fetch(master: &Peer, code: RequestCode) -> Result<Bytes, Error> {
    Ok(request(master, code, |_none| {}).await?.body().clone())
}

/// Sends a request without a body to the master, and returns its response if it reports success.
async fn request(master: &Peer, code: RequestCode, fill: impl FnOnce(&mut HeaderWriter<'_>)) -> Result<Frame, Error> {
    successful(
        &master.address,
        code,
        invoke(master, code, fill, REQUEST_TIMEOUT).await?,
    )
}

/// Like [`request`], but returns any response.
async fn invoke(
    master: &Peer,
    code: RequestCode,
    fill: impl FnOnce(&mut HeaderWriter<'_>),
    limit: Duration,
) -> Result<Frame, Error> {
    let response = master.invoke(code, fill, Bytes::new(), limit).await;
    response.map_err(|source| Error::NoResponse {
        master: master.address.clone(),
        code,
        source,
    })
}

fn successful(master: &str, code: RequestCode, response: Frame) -> Result<Frame, Error> {
    if response.response_code() == ResponseCode::SUCCESS {
        return Ok(response);
    }
    let remark = response.remark().unwrap_or_default().into_owned();
    Err(Error::Rejected {
        master: master.to_owned(),
        code,
        response_code: response.response_code(),
        remark,
    })
}

/// The path of a file in the store's `config/`.
fn config_path(replica: &Replica, name: &str) -> PathBuf {
    crate::table_files::folder(&replica.settings().config.store_path_root_dir).join(name)
}

/// Saves a fact about the master in `config/`, for the checks of the takeover.
async fn record(replica: &Replica, name: &str, content: Vec<u8>) -> Result<(), Error> {
    let directory = crate::table_files::folder(&replica.settings().config.store_path_root_dir);
    let path = directory.join(name);
    let written = async {
        file::create_directory(&directory).await?;
        file::replace(&path, content).await
    };
    written.await.map_err(|source| Error::File { path, source })
}

/// Marks the directory as a replica of an Apache master. Call this before the store is created.
///
/// # Errors
/// An I/O error.
pub async fn mark(root: &Path) -> io::Result<()> {
    file::create_directory(root).await?;
    file::replace(&root.join(COPIES_APACHE), NOTE.as_bytes().to_vec()).await
}

/// Whether the store replicates an Apache master and has not taken over yet.
///
/// # Errors
/// An I/O error.
pub async fn is_marked(root: &Path) -> io::Result<bool> {
    Ok(StoreState::read(root).await? == StoreState::CopyingApache)
}
