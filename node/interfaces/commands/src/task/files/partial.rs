//! Downloads a large artifact into a file that outlasts the command, so that repeating the command continues it.

use super::download::resume;
use super::reuse::LocalFiles;
use super::verifier::Verifier;
use crate::client::Client;
use crate::exit::CliError;
use adapter_files::chunks::{CHUNKED_BYTES_MIN, Chunk};
use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::StreamExt as _;
use indicatif::ProgressBar;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Smaller outputs are downloaded again.
const KEPT_BYTES_MIN: u64 = 64 << 20;
/// A folder of this name is never sent with a task.
pub(super) const FOLDER: &str = ".causeway";
const PIECES_AHEAD: usize = 16;

/// A complete and verified download. Dropping it deletes it, unless it was moved.
pub(super) struct Downloaded {
    pub path: PathBuf,
    /// Locked.
    pub file: File,
    /// What was taken from local files.
    pub reused_bytes: u64,
}

impl Drop for Downloaded {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
        let _ = self.path.parent().map(std::fs::remove_dir);
    }
}

/// `None` if another command has the file, or it cannot be created.
fn open(path: &Path, is_executable: bool) -> Option<File> {
    let folder = path.parent()?;
    std::fs::create_dir_all(folder).ok()?;
    let is_link = |path: &Path| path.symlink_metadata().is_ok_and(|meta| meta.is_symlink());
    if is_link(folder) || is_link(path) {
        return None;
    }
    let mode = if is_executable { 0o777 } else { 0o666 };
    let file = adapter_contract::platform::create_mode(mode).read(true).append(true).create(true).open(path).ok()?;
    file.try_lock().ok().map(|()| file)
}

/// An artifact to download.
pub(super) struct Download<'a> {
    pub name: &'a str,
    /// What it is requested as.
    pub source: ContentDigest,
    /// Its SHA-256, unless there are `chunks`.
    pub digest: ContentDigest,
    /// If there are any, they are verified in place of the SHA-256.
    pub chunks: &'a [Chunk],
    pub size_bytes: u64,
    pub is_executable: bool,
    pub is_archive: bool,
}

/// Downloads `item` below `folder`, except for the chunks that are `local`. `None` if it is to be streamed instead.
pub(super) async fn download(
    client: &Client,
    item: &Download<'_>,
    folder: &Path,
    local: &Arc<LocalFiles>,
    bar: &ProgressBar,
) -> Result<Option<Downloaded>, CliError> {
    let (digest, size_bytes) = (item.digest, item.size_bytes);
    if size_bytes < if local.has_chunks() { CHUNKED_BYTES_MIN } else { KEPT_BYTES_MIN } {
        return Ok(None);
    }
    let path = folder.join(FOLDER).join(format!("download-{}", digest.hex()));
    let Some(mut file) = open(&path, item.is_executable) else { return Ok(None) };
    let (counted, failed) = (bar.clone(), || format!("failed to write {}", path.display()));
    let mut verifier = Verifier::new(digest, item.chunks);
    let kept = tokio::task::spawn_blocking(move || {
        let length = io::copy(&mut io::BufReader::with_capacity(1 << 20, counted.wrap_read(&mut file)), &mut verifier)?;
        Ok::<_, io::Error>((file, verifier, length))
    });
    let (mut file, mut verifier, offset) = kept.await.map_err(anyhow::Error::new)?.with_context(failed)?;
    bar.reset_eta();
    let free_bytes = crate::system::free_bytes(&path);
    // An archive is unpacked before it is deleted.
    let needed = size_bytes.saturating_sub(offset).saturating_add(if item.is_archive { size_bytes } else { 0 });
    if let Some(free_bytes) = free_bytes.filter(|free| *free < needed) {
        let (needed, free) = (crate::output::bytes(needed), crate::output::bytes(free_bytes));
        return Err(anyhow!("{:?} needs {needed} in {}, where {free} are free", item.name, folder.display()).into());
    }
    let (sender, mut received) = mpsc::channel::<Bytes>(PIECES_AHEAD);
    let writer = tokio::task::spawn_blocking(move || {
        while let Some(piece) = received.blocking_recv() {
            verifier.update(&piece);
            file.write_all(&piece)?;
        }
        Ok::<_, io::Error>((file, verifier))
    });
    let list = match item.chunks {
        // Without a list, everything is downloaded.
        [] if local.has_chunks() => client.chunk_list(item.source).await.unwrap_or_default(),
        chunks => chunks.to_vec(),
    };
    let forward = Forward { client, digest: item.source, size_bytes, offset, sender, bar }.all(list, local);
    let (forwarded, written) = tokio::join!(forward, writer);
    let (file, mut verifier) = written.map_err(anyhow::Error::new)?.with_context(failed)?;
    let reused_bytes = forwarded?;
    if cfg!(windows) {
        // There, the lock would also keep the merge from reading the file. Wine unlocks it, yet reports an error.
        let _ = file.unlock();
    }
    let downloaded = Downloaded { path, file, reused_bytes };
    if !verifier.finish() {
        return Err(anyhow!("the download of {:?} does not match {digest}; repeat the command", item.name).into());
    }
    Ok(Some(downloaded))
}

/// Passes the rest of an artifact to the writer, in order.
struct Forward<'a> {
    client: &'a Client,
    digest: ContentDigest,
    size_bytes: u64,
    offset: u64,
    sender: mpsc::Sender<Bytes>,
    bar: &'a ProgressBar,
}

impl Forward<'_> {
    /// Returns the bytes that were taken from `local`. Ends early if the writer has failed.
    async fn all(mut self, list: Vec<Chunk>, local: &Arc<LocalFiles>) -> Result<u64, CliError> {
        let (mut end, mut reused_bytes) = (0, 0);
        for chunk in list {
            if self.sender.is_closed() {
                break;
            }
            let start = end;
            end += chunk.size_bytes;
            if start < self.offset || !local.has_chunk(&chunk) {
                continue;
            }
            let local = Arc::clone(local);
            if let Some(bytes) =
                tokio::task::spawn_blocking(move || local.read(&chunk)).await.map_err(anyhow::Error::new)?
            {
                self.fetch_to(start).await?;
                self.send(bytes.into()).await;
                reused_bytes += chunk.size_bytes;
            }
        }
        let size_bytes = self.size_bytes;
        self.fetch_to(size_bytes).await.map(|()| reused_bytes)
    }

    async fn fetch_to(&mut self, end: u64) -> Result<(), CliError> {
        if self.offset >= end {
            return Ok(());
        }
        let last = (end < self.size_bytes).then_some(end - 1);
        let mut pieces = self.client.artifact_range(self.digest, self.offset, last).await?;
        while self.offset < end && !self.sender.is_closed() {
            match pieces.next().await {
                Some(Ok(mut piece)) => {
                    piece.truncate(usize::try_from(end - self.offset).unwrap_or(usize::MAX));
                    self.send(piece).await;
                }
                Some(Err(_)) => pieces = resume(self.client, self.digest, self.offset).await?,
                None => return Err(anyhow!("{} ends after {} bytes", self.digest, self.offset).into()),
            }
        }
        Ok(())
    }

    async fn send(&mut self, piece: Bytes) {
        self.offset += piece.len() as u64;
        self.bar.inc(piece.len() as u64);
        // The writer returns its own error.
        let _ = self.sender.send(piece).await;
    }
}
