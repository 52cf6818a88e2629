//! Access control for servers that store no users: name servers, controllers and proxies.

mod audit;
mod gate;
mod user_cache;

pub use audit::Refusals;
pub use gate::Gate;
pub use user_cache::{Denied, FetchError, LookupError, OLD_PASSWORD, UserCache, UserSource};
