//! The entry server: the end of every stream into a run. It starts commands, speaks SSH and SFTP, connects to the run's
//! ports and reads its files, and needs no program of the run's image.
//!
//! It has the run's user, sandbox and limits, so it checks no permissions: the `local` backend forks it from the command
//! just before the `exec`, and the runner has it built in. Whoever reaches it has been authorised by the task's origin.

mod files;
mod paced;
mod ports;
mod process;
mod ranks;
mod session;
mod sftp;
mod ssh;

use adapter_contract::attach::{AttachError, RunStream, Target};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;

pub use ports::Listeners;
pub use ranks::Ranks;

/// The buffer between a stream and the task that serves it.
const PIPE_BYTES: usize = 64 << 10;

/// The entry server of one run.
pub struct Entry {
    variables: BTreeMap<String, Vec<u8>>,
    folder: PathBuf,
    ports: ports::Ports,
    notices: tokio::sync::broadcast::Sender<String>,
}

impl Entry {
    /// A server whose commands start with `variables`, in `folder` or in a home volume below it.
    pub fn new(mut variables: BTreeMap<String, Vec<u8>>, folder: PathBuf, listeners: Listeners) -> Arc<Self> {
        let home = variables.get("HOME").map(|home| PathBuf::from(OsStr::from_bytes(home)));
        let folder = home.filter(|home| home.starts_with(&folder) && home.is_dir()).unwrap_or(folder);
        variables.insert("PWD".to_owned(), folder.as_os_str().as_bytes().to_vec());
        let notices = tokio::sync::broadcast::channel(4).0;
        Arc::new(Self { variables, folder, ports: ports::Ports::new(listeners), notices })
    }

    /// Opens a stream to `target`.
    pub async fn open(self: Arc<Self>, target: Target) -> Result<RunStream, AttachError> {
        match target {
            Target::Port { port } => Ok(Box::new(paced::Paced::new(self.ports.connect(port).await?))),
            Target::Exec => Ok(served_by(|stream| session::serve(self, stream))),
            Target::Ssh => Ok(served_by(|stream| ssh::serve(self, stream, None))),
            Target::Notice { text } => {
                let _ = self.notices.send(text.replace(char::is_control, " "));
                Ok(Box::new(tokio::io::empty()))
            }
            Target::Folder { path } => files::list(self.folder.join(path)).await,
            Target::File { path } => files::read(self.folder.join(path)).await,
            _ => Err(AttachError::unsupported()),
        }
    }

    /// Serves the connections of `listener`, and of the other ranks, on this thread. Returns only on failure.
    pub fn serve_blocking(
        self: Arc<Self>,
        listener: std::os::unix::net::UnixListener,
        ranks: Option<Ranks>,
    ) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _context = runtime.enter();
            tokio::net::UnixListener::from_std(listener)?
        };
        if let Some(ranks) = ranks {
            runtime.spawn(ranks.serve(Arc::clone(&self)));
        }
        runtime.block_on(async {
            loop {
                let Ok((stream, _)) = listener.accept().await else {
                    // The run has used up its descriptors or its memory.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let entry = Arc::clone(&self);
                let open = move |target: Target| entry.open(target);
                tokio::spawn(adapter_stream::handshake::relay(Box::new(stream), open));
            }
        })
    }
}

/// Returns a stream whose other end `serve` has, in a task of its own.
fn served_by<F: Future<Output = ()> + Send + 'static>(serve: impl FnOnce(DuplexStream) -> F) -> RunStream {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    tokio::spawn(serve(far));
    Box::new(near)
}
