//! Accounts, fetched from the brokers that store them. Each cluster has its own users, even if their names are equal.
//!
//! An account is fetched when its user first appears, again after [`AGE_MAX`], and at once when it denies a request. So
//! a granted permission applies immediately, and a revoked one within [`AGE_MAX`].

use super::user_lookup::{FETCH_LIMIT, LookupError, UserHost, UserState, find_user};
use crate::RpcClient;
use auth::{AclTable, Refusal};
use parking_lot::RwLock;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::sync::{Semaphore, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

const AGE_MAX: Duration = Duration::from_secs(10);
/// Minimum interval between fetches of a denied user's account.
const REFETCH_PAUSE: Duration = Duration::from_secs(1);
/// How long a cached account stays valid while no broker responds.
const AGE_WITHOUT_BROKERS: Duration = Duration::from_secs(600);
/// The limit for each cluster.
const ACCOUNTS_MAX: usize = 20_000;
/// Limits the concurrent fetches from each cluster, because anyone can trigger one with a made-up username.
const FETCHES_MAX: usize = 16;
/// Maximum length of a valid username.
const NAME_MAX: usize = 256;

/// The brokers from which accounts are fetched.
pub trait UserSource {
    /// Why the brokers cannot be listed.
    type Error: Error + Send + Sync + 'static;

    /// An RPC client that signs requests with the server's credentials.
    fn rpc(&self) -> &RpcClient;

    /// The brokers of all clusters.
    fn brokers(&self) -> impl Future<Output = Result<Vec<UserHost>, Self::Error>>;
}

/// The reason why a request is not served.
#[derive(Debug, thiserror::Error)]
pub enum Denied {
    /// The request failed the checks against the user's account.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The account could not be fetched.
    #[error("failed to look up the user: {0}")]
    Unavailable(#[source] LookupError),
}

impl Denied {
    #[must_use]
    pub fn response_code(&self) -> ResponseCode {
        match self {
            Denied::Refused(_) => ResponseCode::NO_PERMISSION,
            Denied::Unavailable(_) => ResponseCode::SYSTEM_ERROR,
        }
    }
}

/// A cache of recently used accounts, which threads can share.
#[derive(Debug, Default)]
pub struct UserCache {
    clusters: RwLock<BTreeMap<Arc<str>, Arc<ClusterUsers>>>,
}

#[derive(Debug)]
struct ClusterUsers {
    name: Arc<str>,
    users: RwLock<Users>,
    fetches: Semaphore,
}

#[derive(Debug, Default)]
struct Users {
    acl_table: AclTable,
    fetched: BTreeMap<String, Fetched>,
}

#[derive(Debug)]
struct Fetched {
    /// Times of the last fetch attempt and the last successful fetch.
    tried: Instant,
    at: Instant,
    supersedes_configuration: bool,
    broker_address: String,
}

impl UserCache {
    /// Calls `decide` with the account that `username` has in one cluster.
    ///
    /// # Errors
    /// `decide` denies the request, or the account cannot be fetched.
    pub async fn decide_in<T>(
        &self,
        source: &impl UserSource,
        cluster: &str,
        username: &str,
        decide: impl Fn(&AclTable) -> Result<T, Refusal>,
    ) -> Result<T, Denied> {
        let cluster = self.cluster(cluster);
        let decide = || decide(&cluster.users.read().acl_table);
        if username.len() <= NAME_MAX {
            cluster.refresh(source, username, AGE_MAX).await?;
            if let Ok(decision) = decide() {
                return Ok(decision);
            }
            cluster.refresh(source, username, REFETCH_PAUSE).await?;
        }
        Ok(decide()?)
    }

    /// Calls `decide` with the account of `username` and the name of each cluster, until one allows the request.
    ///
    /// # Errors
    /// No cluster allows it.
    pub async fn decide_in_any<T>(
        &self,
        source: &impl UserSource,
        username: &str,
        decide: impl Fn(&AclTable, &Arc<str>) -> Result<T, Refusal>,
    ) -> Result<T, Denied> {
        // The user's own cluster comes first, so that an outage of another does not delay its requests.
        let own = self.clusters.read().values().find_map(|cluster| {
            let users = cluster.users.read();
            let decision = decide(&users.acl_table, &cluster.name).ok()?;
            Some((
                Arc::clone(&cluster.name),
                users.is_fresh(username, AGE_MAX).then_some(decision),
            ))
        });
        let decide_in = async |name: &Arc<str>| {
            self.decide_in(source, name, username, |table| decide(table, name))
                .await
        };
        match own {
            Some((_name, Some(decision))) => return Ok(decision),
            Some((name, None)) => {
                if let Ok(decision) = decide_in(&name).await {
                    return Ok(decision);
                }
            }
            None => {}
        }
        let mut denials = Vec::new();
        for cluster in self.candidates(source, username).await? {
            match decide_in(&cluster.name).await {
                Ok(decision) => return Ok(decision),
                Err(denied) => denials.push((cluster.has_account(username), denied)),
            }
        }
        // The cluster that knows the user best has the real reason.
        let best = denials.into_iter().max_by_key(|(has_account, denied)| {
            (
                *has_account,
                !matches!(denied, Denied::Refused(Refusal::Signature { .. })),
            )
        });
        Err(
            best.map_or(Denied::Unavailable(LookupError::NoBroker), |(_has_account, denied)| {
                denied
            }),
        )
    }

    /// Whether the brokers confirm that they have neither changed nor deleted a user that this server's configuration
    /// also defines. Without their response, its password may be a revoked one.
    pub(super) async fn is_unchanged(&self, source: &impl UserSource, username: &str) -> bool {
        let clusters = self.candidates(source, username).await.unwrap_or_default();
        let refresh = async |cluster: &Arc<ClusterUsers>| {
            let refreshed = runtime::timeout(2 * FETCH_LIMIT, cluster.refresh(source, username, AGE_MAX));
            matches!(refreshed.await, Ok(Ok(())))
        };
        let is_known = join_all(clusters.iter().map(refresh)).await.contains(&true);
        let clusters = self.clusters.read();
        is_known
            && !clusters
                .values()
                .any(|cluster| cluster.users.read().is_logged(username))
    }

    /// The clusters that have a broker, or a cached account of the user.
    async fn candidates(&self, source: &impl UserSource, username: &str) -> Result<Vec<Arc<ClusterUsers>>, Denied> {
        let mut names = BTreeSet::new();
        for cluster in self
            .clusters
            .read()
            .values()
            .filter(|cluster| cluster.has_account(username))
        {
            names.insert(cluster.name.to_string());
        }
        match hosts(source).await {
            Ok(hosts) => names.extend(hosts.into_iter().map(|host| host.cluster)),
            Err(cause) if names.is_empty() => return Err(Denied::Unavailable(cause)),
            Err(_cache_applies) => {}
        }
        Ok(names.iter().map(|name| self.cluster(name)).collect())
    }

    fn cluster(&self, name: &str) -> Arc<ClusterUsers> {
        if let Some(cluster) = self.clusters.read().get(name) {
            return Arc::clone(cluster);
        }
        let new = Arc::new(ClusterUsers {
            name: name.into(),
            users: RwLock::default(),
            fetches: Semaphore::new(FETCHES_MAX),
        });
        Arc::clone(self.clusters.write().entry(Arc::clone(&new.name)).or_insert(new))
    }
}

impl ClusterUsers {
    fn has_account(&self, username: &str) -> bool {
        self.users.read().acl_table.get(username).is_some()
    }

    async fn refresh(&self, source: &impl UserSource, username: &str, age_max: Duration) -> Result<(), Denied> {
        let is_fresh = || self.users.read().is_fresh(username, age_max);
        if is_fresh() {
            return Ok(());
        }
        let _permit = self.fetches.acquire().await;
        if is_fresh() {
            return Ok(());
        }
        let began = Instant::now();
        let lookup = async {
            let mut hosts = hosts(source).await?;
            hosts.retain(|host| *host.cluster == *self.name);
            let source_is_absent = self.users.read().fetched.get(username).is_some_and(|known| {
                known.supersedes_configuration
                    && known.at.elapsed() < AGE_WITHOUT_BROKERS
                    && !hosts.iter().any(|host| host.address == known.broker_address)
            });
            match find_user(source.rpc(), hosts, username).await? {
                // Only a new group has responded.
                (_unlogged, Some(failure)) if self.users.read().is_logged(username) => Err(failure),
                (state, _failure) if source_is_absent && !state.supersedes_configuration => Err(LookupError::NoBroker),
                (state, _failure) => Ok(state),
            }
        };
        let found = Box::pin(lookup).await;
        let mut users = self.users.write();
        match (found, users.fetched.get_mut(username)) {
            (Ok(state), _) => users.set(username, state),
            // A concurrent fetch has succeeded, or has reported the failure.
            (Err(_cause), Some(known)) if known.tried >= began => {}
            (Err(cause), Some(known)) if known.at.elapsed() < AGE_WITHOUT_BROKERS => {
                let (cluster, cause) = (&*self.name, cause.to_string());
                tracing::warn!(
                    username,
                    cluster,
                    cause,
                    "failed to refresh a user; using the cached account"
                );
                known.tried = Instant::now();
            }
            (Err(cause), _) => return Err(Denied::Unavailable(cause)),
        }
        Ok(())
    }
}

impl Users {
    fn is_fresh(&self, username: &str, age_max: Duration) -> bool {
        self.fetched
            .get(username)
            .is_some_and(|fetched| fetched.tried.elapsed() < age_max)
    }

    fn is_logged(&self, username: &str) -> bool {
        self.fetched
            .get(username)
            .is_some_and(|fetched| fetched.supersedes_configuration)
    }

    fn set(&mut self, username: &str, state: UserState) {
        if self.fetched.len() >= ACCOUNTS_MAX {
            // Invented names must not evict real users, who could not be fetched again while the brokers are down.
            self.fetched
                .retain(|name, fetched| fetched.supersedes_configuration || self.acl_table.get(name).is_some());
            if self.fetched.len() >= ACCOUNTS_MAX / 2 {
                *self = Users::default();
            }
        }
        self.acl_table.is_enforced = state.enforces_rules;
        self.acl_table.remove(username);
        if let Some(Err(error)) = state.account.map(|account| self.acl_table.set(&account)) {
            tracing::warn!(username, %error, "failed to parse an ACL rule; the user has no permissions");
        }
        let now = Instant::now();
        let fetched = Fetched {
            tried: now,
            at: now,
            supersedes_configuration: state.supersedes_configuration,
            broker_address: state.broker_address,
        };
        self.fetched.insert(username.to_owned(), fetched);
    }
}

async fn hosts(source: &impl UserSource) -> Result<Vec<UserHost>, LookupError> {
    source
        .brokers()
        .await
        .map_err(|error| LookupError::ListBrokers(Box::new(error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection_tests::run;

    struct NoBrokers;

    impl UserSource for NoBrokers {
        type Error = LookupError;

        fn rpc(&self) -> &RpcClient {
            unreachable!("there is no broker to query")
        }

        async fn brokers(&self) -> Result<Vec<UserHost>, LookupError> {
            runtime::yield_now().await;
            Err(LookupError::NoBroker)
        }
    }

    #[test]
    fn concurrent_fetches_report_one_failure() {
        let refreshes = async {
            let cluster = UserCache::default().cluster("c");
            let stale = Instant::now();
            let fetched = Fetched {
                tried: stale,
                at: stale,
                supersedes_configuration: true,
                broker_address: String::new(),
            };
            cluster.users.write().fetched.insert("u".to_owned(), fetched);
            while stale.elapsed().is_zero() {
                runtime::yield_now().await;
            }
            join_all((0..FETCHES_MAX).map(|_fetch| cluster.refresh(&NoBrokers, "u", Duration::ZERO))).await
        };
        let (outcomes, events) = logging::capture(|| run(refreshes));
        assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        let failures = events
            .iter()
            .filter(|(_level, text)| text.contains("failed to refresh a user"));
        assert_eq!(failures.count(), 1, "{events:?}");
    }
}
