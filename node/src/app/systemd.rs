//! Reports readiness to systemd (`sd_notify`), so that `systemctl start` returns only once the node responds.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// A start may wait for other members indefinitely. That must not hold up the boot, or make systemd kill the node.
const START_WAIT: Duration = Duration::from_secs(120);

/// Awaits `start`, and reports readiness when it has succeeded or has taken too long.
pub(super) async fn notify_after<T, E>(mut start: impl Future<Output = Result<T, E>> + Unpin) -> Result<T, E> {
    let Ok(started) = tokio::time::timeout(START_WAIT, &mut start).await else {
        notify();
        return start.await;
    };
    started.inspect(|_| notify())
}

pub(super) fn notify() {
    let Ok(socket) = std::env::var("NOTIFY_SOCKET") else { return };
    let address = match socket.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&socket),
    };
    if let Err(error) = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address)) {
        tracing::warn!(socket, %error, "failed to notify systemd");
    }
}
