//! Normalizes Apache's argument styles for clap: command names in any case, and long options with a single dash, as
//! commons-cli accepts them. Also treats `-o json` as the output format where Apache defines its own `-o`, since that
//! option never takes a format name as its value. Only Apache's command names get its other leniencies.

mod commons_cli;

use clap::Command;
use std::ffi::OsString;

/// Values of `--output`.
const FORMATS: [&str; 4] = ["table", "wide", "json", "yaml"];

/// A command line in the form that clap accepts.
#[derive(Debug, Default)]
pub(super) struct Normalized {
    pub(super) arguments: Vec<OsString>,
    /// The arguments that have no effect, or not the apparent one.
    pub(super) warnings: Vec<String>,
}

/// Normalizes the arguments to the form that `command` accepts. The first argument is the program name.
pub(super) fn normalize(command: &Command, arguments: impl IntoIterator<Item = OsString>) -> Normalized {
    let mut arguments = arguments.into_iter().peekable();
    let mut known: Vec<OsString> = arguments.next().into_iter().collect();
    let mut current = command;
    let mut options_only = false;
    while let Some(argument) = arguments.next() {
        let Some(text) = argument.to_str() else {
            known.push(argument);
            continue;
        };
        options_only |= text.starts_with('-');
        if !options_only && let Some(found) = find_command(current, text) {
            known.push(found.get_name().into());
            current = found;
            // Apache's names are the hidden ones. After `help`, the name is only an argument.
            if found.is_hide_set() && known.len() == 2 && found.get_positionals().next().is_none() {
                return commons_cli::normalize(found, known, arguments);
            }
        } else if is_output_format(text, arguments.peek()) {
            known.push("--output".into());
        } else if let Some(long) = long_option(current, text) {
            known.push(long.into());
        } else {
            known.push(argument);
        }
    }
    Normalized {
        arguments: known,
        warnings: Vec::new(),
    }
}

fn is_output_format(option: &str, value: Option<&OsString>) -> bool {
    option == "-o" && value.is_some_and(|value| FORMATS.iter().any(|format| value == format))
}

fn find_command<'a>(command: &'a Command, name: &str) -> Option<&'a Command> {
    command
        .get_subcommands()
        .find(|found| found.get_name().eq_ignore_ascii_case(name))
}

/// Converts `-topic` to `--topic` if the command has that option.
fn long_option(command: &Command, text: &str) -> Option<String> {
    let name = text
        .strip_prefix('-')
        .filter(|name| name.len() > 1 && !name.starts_with('-'))?;
    let name = name.split_once('=').map_or(name, |(name, _value)| name);
    let is_known = command.get_arguments().any(|argument| {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        argument.get_long() == Some(name) || aliases.contains(&name)
    });
    is_known.then(|| format!("-{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Arg;

    fn normalized(arguments: &[&str]) -> Vec<String> {
        let topic = Arg::new("topic").short('t').long("topic");
        let command = Command::new("mqadmin")
            .subcommand(Command::new("updateTopic").arg(topic.clone()))
            .subcommand(Command::new("topic").subcommand(Command::new("create").arg(topic)));
        let arguments = arguments.iter().map(OsString::from);
        let known = normalize(&command, arguments).arguments.into_iter();
        known.map(|argument| argument.into_string().unwrap()).collect()
    }

    #[test]
    fn names_in_any_case_and_long_options_with_one_dash_are_understood() {
        let expected = ["mqadmin", "updateTopic", "--topic", "T"];
        assert_eq!(normalized(&["mqadmin", "UPDATETOPIC", "-topic", "T"]), expected);
        assert_eq!(normalized(&["mqadmin", "updateTopic", "--topic", "T"]), expected);
        let expected = ["mqadmin", "topic", "create", "--topic=T"];
        assert_eq!(normalized(&["mqadmin", "Topic", "Create", "-topic=T"]), expected);
    }

    #[test]
    fn short_output_option_is_recognized_by_its_value() {
        let given = ["mqadmin", "updateTopic", "-o", "json", "-o", "true"];
        let expected = ["mqadmin", "updateTopic", "--output", "json", "-o", "true"];
        assert_eq!(normalized(&given), expected);
    }

    #[test]
    fn values_are_left_as_they_are() {
        let given = ["mqadmin", "updateTopic", "-t", "UPDATETOPIC", "-tX", "-other"];
        assert_eq!(normalized(&given), given);
    }
}
