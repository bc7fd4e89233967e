//! Downloads a snapshot into a folder. Each file continues where an earlier attempt or process stopped, and is verified.

use crate::client::{Failure, Repository, header};
use crate::snapshot::{File, Hash, Snapshot};
use cpi::reason::{Reason, ReasonCode};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use reqwest::StatusCode;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const FILES_AT_ONCE: usize = 8;
/// Bytes that are hashed and written at once.
const BLOCK_BYTES: usize = 2 << 20;
/// The first and the longest pause between attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));
/// How long a download that has begun outlasts an outage.
const OUTAGE_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a hub may keep asking for a later attempt.
const RATE_LIMITED_MAX: Duration = Duration::from_secs(6 * 3600);

/// Paces the attempts at one step.
pub(crate) struct Retries {
    outage_max: Duration,
    failing_since: Option<Instant>,
    pause: Duration,
}

impl Retries {
    pub fn new(outage_max: Duration) -> Self {
        Self { outage_max, failing_since: None, pause: PAUSE.0 }
    }

    /// Waits for the next attempt, or returns why there will be none.
    pub async fn after(&mut self, failure: Failure) -> Result<(), Reason> {
        let (why, asked) = match failure {
            Failure::Denied(why) | Failure::Invalid(why) => return Err(Reason::new(ReasonCode::ObjectMissing, why)),
            Failure::Transient(why, asked) => (why, asked),
        };
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if failing >= if asked.is_some() { RATE_LIMITED_MAX } else { self.outage_max } {
            return Err(Reason::new(ReasonCode::TransferFailed, why));
        }
        tokio::time::sleep(self.pause.max(asked.unwrap_or_default())).await;
        self.pause = (self.pause * 2).min(PAUSE.1);
        Ok(())
    }
}

/// A file that is being written, and the hash of its content so far.
struct Partial {
    path: PathBuf,
    written: u64,
    hash: Context,
}

impl Partial {
    fn empty(path: PathBuf, file: &File) -> Self {
        let is_git = matches!(file.hash, Hash::GitBlob(_));
        let mut hash = Context::new(if is_git { &SHA1_FOR_LEGACY_USE_ONLY } else { &SHA256 });
        if is_git {
            hash.update(format!("blob {}\0", file.size_bytes).as_bytes());
        }
        Self { path, written: 0, hash }
    }

    /// Hashes what is there already. Blocking.
    fn resume(mut self) -> io::Result<Self> {
        self.path.parent().map(std::fs::create_dir_all).transpose()?;
        if !self.path.exists() {
            return self.clear();
        }
        let (mut stored, mut block) = (std::fs::File::open(&self.path)?, vec![0; BLOCK_BYTES]);
        while let count @ 1.. = stored.read(&mut block)? {
            self.hash.update(&block[..count]);
            self.written += count as u64;
        }
        Ok(self)
    }

    /// Replaces the file with an empty one. Blocking.
    fn clear(self) -> io::Result<Self> {
        let _ = std::fs::remove_file(&self.path);
        std::fs::File::create_new(&self.path).map(|_| self)
    }

    /// Writes by position, so that the last block of a cancelled download cannot damage the next one. Blocking.
    fn append(mut self, block: &[u8]) -> io::Result<Self> {
        std::fs::File::options().write(true).open(&self.path)?.write_all_at(block, self.written)?;
        self.hash.update(block);
        self.written += block.len() as u64;
        Ok(self)
    }

    fn is(&self, file: &File) -> bool {
        let found = data_encoding::HEXLOWER.encode(self.hash.clone().finish().as_ref());
        self.written == file.size_bytes
            && match &file.hash {
                Hash::Sha256(expected) | Hash::GitBlob(expected) => *expected == found,
                Hash::Unknown => true,
            }
    }
}

async fn on_disk(step: impl FnOnce() -> io::Result<Partial> + Send + 'static) -> Result<Partial, Reason> {
    let done = tokio::task::spawn_blocking(step).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    done.map_err(|error| {
        let code =
            if error.kind() == io::ErrorKind::StorageFull { ReasonCode::StagingFull } else { ReasonCode::Internal };
        Reason::new(code, format!("failed to write it to the cache: {error}"))
    })
}

pub(crate) struct Download<'a> {
    pub repository: Repository<'a>,
    pub snapshot: &'a Snapshot,
    pub folder: &'a Path,
    /// The bytes that have arrived.
    pub done: &'a AtomicU64,
}

impl Download<'_> {
    /// Returns once every file is complete and verified.
    pub async fn all(&self) -> Result<(), Reason> {
        let mut running = FuturesUnordered::new();
        for file in &self.snapshot.files {
            if running.len() == FILES_AT_ONCE {
                running.next().await.transpose()?;
            }
            running.push(self.named_file(file));
        }
        while running.next().await.transpose()?.is_some() {}
        Ok(())
    }

    async fn named_file(&self, file: &File) -> Result<(), Reason> {
        self.file(file).await.map_err(|reason| Reason::new(reason.code, format!("{}: {}", file.path, reason.detail)))
    }

    async fn file(&self, file: &File) -> Result<(), Reason> {
        let empty = Partial::empty(self.folder.join(&file.path), file);
        let mut partial = on_disk(move || empty.resume()).await?;
        self.done.fetch_add(partial.written, Ordering::Relaxed);
        let (mut retries, mut furthest, mut was_wrong) = (Retries::new(OUTAGE_MAX), partial.written, false);
        loop {
            if partial.written >= file.size_bytes {
                if partial.is(file) {
                    return Ok(());
                }
                partial = self.restart(partial, file).await?;
                if std::mem::replace(&mut was_wrong, true) {
                    return Err(Reason::new(
                        ReasonCode::InputCorrupt,
                        "twice, its content did not match the hub's hash",
                    ));
                }
                continue;
            }
            let result;
            (partial, result) = self.attempt(partial, file).await?;
            // A server without ranges starts over each time, so only bytes beyond every earlier attempt are progress.
            if partial.written > furthest {
                (retries, furthest) = (Retries::new(OUTAGE_MAX), partial.written);
            }
            if let Err(failure) = result {
                retries.after(failure).await?;
            }
        }
    }

    async fn restart(&self, partial: Partial, file: &File) -> Result<Partial, Reason> {
        self.done.fetch_sub(partial.written, Ordering::Relaxed);
        let empty = Partial::empty(partial.path, file);
        on_disk(move || empty.clear()).await
    }

    /// Requests the rest of a file once. The inner error is the hub's.
    async fn attempt(&self, mut partial: Partial, file: &File) -> Result<(Partial, Result<(), Failure>), Reason> {
        let transient = |why: &str| Err(Failure::Transient(format!("{} {why}", self.repository.client.host()), None));
        let (url, from) = (self.repository.file_url(&self.snapshot.commit, file), partial.written);
        let mut response = match self.repository.get(url, (from > 0).then(|| format!("{from}-"))).await {
            Ok(response) => response,
            Err(failure) => return Ok((partial, Err(failure))),
        };
        let range = header(response.headers(), "content-range");
        // ModelScope may send a range with the status 200.
        let is_range = response.status() == StatusCode::PARTIAL_CONTENT || range.is_some();
        if is_range && !range.is_some_and(|range| range.starts_with(&format!("bytes {from}-"))) {
            return Ok((partial, transient("sent another range than the requested one")));
        }
        if !is_range && from > 0 {
            partial = self.restart(partial, file).await?;
        }
        let mut block = Vec::new();
        loop {
            let end = match response.chunk().await {
                Ok(Some(piece)) => {
                    block.extend_from_slice(&piece);
                    self.done.fetch_add(piece.len() as u64, Ordering::Relaxed);
                    // One byte too many already makes the file wrong.
                    (partial.written + block.len() as u64 > file.size_bytes).then_some(Ok(()))
                }
                Ok(None) if partial.written + block.len() as u64 == file.size_bytes => Some(Ok(())),
                Ok(None) => Some(transient("sent only a part")),
                Err(error) => Some(Err(error.into())),
            };
            if end.is_some() || block.len() >= BLOCK_BYTES {
                let full = std::mem::take(&mut block);
                partial = on_disk(move || partial.append(&full)).await?;
            }
            if let Some(result) = end {
                return Ok((partial, result));
            }
        }
    }
}
