//! Claims of other processes, as JSON lines on a Unix socket. Each connection is one claim, which therefore ends with
//! its process.

use super::{Claim, Ledger, NoSpace};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;

/// How long a response may take, and how long if the write cannot begin before an eviction.
const TIMEOUT: Duration = Duration::from_secs(5);
const EVICTION_TIMEOUT: Duration = Duration::from_secs(120);
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Grow(u64),
    /// It has no response.
    Written(u64),
}

/// The path goes through the folder's descriptor, because socket paths are limited to 107 bytes.
fn path_in(folder: &File) -> String {
    format!("/proc/self/fd/{}/space.sock", folder.as_raw_fd())
}

/// The claiming side.
#[derive(Debug)]
pub(super) struct Connection(BufReader<UnixStream>);

impl Connection {
    pub fn open(folder: &Path) -> io::Result<Self> {
        let folder = File::open(folder)?;
        let stream = UnixStream::connect(path_in(&folder))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// The outer error means that there was no response.
    pub fn grow(&mut self, bytes: u64, needs_eviction: bool) -> io::Result<Result<(), NoSpace>> {
        self.0.get_ref().set_read_timeout(Some(if needs_eviction { EVICTION_TIMEOUT } else { TIMEOUT }))?;
        self.send(&Request::Grow(bytes))?;

        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }

    pub fn written(&mut self, bytes: u64) -> io::Result<()> {
        self.send(&Request::Written(bytes))
    }

    fn send(&mut self, request: &Request) -> io::Result<()> {
        let line = serde_json::to_string(request)? + "\n";
        self.0.get_mut().write_all(line.as_bytes())
    }
}

/// Binds the socket in `folder`, which must be closed to runs and to other users.
pub fn listen(folder: &File) -> io::Result<UnixListener> {
    let path = path_in(folder);
    let _ = std::fs::remove_file(&path);
    UnixListener::bind(path)
}

/// Grants claims on `ledger` for ever.
pub async fn serve(listener: UnixListener, ledger: Ledger) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(serve_claim(stream, Arc::new(Claim::empty(ledger.clone()))))),
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await,
        }
    }
}

async fn serve_claim(stream: tokio::net::UnixStream, claim: Arc<Claim>) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut lines = tokio::io::BufReader::new(reader).lines();

    while let Some(line) = lines.next_line().await? {
        match serde_json::from_str::<Request>(&line)? {
            Request::Written(bytes) => claim.written(bytes),
            Request::Grow(bytes) => {
                let claim = Arc::clone(&claim);
                let response = tokio::task::spawn_blocking(move || claim.grow(bytes)).await?;
                let line = serde_json::to_string(&response)? + "\n";
                writer.write_all(line.as_bytes()).await?;
            }
        }
    }
    Ok(())
}
