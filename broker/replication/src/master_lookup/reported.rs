//! Chooses the master of a running slave without controllers.
//!
//! A name server that misses a master's exit reports it until the registration expires, so name servers can disagree
//! for minutes. The slave keeps its master until that fails or has been replaced everywhere.

use protocol::header::name_server::RegisterBrokerResponse;
use std::collections::BTreeMap;

/// The addresses of a master, as a name server reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Master {
    /// The address of its HA port.
    pub(crate) ha: String,
    /// The address of its client port.
    pub(crate) broker: Option<String>,
}

impl Master {
    pub(crate) fn of(response: RegisterBrokerResponse) -> Option<Master> {
        Some(Master {
            ha: response.ha_server_addr.filter(|address| !address.is_empty())?,
            broker: response.master_addr.filter(|address| !address.is_empty()),
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReportedMasters {
    by_name_server: BTreeMap<String, Master>,
    chosen: Option<Master>,
}

impl ReportedMasters {
    /// Records a name server's report. Returns the master if the choice has changed.
    pub(crate) fn record(&mut self, name_server: &str, master: Option<Master>, is_configured: bool) -> Option<Master> {
        let previous = self.by_name_server.remove(name_server);
        let master = master?;
        self.by_name_server.insert(name_server.to_owned(), master.clone());
        // A repeated report is no reason to leave a master that works. With haMasterAddress, however, only the client
        // address is used, and no failure would correct it.
        let may_replace = previous.as_ref() != Some(&master) || is_configured;
        let is_chosen = |reported| Some(reported) == self.chosen.as_ref();
        let replaces = may_replace && !self.by_name_server.values().any(is_chosen);
        replaces.then(|| self.chosen.insert(master).clone())
    }

    /// Chooses the next master in cyclic order after the one at the HA address `failed`, if there is another.
    pub(crate) fn skip(&mut self, failed: &str) -> Option<Master> {
        // All shards fail at once, and only the first may advance the choice.
        self.chosen.as_ref().filter(|chosen| chosen.ha == failed)?;
        let others = self.by_name_server.values().filter(|other| other.ha != failed);
        let next = others.min_by_key(|other| (other.ha.as_str() < failed, &other.ha))?;
        Some(self.chosen.insert(next.clone()).clone())
    }
}
