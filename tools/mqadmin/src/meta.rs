//! Commands about mqadmin itself: the command list, shell completion and man pages.

use super::cli::command_line;
use super::context::Context;
use super::error::Error;
use super::files;
use super::registry::{Entry, Implementation, Run, entries};
use clap::Args;
use clap_complete::Shell;
use serde_json::json;
use std::io::Write;
use std::path::PathBuf;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<Commands>(
        ("", "commands"),
        "List all commands with their Apache and RingMQ names",
        &["", "-o json", "--markdown"],
    ),
    Entry::new::<Completion>(
        ("", "completion"),
        "Print a shell completion script",
        &["bash", "zsh", "fish"],
    ),
    Entry::new::<Man>(
        ("", "man"),
        "Write one man page per command to a directory",
        &["./man1", "/usr/local/share/man/man1"],
    ),
];

#[derive(Debug, Args)]
pub(super) struct Commands {
    /// Print a Markdown table
    #[arg(long)]
    markdown: bool,
}

/// Returns a command's Apache name, its RingMQ name, and its description or the reason it is unsupported.
fn columns(entry: &Entry) -> (&'static str, &'static str, String) {
    let or_dash = |name: &'static str| if name.is_empty() { "-" } else { name };
    let what = match entry.implementation {
        Implementation::Run { .. } => entry.about.to_owned(),
        Implementation::Missing(feature) => format!("not supported: {feature}"),
    };
    (or_dash(entry.apache), or_dash(entry.modern), what)
}

impl Run for Commands {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        if context.wants_document() {
            let rows: Vec<_> = entries()
                .map(|entry| {
                    let is_served = matches!(entry.implementation, Implementation::Run { .. });
                    json!({"apache": entry.apache, "modern": entry.modern, "about": entry.about, "served": is_served, "note": columns(entry).2})
                })
                .collect();
            return context.document(out, &rows);
        }
        if self.markdown {
            writeln!(out, "| Apache name | RingMQ name | Description |\n|---|---|---|")?;
            for (apache, modern, what) in entries().map(columns) {
                let code = |name: &str| match name {
                    "-" => name.to_owned(),
                    _ => format!("`{name}`"),
                };
                writeln!(out, "| {} | {} | {what} |", code(apache), code(modern))?;
            }
            return Ok(());
        }
        heading!(context, out, "{:<34}  {:<22}  #What it does", "#Apache's name", "#Ours")?;
        for (apache, modern, what) in entries().map(columns) {
            writeln!(out, "{apache:<34}  {modern:<22}  {what}")?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct Completion {
    /// Shell
    #[arg(value_enum)]
    shell: Shell,
}

impl Run for Completion {
    async fn run(&self, _context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command_line(), "mqadmin", &mut script);
        Ok(out.write_all(&script)?)
    }
}

#[derive(Debug, Args)]
pub(super) struct Man {
    /// Output directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Run for Man {
    async fn run(&self, _context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let mut command = command_line().disable_help_subcommand(true);
        command.build();
        let mut pages = 0;
        let mut remaining = vec![("mqadmin".to_owned(), command)];
        while let Some((name, command)) = remaining.pop() {
            for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
                remaining.push((format!("{name}-{}", sub.get_name()), sub.clone()));
            }
            let mut page = Vec::new();
            let command = command.name(name.clone());
            clap_mangen::Man::new(command).render(&mut page)?;
            files::write(&self.directory.join(format!("{name}.1")), &page)?;
            pages += 1;
        }
        Ok(writeln!(out, "{pages} pages in {}", self.directory.display())?)
    }
}
