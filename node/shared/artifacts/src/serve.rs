//! The server side of transfers: sends an artifact to a member that takes part in a task that pins it.

use crate::bundles::Bundle;
use crate::pins::PinOwner;
use crate::protocol::{Answer, Check, Chunked, Transfer, TransferAck};
use crate::sealed::OfferedFile;
use crate::store::ArtifactStore;
use adapter_contract::contract::RunKey;
use adapter_files::sealed::is_encrypted_name;
use async_trait::async_trait;
use bytes::Bytes;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_mesh::{BulkHandler, BulkStream};
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

type TakesPart = dyn Fn(MemberId, TaskId) -> bool + Send + Sync;
type Decides = dyn Fn(MemberId, RunKey) -> bool + Send + Sync;
type NoteTransfer = dyn Fn(MemberId, Transfer) + Send + Sync;
type NoteEgress = dyn Fn(RunKey, u64) + Send + Sync;
type NoteCopy = dyn Fn(MemberId, TaskId) -> bool + Send + Sync;

/// Serves artifact streams.
#[derive(Clone)]
pub struct ArtifactServer {
    pub(super) store: ArtifactStore,
    takes_part: Arc<TakesPart>,
    is_excluded: Arc<TakesPart>,
    decides: Arc<Decides>,
    note_copy: Arc<NoteCopy>,
    pub(super) note_transfer: Arc<NoteTransfer>,
    pub(super) note_egress: Arc<NoteEgress>,
    pub(super) sendings: Arc<crate::chunked::serve::Sendings>,
}

impl ArtifactServer {
    /// Creates a server. `takes_part` returns whether a member is the origin, a custodian or a provider of a task that
    /// this node stores. Such a member may fetch the artifacts of the task's pin, in addition to the pin's readers.
    pub fn new(store: ArtifactStore, takes_part: impl Fn(MemberId, TaskId) -> bool + Send + Sync + 'static) -> Self {
        Self {
            store,
            takes_part: Arc::new(takes_part),
            is_excluded: Arc::new(|_, _| false),
            decides: Arc::new(|_, _| false),
            note_copy: Arc::new(|_, _| false),
            note_transfer: Arc::new(|_, _| ()),
            note_egress: Arc::new(|_, _| ()),
            sendings: Arc::default(),
        }
    }

    /// Lets the member that currently holds a run's lease fetch that run's results, in addition to the pin's readers.
    #[must_use]
    pub fn with_deciders(self, decides: impl Fn(MemberId, RunKey) -> bool + Send + Sync + 'static) -> Self {
        Self { decides: Arc::new(decides), ..self }
    }

    /// Sends nothing of a task to a member for which `is_excluded` returns true, whatever the pins allow.
    #[must_use]
    pub fn excluding(self, is_excluded: impl Fn(MemberId, TaskId) -> bool + Send + Sync + 'static) -> Self {
        Self { is_excluded: Arc::new(is_excluded), ..self }
    }

    /// Calls `note` when a member confirms that it holds a task's inputs. `note` returns whether the confirmation was
    /// accepted.
    #[must_use]
    pub fn noting_copies(self, note: impl Fn(MemberId, TaskId) -> bool + Send + Sync + 'static) -> Self {
        Self { note_copy: Arc::new(note), ..self }
    }

    /// Calls `note` when a member acknowledges a large transfer.
    #[must_use]
    pub fn noting_transfers(self, note: impl Fn(MemberId, Transfer) + Send + Sync + 'static) -> Self {
        Self { note_transfer: Arc::new(note), ..self }
    }

    /// Calls `note` with the size of each piece of a run's results that is sent.
    #[must_use]
    pub fn noting_egress(self, note: impl Fn(RunKey, u64) + Send + Sync + 'static) -> Self {
        Self { note_egress: Arc::new(note), ..self }
    }

    /// Serves one stream that `from` opened with `header`.
    pub async fn serve(&self, from: MemberId, header: &[u8], mut stream: impl AsyncRead + AsyncWrite + Unpin + Send) {
        if let Some(TransferAck(task)) = TransferAck::from_header(header) {
            // Ignore failures: the sender retries if it gets no response.
            let _ = stream.write_u8((self.note_copy)(from, task).into()).await;
            let _ = stream.shutdown().await;
            return;
        }
        if let Some(check) = Check::from_header(header) {
            if let Err(error) = self.check(from, check, &mut stream).await {
                tracing::debug!(member = %from, %error, "failed to respond to an artifact check");
            }
            return;
        }

        let Some(request) = Chunked::from_header(header) else {
            tracing::warn!(member = %from, "dropped artifact stream with an invalid header");
            return;
        };
        if let Err(error) = self.serve_chunked(from, request, &mut stream).await {
            tracing::debug!(member = %from, ?request, %error, "artifact stream interrupted");
        }
    }

    /// The encrypted file `name`, if this node makes it for `member` instead of storing it.
    pub(super) async fn offered(
        &self,
        member: MemberId,
        task: TaskId,
        name: ContentDigest,
    ) -> std::io::Result<Option<OfferedFile>> {
        let is_stored = || self.store.has(&name) && self.store.names(task, &name);
        if !is_encrypted_name(&name) || is_stored() {
            return Ok(self.store.offered(member, task, &name));
        }

        let store = self.store.clone();
        let Some(file) = spawn_blocking(move || store.plain_file(task, &name)).await? else { return Ok(None) };
        if !self.pins_allow(member, task, file.digest).await? {
            return Ok(None);
        }

        let store = self.store.clone();
        match spawn_blocking(move || Bundle::open(&store, &name, &file)).await? {
            Ok(bundle) => Ok(Some(OfferedFile::Bundle(Arc::new(bundle)))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether `member` may read the stored artifact `digest` for `task`.
    pub(super) async fn allows(&self, member: MemberId, task: TaskId, digest: ContentDigest) -> std::io::Result<bool> {
        let may_read = is_encrypted_name(&digest) || self.store.may_have_plain(member, task);
        Ok(may_read && self.pins_allow(member, task, digest).await?)
    }

    /// Whether `member` may have `digest` for `task`, at least encrypted.
    async fn pins_allow(&self, member: MemberId, task: TaskId, digest: ContentDigest) -> std::io::Result<bool> {
        if (self.is_excluded)(member, task) {
            return Ok(false);
        }

        // Use a blocking thread: the pins lock is held while a pin is written to disk.
        let store = self.store.clone();
        let find = move || {
            let pins = store.pins();
            (pins.may_read(member, task, &digest), pins.owners_of(task, &digest).collect::<Vec<_>>())
        };
        let (is_reader, owners) = spawn_blocking(find).await.map_err(std::io::Error::other)?;
        // Anyone can take a lease under another task's id, so a lease gives access to its own run only.
        Ok(is_reader
            || owners.into_iter().any(|owner| match owner {
                PinOwner::Task(task) => (self.takes_part)(member, task),
                PinOwner::Run(key) => (self.decides)(member, key),
            }))
    }

    /// The latest run of `task` in this region that has `digest` as a result.
    pub(super) async fn run_with(&self, task: TaskId, digest: ContentDigest) -> std::io::Result<Option<RunKey>> {
        let store = self.store.clone();
        // Runs sort after their task.
        let owner = spawn_blocking(move || {
            let digest = store.plain_digest(task, digest);
            store.pins().owners_of(task, &digest).max()
        })
        .await;
        Ok(match owner.map_err(std::io::Error::other)? {
            Some(PinOwner::Run(key)) => Some(key),
            _ => None,
        })
    }

    async fn check(&self, from: MemberId, check: Check, stream: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
        if let Check::Vouch { task, digest, member } = check
            && let Some(file) = self.offered(from, task, digest).await?
            && self.offered(member, task, digest).await?.is_some()
        {
            Answer::Here { size_bytes: file.size_bytes() }.write(stream).await?;
            return stream.shutdown().await;
        }

        match check {
            Check::Prove { task, digest, challenge } if self.allows(from, task, digest).await? => {
                match self.store.respond(digest, challenge).await? {
                    Some((size_bytes, hash)) => {
                        Answer::Here { size_bytes }.write(stream).await?;
                        stream.write_all(&hash).await?;
                    }
                    None => Answer::Missing.write(stream).await?,
                }
            }
            Check::Vouch { task, digest, member }
                if self.allows(from, task, digest).await? && self.pins_allow(member, task, digest).await? =>
            {
                let response =
                    self.store.size(&digest).map_or(Answer::Missing, |size_bytes| Answer::Here { size_bytes });
                response.write(stream).await?;
            }
            Check::Prove { .. } | Check::Vouch { .. } => Answer::Denied.write(stream).await?,
        }
        stream.shutdown().await
    }
}

#[async_trait]
impl BulkHandler for ArtifactServer {
    async fn on_bulk(&self, from: MemberId, header: Bytes, stream: BulkStream) {
        self.serve(from, &header, stream).await;
    }
}
