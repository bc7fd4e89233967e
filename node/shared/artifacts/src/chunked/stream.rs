//! One of the parallel streams of a transfer: requests chunks ahead, verifies them, and reconnects.

use super::early::{EarlyStream, OpenedStream};
use super::queue::Queue;
use crate::fetch::{BACK_OFF, ByteStream, FetchError, STALL, StreamOpener, TRIES};
use crate::limits::Limits;
use crate::plain::PlainCopy;
use crate::progress::FileProgress;
use crate::protocol::{Answer, Chunked};
use adapter_contract::sync::lock;
use adapter_files::buffers;
use adapter_files::chunks::Chunk;
use cpi::ids::{ContentDigest, MemberId};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};

/// Bounds of the requests in flight on one stream. Their number grows while chunks arrive within [`LATENCY_TARGET`].
const DEPTH_MIN: usize = 2;
const DEPTH_MAX: usize = 32;
const LATENCY_TARGET: Duration = Duration::from_secs(1);
/// A stream of the mesh's connection is closed after this long, because other transfers queue for it.
const SHARED_LIFETIME: Duration = Duration::from_secs(10);
/// A direct one is, because the sender checks the permission when a stream opens.
const DIRECT_LIFETIME: Duration = Duration::from_secs(600);
/// The window on the shortest link, and its growth with [`Streams::opening_ms`].
const NEAR_WINDOW_BYTES: u64 = 24 << 20;
const WINDOW_BYTES_PER_MS: u64 = 512 << 10;
/// Votes and lease renewals share a stream's thread, so it yields after decrypting this much.
const YIELD_BYTES: usize = 256 << 10;
/// A stream without work is closed after this long.
const IDLE: Duration = Duration::from_secs(5);

/// What the streams of one transfer share.
pub(super) struct Streams {
    /// Opens a stream.
    pub request: Chunked,
    pub digest: ContentDigest,
    pub size_bytes: u64,
    /// The member that sent the list.
    pub first: MemberId,
    /// Whether that list has aliases, by which no chunk can be verified.
    pub has_aliases: bool,
    /// A stream to `first`, until one of the streams takes it.
    pub early: Mutex<Option<EarlyStream>>,
    pub opener: Arc<dyn StreamOpener>,
    pub limits: Arc<Limits>,
    pub progress: FileProgress,
    pub queue: Queue,
    pub plain: Option<Arc<PlainCopy>>,
    /// Bytes read from all streams.
    pub received: AtomicU64,
    /// Bytes of the chunks that other members than `first` have delivered.
    pub helped: AtomicU64,
    /// The shortest time that opening a stream to each member has taken, in ms. That is a few round trips; longer times
    /// come from a busy machine.
    pub opening_ms: Mutex<BTreeMap<MemberId, u64>>,
    /// The last failure of a stream to `first`.
    pub failure: Mutex<Option<io::Error>>,
}

/// A request's offset, chunk and time.
type Requests = VecDeque<(u64, Chunk, Instant)>;

enum Interruption {
    Broken(io::Error),
    /// The member will not deliver.
    Refused(FetchError),
}

impl From<io::Error> for Interruption {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

impl From<tokio::time::error::Elapsed> for Interruption {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::Broken(io::ErrorKind::TimedOut.into())
    }
}

impl Streams {
    /// The bytes that may be requested and not yet written. On a short link, more would only wait for the disk in memory.
    pub fn window_bytes(&self) -> u64 {
        let farthest_ms = self.opening_ms.lock().unwrap_or_else(PoisonError::into_inner).values().copied().max();
        let needed = farthest_ms.unwrap_or(0).saturating_mul(WINDOW_BYTES_PER_MS);
        self.limits.window_bytes().min(needed.max(NEAR_WINDOW_BYTES))
    }

    fn record_opening(&self, member: MemberId, took: Duration) {
        let mut opening_ms = self.opening_ms.lock().unwrap_or_else(PoisonError::into_inner);
        let shortest_ms = opening_ms.entry(member).or_insert(u64::MAX);
        *shortest_ms = (*shortest_ms).min(took.as_millis() as u64);
    }

    /// Fetches chunks from `member` until it is of no more use. The first member is retried without limit, unless
    /// it reports that its store is unavailable.
    pub async fn run(&self, member: MemberId) -> FetchError {
        let mut failures = 0_u32;
        loop {
            self.queue.wait(member).await;
            let mut requests = Requests::new();
            let ended = self.exchange(member, &mut requests, &mut failures).await;
            requests.into_iter().for_each(|(offset, ..)| self.queue.put_back(member, offset));
            let source = match ended {
                Ok(()) => continue,
                Err(Interruption::Refused(error)) => return error,
                // Another member may have a copy that it can read.
                Err(Interruption::Broken(source)) if crate::reads::outage(&source).is_some() => {
                    return FetchError::Unreachable { member, digest: self.digest, source };
                }
                Err(Interruption::Broken(source)) => source,
            };
            tracing::debug!(%member, digest = %self.digest, error = %source, "chunk stream interrupted; will resume");
            failures += 1;
            if member == self.first {
                *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(source);
            } else if failures >= 2 * TRIES {
                return FetchError::Unreachable { member, digest: self.digest, source };
            }
            tokio::time::sleep(BACK_OFF * (1_u32 << failures.min(5))).await;
        }
    }

    async fn open(&self, member: MemberId) -> Result<OpenedStream, Interruption> {
        let early = lock(&self.early).take_if(|_| member == self.first);
        if let Some(early) = early
            && let Some(opened) = early.take().await
        {
            return Ok(opened);
        }

        let begun = Instant::now();
        let header = self.request.to_header();
        let (mut stream, is_direct) = self.opener.open_parallel(member, header, self.limits.section.direct).await?;
        let answer = timeout(STALL, Answer::read(&mut stream)).await??;
        Ok(OpenedStream { stream, is_direct, answer, took: begun.elapsed() })
    }

    async fn exchange(
        &self,
        member: MemberId,
        requests: &mut Requests,
        failures: &mut u32,
    ) -> Result<(), Interruption> {
        let digest = self.digest;
        let OpenedStream { mut stream, is_direct, answer, took } = self.open(member).await?;
        match answer {
            Answer::Here { size_bytes } if size_bytes == self.size_bytes => {}
            Answer::Here { .. } => return Err(Interruption::Refused(FetchError::Corrupt { member, digest })),
            Answer::Missing => return Err(Interruption::Refused(FetchError::Missing { member, digest })),
            Answer::Denied => return Err(Interruption::Refused(FetchError::Denied { member, digest })),
        }
        self.record_opening(member, took);
        let close_at = Instant::now() + if is_direct { DIRECT_LIFETIME } else { SHARED_LIFETIME };
        let mut depth = DEPTH_MIN;
        loop {
            let (is_open, mut batch) = (Instant::now() < close_at, Vec::new());
            while is_open && requests.len() < depth {
                let Some((offset, chunk)) = self.queue.take(member, requests.is_empty()) else { break };
                batch.extend(offset.to_be_bytes());
                batch.extend((chunk.size_bytes as u32).to_be_bytes());
                requests.push_back((offset, chunk, Instant::now()));
            }
            if !batch.is_empty() {
                timeout(STALL, stream.write_all(&batch)).await??;
                timeout(STALL, stream.flush()).await??;
            }
            let Some((offset, chunk, requested)) = requests.front().copied() else {
                if is_open && timeout(IDLE, self.queue.wait(member)).await.is_ok() {
                    continue;
                }
                return Ok(());
            };
            let bytes = self.read(&mut stream, chunk.size_bytes as usize).await?;
            let plain = self.plain.clone();
            let has_aliases = self.has_aliases;
            let verify = move || {
                let is_right = has_aliases || Chunk::of(&bytes) == chunk;
                if is_right && let Some(plain) = plain {
                    plain.write(&bytes, offset);
                }
                is_right.then_some(bytes)
            };
            let Some(bytes) = spawn_blocking(verify).await.map_err(io::Error::other)? else {
                self.progress.retract(chunk.size_bytes);
                return Err(Interruption::Refused(FetchError::Corrupt { member, digest }));
            };
            requests.pop_front();
            self.helped.fetch_add(if member == self.first { 0 } else { chunk.size_bytes }, Ordering::Relaxed);
            if !self.queue.deliver(offset, bytes) {
                self.progress.retract(chunk.size_bytes);
            }
            *failures = 0;
            depth = if requested.elapsed() < LATENCY_TARGET { depth + 1 } else { depth - 1 };
            depth = depth.clamp(DEPTH_MIN, DEPTH_MAX);
        }
    }

    async fn read(&self, stream: &mut Box<dyn ByteStream>, length: usize) -> Result<Vec<u8>, Interruption> {
        let mut bytes = buffers::zeroed(length);
        let pacer = &self.limits.receive;
        let mut filled = 0;
        while filled < length {
            let end = length.min(filled + pacer.slice_bytes());
            let read = timeout(STALL, stream.read(&mut bytes[filled..end])).await;
            let count = match read.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(count @ 1..) => count,
                ended => {
                    self.progress.retract(filled as u64);
                    return Err(Interruption::Broken(
                        ended.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()),
                    ));
                }
            };
            filled += count;
            self.progress.add(count as u64);
            self.received.fetch_add(count as u64, Ordering::Relaxed);
            pacer.take(count).await;
            if filled / YIELD_BYTES != (filled - count) / YIELD_BYTES {
                tokio::task::yield_now().await;
            }
        }
        Ok(bytes)
    }
}
