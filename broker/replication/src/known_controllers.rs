//! Where the controllers are: those of controllerAddr, and the others that these name. The others are kept beside the store, so a broker whose
//! configuration names one controller goes on without it, and starts without it too.

use crate::state_files;
use config::BrokerConfig;
use remoting::address::split_addresses;
use runtime::file;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::PathBuf;

/// What is in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Kept {
    /// As it was then: other controllers have other peers.
    controller_addr: String,
    peers: Vec<String>,
}

/// The addresses of all controllers that are known.
#[derive(Debug)]
pub(crate) struct KnownControllers {
    configured: Vec<String>,
    kept: RefCell<Kept>,
    path: PathBuf,
}

/// The address to print in a command for the operator. The configured list may still name controllers that were removed.
pub(crate) async fn current_controller(config: &BrokerConfig) -> String {
    let known = KnownControllers::read(config).await;
    let members = known.kept.into_inner().peers.into_iter();
    members.chain(known.configured).next().unwrap_or_default()
}

impl KnownControllers {
    /// Those of a configuration, and what an earlier start has learned.
    pub(crate) async fn read(config: &BrokerConfig) -> KnownControllers {
        let path = config.store_path_root_dir.join("controllers.json");
        // Only a cache: without it the configured controllers name their peers again.
        let kept = state_files::read(&path).await.unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "failed to read the known controllers; using controllerAddr");
            None
        });
        let kept = kept.filter(|kept: &Kept| kept.controller_addr == config.controllers());
        KnownControllers {
            configured: split_addresses(config.controllers()),
            kept: RefCell::new(kept.unwrap_or_else(|| Kept {
                controller_addr: config.controllers().to_owned(),
                peers: Vec::new(),
            })),
            path,
        }
    }

    /// All of them, in the order in which they are asked.
    pub(crate) fn all(&self) -> Vec<String> {
        let mut all = self.configured.clone();
        let kept = self.kept.borrow();
        // A configuration may list the same controllers under other host names, and none should be tried twice. Once one entry matches, the
        // spelling is the same and the others are different controllers.
        let same_spelling = kept.peers.iter().any(|peer| all.contains(peer));
        if same_spelling
            || kept.peers.len() > all.len()
            || all.iter().all(|address| address.parse::<SocketAddr>().is_ok())
        {
            let others = kept.peers.iter().filter(|peer| !self.configured.contains(peer));
            all.extend(others.cloned());
        }
        all
    }

    /// The controller at `from` has named all of them, as controllerDLegerPeers does.
    pub(crate) fn learn(&self, from: &str, peers: &str) {
        let peers: Vec<String> = split_addresses(peers)
            .iter()
            // RocketMQ's controllers write n0:HOST:PORT.
            .filter_map(|peer| peer.split_once(['-', ':']))
            .map(|(_name, address)| address.to_owned())
            .filter(|address| is_reachable(from, address))
            .collect();
        if peers.is_empty() || self.kept.borrow().peers == peers {
            return;
        }
        self.kept.borrow_mut().peers = peers;
        let (path, kept) = (self.path.clone(), self.kept.borrow().clone());
        // A disk that stands still must not hold up what the controllers are asked.
        runtime::spawn(async move {
            let text = serde_json::to_vec(&kept).expect("a list of addresses is JSON");
            if let Err(error) = file::replace(&path, text).await {
                tracing::warn!(path = %path.display(), %error, "the controllers' addresses are not kept over a restart");
            }
        });
    }
}

/// Whether an address that the controller at `from` gives can be its: 127.0.0.1 of another machine is somebody else here.
pub(crate) fn is_reachable(from: &str, address: &str) -> bool {
    let is_own = |address: &str| {
        let known = address.parse::<SocketAddr>();
        known.map_or(address.starts_with("localhost:"), |known| known.ip().is_loopback())
    };
    address.contains(':') && (is_own(from) || !is_own(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(configured: &str) -> KnownControllers {
        KnownControllers {
            configured: split_addresses(configured),
            kept: RefCell::default(),
            path: "/store/controllers.json".into(),
        }
    }

    fn learned(configured: &str, from: &str, peers: &str) -> Vec<String> {
        let simulation = runtime::sim::Simulation::new(1, runtime::sim::Options::default());
        let node = simulation.node("broker", "10.0.0.1".parse().unwrap());
        simulation.start(node, runtime::signal::terminated);
        simulation.on(node, || {
            let known = known(configured);
            known.learn(from, peers);
            known.all()
        })
    }

    #[test]
    fn one_that_is_named_names_the_others() {
        let all = ["c1:9878", "c2:9878", "c3:9878"];
        let ours = "n0-c1:9878;n1-c2:9878;n2-c3:9878";
        assert_eq!(learned("c1:9878", "c1:9878", ours), all);
        assert_eq!(learned("c1:9878", "c1:9878", "n0:c1:9878;n1:c2:9878;n2:c3:9878;"), all);
        assert_eq!(
            learned("10.0.0.1:1;10.0.0.2:1", "10.0.0.1:1", "n0-10.0.0.1:1;n1-10.0.0.5:1"),
            ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.5:1"],
            "one has moved"
        );
        let replaced = learned("c1:9878;c2:9878;c3:9878", "c1:9878", "n0-c1:9878;n1-c2:9878;n3-c4:9878");
        assert_eq!(replaced, ["c1:9878", "c2:9878", "c3:9878", "c4:9878"]);
        // By other names, but all of them.
        let by_name = "a:9878;b:9878;c:9878";
        assert_eq!(learned(by_name, "a:9878", ours), ["a:9878", "b:9878", "c:9878"]);
    }

    #[test]
    fn what_another_machine_calls_itself_is_not_asked_here() {
        let peers = "n0-127.0.0.1:9878;n1-127.0.0.1:9868";
        assert_eq!(learned("10.0.0.2:9878", "10.0.0.2:9878", peers), ["10.0.0.2:9878"]);
        assert_eq!(learned("127.0.0.1:9878", "127.0.0.1:9878", peers).len(), 2);
        assert_eq!(learned("c1:9878", "c1:9878", "rubbish;;-"), ["c1:9878"]);
    }
}
