//! The ports on which all cores of a broker listen.

use crate::startup::StartError;
use runtime::TcpListener;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

/// The ports that a core has bound.
#[derive(Debug, Default)]
pub(super) struct SharedPorts(Mutex<BTreeSet<u16>>);

impl SharedPorts {
    pub(super) fn bind(&self, host: &str, port: u16) -> Result<TcpListener, StartError> {
        let ip = host.parse().map_err(|source| StartError::BindAddress {
            host: host.to_owned(),
            source,
        })?;
        let address = SocketAddr::new(ip, port);
        let bind = |shared| TcpListener::bind(address, shared).map_err(|source| StartError::Listen { address, source });
        let mut bound = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !bound.contains(&port) {
            // SO_REUSEPORT would also share the port with a broker that has bound it since the preflight check.
            drop(bind(false)?);
        }
        bind(true).inspect(|_listener| bound.extend([port]))
    }
}
