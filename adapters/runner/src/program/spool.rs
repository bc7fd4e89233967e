//! Spools the command's output to logs, from which it can be sent and resent.

use adapter_contract::contract::LogStream;
use adapter_contract::sync::lock;
use adapter_files::log::{self, LogWriter, Part};
use adapter_files::volume::used_bytes;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt as _;
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How much of each stream's end is searched for error messages.
const TAIL_BYTES: usize = 4 << 10;
/// The least pause between counts of the command's files.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(2);
/// A shared file system gets a rest of this many times a count's duration.
const COUNT_PAUSE_FACTOR: u32 = 20;

/// The logs as they grow.
#[derive(Clone)]
pub(super) struct Spool {
    folder: PathBuf,
    writer: Arc<Mutex<LogWriter>>,
    changed: Arc<watch::Sender<u64>>,
}

impl Spool {
    /// Spawns a task that copies both pipes to `writer`, which writes in `folder`, until end of file.
    pub fn start(
        folder: &Path,
        writer: LogWriter,
        (mut stdout, mut stderr): (ChildStdout, ChildStderr),
        changed: Arc<watch::Sender<u64>>,
    ) -> (Self, JoinHandle<()>) {
        let spool = Self { folder: folder.to_owned(), writer: Arc::new(Mutex::new(writer)), changed };
        let Self { folder, writer, changed } = spool.clone();
        let counted = Arc::downgrade(&writer);
        std::thread::spawn(move || count_files(&folder, &counted));

        let pumping = tokio::spawn(async move {
            let (mut out, mut err, mut is_open) = (vec![0; 64 << 10], vec![0; 64 << 10], [true; 2]);
            while is_open.contains(&true) {
                let (stream, bytes) = tokio::select! {
                    read = stdout.read(&mut out), if is_open[0] => (LogStream::Stdout, &out[..read.unwrap_or(0)]),
                    read = stderr.read(&mut err), if is_open[1] => (LogStream::Stderr, &err[..read.unwrap_or(0)]),
                };
                let mut writer = lock(&writer);
                writer.write(stream, bytes);
                is_open[stream as usize] = !bytes.is_empty();
                if !is_open.contains(&true) {
                    writer.finish();
                }
                changed.send_modify(|count| *count += 1);
            }
        });
        (spool, pumping)
    }

    /// Appends a line of the runner's own to standard error.
    pub fn note(&self, text: &str) {
        lock(&self.writer).write(LogStream::Stderr, format!("[causeway: {text}]\n").as_bytes());
        self.changed.send_modify(|count| *count += 1);
    }

    /// How much was written to each [`Part`], at one moment.
    pub fn lengths(&self) -> [u64; 3] {
        lock(&self.writer).lengths()
    }

    /// Whether a stream has lost its middle here.
    pub fn is_cut(&self) -> bool {
        lock(&self.writer).is_cut()
    }

    /// The end of both streams.
    pub fn tails(&self) -> String {
        let tails = log::STREAMS.into_iter().zip(self.lengths()).filter_map(|(stream, length)| {
            let path = self.folder.join(log::name(stream));
            Some(log::read_kept(&path, length.saturating_sub(TAIL_BYTES as u64), TAIL_BYTES).ok()?.1)
        });
        String::from_utf8_lossy(&tails.collect::<Vec<_>>().join(&b'\n')).into_owned()
    }

    /// At most `bytes_max` bytes from `offset` or, if those were left out, from the returned offset.
    pub fn read(&self, part: Part, offset: u64, bytes_max: usize) -> io::Result<(u64, Vec<u8>)> {
        log::read_kept(&self.folder.join(part.name()), offset, bytes_max)
    }
}

/// Reports the size of the command's files to `writer`, until that is dropped. Short logs cost no count. Blocking.
fn count_files(folder: &Path, writer: &Weak<Mutex<LogWriter>>) {
    while let Some(writer) = writer.upgrade() {
        let began = Instant::now();
        let is_long = lock(&writer).can_shrink();
        if is_long {
            let sizes = ["work", "tmp"].into_iter().filter_map(|name| used_bytes(&folder.join(name), || true));
            let file_bytes = sizes.sum();
            lock(&writer).set_file_bytes(file_bytes);
        }

        drop(writer);
        std::thread::sleep(COUNT_PAUSE_MIN.max(began.elapsed() * COUNT_PAUSE_FACTOR));
    }
}

/// At most `bytes_max` bytes of a file from `offset`.
pub(super) fn read_piece(path: &Path, offset: u64, bytes_max: usize) -> std::io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(std::io::SeekFrom::Start(offset))?;
    let mut bytes = Vec::new();
    file.take(bytes_max as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}
