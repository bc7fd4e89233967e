//! The plugin side of file transfers: a spool for inputs, and reads of outputs and checkpoints.

use crate::wire::{FILE_PIECE_BYTES_MAX, proto};
use adapter_contract::contract::{Adapter, AdapterError, RunKey, RunState};
use adapter_contract::run_key::name_of;
use adapter_contract::sync::lock;
use adapter_files::space::Ledger;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Age at which the inputs of a run that was never submitted are deleted.
const ABANDONED_AFTER: Duration = Duration::from_secs(86_400);

/// The transfers of one open backend.
pub(super) struct Files {
    spool: PathBuf,
    /// The spool is deleted when the backend is closed.
    is_temporary: bool,
    /// The file that is being read, by run. A checkpoint stays readable through it after a newer one has replaced it.
    open: Mutex<BTreeMap<RunKey, (ContentDigest, Arc<File>)>>,
}

impl Drop for Files {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = fs::remove_dir_all(&self.spool);
        }
    }
}

impl Files {
    /// Uses `spool`, or else a temporary folder. Nothing is created before the first input.
    pub(super) fn new(spool: Option<PathBuf>) -> Self {
        let is_temporary = spool.is_none();
        let temporary = || std::env::temp_dir().join(format!("causeway-inputs-{:032x}", rand::random::<u128>()));
        let spool = spool.unwrap_or_else(temporary);
        for entry in fs::read_dir(&spool).into_iter().flatten().flatten() {
            let age = entry.metadata().and_then(|meta| meta.modified()).ok().and_then(|at| at.elapsed().ok());
            if age.is_some_and(|age| age > ABANDONED_AFTER) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        Self { spool, is_temporary, open: Mutex::default() }
    }

    /// Where an input is spooled.
    pub(super) fn input(&self, key: &RunKey, digest: &ContentDigest) -> PathBuf {
        self.spool.join(name_of(key)).join(digest.hex())
    }

    /// Appends `bytes` if `offset` is the stored length. Returns the new length.
    pub(super) async fn write(
        &self,
        key: RunKey,
        digest: ContentDigest,
        offset: u64,
        bytes: Vec<u8>,
    ) -> Result<u64, AdapterError> {
        let (folder, path) = (self.spool.join(name_of(&key)), self.input(&key, &digest));
        let write = move || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            let mut file = File::options().create(true).append(true).open(path)?;
            // A repeated call may overlap the first.
            file.lock()?;
            if file.metadata()?.len() == offset {
                // The run cannot start, so its other inputs must not keep the disk full.
                let claim = Ledger::of(&folder).reserve(bytes.len() as u64);
                let _claim = claim.inspect_err(|_| drop(fs::remove_dir_all(&folder)))?;
                file.write_all(&bytes)?;
            }
            Ok(file.metadata()?.len())
        };
        let refused = |error| AdapterError::passing(ReasonCode::DiskFull, format!("storing an input: {error}"));
        blocking(write).await.map_err(refused)
    }

    /// Deletes a run's spooled inputs.
    pub(super) async fn clear_inputs(&self, key: &RunKey) {
        let folder = self.spool.join(name_of(key));
        if folder.exists() {
            let _ = blocking(move || fs::remove_dir_all(folder)).await;
        }
    }

    /// Drops all that is kept for a removed run.
    pub(super) async fn forget(&self, key: &RunKey) {
        lock(&self.open).remove(key);
        self.clear_inputs(key).await;
    }

    /// Reads a piece of the run's `output`, or else of its latest checkpoint. The file must have this digest.
    pub(super) async fn read(
        &self,
        adapter: &dyn Adapter,
        key: RunKey,
        digest: ContentDigest,
        output: &str,
        offset: u64,
    ) -> Result<proto::ReadFileReply, AdapterError> {
        let unreadable = |error| AdapterError::fatal(ReasonCode::OutputMissing, format!("reading {digest}: {error}"));
        let open = lock(&self.open).get(&key).filter(|(open, _)| *open == digest).map(|(_, file)| Arc::clone(file));
        let file = match open {
            Some(file) => file,
            None => {
                let file = Arc::new(File::open(locate(adapter, key, digest, output).await?).map_err(unreadable)?);
                lock(&self.open).insert(key, (digest, Arc::clone(&file)));
                file
            }
        };
        let read = blocking(move || {
            let meta = file.metadata()?;
            let left = meta.len().saturating_sub(offset);
            let mut bytes = vec![0; left.min(FILE_PIECE_BYTES_MAX as u64) as usize];
            file.read_exact_at(&mut bytes, offset)?;
            Ok((left == bytes.len() as u64, proto::ReadFileReply { bytes, executable: meta.mode() & 0o100 != 0 }))
        });
        let (is_last, reply) = read.await.map_err(unreadable)?;
        if is_last {
            lock(&self.open).remove(&key);
        }
        Ok(reply)
    }
}

/// Asks the backend for the file's path, so that the node can read no other file of this machine.
async fn locate(
    adapter: &dyn Adapter,
    key: RunKey,
    digest: ContentDigest,
    path: &str,
) -> Result<PathBuf, AdapterError> {
    if let Some(RunState::Ended(end)) = adapter.status(key).await?.map(|status| status.state)
        && let Some(output) = end.outputs.into_iter().find(|output| output.path == path && output.digest == digest)
    {
        return Ok(output.source);
    }
    let checkpoint = adapter.checkpoint(key, 0).await?.filter(|found| found.digest == digest);
    let missing = || AdapterError::fatal(ReasonCode::OutputMissing, format!("the run has no file {digest}"));
    checkpoint.map(|found| found.source).ok_or_else(missing)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
