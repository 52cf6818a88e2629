//! Tests the names, descriptions and examples of all commands, and Apache's short options.

use clap::Command;
use mqadmin::command_line;
use std::collections::BTreeSet;

fn parses(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().map(|word| word.trim_matches('\'')).collect();
    command_line().try_get_matches_from(words).is_ok()
}

#[test]
fn no_short_option_is_defined_twice() {
    command_line().debug_assert();
}

#[test]
fn every_command_has_a_unique_name_a_description_and_valid_examples() {
    fn check(parent: &Command, examples: &mut BTreeSet<String>) {
        let mut names = BTreeSet::new();
        for command in parent.get_subcommands() {
            let name = command.get_name();
            assert!(names.insert(name), "duplicate command name {name}");
            assert_ne!(command.get_about().expect(name).to_string(), "", "{name}");
            if command.has_subcommands() {
                check(command, examples);
                continue;
            }
            let help = command.get_after_help().expect(name).to_string();
            if !help.starts_with("Not supported: ") {
                let lines = help.strip_prefix("Examples:\n").expect(name).lines();
                assert!(lines.clone().count() >= 2, "{name}");
                examples.extend(lines.map(str::to_owned));
            }
        }
    }
    let mut examples = BTreeSet::new();
    check(&command_line(), &mut examples);
    assert!(examples.len() > 200, "found only {} examples", examples.len());
    for line in examples {
        assert!(parses(&line), "{line}");
    }
}

#[test]
fn all_96_subcommands_of_apache_are_known() {
    // The names of the commands that Apache's `MQAdminStartup` registers.
    let of_apache: BTreeSet<&str> = include_str!("apache-5.5.1-commands.txt").lines().collect();
    assert_eq!(of_apache.len(), 96);
    let command = command_line();
    // The help lists only the noun-verb form.
    let hidden = command.get_subcommands().filter(|command| command.is_hide_set());
    assert_eq!(hidden.map(Command::get_name).collect::<BTreeSet<_>>(), of_apache);
}

#[test]
fn every_argument_has_help() {
    fn check(command: &Command) {
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            assert!(
                argument.get_help().is_some(),
                "{} {}",
                command.get_name(),
                argument.get_id()
            );
        }
        command.get_subcommands().for_each(check);
    }
    check(&command_line());
}

#[test]
fn apache_short_options_parse_and_invalid_combinations_fail() {
    for line in [
        "mqadmin updateTopic -n a:1 -c C -t T -r 4 -w 4 -p 6 -o true -u false -s false -a +message.type=FIFO",
        "mqadmin sendMessage -n a:1 -t T -p body -k key -c tag -b broker-a -i 2",
        "mqadmin consumerProgress -g G -t T -c C",
        "mqadmin resetOffsetByTime -g G -t T -s now -f true -b a:1 -q 0 -o 5",
        "mqadmin updateSubGroup -c C -g G -s true -m true -d true -o true -q 1 -r 16 -i 0 -w 1 -a true",
        "mqadmin printMsg -t T -c UTF-8 -s TagA||TagB -b 0 -e 2026-01-01#00:00:00:000 -d false",
        "mqadmin clusterList -m -i 5",
        "mqadmin addBroker -c a:1 -b file",
        "mqadmin switchTimerEngine --clusterName C --engineType R",
        "mqadmin exportPopRecord --brokerAddr a:1 --dryRun true",
        "mqadmin dumpCompactionLog --file 00000000000000000000",
    ] {
        assert!(parses(line), "{line}");
    }
    for line in [
        "mqadmin sendMessage -n a:1 -t T -p body -i 2",
        "mqadmin updateTopic -t T",
        "mqadmin topicList --watch=0",
        "mqadmin topicList --output xml",
        "mqadmin getBrokerConfig",
        "mqadmin switchTimerEngine -c C -e X",
        "mqadmin dumpCompactionLog",
    ] {
        assert!(!parses(line), "{line}");
    }
}
