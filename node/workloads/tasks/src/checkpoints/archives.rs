//! Names a checkpoint by the digest of its tar archive, for clients, which verify that.
//!
//! A large checkpoint is named by its manifest. Its second name takes no space, but one pass over its data.

use super::TaskCheckpoints;
use adapter_contract::sync::lock;
use adapter_files::store::ReadError;
use cpi::ids::ContentDigest;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use node_artifacts::reads;
use node_runs::custodians::Checkpoint;
use node_telemetry::spawn::{spawn_blocking, spawn_task};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// How long a request waits for a conversion.
const WAIT: Duration = Duration::from_secs(3);

/// The conversions in flight, and the failed ones that no request has seen yet.
pub(super) type Conversions = Mutex<BTreeMap<ContentDigest, Shared<BoxFuture<'static, Result<(), ReadError>>>>>;

impl TaskCheckpoints {
    /// A stored checkpoint under its archive's digest, if that is known.
    pub(crate) fn known_archive(&self, checkpoint: Checkpoint) -> Option<Checkpoint> {
        let archive = self.fetcher.store().known_archive(&checkpoint.digest)?;
        Some(Checkpoint { digest: archive.digest, ..checkpoint })
    }

    /// Like [`Self::known_archive`], and computes the digest in the background. `None` until that is done.
    pub(crate) async fn archive_of(&self, checkpoint: Checkpoint) -> Result<Option<Checkpoint>, ReadError> {
        if let Some(known) = self.known_archive(checkpoint) {
            return Ok(Some(known));
        }

        let digest = checkpoint.digest;
        let start = || {
            let running = spawn_task(self.clone().convert(digest));
            running.map(|result| result.unwrap_or_else(|error| Err(reads::classify(&error.into())))).boxed().shared()
        };
        let conversion = lock(&self.conversions).entry(digest).or_insert_with(start).clone();
        let Ok(result) = tokio::time::timeout(WAIT, conversion).await else { return Ok(None) };

        lock(&self.conversions).remove(&digest);
        result.map(|()| self.known_archive(checkpoint))
    }

    async fn convert(self, digest: ContentDigest) -> Result<(), ReadError> {
        let store = self.fetcher.store().clone();
        let converted = spawn_blocking(move || store.as_archive(&digest)).await;
        converted.unwrap_or_else(|error| Err(error.into())).map_err(|error| reads::classify(&error))?;
        lock(&self.conversions).remove(&digest);
        Ok(())
    }
}
