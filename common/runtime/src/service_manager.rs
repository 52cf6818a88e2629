//! Readiness and shutdown notifications for a service manager (systemd, `Type=notify`).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Reports that the program is ready. `status` is human-readable text.
pub fn ready(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}"));
}

/// Reports that the program is shutting down.
pub fn stopping() {
    notify("STOPPING=1");
}

/// Explains a graceful stop in the log and in `systemctl status`, because the command that stops the server only waits.
pub fn serving_before_stop(wait: Duration) {
    let status = format!(
        "serving clients for shutdownWaitTimeSeconds before stopping, so that they can move to other servers; \
         exiting in {:.0} s (enableShutdownGracefully=true)",
        wait.as_secs_f64()
    );
    tracing::info!("{status}");
    notify(&format!("STATUS={status}"));
}

/// Does nothing unless a service manager has set `NOTIFY_SOCKET`.
fn notify(state: &str) {
    if crate::world::is_simulated() {
        return;
    }
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(?socket, %error, "failed to notify the service manager: {state}");
    }
}

/// `socket` is a path, or `@` followed by a name in the abstract namespace.
fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?
        .send_to_addr(state.as_bytes(), &address)
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_reach_path_and_abstract_sockets() {
        let path = std::env::temp_dir().join(format!("notify-{}", std::process::id()));
        let name = format!("ringmq-notify-{}", std::process::id());
        let by_path = UnixDatagram::bind(&path).unwrap();
        let by_name = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        let at_name = format!("@{name}");
        for (socket, listener) in [(path.as_os_str(), by_path), (OsStr::new(&at_name), by_name)] {
            send(socket, "READY=1\nSTATUS=x").unwrap();
            let mut received = [0; 64];
            let length = listener.recv(&mut received).unwrap();
            assert_eq!(&received[..length], b"READY=1\nSTATUS=x");
        }
        std::fs::remove_file(&path).unwrap();
        assert!(send(path.as_os_str(), "READY=1").is_err());
    }
}
