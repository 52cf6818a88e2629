//! Opens the TCP connections to a server.
//!
//! Unlike hyper's connector, it uses the previous addresses while DNS is slow or unavailable. It also does not divide its
//! timeout among the addresses, which leaves less than one round trip for each on a saturated link.

use http::Uri;
use hyper_util::rt::TokioIo;
use runtime::resolver::Lookup;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// After this long, the next address is tried as well.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// The kernel would accept megabytes at once, and so hide the progress of an upload. Bytes in flight do not count.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) fixed_ip: Option<IpAddr>,
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let fixed_ip = self.fixed_ip;
        Box::pin(async move {
            let stream = timeout(CONNECT_TIMEOUT, connect(resolve(&uri, fixed_ip).await?)).await??;
            stream.set_nodelay(true)?;
            let _sandboxes_may_lack_it = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
            Ok(TokioIo::new(stream))
        })
    }
}

async fn resolve(uri: &Uri, fixed_ip: Option<IpAddr>) -> io::Result<Vec<SocketAddr>> {
    let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    let port = uri.port_u16().unwrap_or(default_port);
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    if let Some(ip) = fixed_ip.or_else(|| host.parse().ok()) {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = Lookup::start(host)?.current_or_previous(tokio::time::sleep).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// Returns the first connection that succeeds.
async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let (mut addresses, mut attempts) = (addresses.into_iter(), JoinSet::new());
    let mut last_error = io::Error::other("the host has no address");
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        match timeout(NEXT_ADDRESS_AFTER, attempts.join_next()).await {
            Ok(Some(attempt)) => match attempt? {
                Ok(stream) => return Ok(stream),
                Err(error) => last_error = error,
            },
            Ok(None) => return Err(last_error),
            Err(_elapsed) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[test]
    fn addresses_that_refuse_or_drop_connections_are_skipped() {
        let event_loop = tokio::runtime::Builder::new_current_thread().enable_all().build();
        event_loop.unwrap().block_on(async {
            let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
            let [closed, full] = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
            closed.bind(any_port).and(full.bind(any_port)).unwrap();
            let (full, open) = (full.listen(0).unwrap(), TcpListener::bind(any_port).await.unwrap());
            let addresses = [closed.local_addr(), full.local_addr(), open.local_addr()].map(Result::unwrap);
            let _fills_the_backlog = TcpStream::connect(addresses[1]).await.unwrap();
            assert_eq!(
                connect(addresses.to_vec()).await.unwrap().peer_addr().unwrap(),
                addresses[2]
            );
            assert!(connect(vec![addresses[0]]).await.is_err());
        });
    }
}
