//! A live view of a cluster: brokers, topics, consumer groups, the queues of a group, the newest messages of a topic.
//!
//! [`model`] polls the cluster, [`state`] holds the user's selection, and [`screen`] draws both. It runs in any
//! terminal, including over SSH. With `--once`, it prints one frame as text.

mod model;
mod screen;
mod state;

use super::context::Context;
use super::error::Error;
use super::registry::{Entry, Run};
use clap::Args;
use model::Model;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use runtime::Instant;
use state::{Reaction, State, View};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

/// Interval between keyboard polls.
const KEY_PAUSE: Duration = Duration::from_millis(30);

pub(super) const COMMANDS: &[Entry] = &[Entry::new::<Top>(
    ("", "top"),
    "Show a live view of brokers, topics, groups, lag per queue and recent messages",
    &[
        "-n 127.0.0.1:9876",
        "--view groups",
        "--once --view queues --group Billing",
    ],
)];

#[derive(Debug, Args)]
pub(super) struct Top {
    /// Initial view
    #[arg(long, value_enum, default_value_t = View::Brokers)]
    view: View,
    /// Initial consumer group of the queues view
    #[arg(short, long)]
    group: Option<String>,
    /// Initial topic of the tail view
    #[arg(short, long)]
    topic: Option<String>,
    /// Only rows whose name contains this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    filter: String,
    /// Refresh interval in seconds
    #[arg(long, value_name = "S", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    every: u64,
    /// Measure the rates for a second, print one frame and exit
    #[arg(long)]
    once: bool,
    /// Frame size for --once, in columns and lines
    #[arg(long, value_name = "WxH", default_value = "120x40", value_parser = size)]
    size: (u16, u16),
}

fn size(text: &str) -> Result<(u16, u16), String> {
    let parts = text
        .split_once('x')
        .and_then(|(width, height)| Some((width.parse().ok()?, height.parse().ok()?)));
    parts
        .filter(|(width, height)| (40..=1_000).contains(width) && (10..=1_000).contains(height))
        .ok_or_else(|| "expected COLUMNSxLINES, such as 120x40, and at least 40x10".to_owned())
}

impl Run for Top {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let mut state = State::new(self.view, self.every, &self.filter);
        state.group.clone_from(&self.group);
        state.topic.clone_from(&self.topic);
        let mut model = Model::default();
        if self.once {
            model.refresh(context, &state).await;
            state.select_defaults(&model);
            model.refresh_selection(context, &state).await;
            // The frame has only one line for warnings.
            model
                .warnings
                .iter()
                .for_each(|warning| context.gaps.warn(warning.clone()));
            return print(&model, &mut state, self.size, out);
        }
        if !io::stdout().is_terminal() {
            let fix = "run it in a terminal, or with --once";
            return Err(Error::other("top requires a terminal", fix));
        }
        let mut terminal = ratatui::init();
        let done = live(context, &mut model, &mut state, &mut terminal).await;
        ratatui::restore();
        done
    }
}

async fn live(
    context: &Context,
    model: &mut Model,
    state: &mut State,
    terminal: &mut ratatui::DefaultTerminal,
) -> Result<(), Error> {
    let mut last_poll: Option<Instant> = None;
    loop {
        let is_due = last_poll.is_none_or(|last_poll| last_poll.elapsed() >= Duration::from_secs(state.every));
        if state.refresh_now || is_due && !state.paused {
            state.refresh_now = false;
            if model.is_empty() {
                terminal.draw(|frame| screen::draw(frame, model, state))?;
            }
            model.refresh(context, state).await;
            state.select_defaults(model);
            model.refresh_selection(context, state).await;
            // The interval starts now, so that a slow poll of a large cluster is not repeated without a pause.
            last_poll = Some(Instant::now());
        }
        terminal.draw(|frame| screen::draw(frame, model, state))?;
        // Handle all pending keys, or sleep briefly if there are none.
        let mut had_input = false;
        while event::poll(Duration::ZERO)? {
            had_input = true;
            if let Event::Key(key) = event::read()?
                && key.kind != KeyEventKind::Release
                && state.on_key(key, model) == Reaction::Quit
            {
                return Ok(());
            }
        }
        if !had_input {
            runtime::sleep(KEY_PAUSE).await;
        }
    }
}

/// Prints one frame as text.
fn print(model: &Model, state: &mut State, (width, height): (u16, u16), out: &mut dyn Write) -> Result<(), Error> {
    let Ok(mut terminal) = Terminal::new(TestBackend::new(width, height));
    let Ok(_frame) = terminal.draw(|frame| screen::draw(frame, model, state));
    let cells = terminal.backend().buffer().content();
    for row in cells.chunks(usize::from(width)) {
        let line: String = row.iter().map(ratatui::buffer::Cell::symbol).collect();
        writeln!(out, "{}", line.trim_end())?;
    }
    match &model.failure {
        Some(failure) => Err(Error::other(failure.clone(), "see `mqadmin doctor`")),
        None => Ok(()),
    }
}
