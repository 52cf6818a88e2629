//! Prints the result of a restore from a bucket, or of its rehearsal.

use super::time;
use indicatif::HumanBytes;
use mqadmin::output::{counted, json_line};
use serde_json::{Value, json};
use std::io::{self, Write};
use tiered::catalog::{Class, Head};
use tiered::restore::{Damage, Expiry, Loss, Restored};

#[derive(Clone, Copy, Debug)]
pub(super) struct RestoreReport {
    /// The retention in the broker's file.
    pub(super) configured: Expiry,
    pub(super) is_json: bool,
    /// Whether the store was created.
    pub(super) is_done: bool,
    pub(super) has_read_history: bool,
}

impl RestoreReport {
    pub(super) fn write(self, out: &mut dyn Write, restored: &Restored) -> io::Result<()> {
        if self.is_json {
            json_line(out, &self.to_json(restored))?;
        } else {
            self.write_recovery_point(out, restored)?;
            self.write_retention(out, restored)?;
            self.write_losses(out, restored)?;
        }
        out.flush()
    }

    fn to_json(self, restored: &Restored) -> Value {
        let point = |head: &Head| json!({ "uploadedPosition": head.uploaded, "recoveryPointMs": head.uploaded_ms });
        let damaged = restored.damage.iter().map(|damage| {
            json!({
                "shard": damage.shard, "error": damage.error.to_string(), "effect": effect(damage),
                "loss": damage.loss().map(Loss::name), "lostMessages": damage.lost_messages,
            })
        });
        let Expiry { hours, deletes } = restored.expiry(self.configured);
        let retention = json!({
            "hours": hours, "deletes": deletes, "configuredHours": self.configured.hours,
            "recordedHours": restored.recorded_expiry().map(|recorded| recorded.hours), "topics": restored.reserve_hours,
        });
        json!({
            "newStoreId": self.is_done.then(|| format!("{:016x}", restored.store_id)),
            "shards": Vec::from_iter(restored.heads.iter().map(point)), "progressAsOfMs": restored.settled_ms(),
            "downloadedBytes": restored.downloaded_bytes, "tieredBytes": restored.tiered_bytes,
            "lacksUsers": restored.lacks_users, "undefinedTopics": restored.undefined_topics,
            "rebuiltTopics": restored.rebuilt_topics, "retention": retention, "damaged": Vec::from_iter(damaged),
            "shardsWithRecoveredManifests": restored.recovered_manifests,
        })
    }

    fn write_recovery_point(self, out: &mut dyn Write, restored: &Restored) -> io::Result<()> {
        let (downloaded, tiered) = (HumanBytes(restored.downloaded_bytes), HumanBytes(restored.tiered_bytes));
        let outcome = match self.is_done {
            true => format!("restored store {:016x}: downloaded", restored.store_id),
            false => "nothing was written; a restore would download".to_owned(),
        };
        writeln!(out, "{outcome} {downloaded}; {tiered} of messages stay in the bucket")?;
        for (shard, head) in restored.heads.iter().enumerate() {
            let (time, position) = (time(head.uploaded_ms), head.uploaded);
            writeln!(
                out,
                "shard {shard}: lacks what was stored after {time} (log position {position}), its recovery point"
            )?;
        }
        let settled = time(restored.settled_ms());
        writeln!(
            out,
            "consumer progress is as of {settled}; later deliveries are repeated"
        )
    }

    fn write_retention(self, out: &mut dyn Write, restored: &Restored) -> io::Result<()> {
        let (expiry, configured) = (restored.expiry(self.configured), self.configured.hours);
        let source = match restored.recorded_expiry() {
            Some(Expiry { hours, .. }) => format!("the longer of the bucket's record ({hours}) and the file's tieredStoreFileReservedTime ({configured})"),
            None => "from the file, because the bucket has recorded none (0.2.0 does not); check tieredStoreFileReservedTime \
                     before the start. A shard that has already kept messages for longer expires none until you set it again"
                .to_owned(),
        };
        writeln!(out, "retention: {}, {source}", counted(expiry.hours, "hour"))?;
        for (topic, hours) in &restored.reserve_hours {
            writeln!(
                out,
                "retention of topic {topic}: {} (reserve.time)",
                counted(hours, "hour")
            )?;
        }
        if !expiry.deletes {
            writeln!(out, "nothing expires while tieredStoreDeleteFileEnable is false")?;
        }
        Ok(())
    }

    fn write_losses(self, out: &mut dyn Write, restored: &Restored) -> io::Result<()> {
        let scope = match self.has_read_history {
            true => "",
            false => " (the history was checked only by name and size; mqstore tiered verify reads it)",
        };
        writeln!(out, "{}{scope}", counted(restored.damage.len(), "damaged object"))?;
        for damage in &restored.damage {
            writeln!(out, "  {}\n    {}", damage.error, effect(damage))?;
        }
        for shard in &restored.recovered_manifests {
            writeln!(
                out,
                "warning: a manifest of shard {shard} is corrupt or missing; its copy is intact"
            )?;
        }
        if restored.lacks_users {
            let verb = if self.is_done { "were not" } else { "would not be" };
            writeln!(out, "warning: users and ACLs {verb} restored; create them again")?;
        }
        for topic in &restored.undefined_topics {
            writeln!(
                out,
                "warning: topic {topic} has messages but no configuration; create it again"
            )?;
        }
        for topic in &restored.rebuilt_topics {
            writeln!(
                out,
                "warning: the settings of topic {topic} are derived from its messages, and it may be read-only; set them again"
            )?;
        }
        Ok(())
    }
}

fn effect(damage: &Damage) -> String {
    let (oldest, newest) = (time(damage.object.oldest_ms), time(damage.object.newest_ms));
    let tables = match damage.shard {
        0 => "topics, groups, users and shard 0's consumer progress".to_owned(),
        shard => format!("shard {shard}'s consumer progress"),
    };
    let stored = format!("stored from {oldest} to {newest}");
    match (damage.object.class, &damage.lost_messages) {
        (Class::Snapshot, _) => format!("lost: the snapshot of {tables} at {newest}; check the groups' offsets"),
        (Class::Changes, _) => format!("lost: changes of {tables} shortly before {newest}; check the groups' offsets"),
        (Class::Local, Some(lost)) if lost.is_empty() => "all its messages are intact".to_owned(),
        (Class::Local, Some(lost)) => {
            let counts = lost
                .iter()
                .map(|(topic, count)| format!("{} of {topic}", counted(count, "message")));
            format!("lost: {}, {stored}", Vec::from_iter(counts).join(", "))
        }
        (Class::Local, None) => {
            format!("lost: timer, delayed, half, compacted, LMQ or relocated in-flight messages {stored}")
        }
        (Class::Tiered(_), _) => format!("history {stored} is partly unreadable until the object is put back"),
    }
}
