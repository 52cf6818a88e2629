//! The brokers that this name server has seen, so that health checks notice one that has left the routes. Routing
//! uses their advertised addresses, which each registration replaces, and keeps ordered queues only for these groups.
//!
//! A broker is identified by its name and address, since its ID changes with its role. A new address takes the place of
//! a broker of the same group that is not registered. So a moved or replaced broker is not missed, and a group is
//! expected to have as many brokers as were ever registered at once.
//!
//! The default broker name is the host name, which changes when a container is recreated. So a group with such a name
//! and one broker is no longer expected once its store has returned under another default name.

use crate::name_server::NameServer;
use protocol::body::members::ExpectedBrokers;
use protocol::body::to_standard_json;
use runtime::file;
use runtime::sync::{Notify, Semaphore};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// Limit the memory that unauthenticated clients can consume.
const GROUPS_MAX: usize = 10_000;
const GROUP_SIZE_MAX: usize = 32;
const STORE_IDENTITY_MAX: usize = 128;
const CLUSTERS_FILE: &str = "clusters.json";
const STORES_FILE: &str = "stores.json";
const ADVERTISED_FILE: &str = "advertised.json";
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Broker IDs by address.
type Group = BTreeMap<String, i64>;
/// The addresses of a group's registered brokers, by broker ID.
type Registered = BTreeMap<i64, String>;

/// A broker's addresses in other networks, by listener.
pub(crate) type Advertised = BTreeMap<String, String>;

/// What a broker reports about its store in a registration.
#[derive(Debug)]
pub(crate) struct StoreReport {
    /// Differs between a store and its copies, and between replicas.
    pub(crate) identity: String,
    pub(crate) has_default_name: bool,
    /// The address at which the store was served before the broker started. A copy has none.
    pub(crate) former_address: Option<String>,
}

/// The store of a replica group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Store {
    /// `None` if the group has a configured name or several brokers, and so is never replaced.
    identity: Option<String>,
    /// The store has appeared under another name, and this group has not registered since. A snapshot of a volume has
    /// the identity of the original, whose next registration clears this.
    is_renamed: bool,
}

/// The list and its file.
#[derive(Debug)]
pub(crate) struct BrokerList {
    path: PathBuf,
    groups: RefCell<BTreeMap<String, Group>>,
    /// The cluster of each group. It has its own file, so that earlier releases can read the list.
    clusters: RefCell<BTreeMap<String, String>>,
    /// The store of each group whose brokers report it, also in a file of its own.
    stores: RefCell<BTreeMap<String, Store>>,
    /// By broker name and address, also in a file of its own.
    advertised: RefCell<BTreeMap<String, BTreeMap<String, Advertised>>>,
    /// The file is not overwritten until it has been read.
    is_loaded: Cell<bool>,
    is_changed: Cell<bool>,
    problem: RefCell<Option<String>>,
    changed: Notify,
    syncing: Semaphore,
}

impl BrokerList {
    /// Reads the list. A failure is reported by health checks, and does not keep the name server from serving routes.
    pub(crate) async fn open(path: PathBuf) -> BrokerList {
        let list = BrokerList {
            path,
            groups: RefCell::default(),
            clusters: RefCell::default(),
            stores: RefCell::default(),
            advertised: RefCell::default(),
            is_loaded: Cell::new(false),
            is_changed: Cell::new(false),
            problem: RefCell::default(),
            changed: Notify::new(),
            syncing: Semaphore::new(1),
        };
        let _retried_later = list.sync().await;
        list
    }

    pub(crate) fn report(&self) -> ExpectedBrokers {
        let groups = self.groups.borrow().clone();
        let full = || format!("the list has reached its limit of {GROUPS_MAX} replica groups");
        let problem = self.problem.borrow().clone();
        ExpectedBrokers {
            problem: problem.or_else(|| (groups.len() >= GROUPS_MAX).then(full)),
            certificates: remoting::tls::certificate_expiries(),
            groups,
        }
    }

    /// Records the currently registered brokers of a group.
    pub(crate) fn record(&self, broker_name: &str, registered: &Registered) {
        let mut groups = self.groups.borrow_mut();
        if groups.len() >= GROUPS_MAX && !groups.contains_key(broker_name) {
            return;
        }
        let group = groups.entry(broker_name.to_owned()).or_default();
        let before = group.clone();
        update(group, registered);
        if *group != before {
            self.mark_changed();
        }
    }

    /// Whether a group has registered, and was neither forgotten nor renamed since.
    pub(crate) fn expects(&self, broker_name: &str) -> bool {
        let is_renamed = self
            .stores
            .borrow()
            .get(broker_name)
            .is_some_and(|store| store.is_renamed);
        !is_renamed && self.groups.borrow().contains_key(broker_name)
    }

    pub(crate) fn expects_any(&self, is_selected: impl Fn(&str) -> bool) -> bool {
        let groups = self.groups.borrow();
        groups.keys().any(|name| is_selected(name) && self.expects(name))
    }

    pub(crate) fn clusters(&self) -> BTreeMap<String, String> {
        self.clusters.borrow().clone()
    }

    pub(crate) fn record_cluster(&self, broker_name: &str, cluster: &str) {
        let mut clusters = self.clusters.borrow_mut();
        if self.groups.borrow().contains_key(broker_name)
            && clusters.get(broker_name).is_none_or(|known| known != cluster)
        {
            clusters.insert(broker_name.to_owned(), cluster.to_owned());
            self.mark_changed();
        }
    }

    pub(crate) fn advertised(&self, broker_name: &str, address: &str) -> Advertised {
        let all = self.advertised.borrow();
        let found = all.get(broker_name).and_then(|group| group.get(address));
        found.cloned().unwrap_or_default()
    }

    /// The addresses of all expected brokers of a group, by internal address.
    pub(crate) fn advertised_by_group(&self, broker_name: &str) -> Option<BTreeMap<String, Advertised>> {
        self.advertised.borrow().get(broker_name).cloned()
    }

    /// Records the addresses of a broker that has just registered, and drops those of the brokers that it has replaced.
    pub(crate) fn record_advertised(&self, broker_name: &str, address: &str, advertised: Advertised) {
        let (groups, mut all) = (self.groups.borrow(), self.advertised.borrow_mut());
        let before = all.remove(broker_name).unwrap_or_default();
        let mut after = before.clone();
        after.insert(address.to_owned(), advertised);
        let group = groups.get(broker_name);
        after.retain(|known, advertised| !advertised.is_empty() && group.is_some_and(|all| all.contains_key(known)));
        if after != before {
            self.mark_changed();
        }
        if !after.is_empty() {
            all.insert(broker_name.to_owned(), after);
        }
    }

    /// Records the store of a group that has just registered, and marks the names that it had before.
    pub(crate) fn record_store(
        &self,
        broker_name: &str,
        report: Option<StoreReport>,
        is_registered: impl Fn(&str) -> bool,
    ) {
        let (groups, clusters) = (self.groups.borrow(), self.clusters.borrow());
        // The former names may be in the unread file. A periodic registration repeats the report.
        let Some(group) = groups.get(broker_name).filter(|_group| self.is_loaded.get()) else {
            return;
        };
        let mut stores = self.stores.borrow_mut();
        let (identity, former_address) = match report {
            _ if group.len() > 1 => (None, None),
            Some(report) if report.has_default_name && report.identity.len() <= STORE_IDENTITY_MAX => {
                (Some(report.identity), report.former_address)
            }
            Some(_configured) => (None, None),
            None => {
                if stores.remove(broker_name).is_some() {
                    self.mark_changed();
                }
                return;
            }
        };
        let store = |is_renamed| Store {
            identity: identity.clone(),
            is_renamed,
        };
        let before = stores.insert(broker_name.to_owned(), store(false));
        if before != Some(store(false)) {
            self.mark_changed();
        }
        if identity.is_none() || before.is_some_and(|before| before.identity == identity) {
            return;
        }
        let is_same = |(name, known): &(&String, &Store)| *name != broker_name && known.identity == identity;
        let mut former_names: Vec<String> = stores.iter().filter(is_same).map(|(name, _)| name.clone()).collect();
        if let Some(address) = former_address.filter(|_address| former_names.is_empty()) {
            // A list that a release before 0.5.0 stored has no stores, and an upgrade of a container renames its broker.
            let is_former = |(name, group): &(&String, &Group)| {
                group.keys().eq([&address])
                    && !stores.contains_key(*name)
                    && !is_registered(name)
                    && clusters.get(*name) == clusters.get(broker_name)
            };
            former_names.extend(groups.iter().filter(is_former).map(|(name, _group)| name.clone()));
        }
        stores.extend(former_names.into_iter().map(|name| (name, store(true))));
    }

    /// Removes the groups whose store has another name now. The registration of a lost host ends only when it expires.
    pub(crate) fn forget_renamed(&self, is_registered: impl Fn(&str) -> bool) {
        let stores = self.stores.borrow();
        let renamed = stores
            .iter()
            .filter(|(name, store)| store.is_renamed && !is_registered(name));
        let renamed: Vec<String> = renamed.map(|(name, _store)| name.clone()).collect();
        drop(stores);
        for broker_name in renamed {
            self.forget(&broker_name, |_address| true);
            tracing::info!(
                broker_name,
                "the broker is no longer expected: its store has a new name"
            );
        }
    }

    /// Removes the selected brokers of a group, and returns their addresses.
    pub(crate) fn forget(&self, broker_name: &str, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        let mut groups = self.groups.borrow_mut();
        let Some(group) = groups.get_mut(broker_name) else {
            return Vec::new();
        };
        let selected: Vec<String> = group.keys().filter(|address| is_selected(address)).cloned().collect();
        group.retain(|address, _id| !selected.contains(address));
        if group.is_empty() {
            groups.remove(broker_name);
            self.clusters.borrow_mut().remove(broker_name);
            self.stores.borrow_mut().remove(broker_name);
            self.advertised.borrow_mut().remove(broker_name);
        }
        self.mark_changed();
        selected
    }

    fn mark_changed(&self) {
        self.is_changed.set(true);
        self.changed.notify_one();
    }

    pub(crate) fn path(&self) -> String {
        self.path.display().to_string()
    }

    /// Reads the file if that has not succeeded yet, and then saves any changes.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        // The semaphore is never closed, so acquiring it cannot fail.
        let _permit = self.syncing.acquire().await;
        let result = self.load_and_save().await;
        let problem = result.as_ref().err().map(|error| format!("{}: {error}", self.path()));
        if self.problem.replace(problem.clone()).is_none()
            && let Some(error) = problem
        {
            tracing::warn!(error, "failed to read or save the list of expected brokers; will retry");
        }
        result
    }

    async fn load_and_save(&self) -> io::Result<()> {
        if !self.is_loaded.get() && remoting::config_file::is_present(&self.path).await? {
            let bytes = file::read(&self.path).await?;
            let stored: BTreeMap<String, Group> = protocol::body::from_slice(&bytes).map_err(io::Error::other)?;
            for (name, recent) in self.groups.replace(stored) {
                self.record(&name, &recent.into_iter().map(|(address, id)| (id, address)).collect());
            }
        }
        if !self.is_loaded.get() {
            // Until registrations have rebuilt this, tools assume that a group may be in any cluster.
            let stored = self.read_beside(CLUSTERS_FILE).await?;
            let recent = self.clusters.replace(stored);
            self.clusters.borrow_mut().extend(recent);
            let mut stores: BTreeMap<String, Store> = self.read_beside(STORES_FILE).await?;
            // An earlier release may have changed the list.
            stores.retain(|name, _store| self.groups.borrow().get(name).is_some_and(|group| group.len() == 1));
            self.stores.replace(stores);
            let stored = self.read_beside(ADVERTISED_FILE).await?;
            let recent = self.advertised.replace(stored);
            self.advertised.borrow_mut().extend(recent);
        }
        self.is_loaded.set(true);
        if !self.is_changed.replace(false) {
            return Ok(());
        }
        let files = [
            (self.path.clone(), to_standard_json(&*self.groups.borrow())),
            (
                self.path.with_extension(CLUSTERS_FILE),
                to_standard_json(&self.clusters()),
            ),
            (
                self.path.with_extension(STORES_FILE),
                to_standard_json(&*self.stores.borrow()),
            ),
            (
                self.path.with_extension(ADVERTISED_FILE),
                to_standard_json(&*self.advertised.borrow()),
            ),
        ];
        let mut saved = Ok(());
        for (path, bytes) in files {
            saved = saved.and(crate::name_server::write_file(&path, bytes).await);
        }
        saved.inspect_err(|_error| self.is_changed.set(true))
    }

    /// Reads a file with details of the groups. Registrations rebuild it if it is missing or corrupt.
    async fn read_beside<T: DeserializeOwned + Default>(&self, extension: &str) -> io::Result<T> {
        let path = self.path.with_extension(extension);
        if !remoting::config_file::is_present(&path).await? {
            return Ok(T::default());
        }
        Ok(protocol::body::from_slice(&file::read(&path).await?).unwrap_or_default())
    }
}

fn update(group: &mut Group, registered: &Registered) {
    for (id, address) in registered {
        if !group.contains_key(address) {
            let absent = group
                .iter()
                .filter(|(known, _id)| registered.values().all(|address| address != *known));
            let replaced = absent.min_by_key(|(_address, known_id)| *known_id != id);
            match replaced.map(|(address, _id)| address.clone()) {
                Some(replaced) => drop(group.remove(&replaced)),
                None if group.len() >= GROUP_SIZE_MAX => continue,
                None => {}
            }
        }
        group.insert(address.clone(), *id);
    }
}

/// Saves the list after each change, until the task is dropped.
pub(crate) async fn persist(server: Rc<NameServer>) {
    let list = &server.expected_brokers;
    loop {
        match list.sync().await {
            Ok(()) => list.changed.notified().await,
            Err(_logged) => runtime::sleep(RETRY_DELAY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::sim::{Options, Simulation};

    fn registered(brokers: &[(i64, &str)]) -> Registered {
        brokers
            .iter()
            .map(|(id, address)| (*id, (*address).to_owned()))
            .collect()
    }

    /// The expected addresses after these states of a group's registrations.
    fn after(states: &[&[(i64, &str)]]) -> Vec<String> {
        let mut group = Group::new();
        states.iter().for_each(|state| update(&mut group, &registered(state)));
        group.into_keys().collect()
    }

    #[test]
    fn a_failover_keeps_the_dead_master_expected() {
        assert_eq!(after(&[&[(0, "a"), (2, "b")], &[(0, "b")]]), ["a", "b"]);
    }

    #[test]
    fn a_moved_or_replaced_broker_takes_the_place_of_an_absent_one() {
        assert_eq!(
            after(&[&[(0, "a"), (2, "b")], &[(0, "b")], &[(0, "b"), (1, "c")]]),
            ["b", "c"]
        );
        assert_eq!(after(&[&[(0, "a"), (1, "b"), (2, "c")], &[(2, "d")]]), ["a", "b", "d"]);
        assert_eq!(
            after(&[&[(0, "a"), (1, "b")], &[(0, "c")], &[(0, "c"), (1, "d")]]),
            ["c", "d"]
        );
    }

    fn simulate(work: impl Future<Output = ()> + 'static) {
        let simulation = Simulation::new(1, Options::default());
        let node = simulation.node("namesrv", [10, 0, 0, 1].into());
        simulation.start(node, std::future::pending::<()>);
        simulation.block_on(node, work, Duration::from_secs(60)).unwrap();
    }

    /// The expected groups after these steps, with a restart of the name server after each. `+NAME ADDRESS` registers a
    /// broker, optionally followed by its store, the origin of its name and its former address. `-NAME` removes it.
    #[track_caller]
    fn expects(steps: &'static str, names: &'static str) {
        simulate(async move {
            let (path, mut live) = (PathBuf::from("/namesrv/brokers.json"), BTreeMap::new());
            for step in steps.split(", ") {
                let list = BrokerList::open(path.clone()).await;
                let words: Vec<&str> = step[1..].split(' ').collect();
                let name = words[0];
                if step.starts_with('-') {
                    live.remove(name);
                } else {
                    let group: &mut Vec<&str> = live.entry(name).or_default();
                    group.retain(|address| *address != words[1]);
                    group.push(words[1]);
                    list.record(name, &registered(&Vec::from_iter((0..).zip(group.iter().copied()))));
                    let report = words.get(2).map(|identity| StoreReport {
                        identity: (*identity).to_owned(),
                        has_default_name: words[3] == "host",
                        former_address: words.get(4).map(|address| (*address).to_owned()),
                    });
                    list.record_store(name, report, |name| live.contains_key(name));
                }
                list.forget_renamed(|name| live.contains_key(name));
                list.sync().await.unwrap();
            }
            let expected = BrokerList::open(path).await.report().groups;
            assert_eq!(Vec::from_iter(expected.into_keys()).join(" "), names, "{steps}");
        });
    }

    #[test]
    fn a_store_replaces_only_its_own_default_name_of_one_broker() {
        expects("+a 1 S host, -a, +b 2 S host 1, -b, +c 3 S host 2, -c", "c");
        expects("+a 1 S set, -a, +b 2 S host 1", "a b");
        expects("+a 1 S host, -a, +b 2 S set 1", "a b");
        expects("+a 1 S host, -a, +b 2 copy host", "a b");
        expects("+a 1 S host, +a 9 slave set, +a 1 S host, -a, +b 2 S host 1", "a b");
        // Another store has taken over the name.
        expects("+a 1 S host, -a, +a 1 other host, -a, +b 2 S host 1", "a b");
    }

    #[test]
    fn a_registered_name_is_replaced_only_if_it_expires_without_another_registration() {
        expects("+a 1 S host, +b 2 S host 1", "a b");
        expects("+a 1 S host, +b 2 S host 1, +b 2 S host 1, -a", "b");
        // A snapshot of the volume runs beside the original.
        expects("+a 1 S host, +b 2 S host 1, +a 1 S host, +b 2 S host 1, -a, -b", "a b");
    }

    #[test]
    fn a_store_of_an_earlier_release_is_recognized_by_its_former_address() {
        expects("+a 1, -a, +b 2 S host 1", "b");
        expects("+a 1, -a, +b 2 S host 3", "a b");
        expects("+a 1, +a 9, -a, +b 2 S host 1", "a b");
        // Another broker has received that address.
        expects("+x 1, +b 2 S host 1, -x", "b x");
        expects("+a 1 S host, -a, +x 1, -x, +b 2 S host 1, +b 2 S host 1", "b x");
    }

    #[test]
    fn the_list_survives_a_restart_and_an_unreadable_file_is_not_overwritten() {
        simulate(async {
            let path = PathBuf::from("/namesrv/brokers.json");
            let list = BrokerList::open(path.clone()).await;
            list.record("g", &registered(&[(0, "a"), (1, "b"), (2, "c")]));
            list.record_cluster("g", "east");
            assert_eq!(list.forget("g", |address| address == "c"), ["c"]);
            list.sync().await.unwrap();
            let stored = file::read(&path).await.unwrap().to_vec();

            file::replace(&path, b"{\"g\":".to_vec()).await.unwrap();
            let list = BrokerList::open(path.clone()).await;
            list.record("g", &registered(&[(0, "d")]));
            assert!(list.sync().await.is_err() && list.report().problem.is_some());

            file::replace(&path, stored).await.unwrap();
            list.sync().await.unwrap();
            let reopened = BrokerList::open(path).await;
            assert_eq!(reopened.clusters()["g"], "east");
            let report = reopened.report();
            assert_eq!(Vec::from_iter(report.groups["g"].keys()), ["b", "d"]);
            assert_eq!(list.report().problem, None);
        });
    }
}
