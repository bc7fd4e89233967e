//! Spools one output stream of the command to a size-limited file, from which it can be sent and resent.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::watch;

/// A log as it grows.
pub(super) struct Spool {
    pub path: PathBuf,
    pub length: watch::Receiver<u64>,
}

impl Spool {
    /// Spawns a task that copies `pipe` to the file at `path` until end of file. An empty stream creates no file.
    pub fn start(
        path: PathBuf,
        bytes_max: u64,
        mut pipe: impl AsyncRead + Unpin + Send + 'static,
        changed: Arc<watch::Sender<u64>>,
    ) -> (Self, tokio::task::JoinHandle<()>) {
        use std::io::Write as _;
        let (length_tx, length) = watch::channel(0_u64);
        let place = path.clone();
        let pumping = tokio::spawn(async move {
            let mut file = None;
            let mut chunk = vec![0; 64 << 10];
            let (mut written, mut cut) = (0_u64, false);
            // Output beyond the limit is read and discarded, so the command never blocks.
            while let Ok(count @ 1..) = pipe.read(&mut chunk).await {
                if cut {
                    continue;
                }
                let remaining = usize::try_from(bytes_max.saturating_sub(written)).unwrap_or(usize::MAX);
                let mut kept = chunk[..count.min(remaining)].to_vec();
                if kept.len() < count {
                    cut = true;
                    let at = written + kept.len() as u64;
                    kept.extend_from_slice(format!("\n[causeway: the log is cut here, after {at} bytes]\n").as_bytes());
                }
                if file.is_none() {
                    file = File::options().create_new(true).append(true).open(&place).ok();
                }
                if file.as_mut().is_none_or(|file| file.write_all(&kept).is_err()) {
                    // The disk is full. Closing the pipe would kill the command, so discard the rest.
                    cut = true;
                    continue;
                }
                written += kept.len() as u64;
                length_tx.send_replace(written);
                changed.send_modify(|count| *count += 1);
            }
        });
        (Self { path, length }, pumping)
    }

    pub fn length(&self) -> u64 {
        *self.length.borrow()
    }

    /// At most `bytes_max` bytes from `offset`.
    pub fn read(&self, offset: u64, bytes_max: usize) -> std::io::Result<Vec<u8>> {
        read_piece(&self.path, offset, bytes_max)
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
