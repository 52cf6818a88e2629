//! Accepts the connections of clients, and passes each to the least loaded core.
//!
//! The kernel chooses the accepting core by a hash, which leaves some cores without connections and gives others several.

use crate::core::Core;
use crate::serving::broker_names::BrokerNames;
use crate::serving::core_loads::CoreLoads;
use crate::serving::dispatch::Service;
use runtime::{Detached, TcpListener, TcpStream};
use shard::context::{Context, PerCore};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// The main port and the VIP port of one core.
pub(crate) struct ClientPorts {
    core: Rc<Core>,
    services: [Rc<Service>; 2],
    loads: Arc<CoreLoads>,
}

impl PerCore for ClientPorts {
    fn context(&self) -> &Context {
        self.core.context()
    }
}

impl ClientPorts {
    /// `listeners` are those of the main port and the VIP port.
    pub(crate) fn start(core: &Rc<Core>, listeners: [TcpListener; 2], loads: &Arc<CoreLoads>, has_new_address: bool) {
        let service = |is_vip| Service::new(core, is_vip, BrokerNames::new(has_new_address), loads);
        let ports = Rc::new(ClientPorts {
            core: Rc::clone(core),
            services: [false, true].map(service),
            loads: Arc::clone(loads),
        });
        let ports = ports.register();
        loads.open(core.index, core.own_shards().next().is_some());
        for (port, listener) in listeners.into_iter().enumerate() {
            let ports = Rc::clone(&ports);
            let place = move |stream, peer| ports.place(port, stream, peer);
            runtime::spawn(async move { remoting::accept_all(listener, &place).await });
        }
    }

    fn place(&self, port: usize, stream: TcpStream, peer: SocketAddr) {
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

    fn add(&self, port: usize, stream: io::Result<TcpStream>, peer: SocketAddr) {
        let service = Rc::clone(&self.services[port]);
        if let Err(error) = stream.and_then(|stream| self.core.connections.accept(stream, peer, service)) {
            self.loads.remove(self.core.index);
            remoting::log_rejected(peer, &error);
        }
    }
}
