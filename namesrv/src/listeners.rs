//! Further ports for clients in other networks. Their responses have the address that each broker advertises under the
//! listener's name. The port selects the addresses, because a NAT hides where a client is.

use crate::error::Error;
use crate::expected_brokers::{Advertised, BrokerList};
use crate::route_table::check_name;
use protocol::body::route::BrokerData;
use protocol::frame::Frame;
use remoting::Connection;
use remoting::address::{parse_listeners, split_listeners};
use remoting::config_table::Settings;
use std::collections::BTreeMap;

/// The names of the listeners, by port.
#[derive(Debug)]
pub(crate) struct Listeners(BTreeMap<u16, String>);

/// The brokers' addresses as the clients of one port reach them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    /// `None` for `listenPort`.
    pub(crate) listener: Option<&'a str>,
    pub(crate) brokers: &'a BrokerList,
}

impl Listeners {
    pub(crate) fn configured(settings: &Settings) -> Result<Listeners, Error> {
        let value = settings.text("listeners");
        let invalid = |(problem, fix)| Error::Listeners {
            value: value.to_owned(),
            problem,
            fix,
        };
        let listeners = parse_listeners(value).map_err(invalid)?;
        if listeners.contains_key(&settings.number::<u16>("listenPort")) {
            return Err(invalid(("uses listenPort", "choose another port")));
        }
        Ok(Listeners(listeners))
    }

    pub(crate) fn ports(&self) -> impl Iterator<Item = u16> {
        self.0.keys().copied()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(String::as_str)
    }

    pub(crate) fn name_of(&self, connection: &Connection) -> Option<&str> {
        self.0.get(&connection.local().port()).map(String::as_str)
    }

    /// The addresses that a registration has for these listeners.
    pub(crate) fn advertised_in(&self, registration: &Frame) -> Advertised {
        let field = registration.ext().get("advertisedListeners");
        let text = field.map(|text| text.into_cow()).unwrap_or_default();
        split_listeners(&text)
            .filter(|(name, address)| self.names().any(|own| own == *name) && check_name("address", address).is_ok())
            .map(|(name, address)| (name.to_owned(), address.to_owned()))
            .collect()
    }
}

impl View<'_> {
    /// A broker without an address for the listener keeps its own. Omitting it would give the consumers of one group
    /// different queues to divide.
    pub(crate) fn translate(self, broker_name: &str, address: &mut String) {
        let advertised = |listener| self.brokers.advertised(broker_name, address).remove(listener);
        if let Some(advertised) = self.listener.and_then(advertised) {
            *address = advertised;
        }
    }

    pub(crate) fn translate_groups<'a>(self, groups: impl IntoIterator<Item = &'a mut BrokerData>) {
        for group in groups {
            for address in group.broker_addrs.values_mut() {
                self.translate(&group.broker_name, address);
            }
        }
    }
}
