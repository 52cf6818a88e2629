//! The commands that move a broker between Apache RocketMQ and RingMQ, and the parts that they share.

pub(super) mod digest;
pub(super) mod inventory;
pub mod plan;
pub(super) mod progress;
mod remote;
pub mod restore_users;
pub mod saved_tables;
pub mod verify_copy;
pub(super) mod verify_export;

use super::export::{self, Export};
use super::import::{self, Import};
use super::verify::RunError;
use clap::Args;
use migration::Loss;
use mqadmin::output::{Format, counted, json_line};
use progress::Reporter;
use protocol::message::delay_levels::{self, DelayLevels};
use runtime::probe::{IoPath, Refusal};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The options that `mqstore plan` and `mqstore import` share.
#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Commitlog directories, comma-separated, if outside the store (storePathCommitLog, readOnlyCommitLogStorePaths,
    /// storePathDLedgerCommitLog)
    #[arg(long, value_name = "DIR")]
    pub(super) commitlog: Option<PathBuf>,
    /// Directory that mqstore save-tables wrote; needed if the Apache broker has users, or uses RocksDB for its tables
    #[arg(long, value_name = "DIR")]
    pub(super) tables: Option<PathBuf>,
    /// The Apache broker was killed; skip an incomplete record at the end of its log
    #[arg(long)]
    pub(super) after_crash: bool,
    /// Comma-separated kinds of state whose loss to accept; mqstore plan lists the names
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(super) accept_loss: Vec<Loss>,
}

impl SourceArgs {
    /// Returns an import with the default options for the new store.
    pub(super) fn import(&self, from: &Path, to: &Path) -> Import {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Import {
            from: from.to_owned(),
            from_commitlog: self.commitlog.clone(),
            tables: self.tables.clone(),
            to: to.to_owned(),
            shards: u8::try_from(cores).unwrap_or(128).min(128),
            segment_size: 1 << 30,
            delay_levels: DelayLevels::default(),
            after_crash: self.after_crash,
            accepted_losses: self.accept_loss.clone(),
        }
    }
}

/// Arguments of `mqstore import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Apache store directory (the broker's storePathRootDir)
    #[arg(value_name = "APACHE_DIR")]
    from: PathBuf,
    /// Directory of the new store
    #[arg(value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    source: SourceArgs,
    /// Number of shards of the new store (default: the number of CPUs); for SYNC_FLUSH on a cloud volume, use at most 4
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=128))]
    shards: Option<u8>,
    /// Segment size of the new store, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 30)]
    segment_size: u64,
    /// messageDelayLevel of the Apache broker, if it is not the default
    #[arg(long, value_name = "LEVELS", value_parser = DelayLevels::parse, default_value = delay_levels::DEFAULT)]
    delay_levels: DelayLevels,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
    /// Hide the progress
    #[arg(long)]
    quiet: bool,
}

/// Arguments of `mqstore export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Store directory (contains store.json)
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// Directory of the new Apache store
    #[arg(value_name = "APACHE_DIR")]
    to: PathBuf,
    /// Commitlog directory, if outside the store (the broker's storePathCommitLog)
    #[arg(long, value_name = "DIR")]
    commitlog: Option<PathBuf>,
    /// Commitlog file size in bytes; must match the Apache broker's mappedFileSizeCommitLog
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(..=u64::from(i32::MAX.cast_unsigned())))]
    file_size: u64,
    /// Comma-separated kinds of state whose loss to accept; mqstore plan lists the names
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    accept_loss: Vec<Loss>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
    /// Hide the progress
    #[arg(long)]
    quiet: bool,
}

/// Runs `mqstore import`.
///
/// # Errors
/// The import or writing the output fails.
pub fn import(arguments: &ImportArgs, out: &mut dyn Write) -> Result<bool, RunError> {
    let defaults = arguments.source.import(&arguments.from, &arguments.to);
    let import = Import {
        shards: arguments.shards.unwrap_or(defaults.shards),
        segment_size: arguments.segment_size,
        delay_levels: arguments.delay_levels.clone(),
        ..defaults
    };
    let summary = {
        let mut reporter = Reporter::new(arguments.quiet);
        import.run(&mut |step, done, all| reporter.report(step, done, all))?
    };
    if arguments.output == Format::Json {
        json_line(out, &summary)?;
    } else {
        print_import_summary(&summary, &arguments.to, out)?;
    }
    Ok(true)
}

fn print_import_summary(summary: &import::Summary, to: &Path, out: &mut dyn Write) -> io::Result<()> {
    writeln!(
        out,
        "{}: {} in {}, log positions {} to {}",
        if summary.verified {
            "imported and verified"
        } else {
            "imported"
        },
        counted(summary.messages, "message"),
        counted(summary.queues, "queue"),
        summary.from,
        summary.to
    )?;
    if !summary.verified {
        writeln!(
            out,
            "the new store matches the commitlog, but the source's consume queues and tables do not confirm that the \
             source is complete"
        )?;
    }
    if !summary.accepted_losses.is_empty() {
        writeln!(out, "accepted losses: {}", summary.accepted_losses.join(", "))?;
    }
    for note in &summary.notes {
        writeln!(out, "note: {note}")?;
    }
    let notes = [
        (
            summary.empty_queues as u64,
            "empty queue",
            "will continue from the last offset",
        ),
        (
            summary.outside_of_queues,
            "record",
            "in no queue: half and rolled back messages of old versions",
        ),
        (
            summary.expired,
            "message",
            "had expired: the consume queues list them before the first commitlog file",
        ),
        (summary.deleted, "message", "of deleted topics skipped"),
        (
            summary.passed,
            "record",
            "skipped: Apache's broker does not serve a second record at the same queue offset either",
        ),
        (summary.missing, "queue offset", "missing in Apache's log"),
    ];
    for (count, noun, what) in notes.iter().filter(|(count, _noun, _what)| *count > 0) {
        writeln!(out, "{} {what}", counted(count, noun))?;
    }
    writeln!(
        out,
        "next: start mqbroker with storePathRootDir={}; it will load {}",
        to.display(),
        summary.tables.join(", ")
    )
}

/// Runs `mqstore export`. Returns false if some messages were unreadable.
///
/// # Errors
/// The export or writing the output fails.
pub fn export(arguments: &ExportArgs, out: &mut dyn Write) -> Result<bool, RunError> {
    let export = Export {
        from: arguments.from.clone(),
        from_commitlog: arguments.commitlog.clone(),
        to: arguments.to.clone(),
        file_size: arguments.file_size,
    };
    let summary = {
        let mut reporter = Reporter::new(arguments.quiet);
        let progress = &mut |step, done, all| reporter.report(step, done, all);
        let source = export.open_source(&mut |done, all| progress("checking", done, all))?;
        let plan = plan::ringmq::plan(&export.from, export.from_commitlog.as_deref(), progress)?;
        plan.check(&arguments.accept_loss, import::ACCEPT_OPTION)
            .map_err(import::Error::from)?;
        let summary = export.write(&source, &mut |done, all| progress("writing", done, all))?;
        verify_export::verify(&export, &source, &summary, progress)?;
        summary
    };
    if arguments.output == Format::Json {
        json_line(out, &summary)?;
    } else {
        print_export_summary(&summary, arguments, out)?;
    }
    Ok(summary.lost == 0)
}

fn print_export_summary(summary: &export::Summary, arguments: &ExportArgs, out: &mut dyn Write) -> io::Result<()> {
    writeln!(
        out,
        "exported{}: {} in {}, {} bytes of commitlog in {}",
        if summary.lost == 0 { " and verified" } else { "" },
        counted(summary.messages, "message"),
        counted(summary.queues, "queue"),
        summary.bytes,
        counted(summary.files, "file")
    )?;
    if summary.timers + summary.transactions > 0 {
        writeln!(
            out,
            "including {} and {} of open transactions",
            counted(summary.timers, "pending timer message"),
            counted(summary.transactions, "half message")
        )?;
    }
    if summary.users > 0 {
        writeln!(
            out,
            "{} must be created on Apache's broker: enable its authentication and authorization, start it, run mqstore \
             restore-users, and delete config/accounts.json",
            counted(summary.users, "user")
        )?;
    }
    if summary.skipped_quotas > 0 {
        let quotas = counted(summary.skipped_quotas, "quota");
        writeln!(out, "did not carry over {quotas}: Apache's broker has no quotas")?;
    }
    if !summary.skipped_settings.is_empty() {
        let settings = migration::listed(&summary.skipped_settings);
        writeln!(
            out,
            "did not carry over {settings}: an Apache store has no such settings"
        )?;
    }
    if !summary.skipped_attributes.is_empty() {
        let attributes = migration::listed(&summary.skipped_attributes);
        writeln!(
            out,
            "did not carry over {attributes}: Apache's broker has no such attributes"
        )?;
    }
    if summary.redeliveries > 0 {
        let messages = counted(summary.redeliveries, "message");
        writeln!(out, "{messages} of pop groups will be redelivered from retry topics")?;
    }
    if summary.repeating_queues > 0 {
        writeln!(
            out,
            "in {}, an in-flight message has too many properties for a retry: its group receives it and all later \
             messages again",
            counted(summary.repeating_queues, "queue")
        )?;
    }
    if summary.lost > 0 {
        writeln!(out, "skipped {}", counted(summary.lost, "unreadable message"))?;
    }
    if summary.renumbered_queues > 0 {
        writeln!(
            out,
            "{} had gaps, which Apache's broker does not support: later queue offsets and consumer offsets were \
             reduced to close them",
            counted(summary.renumbered_queues, "queue")
        )?;
    }
    if summary.empty_queues > 0 {
        writeln!(
            out,
            "{} will restart at offset 0 on Apache's broker",
            counted(summary.empty_queues, "empty queue")
        )?;
    }
    let overrides = arguments.from.join("config-overrides.properties");
    if overrides.exists() {
        writeln!(
            out,
            "{} has the settings that were changed at runtime; add those that Apache's broker needs to its \
             configuration file",
            overrides.display()
        )?;
    }
    writeln!(
        out,
        "next: start Apache's broker with storePathRootDir={} and mappedFileSizeCommitLog={}",
        arguments.to.display(),
        arguments.file_size
    )
}

/// Runs the requests of a command to a cluster, on an event loop in the current thread.
pub(crate) fn run_requests<T>(work: impl Future<Output = Result<T, RunError>>) -> Result<T, RunError> {
    let result = runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work);
    result.map_err(|error| RunError::Cluster(format!("failed to create an event loop: {error}")))?
}
