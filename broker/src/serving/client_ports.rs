//! Accepts the connections of clients, and passes each to the least loaded core.
//!
//! The kernel chooses the accepting core by a hash, which leaves some cores without connections and gives others several.

use crate::core::Core;
use crate::serving::broker_names::BrokerNames;
use crate::serving::core_loads::CoreLoads;
use crate::serving::dispatch::{Port, Service};
use runtime::{Detached, TcpListener, TcpStream};
use shard::context::{Context, PerCore};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// The main port, the VIP port and the listeners of one core.
pub(crate) struct ClientPorts {
    core: Rc<Core>,
    services: BTreeMap<u16, Rc<Service>>,
    /// The main port, and its service for connections that have followed a route with a changed address.
    moved: (u16, Rc<Service>),
    loads: Arc<CoreLoads>,
}

impl PerCore for ClientPorts {
    fn context(&self) -> &Context {
        self.core.context()
    }
}

impl ClientPorts {
    pub(crate) fn start(
        core: &Rc<Core>,
        listeners: Vec<(u16, TcpListener)>,
        loads: &Arc<CoreLoads>,
        has_new_address: bool,
    ) {
        let config = &core.settings().config;
        let service = |number, is_listener: bool| {
            let port = Port {
                is_vip: number == config.vip_port(),
                listener: is_listener.then_some(number),
            };
            (
                number,
                Service::new(core, port, BrokerNames::new(has_new_address), loads),
            )
        };
        let (named, numbers) = (
            config.listener_ports(),
            listeners.iter().map(|(number, _listener)| *number),
        );
        let ports = Rc::new(ClientPorts {
            core: Rc::clone(core),
            services: numbers
                .map(|number| service(number, named.contains_key(&number)))
                .collect(),
            moved: service(config.listen_port, true),
            loads: Arc::clone(loads),
        });
        let ports = ports.register();
        loads.open(core.index, core.own_shards().next().is_some());
        for (port, listener) in listeners {
            let ports = Rc::clone(&ports);
            let place = move |stream, peer| ports.place(port, stream, peer);
            runtime::spawn(async move { remoting::accept_all(listener, &place).await });
        }
    }

    fn place(&self, port: u16, stream: TcpStream, peer: SocketAddr) {
        // While descriptors are scarce, this core must make room before it accepts the next connection.
        let own = self.core.index;
        let core = self.loads.add(stream.has_scarce_descriptor().then_some(own));
        if core == own {
            return self.add(port, Ok(stream), peer);
        }
        let detached = stream.detach();
        self.run_on(core, move |ports| {
            ports.add(port, detached.and_then(Detached::attach), peer);
        });
    }

    fn add(&self, port: u16, stream: io::Result<TcpStream>, peer: SocketAddr) {
        let listeners = &self.core.listeners;
        listeners.note_connection(port);
        let service = match &self.moved {
            (main, service) if *main == port && listeners.has_moved() => Rc::clone(service),
            _ => Rc::clone(&self.services[&port]),
        };
        if let Err(error) = stream.and_then(|stream| self.core.connections.accept(stream, peer, service)) {
            self.loads.remove(self.core.index);
            remoting::log_rejected(peer, &error);
        }
    }
}
