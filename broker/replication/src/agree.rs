//! How a slave's log and its master's come to be the same again, when they have gone separate ways.
//!
//! The slave finds the last position at which both logs agree, by comparing the chains of seals, and truncates its own log
//! there. It refuses, and keeps all data, if that would remove anything known to be acknowledged. Without controllers it
//! also refuses if a seal shows that the master once had the part on disk: then the master has lost more than a power cut
//! takes. With controllers it also refuses for a master whose election it cannot trust.
//!
//! The cut is made while the shard is closed: at a start, before anything of it is used. A slave that finds out while it runs starts again.

use crate::controllers::GroupState;
use crate::last_word::LastWord;
use crate::wire::{Hello, Purpose, Verdict};
use crate::{connection, known_controllers};
use config::settings::Settings;
use engine::{LogPosition, Shard, StoreIdentity};
use std::io;

/// Who compares with whom.
#[derive(Clone, Debug)]
pub struct Comparison<'a> {
    /// The master's HA port.
    pub master: &'a str,
    /// Of both stores.
    pub store_id: u64,
    /// The slave's.
    pub settings: &'a Settings,
    /// With controllers: the group, as they last described it.
    pub group: Option<&'a GroupState>,
    /// The slave's log below this position is known to be acknowledged.
    pub acknowledged: u64,
}

/// Why a log that differs from the master's is left as it is.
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
    /// Whether the master's log is the same before this place.
    async fn same_at(&self, shard: &Shard, place: LogPosition) -> io::Result<bool> {
        let mut line = connection::connect(self.master, self.settings.credentials.as_ref()).await?;
        let hello = Hello {
            store_format: StoreIdentity::FORMAT,
            purpose: Purpose::Compare,
            shard: shard.id().get(),
            store_id: self.store_id,
            end: place,
            broker_id: u32::try_from(self.settings.broker_id()).unwrap_or(u32::MAX),
            ha_port: 0,
            learner: false,
            takes_unverified: false,
        };
        let answer = connection::greet(&mut line, &hello).await?;
        match answer.verdict {
            Verdict::Welcome => Ok(true),
            Verdict::Diverged => Ok(false),
            Verdict::Refused | Verdict::Prove => Err(io::Error::other(answer.remark)),
        }
    }

    /// The last of these places, which are in order, where both logs are the same.
    async fn last_same(&self, shard: &Shard, places: &[LogPosition]) -> io::Result<Option<LogPosition>> {
        // All below `low` are the same; from `high` on none is.
        let (mut low, mut high) = (0, places.len());
        while low < high {
            let middle = low + (high - low) / 2;
            let Some(place) = places.get(middle) else { break };
            if self.same_at(shard, *place).await? {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low.checked_sub(1).and_then(|last| places.get(last).copied()))
    }

    /// Where this log must be cut to go on as the master's does; `None` if it need not be.
    ///
    /// # Errors
    /// A master that cannot be asked; or why it must not be cut.
    pub async fn where_to_cut(&self, shard: &Shard) -> Result<Option<LogPosition>, NotTruncated> {
        let end = LogPosition {
            position: shard.committed_position(),
            chain: shard.log_end().chain,
        };
        if end == LogPosition::default() || self.same_at(shard, end).await? {
            return Ok(None);
        }
        let mut coarse = Vec::new();
        for place in shard.places_to_compare() {
            if let Some(chain) = shard.chain_at(place).await.map_err(io::Error::other)? {
                coarse.push(LogPosition { position: place, chain });
            }
        }
        let Some(near) = self.last_same(shard, &coarse).await? else {
            return Err(self.conflict("it has nothing in common with the master's").await);
        };
        let next = coarse.iter().find(|place| place.position > near.position);
        let next = next.map_or(end.position, |place| place.position);
        let fine = shard
            .batch_begins(near.position, next)
            .await
            .map_err(io::Error::other)?;
        let at = self.last_same(shard, &fine).await?.unwrap_or(near);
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

    async fn check_truncation(&self, shard: &Shard, at: u64) -> Result<(), NotTruncated> {
        if at < self.acknowledged {
            let cause = format!(
                "the master lacks this log from position {at} on, and messages up to {} were acknowledged",
                self.acknowledged
            );
            return Err(self.conflict(&cause).await);
        }
        if self.settings.enlisted.is_none() {
            let synced = shard.called_synced_from(at).await.map_err(io::Error::other)?;
            if synced > at {
                let cause = format!(
                    "the master lacks this log from position {at} on, though it once had it on disk up to {synced}"
                );
                return Err(self.conflict(&cause).await);
            }
            return Ok(());
        }
        let group = self
            .group
            .filter(|group| group.master_ha_address == self.master && group.master.is_some());
        let group = group.ok_or_else(|| io::Error::other("the controllers do not name that broker as master"))?;
        let persisted = LastWord::read(self.settings).await.map_err(io::Error::other)?;
        let log_epoch = i32::try_from(shard.epoch()).unwrap_or(i32::MAX);
        let trusted = persisted.check_truncation(group, log_epoch);
        match trusted {
            Ok(()) => Ok(()),
            Err(cause) => Err(self.conflict(&cause).await),
        }
    }

    /// The cause, and how to keep either log.
    async fn conflict(&self, cause: &str) -> NotTruncated {
        let config = &self.settings.config;
        let (name, id) = (&config.broker_name, self.settings.broker_id());
        let keep_own = if self.settings.enlisted.is_some() {
            let controller = known_controllers::current_controller(config).await;
            format!(
                "run mqadmin cleanBrokerMetadata -a {controller} -bn {name} -l, wait until this broker has registered again, then \
                 mqadmin electMaster -a {controller} -c {} -bn {name} -b {id}",
                config.broker_cluster_name
            )
        } else {
            "restart this broker with brokerId=0 and the master's brokerRole".to_owned()
        };
        let root = &config.store_path_root_dir;
        let commitlog = config.commitlog_directory().filter(|path| !path.starts_with(root));
        let moves = std::iter::once(root).chain(&commitlog);
        let moves: Vec<String> = moves
            .map(|path| format!("mv {0} {0}.diverged", path.display()))
            .collect();
        NotTruncated::Conflict(format!(
            "{cause}; all data is kept and replication has stopped; fix: to keep this broker's log, stop the master at {}, move its \
             store aside and {keep_own}; to keep the master's, stop this broker, run {} and start it again",
            self.master,
            moves.join(" && ")
        ))
    }
}
