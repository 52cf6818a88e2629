//! The command `message export`.

use super::search::Selection;
use crate::context::Context;
use crate::error::Error;
use crate::message_text;
use crate::output::counted;
use crate::registry::Run;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use runtime::Instant;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

/// The interval between progress lines where no bar can be drawn.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// Lines are collected to this size, so that each write to the output ends with a line and needs one system call.
const WRITE_SIZE: usize = 64 << 10;

#[derive(Debug, Args)]
pub(super) struct Export {
    #[command(flatten)]
    selection: Selection,
}

impl Run for Export {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let mut merge = self.selection.open(context, None, None).await?;
        let (bar, mut reported) = (progress_bar(merge.remaining()), Instant::now());
        let mut lines = Vec::new();
        while let Some((_place, message)) = merge.next().await {
            message_text::put_exported(&mut lines, &message, context.body_max);
            if lines.len() >= WRITE_SIZE {
                out.write_all(&lines)?;
                lines.clear();
            }
            bar.inc(1);
            if bar.is_hidden() && reported.elapsed() >= LINE_INTERVAL {
                report(bar.position(), bar.length());
                reported = Instant::now();
            }
        }
        out.write_all(&lines)?;
        let count = bar.position();
        bar.finish_and_clear();
        report(count, None);
        let gaps = merge.warnings.iter().chain(&merge.unread_queues);
        let gaps: Vec<String> = gaps.map(ToString::to_string).collect();
        if gaps.is_empty() {
            return Ok(());
        }
        let cause = format!("the export may be incomplete: {}", gaps.join("; "));
        Err(Error::other(cause, "correct the cause and repeat the export"))
    }
}

fn progress_bar(total: Option<u64>) -> ProgressBar {
    // Messages on the same terminal would overwrite the bar.
    let bar = if io::stdout().is_terminal() {
        ProgressBar::hidden()
    } else {
        ProgressBar::no_length()
    };
    let mut template = "exported {pos} messages";
    if let Some(total) = total {
        bar.set_length(total);
        template = "exported {pos} of {len} messages [{bar:40}] {eta}";
    }
    bar.with_style(ProgressStyle::with_template(template).expect("the templates are valid"))
}

fn report(count: u64, total: Option<u64>) {
    let of_total = total.map(|total| format!(" of about {total}")).unwrap_or_default();
    // A closed standard error must not end the export.
    let _closed = writeln!(io::stderr(), "exported {}{of_total}", counted(count, "message"));
}
