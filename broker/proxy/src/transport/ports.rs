//! Binds the proxy's ports before it serves them, so that a port in use fails the startup.

use crate::config::error::Error;
use crate::config::options::Options;
use runtime::TcpListener;
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;

/// The listening sockets, until the server takes them.
pub(crate) struct Ports {
    pub(crate) grpc: RefCell<Option<TcpListener>>,
    pub(crate) remoting: RefCell<Option<TcpListener>>,
}

impl Ports {
    pub(crate) fn bind(options: &Options) -> Result<Ports, Error> {
        let bind =
            |key, address| TcpListener::bind(address, false).map_err(|source| Error::Listen { key, address, source });
        let grpc = bind("grpcServerPort", options.listen)?.with_alpn("h2");
        let remoting = options.remoting.map(|address| bind("remotingListenPort", address));
        Ok(Ports {
            grpc: RefCell::new(Some(grpc)),
            remoting: RefCell::new(remoting.transpose()?.map(|listener| listener.with_alpn("h2"))),
        })
    }

    pub(crate) fn grpc_address(&self) -> io::Result<SocketAddr> {
        let listener = self.grpc.borrow();
        listener.as_ref().ok_or(io::ErrorKind::NotConnected)?.local_address()
    }
}
