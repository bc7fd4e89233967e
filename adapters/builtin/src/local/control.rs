//! The node's side of a run's sockets, which its supervisor may bind only a moment after the command has started.

use super::clock;
use super::folder::{self, Control};
use super::known::Runs;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

const BIND_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Runs {
    /// Returns the path of a socket of the run `name`. Waits for it to exist while the run has a supervisor.
    pub(super) async fn wait_for_socket(&self, name: &str, socket: &str) -> PathBuf {
        let path = self.socket_path(name, socket);
        let is_missing = || path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);

        let deadline = Instant::now() + BIND_TIMEOUT;
        while is_missing() && self.folder(name).is_supervised() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        path
    }

    pub(super) async fn send(&self, name: &str, control: Control) -> io::Result<()> {
        send_to(&self.wait_for_socket(name, folder::CONTROL).await, control)
    }

    /// Does not wait for the socket, because runs are renewed one after another.
    pub(super) fn renew(&self, name: &str, ttl_ms: u64) -> io::Result<()> {
        let path = self.socket_path(name, folder::CONTROL);

        // The supervisor reads the file after it has bound the socket, so it gets at least one of the two.
        if !path.exists() {
            folder::write_json(&self.folder(name).0, folder::RENEWED, &clock::boot_ms().saturating_add(ttl_ms))?;
        }
        send_to(&path, Control::Renew { ttl_ms })
    }

    /// Socket paths are limited to 107 bytes.
    fn socket_path(&self, name: &str, socket: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}/{socket}", self.runs_dir.as_raw_fd()).into()
    }
}

fn send_to(path: &Path, control: Control) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to(&serde_json::to_vec(&control)?, path).map(drop)
}
