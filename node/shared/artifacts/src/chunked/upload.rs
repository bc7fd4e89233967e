//! Uploads in chunks. A client sends the list, learns which chunks its project lacks, and sends those in order.
//!
//! A session only saves reading the stored chunks again, so it may be dropped at any time.

use super::assembly::{Assembly, Receiver};
use super::plan::Plan;
use crate::error::PutError;
use crate::layout::Name;
use crate::projects::ProjectArtifacts;
use crate::usage::{LINGER, Reservation};
use adapter_files::buffers;
use adapter_files::chunks::{CHUNK_BYTES_MAX, Chunk, ChunkList};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use node_api::artifacts::{ChunkRange, UploadView};
use node_api::problem::{ApiError, Code};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};

/// A request whose body pauses for this long fails, so that a repeated one can take over.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const IDLE_MAX: Duration = Duration::from_secs(600);
/// A project with more sessions loses its idle ones.
const SESSIONS_MAX: usize = 64;
/// The chunks of a request that are being hashed, or wait for the writer.
const CHUNKS_AHEAD: usize = 8;

struct Session {
    assembly: Assembly,
    size_bytes: u64,
    /// As stated with a list name.
    sha256: Option<ContentDigest>,
    used: Instant,
}

type Slot = Arc<tokio::sync::Mutex<Option<Session>>>;

/// The sessions, by project and artifact.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<(String, ContentDigest), Slot>>);

impl Sessions {
    fn all(&self) -> MutexGuard<'_, BTreeMap<(String, ContentDigest), Slot>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the other requests of this upload.
    async fn lock(&self, project: &str, digest: ContentDigest) -> OwnedMutexGuard<Option<Session>> {
        let slot = {
            self.drop_idle();
            let mut all = self.all();
            if all.keys().filter(|(owner, _)| owner == project).count() >= SESSIONS_MAX {
                all.retain(|(owner, _), slot| owner != project || Arc::strong_count(slot) > 1);
            }
            Arc::clone(all.entry((project.to_owned(), digest)).or_default())
        };
        slot.lock_owned().await
    }

    pub fn drop_idle(&self) {
        let is_recent = |session: &Option<Session>| session.as_ref().is_some_and(|it| it.used.elapsed() < IDLE_MAX);
        self.all().retain(|_, slot| Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|it| is_recent(&it)));
    }
}

/// A request's body.
pub(crate) struct BodyReader {
    pieces: BoxStream<'static, io::Result<Bytes>>,
    rest: Bytes,
}

impl BodyReader {
    pub fn new(pieces: BoxStream<'static, io::Result<Bytes>>) -> Self {
        Self { pieces, rest: Bytes::new() }
    }

    /// Reads `length` bytes, or fewer if the body ends.
    async fn read(&mut self, length: usize) -> Result<Vec<u8>, PutError> {
        let mut bytes = buffers::take(length.min(CHUNK_BYTES_MAX));
        while bytes.len() < length {
            if self.rest.is_empty() {
                let next = tokio::time::timeout(BODY_TIMEOUT, self.pieces.next()).await;
                let Some(piece) = next.map_err(|error| PutError::Source(error.into()))? else { break };
                self.rest = piece.map_err(PutError::Source)?;
            }
            let count = self.rest.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.rest.split_to(count));
        }
        Ok(bytes)
    }
}

fn owner_of(project: &str) -> String {
    format!("p{}", &ContentDigest::of(project.as_bytes()).hex()[..32])
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    spawn_blocking(work).await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?
}

fn restart(why: &str) -> ApiError {
    ApiError::new(Code::Conflict, why).hint("Send the chunk list again, and continue at its `next_chunk`.")
}

impl ProjectArtifacts {
    /// Reserves quota while a request lasts. The project's interrupted uploads are deleted if they would
    /// not fit its quota too. Blocking.
    fn reserve(&self, project: &str, digest: ContentDigest, size_bytes: u64) -> Result<Reservation, ApiError> {
        let (store, owner, bytes_max) = (&self.store, owner_of(project), self.store.object_bytes_max());
        if size_bytes > bytes_max {
            return Err(PutError::TooLarge { bytes_max }.into());
        }
        let reservation = store.project_bytes().reserve(project, size_bytes)?;
        let (mut idle, mut sessions) = (store.partials_of(&owner), self.sessions.all());
        let key = |digest: ContentDigest| (project.to_owned(), digest);
        idle.retain(|it| {
            it.digest != digest && sessions.get(&key(it.digest)).is_none_or(|s| Arc::strong_count(s) == 1)
        });
        if store.project_bytes().reserve(project, idle.iter().map(|partial| partial.bytes).sum()).is_err() {
            for partial in idle {
                sessions.remove(&key(partial.digest));
                store.remove_partial(&partial.path);
            }
        }
        drop(sessions);

        store.check_limit(size_bytes)?;
        Ok(reservation)
    }

    /// Begins or resumes an upload, whose chunk list is `body`. With a stated `sha256`, `digest` is a list name.
    pub(crate) async fn begin_upload(
        &self,
        project: String,
        digest: ContentDigest,
        size_bytes: u64,
        sha256: Option<ContentDigest>,
        mut body: BodyReader,
    ) -> Result<UploadView, ApiError> {
        let mut session = self.sessions.lock(&project, digest).await;
        let (this, name) = (self.clone(), project.clone());
        let reserved = match blocking(move || this.reserve(&name, digest, size_bytes)).await {
            Ok(reserved) => reserved,
            Err(refusal) => {
                let _ = tokio::time::timeout(LINGER, body.pieces.count()).await;
                return Err(refusal);
            }
        };
        let bytes_max = ChunkList::bytes_max(size_bytes) as usize;
        let bytes = body.read(bytes_max + 1).await?;
        if bytes.len() > bytes_max {
            return Err(ApiError::new(Code::TooLarge, format!("the chunk list may have at most {bytes_max} bytes")));
        }
        let this = self.clone();
        blocking(move || {
            let _reserved = reserved;
            let list = ChunkList::parse(bytes, size_bytes);
            let list = list.map_err(|error| ApiError::new(Code::Invalid, error.to_string()))?;
            if sha256.is_some_and(|sha256| list.name(sha256) != digest) {
                let detail = format!("{digest} is not the name of this chunk list and `sha256`");
                return Err(ApiError::new(Code::Invalid, detail).reason(ReasonCode::InputCorrupt));
            }

            let is_same = |session: &Session| session.assembly.plan.list == list && session.sha256 == sha256;
            let mut assembly = match session.take().filter(is_same) {
                Some(session) => session.assembly,
                None => {
                    let may_reuse = |base: &ContentDigest| this.has(&project, base).unwrap_or(false);
                    let scope = Some(this.store.scope(&project));
                    let name = sha256.map_or(Name::Content, Name::List);
                    let receiver = Receiver { scope, name, ..Receiver::new(owner_of(&project), &may_reuse) };
                    Assembly::open(&this.store, digest, list, receiver)?
                }
            };
            // Space is held only while a request lasts.
            assembly.reserve()?;
            assembly.pause()?;

            let mut view = UploadView::default();
            (view.next_chunk, view.missing) = (assembly.next as u64, missing(&assembly.plan, assembly.next));
            *session = Some(Session { assembly, size_bytes, sha256, used: Instant::now() });
            Ok(view)
        })
        .await
    }

    /// Writes the chunks `from..to`. `body` has the missing ones among them.
    pub(crate) async fn continue_upload(
        &self,
        project: String,
        digest: ContentDigest,
        (from, to): (usize, usize),
        mut body: BodyReader,
    ) -> Result<UploadView, ApiError> {
        let session = self.sessions.lock(&project, digest).await;
        let (plan, size_bytes) = match &*session {
            Some(found) if found.assembly.next == from => (Arc::clone(&found.assembly.plan), found.size_bytes),
            Some(found) => return Err(restart(&format!("the upload is at chunk {}", found.assembly.next))),
            None => return Err(restart("the node has no such upload in progress")),
        };
        if to < from || to > plan.list.len() {
            return Err(ApiError::parameter("to", format!("expected {from} to {}", plan.list.len())));
        }
        let (chunks, chunks_in) = mpsc::channel(CHUNKS_AHEAD);
        let this = self.clone();
        let writer = blocking(move || this.write_chunks(&project, (digest, size_bytes), to, session, chunks_in));
        let reader = async move {
            for index in from..to {
                let Some(chunk) = plan.list.get(index).filter(|chunk| plan.is_missing(chunk)) else { continue };
                let read = body.read(chunk.size_bytes as usize).await;
                let is_broken = !read.as_ref().is_ok_and(|bytes| bytes.len() as u64 == chunk.size_bytes);
                let verify = move || -> Result<Vec<u8>, ApiError> {
                    let bytes = read?;
                    if Chunk::of(&bytes) == chunk {
                        return Ok(bytes);
                    }
                    let detail = format!("chunk {index} does not match the list");
                    Err(ApiError::new(Code::Invalid, detail).reason(ReasonCode::InputCorrupt))
                };

                // The writer takes the results in order, so the chunks that wait for it are hashed in parallel.
                let Ok(place) = chunks.reserve().await else { break };
                let (verified, result) = oneshot::channel();
                place.send(result);
                drop(spawn_blocking(move || verified.send(verify())));
                if is_broken {
                    break;
                }
            }
        };
        tokio::join!(writer, reader).0
    }

    /// Blocking. It completes the upload even if the client has gone.
    fn write_chunks(
        &self,
        project: &str,
        (digest, size_bytes): (ContentDigest, u64),
        to: usize,
        mut slot: OwnedMutexGuard<Option<Session>>,
        mut chunks: mpsc::Receiver<oneshot::Receiver<Result<Vec<u8>, ApiError>>>,
    ) -> Result<UploadView, ApiError> {
        let _reservation = self.reserve(project, digest, size_bytes)?;
        // After a failed write the session is not put back.
        let mut session = slot.take().expect("the caller found the session");
        session.assembly.reserve()?;
        let failed = |error: PutError| match error {
            PutError::Source(_) => restart("an earlier upload with some of the chunks cannot be read"),
            error => error.into(),
        };

        while let Some(chunk) = session.assembly.chunk().filter(|_| session.assembly.next < to) {
            if !session.assembly.plan.is_missing(&chunk) {
                session.assembly.copy(&chunk).map_err(failed)?;
                continue;
            }
            if chunks.is_empty() {
                session.assembly.flush_unless_distant().map_err(failed)?;
            }
            let ended = || Err(ApiError::from(PutError::Source(io::ErrorKind::UnexpectedEof.into())));
            match chunks.blocking_recv().and_then(|result| result.blocking_recv().ok()).unwrap_or_else(ended) {
                Ok(bytes) => session.assembly.push(bytes.into()).map_err(failed)?,
                Err(error) => {
                    session.assembly.pause().map_err(failed)?;
                    *slot = Some(Session { used: Instant::now(), ..session });
                    return Err(error);
                }
            }
        }
        session.assembly.pause().map_err(failed)?;

        let mut view = UploadView::default();
        (view.next_chunk, view.is_stored) = (to as u64, session.assembly.chunk().is_none());
        if view.is_stored {
            session.assembly.finish()?;
            tokio::runtime::Handle::current().block_on(self.add(project, &digest, size_bytes))?;
            self.store.project_bytes().add(project, digest, size_bytes);
        } else {
            *slot = Some(Session { used: Instant::now(), ..session });
        }
        Ok(view)
    }
}

/// The runs of missing chunks from `next` on.
fn missing(plan: &Plan, next: usize) -> Vec<ChunkRange> {
    let mut ranges: Vec<ChunkRange> = Vec::new();
    for (index, _) in plan.list.iter().enumerate().skip(next).filter(|(_, chunk)| plan.is_missing(chunk)) {
        match ranges.last_mut().filter(|range| range.to == index as u64) {
            Some(range) => range.to += 1,
            None => ranges.push(ChunkRange::new(index as u64, index as u64 + 1)),
        }
    }
    ranges
}
