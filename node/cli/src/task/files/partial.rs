//! Downloads a large output into a file that outlasts the command, so that repeating the command continues it.

use super::download::resume;
use crate::client::Client;
use crate::exit::CliError;
use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::StreamExt as _;
use indicatif::ProgressBar;
use node_api::tasks::ArtifactView;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

/// Smaller outputs are downloaded again.
const KEPT_BYTES_MIN: u64 = 64 << 20;
/// A folder of this name is never sent with a task.
const FOLDER: &str = ".causeway";
const PIECES_AHEAD: usize = 16;

/// A complete and verified download. Dropping it deletes it, unless it was moved.
pub(super) struct Downloaded {
    pub path: PathBuf,
    /// Locked.
    pub file: File,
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
    let file = File::options().read(true).append(true).create(true).mode(mode).open(path).ok()?;
    file.try_lock().ok().map(|()| file)
}

/// Downloads `item` below `folder`. `None` if it is to be streamed instead.
pub(super) async fn download(
    client: &Client,
    item: &ArtifactView,
    folder: &Path,
    bar: &ProgressBar,
) -> Result<Option<Downloaded>, CliError> {
    let digest =
        item.digest.parse::<ContentDigest>().ok().filter(|_| item.size_bytes >= KEPT_BYTES_MIN && !item.expired);
    let Some(digest) = digest else { return Ok(None) };
    let path = folder.join(FOLDER).join(format!("download-{}", digest.hex()));
    let Some(mut file) = open(&path, item.executable) else { return Ok(None) };
    let (counted, failed) = (bar.clone(), || format!("failed to write {}", path.display()));
    let kept = tokio::task::spawn_blocking(move || {
        let mut hash = Sha256::new();
        let length = io::copy(&mut io::BufReader::with_capacity(1 << 20, counted.wrap_read(&mut file)), &mut hash)?;
        Ok::<_, io::Error>((file, hash, length))
    });
    let (mut file, mut hash, mut offset) = kept.await.map_err(anyhow::Error::new)?.with_context(failed)?;
    bar.reset_eta();
    let free_bytes = nix::sys::statvfs::statvfs(&path).map(|disk| disk.blocks_available() * disk.fragment_size());
    // An archive is unpacked before it is deleted.
    let needed =
        item.size_bytes.saturating_sub(offset).saturating_add(item.unpack_into.as_ref().map_or(0, |_| item.size_bytes));
    if let Some(free_bytes) = free_bytes.ok().filter(|free| *free < needed) {
        let (needed, free) = (crate::output::bytes(needed), crate::output::bytes(free_bytes));
        return Err(anyhow!("{:?} needs {needed} in {}, where {free} are free", item.path, folder.display()).into());
    }
    let (sender, mut received) = mpsc::channel::<Bytes>(PIECES_AHEAD);
    let writer = tokio::task::spawn_blocking(move || {
        while let Some(piece) = received.blocking_recv() {
            hash.update(&piece);
            file.write_all(&piece)?;
        }
        Ok::<_, io::Error>((file, hash))
    });
    let forward = async move {
        let mut pieces = client.artifact_from(digest, offset.min(item.size_bytes)).await?;
        while let Some(piece) = pieces.next().await {
            let Ok(piece) = piece else {
                pieces = resume(client, digest, offset).await?;
                continue;
            };
            offset += piece.len() as u64;
            bar.inc(piece.len() as u64);
            if sender.send(piece).await.is_err() {
                break;
            }
        }
        Ok::<_, CliError>(())
    };
    let (forwarded, written) = tokio::join!(forward, writer);
    let (file, hash) = written.map_err(anyhow::Error::new)?.with_context(failed)?;
    forwarded?;
    let downloaded = Downloaded { path, file };
    if ContentDigest(hash.finalize().into()) != digest {
        return Err(anyhow!("the download of {:?} does not match {digest}; repeat the command", item.path).into());
    }
    Ok(Some(downloaded))
}
