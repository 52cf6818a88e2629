//! After an unclean shutdown, a master recovers the tail of its log from its slaves before it serves clients.
//!
//! With ASYNC_FLUSH, a power cut loses the data that was not synced. The slaves have it, and with SYNC_MASTER it was
//! acknowledged with SEND_OK. A slave serves its log on its HA port as a master does. If its log extends the master's,
//! it sends the remainder, and the master verifies each batch as a slave would. A shorter or diverged log is ignored.
//!
//! Each slave is tried once. The master waits for unreachable slaves only if acknowledged messages may be lost
//! (SYNC_MASTER, ASYNC_FLUSH and a power cut), or if the store was restored from a copy.

use crate::replica::promote_shard;
use crate::wire::{DataFrame, Handshake, HandshakeStatus, Purpose, SlaveReport};
use crate::{Error, connection, known_slaves};
use auth::Credentials;
use config::settings::Settings;
use config::{BrokerConfig, BrokerRole, FlushDiskType};
use engine::{Recovered, StoreIdentity};
use runtime::Instant;
use shard::core_shard::CoreShard;
use shard::slaves::Progress;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Timeout for connecting to a slave and completing the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the master waits for unreachable slaves, in total.
const SLAVES_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A shard whose log may have lost its tail.
#[derive(Debug)]
pub struct UncleanShard {
    shard: Rc<CoreShard>,
    lost_power: bool,
    restored: bool,
}

impl UncleanShard {
    /// Returns the shard if it was not shut down cleanly, or if its store was restored from a copy.
    #[must_use]
    pub fn detect(shard: &Rc<CoreShard>, recovered: &Recovered, restored: bool) -> Option<UncleanShard> {
        (!recovered.clean || restored).then(|| UncleanShard {
            restored,
            shard: Rc::clone(shard),
            lost_power: !recovered.clean && !recovered.same_boot,
        })
    }
}

/// Whether a message replicated by slaves may have been acknowledged without reaching this broker's disk.
fn acknowledges_before_sync(config: &BrokerConfig) -> bool {
    config.broker_role == BrokerRole::SyncMaster && config.flush_disk_type == FlushDiskType::AsyncFlush
}

/// Fetches the missing log tails of these shards from the slaves.
///
/// # Errors
/// The slaves may hold acknowledged messages that this broker cannot store now. Those messages would be lost if it
/// started serving clients.
#[runtime::boxed(?Send)]
pub async fn recover_tails(settings: &Settings, store_id: u64, unclean: &[UncleanShard]) -> Result<(), Error> {
    if unclean.is_empty() {
        return Ok(());
    }
    let (slaves, path) = known_slaves::of_store(&settings.config.store_path_root_dir).await;
    let slaves = slaves.map_err(|source| Error::SlavesFile {
        path: path.clone(),
        source,
    })?;
    if slaves.is_empty() {
        return Ok(());
    }
    let deadline = Instant::now() + SLAVES_TIMEOUT;
    for UncleanShard {
        shard,
        lost_power,
        restored,
    } in unclean
    {
        let waits = *restored || *lost_power && acknowledges_before_sync(&settings.config);
        let until = if waits { deadline } else { Instant::now() };
        let sources = match shard.engine.follow().await {
            Ok(()) => Some(&slaves),
            Err(error) if waits || acknowledges_before_sync(&settings.config) => return Err(error.into()),
            Err(error) => {
                tracing::error!(shard = shard.id.get(), %error, "failed to start tail recovery; skipping it");
                None
            }
        };
        for (broker_id, address) in sources.into_iter().flatten() {
            let Err(error) = fetch_with_retry(shard, store_id, *address, settings.credentials.as_ref(), until).await
            else {
                continue;
            };
            let shard = shard.id.get();
            if waits {
                runtime::mark!("served without what a slave may have");
                tracing::error!(
                    shard, broker_id, slave = %address, %error,
                    "this master lost power or was restored, and continues without this slave, which may have \
                     acknowledged messages; if the slave is gone permanently, remove it from {}",
                    path.display()
                );
            } else {
                tracing::info!(
                    shard, broker_id, slave = %address, %error,
                    "failed to fetch the log tail from a slave; continuing without it"
                );
            }
        }
        if let Err(error) = shard.engine.flush().await {
            tracing::error!(shard = shard.id.get(), %error, "failed to sync the log tail recovered from slaves");
        }
        promote_shard(shard, shard.engine.epoch()).await;
    }
    Ok(())
}

/// Fetches the missing tail from one slave, retrying until the deadline.
async fn fetch_with_retry(
    shard: &CoreShard,
    store_id: u64,
    slave: SocketAddr,
    credentials: Option<&Credentials>,
    until: Instant,
) -> io::Result<()> {
    loop {
        let before = shard.engine.log_end().position;
        let fetched = fetch_tail(shard, store_id, slave, credentials).await;
        let bytes = shard.engine.log_end().position - before;
        if bytes > 0 {
            runtime::mark!("end of the log taken back from a slave");
            tracing::warn!(
                shard = shard.id.get(),
                from = before,
                bytes,
                %slave,
                "recovered the lost tail of the log from a slave"
            );
        }
        if fetched.is_ok() || Instant::now() >= until || shard.engine.is_stopping() {
            return fetched;
        }
        runtime::sleep(RETRY_DELAY).await;
    }
}

async fn fetch_tail(
    shard: &CoreShard,
    store_id: u64,
    slave: SocketAddr,
    credentials: Option<&Credentials>,
) -> io::Result<()> {
    let handshake = Handshake {
        store_format: StoreIdentity::FORMAT,
        purpose: Purpose::Replicate,
        shard: shard.id.get(),
        store_id,
        end: shard.engine.log_end(),
        broker_id: 0,
        ha_port: 0,
        learner: false,
        accepts_unverified: false,
    };
    let exchange_handshake = async {
        let mut conn = connection::connect(&slave.to_string(), credentials).await?;
        let response = connection::exchange_handshake(&mut conn, &handshake).await?;
        Ok::<_, io::Error>((conn, response))
    };
    let exchanged = runtime::timeout(HANDSHAKE_TIMEOUT, exchange_handshake).await;
    let (mut conn, response) = exchanged.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
    match response.status {
        HandshakeStatus::Accepted if response.begin == handshake.end => {}
        // The slave's log does not contain the end of this log: it lags or has diverged.
        HandshakeStatus::Accepted | HandshakeStatus::Diverged => return Ok(()),
        HandshakeStatus::Rejected | HandshakeStatus::AuthRequired => return Err(io::Error::other(response.remark)),
    }
    let (mut receiver, sender) = conn.split();
    loop {
        let frame = runtime::timeout(shard.context.settings().ha_idle_timeout(), receiver.read_frame()).await;
        let (frame, positions) = frame.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
        match frame {
            DataFrame::Batches(batches) => crate::slave::append_batches(shard, response.store, batches)
                .await
                .map_err(io::Error::other)?,
            DataFrame::Gap(to) => {
                // An operator can recover the data after the gap, once they have inspected the loss.
                return Err(io::Error::other(format!(
                    "the slave's log is corrupt before {}; nothing after that was recovered",
                    to.position
                )));
            }
            DataFrame::Unverified { .. } => {
                return Err(io::Error::other(
                    "the slave sent unverified bytes that were not requested",
                ));
            }
            DataFrame::Heartbeat | DataFrame::OffsetsAck(_) | DataFrame::Metadata { .. } => {}
        }
        let end = shard.engine.log_end().position;
        if end >= positions.committed {
            return Ok(());
        }
        // This is only a heartbeat: a slave does not wait for the master's progress.
        let progress = Progress {
            committed: handshake.end.position,
            synced: handshake.end.position,
        };
        sender.send_report(&SlaveReport::Progress(progress)).await?;
    }
}
