//! Names a checkpoint by the digest of its tar archive, for clients and for releases before 0.4.0, which verify that.
//!
//! A large checkpoint is named by its manifest. Its second name takes no space, but one pass over its data.

use super::protocol::{CheckpointRecord, position};
use super::{TaskCheckpoints, blocking};
use adapter_contract::sync::lock;
use adapter_files::store::ReadError;
use consensus_core::capability::FOLDER_MANIFESTS;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use node_artifacts::{PinOwner, reads};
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
    /// Whether `member` is known to run a release that needs archives.
    pub(super) fn needs_archives(&self, member: MemberId) -> bool {
        let mesh = &self.peers.mesh;
        member != mesh.me() && mesh.capabilities(member).is_some_and(|known| !known.has(FOLDER_MANIFESTS))
    }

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

    /// A record for a member that needs archives. After an error, that member waits and asks again.
    pub(super) async fn with_archives(
        &self,
        task: TaskId,
        mut record: CheckpointRecord,
    ) -> Result<CheckpointRecord, String> {
        let store = self.fetcher.store().clone();
        if record.latest > record.stored && self.transfers.has_any_of(task) {
            return Err("the latest checkpoint is on its way".to_owned());
        }

        if let Some(stored) = record.stored.filter(|stored| store.is_named_by_manifest(&stored.digest)) {
            let archive = self.archive_of(stored).await.map_err(|error| error.detail)?;
            let archive = archive.ok_or("the checkpoint's archive is being prepared")?;
            blocking(move || store.pin(PinOwner::Task(task), [archive.digest], [])).await?;
            record.stored = Some(archive);
        }

        // It breaks ties by the digest, and must not take a second name for a later checkpoint that is lost.
        if position(record.latest) == position(record.stored) {
            record.latest = record.stored;
        } else if let Some(latest) = &mut record.latest {
            latest.digest = ContentDigest([0; 32]);
        }
        Ok(record)
    }
}
