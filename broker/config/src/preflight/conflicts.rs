//! Conflicts between brokers that run on the same host: names, ports and directories.
//!
//! RocketMQ's sample master and slave files set neither a port nor a path, so two such brokers on one host would open
//! the same ports and write to the same directory.

use crate::commitlog_paths::normalize;
use crate::{BrokerConfig, Finding, Severity};
use remoting::address::split_listeners;
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Returns the conflicts between every pair of brokers. Each broker is given with its configuration file.
#[must_use]
pub fn find_conflicts(brokers: &[(&Path, &BrokerConfig)]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (at, (second_file, second)) in brokers.iter().enumerate() {
        for (first_file, first) in brokers.iter().take(at) {
            let pair = Pair {
                files: (first_file, second_file),
                first,
                second,
            };
            pair.names(&mut found);
            pair.ports(&mut found);
            pair.advertised_listeners(&mut found);
            pair.directories(&mut found);
        }
    }
    found
}

struct Pair<'a> {
    files: (&'a Path, &'a Path),
    first: &'a BrokerConfig,
    second: &'a BrokerConfig,
}

impl Pair<'_> {
    /// Creates a fatal finding about a key of the second file.
    fn stop(&self, key: &str, what: impl Display, fix: &str) -> Finding {
        let (first, second) = self.files;
        let finding = Finding::about(&self.second.settings, Severity::Stop, key, what, fix);
        Finding::new(
            Severity::Stop,
            format_args!("{} conflicts with {}: {finding}", second.display(), first.display()),
        )
    }

    fn names(&self, found: &mut Vec<Finding>) {
        let name = |config: &BrokerConfig| {
            (
                config.broker_cluster_name.clone(),
                config.broker_name.clone(),
                config.broker_id,
            )
        };
        let ids_given = self.first.enable_controller_mode && self.second.enable_controller_mode;
        if name(self.first) == name(self.second) && !ids_given {
            let what = format_args!(
                "with brokerId={} is used by both brokers: the name servers would keep only one of them",
                self.second.broker_id
            );
            found.push(self.stop("brokerName", what, "use a unique brokerName for each master"));
        }
    }

    fn advertised_listeners(&self, found: &mut Vec<Finding>) {
        for listener @ (_name, address) in split_listeners(&self.second.advertised_listeners) {
            if split_listeners(&self.first.advertised_listeners).any(|other| other == listener) {
                let what = format_args!("has {address}, as the other broker does");
                found.push(self.stop("advertisedListeners", what, "forward a separate port to each broker"));
            }
        }
    }

    fn ports(&self, found: &mut Vec<Finding>) {
        let taken = [
            (self.first.listen_port, "the other broker's listenPort"),
            (self.first.vip_port(), "the other broker's listenPort - 2"),
            (self.first.ha_listen_port, "the other broker's haListenPort"),
        ];
        let wanted = [
            ("listenPort", self.second.listen_port, ""),
            ("listenPort", self.second.vip_port(), " (listenPort - 2)"),
            ("haListenPort", self.second.ha_listen_port, ""),
        ];
        let listeners = |config: &BrokerConfig| config.listener_ports().into_keys();
        let taken_by_listeners = listeners(self.first).map(|port| (port, "in the other broker's listeners"));
        for (port, whose) in taken.into_iter().chain(taken_by_listeners) {
            if listeners(self.second).any(|own| own == port) {
                let what = format_args!("needs port {port}, which is {whose}");
                found.push(self.stop("listeners", what, "choose another port, such as listenPort - 1"));
            }
            for (key, same, why) in wanted {
                if port == same {
                    found.push(self.stop(
                        key,
                        format_args!("needs port {port}{why}, which is {whose}"),
                        "set listenPorts that are at least 4 apart, and leave haListenPort unset",
                    ));
                }
            }
        }
    }

    fn directories(&self, found: &mut Vec<Finding>) {
        let mut shown: Vec<PathBuf> = Vec::new();
        for (taken_by, taken) in directories(self.first) {
            for (key, wanted) in directories(self.second) {
                let what = if wanted == taken {
                    format!("is also the other broker's {taken_by}")
                } else if wanted.starts_with(&taken) {
                    format!("is inside the other broker's {taken_by}={}", taken.display())
                } else if taken.starts_with(&wanted) {
                    format!("contains the other broker's {taken_by}={}", taken.display())
                } else {
                    continue;
                };
                // A commitlog inside a root that was already reported would repeat the finding.
                if shown.iter().any(|path| wanted.starts_with(path)) {
                    continue;
                }
                found.push(self.stop(key, what, "use separate directories for each broker"));
                shown.push(wanted);
            }
        }
    }
}

/// The directories that a broker writes to.
fn directories(config: &BrokerConfig) -> Vec<(&'static str, PathBuf)> {
    let mut directories = vec![("storePathRootDir", normalize(&config.store_path_root_dir))];
    for commitlog in config.commitlog_directories() {
        directories.push(("storePathCommitLog", normalize(&commitlog)));
    }
    directories
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Machine, Sources};

    fn config(text: &str) -> BrokerConfig {
        let machine = Machine {
            cpus: 2,
            host_name: "host".to_owned(),
            home: PathBuf::from("/home/mq"),
            address: None,
            namesrv_addr: None,
            rocketmq_home: None,
        };
        let file = Some((Path::new("x.properties"), text.as_bytes()));
        let sources = Sources {
            file,
            options: &[],
            machine: &machine,
        };
        BrokerConfig::load(&sources).unwrap().0
    }

    fn found(first: &str, second: &str) -> Vec<String> {
        let (first, second) = (config(first), config(second));
        let brokers = [
            (Path::new("a.properties"), &first),
            (Path::new("b.properties"), &second),
        ];
        find_conflicts(&brokers).iter().map(ToString::to_string).collect()
    }

    const A: &str = "brokerName=broker-a\nlistenPort=10911\nstorePathRootDir=/data/a";

    #[test]
    fn distinct_names_ports_and_directories_do_not_conflict() {
        assert!(found(A, "brokerName=broker-b\nlistenPort=10921\nstorePathRootDir=/data/b").is_empty());
        assert!(found(A, "brokerName=broker-b\nlistenPort=10915\nstorePathRootDir=/data/ab").is_empty());
    }

    #[test]
    fn sample_files_conflict_in_ports_and_paths() {
        let found = found("brokerName=broker-a", "brokerName=broker-b");
        assert_eq!(found.len(), 4, "{found:?}");
        assert!(
            found[0].starts_with(
                "b.properties conflicts with a.properties: listenPort=10911 (the default) needs port 10911"
            ),
            "{found:?}"
        );
        assert!(
            found[3].contains(
                "storePathRootDir=/home/mq/store (the default) is also the other broker's storePathRootDir; fix: "
            ),
            "{found:?}"
        );
    }

    #[test]
    fn conflicts_are_reported_with_line_and_key() {
        for (second, wanted) in [
            (
                "listenPort=10913\nstorePathRootDir=/b",
                "listenPort=10913 in x.properties line 2 needs port 10911 (listenPort - 2)",
            ),
            (
                "listenPort=10914\nstorePathRootDir=/b",
                "line 2 needs port 10912 (listenPort - 2), which is the other broker's haListenPort",
            ),
            (
                "listenPort=10909\nstorePathRootDir=/b",
                "needs port 10909, which is the other broker's listenPort - 2",
            ),
            (
                "listenPort=20911\nstorePathRootDir=/data/a/slave",
                "line 3 is inside the other broker's storePathRootDir=/data/a;",
            ),
            (
                "listenPort=20911\nstorePathRootDir=/data",
                "contains the other broker's storePathRootDir=/data/a;",
            ),
            (
                "listenPort=20911\nstorePathRootDir=/data/b/../a",
                "is also the other broker's storePathRootDir",
            ),
            (
                "listenPort=20911\nstorePathRootDir=/b\nstorePathCommitLog=/data/a/commitlog",
                "storePathCommitLog=/data/a/commitlog in x.properties line 4 is inside the other broker's",
            ),
        ] {
            let found = found(A, &format!("brokerName=broker-b\n{second}"));
            assert_eq!(found.len(), 1, "{second}: {found:?}");
            assert!(found[0].contains(wanted), "{second}: {found:?}");
        }
        let twice = found(A, "brokerName=broker-a\nlistenPort=20911\nstorePathRootDir=/b");
        assert!(
            twice[0].contains("brokerName=broker-a in x.properties line 1 with brokerId=0"),
            "{twice:?}"
        );
    }
}
