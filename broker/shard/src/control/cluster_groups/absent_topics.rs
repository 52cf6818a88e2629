//! Keeps a send from creating an ordered topic anew while all of its replica groups are down.
//!
//! A producer that starts then finds no route, and turns to any broker that creates topics. The topic would stay
//! there as a normal one, and move the keys of the others for good.

use super::LOOKUP_TIMEOUT;
use super::peers::NAME_SERVERS;
use crate::control::Control;
use metadata::error::Error;
use runtime::Instant;

impl Control {
    /// Name servers that do not respond must not stop a new topic, which is the usual case.
    #[runtime::boxed(?Send)]
    pub(in crate::control) async fn check_not_absent(&self, topic: &str) -> Result<(), Error> {
        let (state, deadline) = (&self.cluster_groups, Instant::now() + LOOKUP_TIMEOUT);
        let (settings, exists) = (self.store.settings(), || self.topics.borrow().get(topic).is_some());
        if settings.config.name_servers().is_empty() || exists() {
            return Ok(());
        }
        let _permit = state.running.acquire().await;
        // Of many pipelined sends, only the first ones need to ask.
        if exists() {
            return Ok(());
        }
        let limit = state.peers.limit_for(NAME_SERVERS, deadline - Instant::now());
        let absent = state.peers.absent_hosts(&settings, topic, limit).await;
        let others = absent.iter().flatten().map(|group| group.broker_name.as_str());
        let others: Vec<&str> = others.filter(|name| *name != settings.config.broker_name).collect();
        if others.is_empty() {
            return Ok(());
        }
        Err(Error::NotAvailable(format!(
            "topic {topic} is ordered, and its replica groups are down: {}; fix: start them, or run `mqadmin broker forget`",
            others.join(", ")
        )))
    }
}
