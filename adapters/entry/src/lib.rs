//! The entry server: the end of every stream into a run. It starts commands, speaks SSH and SFTP, connects to the run's
//! ports and reads its files, and needs no program of the run's image.
//!
//! It has the run's user, sandbox and limits, so it checks no permissions: the `local` backend starts it inside the
//! command's sandbox, and the runner has it built in. Whoever reaches it has been authorised by the task's origin.

mod files;
mod paced;
mod ports;
mod process;
mod ranks;
mod session;
mod sftp;
mod ssh;
mod terminal;

use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::role::variables::remove_ready_file;
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_contract::volume::WORKSPACE_VARIABLE;
use adapter_stream::SHARED_NETWORK_FILE;
use nix::sys::resource::{Resource, getrlimit};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::io::DuplexStream;

pub use ports::Listeners;
pub use ranks::Ranks;
pub use sftp::fuzzing::sftp_responses;

/// The buffer between a stream and the task that serves it.
const PIPE_BYTES: usize = 64 << 10;
/// The longest that sessions wait for a workspace to prepare its home.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The entry server of one run.
pub struct Entry {
    role: RunRole,
    variables: BTreeMap<String, Vec<u8>>,
    folder: PathBuf,
    /// Sessions wait for this file, so that they find a workspace's inputs in its home.
    ready_file: Option<PathBuf>,
    started: Instant,
    ports: ports::Ports,
    notices: tokio::sync::broadcast::Sender<String>,
    /// Whether the runner refuses the run's writes. A supervisor limits this process itself instead.
    is_full: AtomicBool,
}

impl Entry {
    /// A server whose commands start with `variables`, in `folder` or in a home volume below it.
    pub fn new(
        role: RunRole,
        mut variables: BTreeMap<String, Vec<u8>>,
        folder: PathBuf,
        listeners: Listeners,
    ) -> Arc<Self> {
        let mut ready_file = None;
        if let RunRole::Workspace { ready_file: Some(name) } = &role {
            ready_file = Some(folder.join(name));
            remove_ready_file(&mut variables);
        }

        let home = variables.get("HOME").map(|home| PathBuf::from(OsStr::from_bytes(home)));
        let folder = home.filter(|home| home.starts_with(&folder) && home.is_dir()).unwrap_or(folder);
        variables.insert("PWD".to_owned(), folder.as_os_str().as_bytes().to_vec());
        if variables.contains_key(WORKSPACE_VARIABLE) {
            process::survive_refused_writes();
        }

        let notices = tokio::sync::broadcast::channel(4).0;
        Arc::new(Self {
            role,
            variables,
            folder,
            ready_file,
            started: Instant::now(),
            ports: ports::Ports::new(listeners),
            notices,
            is_full: AtomicBool::new(false),
        })
    }

    /// Shows a line on the terminals of all sessions.
    pub fn notify(&self, text: &str) {
        let _ = self.notices.send(text.replace(char::is_control, " "));
    }

    /// Makes the writes of SFTP and of new sessions fail, or succeed again.
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    async fn wait_until_ready(&self) {
        let Some(file) = &self.ready_file else { return };
        while self.started.elapsed() < READY_TIMEOUT && !file.exists() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn check_writable(&self) -> io::Result<()> {
        let is_limited = getrlimit(Resource::RLIMIT_FSIZE).is_ok_and(|(soft, _)| soft == 0);
        if is_limited || self.is_full.load(Ordering::Relaxed) {
            return Err(io::Error::other("a folder of this workspace is full, so writes fail until you delete files"));
        }
        Ok(())
    }

    /// Opens a stream to `target`.
    pub async fn open(self: Arc<Self>, target: Target) -> Result<RunStream, AttachError> {
        match target {
            Target::Port { port } => Ok(Box::new(paced::Paced::new(self.ports.connect(port).await?))),
            Target::Exec => Ok(served_by(|stream| session::serve(self, stream))),
            Target::Ssh => Ok(served_by(|stream| ssh::serve(self, stream, None))),
            Target::Notice { text } => {
                self.notify(&text);
                Ok(Box::new(tokio::io::empty()))
            }
            Target::Folder { path } => files::list(self.folder.join(path)).await,
            Target::File { path } if path == SHARED_NETWORK_FILE => match &self.role {
                RunRole::Replica(ReplicaNetwork::Shared(cause)) => Ok(files::with_content(cause.as_bytes())),
                _ => Ok(files::with_content(&[])),
            },
            Target::File { path } => files::read(self.folder.join(path)).await,
            Target::TimeLimit { .. } => {
                Err(Refusal::Unsupported.because("its platform fixes a job's time limit at the start"))
            }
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

/// Makes the writes of these processes to files fail, or succeed again, through their soft limit on file sizes.
pub fn refuse_writes(pids: &[i32], are_refused: bool) {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

    let maximum = getrlimit(Resource::Fsize).maximum;
    let current = if are_refused { Some(0) } else { maximum };
    for pid in pids.iter().filter_map(|pid| Pid::from_raw(*pid)) {
        let _ = prlimit(Some(pid), Resource::Fsize, Rlimit { current, maximum });
    }
}

/// Shows a line on the terminals of the server that listens at `socket`, without waiting for it.
pub fn send_notice(socket: &std::path::Path, text: String) -> io::Result<()> {
    let request = adapter_stream::handshake::encode(&Target::Notice { text })?;
    io::Write::write_all(&mut std::os::unix::net::UnixStream::connect(socket)?, &request)
}

/// Returns a stream whose other end `serve` has, in a task of its own.
fn served_by<F: Future<Output = ()> + Send + 'static>(serve: impl FnOnce(DuplexStream) -> F) -> RunStream {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    tokio::spawn(serve(far));
    Box::new(near)
}
