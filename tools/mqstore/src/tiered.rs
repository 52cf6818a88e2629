//! `mqstore tiered`: shows, verifies and restores the bucket of a replica group.

mod broker_file;

use crate::backup::{self, repository};
use crate::migrate::progress::Reporter;
use broker_file::BrokerFile;
use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use mqadmin::output::{self, FAILED, Format, counted, json_line};
use runtime::probe::{IoPath, Refusal};
use serde_json::json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tiered::catalog::{Class, Head};
use tiered::prefix::Prefix;
use tiered::restore::{self, Restore, Users};

/// Arguments of `mqstore tiered`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  mqstore tiered status -c broker.conf
  mqstore tiered verify -c broker.conf
  mqstore tiered restore -c broker.conf /var/lib/ringmq/store --take-over

The broker's configuration file supplies the bucket, its credentials and the names of the cluster and the broker.

Exit codes: 0 success, 1 failure or corruption, 2 usage.")]
pub(crate) struct TieredArgs {
    #[command(subcommand)]
    action: Action,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, global = true)]
    output: Format,
    /// Hide the progress
    #[arg(long, global = true)]
    quiet: bool,
}

#[derive(Debug, Args)]
struct Source {
    /// The broker's configuration file
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show each shard's size and recovery point
    Status(Source),
    /// Read every object and verify its checksums; the broker can be running
    Verify {
        #[command(flatten)]
        source: Source,
        /// Check only that each object exists with its size, without downloading it
        #[arg(long)]
        quick: bool,
    },
    /// Create a store from the bucket, without downloading the tiered messages
    Restore {
        #[command(flatten)]
        source: Source,
        /// Directory of the new store, which must be empty
        #[arg(value_name = "DIR")]
        store: PathBuf,
        /// Separate commitlog directory of the new store (storePathCommitLog), which must be empty
        #[arg(long, value_name = "DIR")]
        commitlog: Option<PathBuf>,
        /// Confirm that the bucket passes to the new store, so that no broker of the old one can use it again
        #[arg(long)]
        take_over: bool,
        /// Restore no users and ACLs, for example if tieredStoreEncryptionKey is lost
        #[arg(long)]
        without_users: bool,
    },
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    File(#[from] broker_file::Error),
    #[error(transparent)]
    Bucket(#[from] tiered::Error),
    #[error(transparent)]
    Restore(#[from] restore::Error),
    #[error(transparent)]
    Directory(#[from] backup::Error),
    #[error("failed to open the bucket: {0}")]
    Open(#[from] runtime::objects::Error),
    #[error(
        "a restore takes the bucket over, and a surviving broker could never upload to it again; fix: if no replica has \
         usable data, stop them all and pass --take-over"
    )]
    NotConfirmed,
    #[error(
        "storePathCommitLog is {}, so the broker would not find a commitlog in the store's directory; fix: pass one of \
         those directories with --commitlog",
        .0.display()
    )]
    NoCommitlog(PathBuf),
    #[error("failed to write the output: {0}")]
    Output(#[from] io::Error),
}

/// Runs `mqstore tiered`.
pub(crate) fn run(arguments: &TieredArgs, out: &mut dyn Write) -> ExitCode {
    let mut command = Command {
        out,
        is_json: arguments.output == Format::Json,
        reporter: Reporter::new(arguments.quiet),
    };
    let done = runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), command.run(&arguments.action));
    match done.map_err(Error::from).flatten() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(FAILED),
        Err(error) => output::failure(&error),
    }
}

struct Command<'a> {
    out: &'a mut dyn Write,
    is_json: bool,
    reporter: Reporter,
}

impl Command<'_> {
    /// Returns whether it found no corruption.
    async fn run(&mut self, action: &Action) -> Result<bool, Error> {
        let (Action::Status(source) | Action::Verify { source, .. } | Action::Restore { source, .. }) = action;
        let file = BrokerFile::read(&source.config)?;
        let bucket = objects::open(&file.location.existing(), objects::Priority::Normal).await?;
        let prefix = Prefix::new(bucket, &file.cluster_name, &file.broker_name);
        let mut is_intact = true;
        match action {
            Action::Status(_) => self.status(&prefix).await?,
            Action::Verify { quick, .. } => is_intact = self.verify(&prefix, !quick).await?,
            Action::Restore { take_over: false, .. } => {
                self.status(&prefix).await?;
                return Err(Error::NotConfirmed);
            }
            Action::Restore {
                store,
                commitlog,
                without_users,
                ..
            } => {
                if let (None, Some(configured)) = (commitlog, file.commitlog) {
                    return Err(Error::NoCommitlog(configured));
                }
                let restore = Restore {
                    prefix,
                    to: store.clone(),
                    commitlog: commitlog.clone().filter(|path| *path != store.join("commitlog")),
                    users: if *without_users {
                        Users::Skip
                    } else {
                        Users::Restore(file.key)
                    },
                    delay_levels: file.delay_levels,
                };
                self.restore(&restore).await?;
            }
        }
        self.out.flush()?;
        Ok(is_intact)
    }

    async fn status(&mut self, prefix: &Prefix) -> Result<(), Error> {
        for (shard, (head, catalog, _chain)) in restore::load_all(prefix).await?.iter().enumerate() {
            let oldest_ms = catalog
                .tiered_objects(&(0..u64::MAX))
                .iter()
                .map(|object| object.oldest_ms)
                .min();
            let is_restorable = catalog.of_class(Class::Snapshot).next().is_some();
            let (objects, queues, bytes) = (catalog.objects().len(), catalog.queues().len(), catalog.bytes());
            if self.is_json {
                let line = json!({
                    "shard": shard, "storeId": format!("{:016x}", head.store.id), "manifest": head.manifest,
                    "objects": objects, "bytes": bytes, "queues": queues, "oldestMs": oldest_ms,
                    "uploadedPosition": head.uploaded, "recoveryPointMs": is_restorable.then_some(head.uploaded_ms),
                });
                json_line(self.out, &line)?;
                continue;
            }
            let since = oldest_ms.map_or_else(String::new, |oldest_ms| format!(" since {}", time(oldest_ms)));
            let point = if is_restorable {
                time(head.uploaded_ms)
            } else {
                "none".to_owned()
            };
            let (bytes, objects, queues) = (HumanBytes(bytes), counted(objects, "object"), counted(queues, "queue"));
            writeln!(
                self.out,
                "shard {shard}: {bytes} in {objects}, {queues}{since}; recovery point {point}"
            )?;
        }
        Ok(())
    }

    async fn verify(&mut self, prefix: &Prefix, reads_all: bool) -> Result<bool, Error> {
        let (shards, mut is_intact) = (restore::load_all(prefix).await?.len(), true);
        for shard in (0..).take(shards) {
            let progress = &mut |done, all| self.reporter.report("verifying", done, all);
            let verified = tiered::verify::verify(&prefix.of_shard(shard), reads_all, progress).await?;
            is_intact &= verified.damaged.is_empty();
            let damaged: Vec<String> = verified.damaged.iter().map(ToString::to_string).collect();
            if self.is_json {
                let line = json!({
                    "shard": shard, "objects": verified.objects, "bytes": verified.bytes, "damaged": damaged,
                    "messages": reads_all.then_some(verified.messages), "unlisted": verified.unlisted.len(),
                });
                json_line(self.out, &line)?;
                continue;
            }
            let (objects, bytes) = (counted(verified.objects, "object"), HumanBytes(verified.bytes));
            let messages = if reads_all {
                format!(", {}", counted(verified.messages, "message"))
            } else {
                String::new()
            };
            let (count, unlisted) = (damaged.len(), verified.unlisted.len());
            writeln!(
                self.out,
                "shard {shard}: {objects} verified ({bytes}{messages}), {count} damaged, {unlisted} unlisted"
            )?;
            damaged.iter().try_for_each(|error| writeln!(self.out, "  {error}"))?;
        }
        Ok(is_intact)
    }

    async fn restore(&mut self, restore: &Restore) -> Result<(), Error> {
        let directories: Vec<&Path> = restore
            .commitlog
            .iter()
            .chain([&restore.to])
            .map(PathBuf::as_path)
            .collect();
        repository::create_empty(&directories)?;
        let restored = restore
            .run(&mut |done, all| self.reporter.report("restoring", done, all))
            .await?;
        let settled_ms = restored.heads.iter().map(|head| head.settled_ms).max().unwrap_or(0);
        if self.is_json {
            let point = |head: &Head| json!({ "uploadedPosition": head.uploaded, "recoveryPointMs": head.uploaded_ms });
            let line = json!({
                "newStoreId": format!("{:016x}", restored.store_id), "shards": Vec::from_iter(restored.heads.iter().map(point)),
                "progressAsOfMs": settled_ms, "downloadedBytes": restored.downloaded_bytes, "tieredBytes": restored.tiered_bytes,
                "lacksUsers": restored.lacks_users, "undefinedTopics": restored.undefined_topics,
            });
            return Ok(json_line(self.out, &line)?);
        }
        let (downloaded, tiered) = (HumanBytes(restored.downloaded_bytes), HumanBytes(restored.tiered_bytes));
        writeln!(
            self.out,
            "restored store {:016x}: downloaded {downloaded}; {tiered} of messages stay in the bucket",
            restored.store_id
        )?;
        for (shard, head) in restored.heads.iter().enumerate() {
            let (time, position) = (time(head.uploaded_ms), head.uploaded);
            writeln!(
                self.out,
                "shard {shard}: lacks what was stored after {time} (log position {position})"
            )?;
        }
        writeln!(
            self.out,
            "consumer progress is as of {}; later deliveries are repeated",
            time(settled_ms)
        )?;
        if restored.lacks_users {
            writeln!(self.out, "warning: users and ACLs were not restored; create them again")?;
        }
        for topic in &restored.undefined_topics {
            writeln!(
                self.out,
                "warning: topic {topic} has messages but no configuration; create it again"
            )?;
        }
        Ok(())
    }
}

fn time(time_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(time_ms).ok().filter(|_| time_ms > 0);
    time.map_or_else(|| "the start of the log".to_owned(), |time| time.to_string())
}
