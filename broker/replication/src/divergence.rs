//! Finds the point at which a slave's log diverged from its master's, and decides whether it may be truncated.
//!
//! The slave compares the chains of seals to find the last position at which both logs agree, and truncates its own
//! log there. It refuses, and keeps all data, if that would remove anything known to be acknowledged. Without
//! controllers it also refuses if a seal shows that the master once had the range on disk, because the master has then
//! lost more than a power cut explains. With controllers it also refuses if it cannot trust the master's election.
//!
//! Truncation needs a closed shard, so it happens during startup. A running slave that detects divergence restarts.

use crate::controller_client::GroupState;
use crate::persisted_sync_state::PersistedSyncState;
use crate::wire::{Handshake, HandshakeResponse, HandshakeStatus, Purpose};
use crate::{connection, known_controllers};
use config::settings::Settings;
use engine::{LogPosition, Position, Shard};
use std::io;

/// The parameters for comparing a slave's log with its master's.
#[derive(Clone, Debug)]
pub struct Comparison<'a> {
    /// The address of the master's HA port.
    pub master: &'a str,
    /// The slave's settings.
    pub settings: &'a Settings,
    /// In controller mode: the replica group as the controllers last reported it.
    pub group: Option<&'a GroupState>,
    /// The slave's log below this position is known to be acknowledged.
    pub acknowledged: Position,
}

/// The reason why a log that may differ from the master's was not truncated.
#[derive(Debug, thiserror::Error)]
pub enum NotTruncated {
    /// The comparison failed, and may succeed when it is retried.
    #[error("failed to compare the log with the master's: {0}")]
    Unavailable(#[from] io::Error),
    /// An operator must choose between the two logs.
    #[error("refusing to truncate the log: {0}")]
    Conflict(String),
}

impl Comparison<'_> {
    /// The master accepts the comparison if its log matches the local log up to `point`.
    async fn compare(&self, shard: &Shard, point: LogPosition) -> io::Result<HandshakeResponse> {
        let broker_id = u32::try_from(self.settings.broker_id()).unwrap_or(u32::MAX);
        let handshake = Handshake::new(
            Purpose::Compare,
            shard.id().get(),
            shard.store().store_id,
            point,
            broker_id,
        );
        Ok(connection::request(self.master, self.settings, &handshake).await?.1)
    }

    /// Returns the last of the sorted `points` up to which the two logs match.
    async fn last_match(&self, shard: &Shard, points: &[LogPosition]) -> io::Result<Option<LogPosition>> {
        // All positions below `low` match, or the master has deleted them; none from `high` on does.
        let (mut low, mut high, mut last) = (0, points.len(), Ok(None));
        while low < high {
            let middle = low + (high - low) / 2;
            let Some(point) = points.get(middle) else { break };
            let response = self.compare(shard, *point).await?;
            match response.status {
                HandshakeStatus::Accepted => (low, last) = (middle + 1, Ok(Some(*point))),
                HandshakeStatus::Diverged => high = middle,
                // Each replica applies retention by itself, so this log can start long before the master's. Only a
                // position that the master has confirmed counts as a match.
                HandshakeStatus::Expired => (low, last) = (middle + 1, Err(io::Error::other(response.remark))),
                _ => return Err(io::Error::other(response.remark)),
            }
        }
        last
    }

    /// The position at which this log must be truncated to match the master's; `None` if it already matches.
    ///
    /// # Errors
    /// The master is unavailable, or truncation is not safe.
    pub async fn truncation_point(&self, shard: &Shard) -> Result<Option<LogPosition>, NotTruncated> {
        let end = LogPosition {
            position: shard.committed_position(),
            chain: shard.log_end().chain,
        };
        if end == LogPosition::default() || self.last_match(shard, &[end]).await?.is_some() {
            return Ok(None);
        }
        // Listing batches reads the log, so the search first narrows the range with the places that the shard knows.
        let mut coarse = Vec::new();
        for point in shard.places_to_compare() {
            if let Some(chain) = shard.chain_at(point).await.map_err(io::Error::other)? {
                coarse.push(LogPosition { position: point, chain });
            }
        }
        let Some(near) = self.last_match(shard, &coarse).await? else {
            return Err(self.conflict("it has nothing in common with the master's").await);
        };
        let next = coarse.iter().find(|point| point.position > near.position);
        let next = next.map_or(end.position, |point| point.position);
        let fine = shard
            .batch_begins(near.position, next)
            .await
            .map_err(io::Error::other)?;
        let at = self.last_match(shard, &fine).await?.unwrap_or(near);
        self.check_truncation(shard, at.position).await?;
        assert!(
            (self.acknowledged..=end.position).contains(&at.position),
            "truncation point {} lies outside the unacknowledged tail {}..{}",
            at.position,
            self.acknowledged,
            end.position
        );
        Ok(Some(at))
    }

    async fn check_truncation(&self, shard: &Shard, at: Position) -> Result<(), NotTruncated> {
        // The master has lost acknowledged messages, for example through a restore. This log may be their only copy.
        if at < self.acknowledged {
            let cause = format!(
                "the master lacks this log from position {at} on, and messages up to {} were acknowledged",
                self.acknowledged
            );
            return Err(self.conflict(&cause).await);
        }
        if self.settings.assigned_identity.is_none() {
            // The acknowledged position is only a lower bound, so the seals are checked too. A power cut removes no
            // synced data; a master that lacks some runs on an older or damaged store.
            let synced = shard.called_synced_from(at).await.map_err(io::Error::other)?;
            if synced > at {
                let cause = format!(
                    "the master lacks this log from position {at} on, though it once had it on disk up to {synced}"
                );
                return Err(self.conflict(&cause).await);
            }
            return Ok(());
        }
        // The check below vouches only for the elected master. A deposed one can still accept comparisons, although it
        // lacks what its successor has acknowledged.
        let group = self
            .group
            .filter(|group| group.master_ha_address == self.master && group.master.is_some());
        let group = group.ok_or_else(|| io::Error::other("the controllers do not report that broker as master"))?;
        let persisted = PersistedSyncState::read(self.settings)
            .await
            .map_err(io::Error::other)?;
        let log_epoch = i32::try_from(shard.epoch()).unwrap_or(i32::MAX);
        let trusted = persisted.check_truncation(group, log_epoch);
        match trusted {
            Ok(()) => Ok(()),
            Err(cause) => Err(self.conflict(&cause.to_string()).await),
        }
    }

    /// Builds a conflict error that states the cause and tells the operator how to keep either log.
    async fn conflict(&self, cause: &str) -> NotTruncated {
        let config = &self.settings.config;
        let (name, id) = (&config.broker_name, self.settings.broker_id());
        let keep_own = if self.settings.assigned_identity.is_some() {
            let controller = known_controllers::current_controller(config).await;
            format!(
                "run mqadmin cleanBrokerMetadata -a {controller} -bn {name} -l, wait until this broker has registered \
                 again, then mqadmin electMaster -a {controller} -c {} -bn {name} -b {id}",
                config.broker_cluster_name
            )
        } else {
            "restart this broker with brokerId=0 and the master's brokerRole".to_owned()
        };
        let root = &config.store_path_root_dir;
        let mut commitlog = config.commitlog_directories();
        commitlog.retain(|path| !path.starts_with(root));
        let moves = std::iter::once(root).chain(&commitlog);
        let moves: Vec<String> = moves
            .map(|path| format!("mv {0} {0}.diverged", path.display()))
            .collect();
        NotTruncated::Conflict(format!(
            "{cause}; all data is kept and replication has stopped; fix: to keep this broker's log, stop the master at \
             {}, move its store aside and {keep_own}; to keep the master's, stop this broker, run {} and start it \
             again",
            self.master,
            moves.join(" && ")
        ))
    }
}
