//! Fetches an artifact whole, on one stream, and resumes from a partial file after an interruption.

use super::{ArtifactFetcher, BACK_OFF, ByteStream, FetchError, STALL, TRIES, Wanted, broken_task};
use crate::draft::{Draft, DraftLock};
use crate::error::PutError;
use crate::limits::Pacer;
use crate::progress::FileProgress;
use crate::protocol::{Answer, Ask, TIMED_BYTES_MIN, Transfer};
use bytes::Bytes;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// The bytes that are passed to the disk writer at once.
const CHUNK_BYTES: usize = 128 << 10;
/// Chunks queued for the disk writer. The bound applies backpressure to the sender.
const CHUNKS_WAITING: usize = 8;
/// A smaller file takes so few round trips that a connection of its own would only delay it.
const OWN_CONNECTION_BYTES_MIN: u64 = 64 << 10;

enum Step {
    Done(Transfer),
    Broke { came_bytes: u64, error: io::Error },
    Corrupt,
}

impl ArtifactFetcher {
    pub(super) async fn fetch_whole(
        &self,
        member: MemberId,
        wanted: &Wanted,
        turn: &DraftLock,
        progress: &FileProgress,
    ) -> Result<Transfer, FetchError> {
        let Wanted { task, digest, size_bytes_max, .. } = *wanted;

        let _slot = self.slot().await;
        let mut tries = 0;
        let mut wait = BACK_OFF;
        let mut corrupt = false;
        let mut draft = None;
        loop {
            if draft.is_none() {
                draft = Some(self.resume(member, digest, turn).await?);
            }
            match self.step(member, task, digest, size_bytes_max, &mut draft, progress).await? {
                Step::Done(transfer) => return Ok(transfer),
                Step::Corrupt if corrupt => return Err(FetchError::Corrupt { member, digest }),
                // A stale partial file may be the cause, so retry once from the start.
                Step::Corrupt => corrupt = true,
                Step::Broke { came_bytes, error } => {
                    if came_bytes > 0 {
                        tries = 0;
                        wait = BACK_OFF;
                    }
                    tries += 1;
                    if tries >= TRIES || crate::reads::outage(&error).is_some() {
                        return Err(FetchError::Unreachable { member, digest, source: error });
                    }
                    tracing::debug!(%member, %digest, came_bytes, %error, "artifact transfer interrupted; will resume");
                    tokio::time::sleep(wait).await;
                    wait = (wait * 2).min(Duration::from_secs(5));
                }
            }
        }
    }

    /// Opens the artifact's partial file, or starts a new one.
    async fn resume(&self, member: MemberId, digest: ContentDigest, turn: &DraftLock) -> Result<Draft, FetchError> {
        self.store.check_space()?;
        let store = self.store.clone();
        let turn = Arc::clone(turn);
        let resumed = spawn_blocking(move || Draft::resume(&store, member, &digest, turn)).await;
        Ok(resumed.map_err(broken_task)??)
    }

    /// Opens one stream and continues from the end of `draft`. If the stream fails, the draft is put back for the next
    /// attempt.
    async fn step(
        &self,
        member: MemberId,
        task: TaskId,
        digest: ContentDigest,
        size_bytes_max: u64,
        draft: &mut Option<Draft>,
        progress: &FileProgress,
    ) -> Result<Step, FetchError> {
        let offset = draft.as_ref().map_or(0, Draft::size_bytes);
        let header = Ask { task, digest, offset }.to_header();
        let begun = Instant::now();
        let opening = tokio::time::timeout(STALL, async {
            let mut stream = if size_bytes_max.saturating_sub(offset) >= OWN_CONNECTION_BYTES_MIN {
                self.opener.open_transfer(member, header, self.store.limits().section.direct).await?
            } else {
                self.opener.open_stream(member, header).await?
            };
            let response = Answer::read(&mut stream).await?;
            Ok::<_, io::Error>((stream, response))
        });
        let (mut stream, response) = match opening.await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return Ok(Step::Broke { came_bytes: 0, error }),
            Err(_) => return Ok(Step::Broke { came_bytes: 0, error: io::ErrorKind::TimedOut.into() }),
        };
        let size_bytes = match response {
            Answer::Here { size_bytes } => size_bytes,
            Answer::Missing => return Err(FetchError::Missing { member, digest }),
            Answer::Denied => return Err(FetchError::Denied { member, digest }),
        };
        let is_long = size_bytes > size_bytes_max;
        if is_long || (offset > 0 && offset >= size_bytes) {
            // A valid partial file is always shorter than the artifact. If it is not, an earlier sender sent wrong
            // data.
            if let Some(draft) = draft.take() {
                draft.discard();
            }
            if !is_long {
                return Ok(Step::Corrupt);
            }
            tracing::warn!(%member, %digest, size_bytes, size_bytes_max, "artifact is larger than its task declares");
            return Err(FetchError::Corrupt { member, digest });
        }
        self.store.check_limit(size_bytes)?;
        self.store.check_space_for(size_bytes - offset)?;
        let _room = self.room(size_bytes)?;
        let mut writing = draft.take().expect("the draft is created before the stream opens");
        let (chunks, mut received) = mpsc::channel::<Bytes>(CHUNKS_WAITING);
        let writer = spawn_blocking(move || {
            while let Some(chunk) = received.blocking_recv() {
                writing.write(&chunk, u64::MAX)?;
            }
            Ok::<_, PutError>(writing)
        });
        progress.begin(size_bytes, offset);
        let limits = self.store.limits();
        let mut came_bytes = 0;
        let mut broken: Option<io::Error> = None;
        while offset + came_bytes < size_bytes {
            let (chunk, failure) = read_chunk(&mut stream, size_bytes - offset - came_bytes, &limits.receive).await;
            progress.add(chunk.len() as u64);
            came_bytes += chunk.len() as u64;
            broken = failure;
            // A send fails if the writer has failed; its error is returned below.
            if chunks.send(chunk).await.is_err() || broken.is_some() {
                break;
            }
        }
        drop(chunks);
        let transfer = Transfer { bytes: came_bytes, took: begun.elapsed() };
        if came_bytes >= TIMED_BYTES_MIN && offset + came_bytes == size_bytes {
            let arrived = async {
                stream.write_u8(1).await?;
                stream.shutdown().await
            };
            // Ignore failures: earlier releases do not read this byte.
            let _ = tokio::time::timeout(STALL, arrived).await;
        }
        let written = writer.await.map_err(broken_task)??;
        if let Some(error) = broken {
            *draft = Some(written);
            return Ok(Step::Broke { came_bytes, error });
        }
        let store = self.store.clone();
        let finish = move || written.finish(&store, Some(digest)).inspect(|_| store.add_holder(member, &digest));
        let finished = spawn_blocking(finish).await;
        match finished.map_err(broken_task)? {
            Ok(_) => Ok(Step::Done(transfer)),
            Err(PutError::Mismatch { .. }) => Ok(Step::Corrupt),
            Err(error) => Err(error.into()),
        }
    }
}

/// Reads a whole chunk, or the `left` bytes that remain. A single read often returns only a few packets, which are not
/// worth waking the writer for. After a failure, returns what had arrived.
async fn read_chunk(stream: &mut Box<dyn ByteStream>, left: u64, pacer: &Pacer) -> (Bytes, Option<io::Error>) {
    let mut chunk = vec![0; left.min(CHUNK_BYTES.min(pacer.slice_bytes()) as u64) as usize];
    let mut filled = 0;
    let mut failure = None;
    while filled < chunk.len() && failure.is_none() {
        match tokio::time::timeout(STALL, stream.read(&mut chunk[filled..])).await {
            Ok(Ok(0)) => failure = Some(io::ErrorKind::UnexpectedEof.into()),
            Ok(Ok(count)) => filled += count,
            Ok(Err(error)) => failure = Some(error),
            Err(_) => failure = Some(io::ErrorKind::TimedOut.into()),
        }
    }
    pacer.take(filled).await;
    chunk.truncate(filled);
    (chunk.into(), failure)
}
