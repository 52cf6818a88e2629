//! Generates man pages and shell completions for all programs from their clap definitions.

use crate::Failure;
use clap::CommandFactory as _;
use clap_complete::Shell;
use namesrv::program::Program;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Options of `ringmq pages`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Output directory; a subdirectory is created for the man pages and for each shell
    directory: PathBuf,
}

/// # Errors
/// A file cannot be written.
pub(crate) fn write(options: &Options) -> Result<(), Failure> {
    let commands = [
        crate::Arguments::command(),
        broker::startup::program::command_line(),
        Program::NameServer.command_line(),
        Program::Controller.command_line(),
        proxy::program::command_line(),
        mqadmin::command_line(),
        mqstore::command_line(),
        bench::program::command_line(),
        ringmq::shutdown::command_line(),
    ];
    for command in commands {
        let written = pages(&options.directory, command);
        written.map_err(|error| format!("failed to write to {}: {error}", options.directory.display()))?;
    }
    Ok(())
}

fn pages(directory: &Path, command: clap::Command) -> io::Result<()> {
    let program = command.get_name().to_owned();
    for (shell, folder, file) in [
        (Shell::Bash, "bash", program.clone()),
        (Shell::Zsh, "zsh", format!("_{program}")),
        (Shell::Fish, "fish", format!("{program}.fish")),
    ] {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command.clone(), program.clone(), &mut script);
        fs::create_dir_all(directory.join(folder))?;
        fs::write(directory.join(folder).join(file), script)?;
    }
    let folder = directory.join("man1");
    fs::create_dir_all(&folder)?;
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut waiting = vec![(program, command)];
    while let Some((name, command)) = waiting.pop() {
        let shown = command.get_subcommands().filter(|sub| !sub.is_hide_set());
        waiting.extend(shown.map(|sub| (format!("{name}-{}", sub.get_name()), sub.clone())));
        let mut page = Vec::new();
        clap_mangen::Man::new(command.name(name.clone())).render(&mut page)?;
        fs::write(folder.join(format!("{name}.1")), page)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_has_a_page_and_completions() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().to_owned();
        assert!(write(&Options { directory }).is_ok());
        for program in [
            "ringmq",
            "mqbroker",
            "mqnamesrv",
            "mqcontroller",
            "mqadmin",
            "mqstore",
            "mqbench",
            "mqshutdown",
        ] {
            for file in [
                format!("man1/{program}.1"),
                format!("bash/{program}"),
                format!("zsh/_{program}"),
                format!("fish/{program}.fish"),
            ] {
                let text = fs::read_to_string(folder.path().join(&file)).expect(&file);
                assert!(text.contains(program), "{file}");
            }
        }
        assert!(folder.path().join("man1/ringmq-up.1").exists());
    }
}
