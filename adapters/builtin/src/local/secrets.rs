//! Passes a run's secrets from the node's memory to its supervisor's, over a Unix socket in the runs folder.
//!
//! They bypass the disk and the launcher, whose memory every later supervisor inherits. The supervisor sends its run's
//! name as a line. The node replies with a line of JSON that lists the secrets and their lengths, and then their bytes.

use super::folder;
use super::known::{Runs, lock};
use adapter_contract::job::RunSecrets;
use adapter_contract::vault::Secret;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

const TIMEOUT: Duration = Duration::from_secs(30);
const NAME_BYTES_MAX: u64 = 256;

#[derive(Serialize, Deserialize)]
enum Slot {
    Env(String),
    Storage(String),
    Registry,
}

/// Binds the socket through the folder's descriptor, because socket paths are limited to 107 bytes.
pub(super) fn listen(runs_dir: &File) -> io::Result<UnixListener> {
    let path = format!("/proc/self/fd/{}/{}", runs_dir.as_raw_fd(), folder::SECRETS);
    let _ = std::fs::remove_file(&path);
    UnixListener::bind(path)
}

/// Gives each supervisor its own run's secrets, once.
pub(super) async fn serve(runs: Arc<Runs>, listener: UnixListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(tokio::time::timeout(TIMEOUT, reply(Arc::clone(&runs), stream)))),
            // Probably out of descriptors.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn reply(runs: Arc<Runs>, mut stream: UnixStream) -> Option<()> {
    let mut line = String::new();
    tokio::io::BufReader::new((&mut stream).take(NAME_BYTES_MAX)).read_line(&mut line).await.ok()?;
    let name = line.trim_end();
    runs.state_of(name)?;
    if stream.peer_cred().ok()?.pid()? != runs.folder(name).supervisor()?.pid {
        return None;
    }
    let secrets = lock(&runs.runs).get_mut(name)?.secrets.take()?;
    let env = secrets.env.iter().map(|(name, value)| (Slot::Env(name.clone()), value));
    let storage = secrets.storage.iter().map(|(name, value)| (Slot::Storage(name.clone()), value));
    let all: Vec<_> = env.chain(storage).chain(secrets.registry.iter().map(|value| (Slot::Registry, value))).collect();
    let lengths: Vec<_> = all.iter().map(|(slot, value)| (slot, value.expose().len())).collect();
    let head = serde_json::to_string(&lengths).ok()? + "\n";
    stream.write_all(head.as_bytes()).await.ok()?;
    for (_, value) in &all {
        stream.write_all(value.expose()).await.ok()?;
    }
    Some(())
}

/// Called by the supervisor of the run `name`, whose working directory is the runs folder.
pub(super) fn fetch(name: &str) -> io::Result<RunSecrets> {
    let mut stream = std::os::unix::net::UnixStream::connect(folder::SECRETS)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("{name}\n").as_bytes())?;
    let mut stream = io::BufReader::new(stream);
    let mut head = String::new();
    if stream.read_line(&mut head)? == 0 {
        return Err(io::Error::other("the node was restarted"));
    }
    let mut secrets = RunSecrets::default();
    for (slot, length) in serde_json::from_str::<Vec<(Slot, usize)>>(&head)? {
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes)?;
        let value = Secret::new(bytes);
        match slot {
            Slot::Env(name) => secrets.env.insert(name, value),
            Slot::Storage(name) => secrets.storage.insert(name, value),
            Slot::Registry => secrets.registry.replace(value),
        };
    }
    Ok(secrets)
}
