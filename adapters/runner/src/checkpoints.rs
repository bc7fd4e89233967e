//! Receives and stores a run's checkpoints at the gateway.

use crate::proto;
use crate::record::GatewayFolder;
use adapter_contract::job::CheckpointFound;
use adapter_contract::vault::replace_file;
use adapter_files::store::Hasher;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;

const LATEST: &str = "checkpoint.json";

/// The latest complete checkpoint.
pub(super) fn latest(folder: &GatewayFolder) -> Option<CheckpointFound> {
    serde_json::from_slice(&std::fs::read(folder.0.join(LATEST)).ok()?).ok()
}

/// A checkpoint that one connection is receiving. Dropping it deletes an incomplete one.
pub(super) struct Draft {
    path: PathBuf,
    file: File,
    hash: Hasher,
    length: u64,
}

impl Drop for Draft {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("checkpoint: {why}"))
}

impl Draft {
    /// Adds a piece to `draft`. A piece at offset 0 starts a new one.
    pub fn extend(
        draft: Option<Self>,
        piece: &proto::CheckpointPiece,
        path: PathBuf,
        bytes_max: u64,
    ) -> io::Result<Self> {
        let mut draft = match draft.filter(|_| piece.offset > 0) {
            Some(draft) => draft,
            None => Self { file: File::create(&path)?, path, hash: Hasher::default(), length: 0 },
        };
        if piece.offset != draft.length || draft.length + piece.bytes.len() as u64 > bytes_max {
            return Err(invalid("expected consecutive pieces within the size limit"));
        }
        draft.file.write_all(&piece.bytes)?;
        draft.hash.update(&piece.bytes);
        draft.length += piece.bytes.len() as u64;
        Ok(draft)
    }

    /// Verifies the checkpoint and makes it the latest. Syncs to disk.
    pub fn keep(mut self, end: &proto::CheckpointEnd, folder: &GatewayFolder) -> io::Result<()> {
        let digest = std::mem::take(&mut self.hash).finish();
        if digest.0[..] != end.digest[..] {
            return Err(invalid("the content does not match its digest"));
        }
        let before = latest(folder);
        if before.as_ref().is_some_and(|before| before.sequence >= end.sequence) {
            return Ok(());
        }
        let source = folder.0.join(format!("checkpoint-{}.tar", end.sequence));
        self.file.sync_data()?;
        std::fs::rename(&self.path, &source)?;
        adapter_files::mirror::flush(&source)?;
        let found = CheckpointFound { sequence: end.sequence, source, digest, size_bytes: self.length };
        replace_file(&folder.0.join(LATEST), &serde_json::to_vec(&found)?)?;
        // Keep the previous checkpoint, because a reader may just have been given its path.
        let is_kept = |path: &PathBuf| *path == found.source || before.as_ref().is_some_and(|one| one.source == *path);
        for path in std::fs::read_dir(&folder.0)?.flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|extension| extension == "tar") && !is_kept(&path) {
                let _ = std::fs::remove_file(path);
            }
        }
        Ok(())
    }
}
