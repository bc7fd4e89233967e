//! Copies an ended run's logs from its backend to the artifact store.
//!
//! A backend may have left out the middle of a long log. If it returns more than the limit, that is done here.

use super::ranks::LogSource;
use super::size;
use adapter_contract::contract::{Adapter, AdapterError, LogChunk, RunKey};
use adapter_files::log::gang::{RANK_LOGS, RANK_LOGS_TABLE, StoredPart, StoredRank};
use adapter_files::log::{GAPS, Gaps, LogLimit, Part, gap_marker};
use bytes::Bytes;
use consensus_core::negotiation::FileRef;
use futures::StreamExt as _;
use node_artifacts::{ArtifactStore, PutError};
use std::collections::VecDeque;
use std::io;

/// How much of a log is read at once.
const CHUNK_BYTES: u64 = 1 << 20;
/// Allowance above the limit for the marker of a backend that enforces the limit itself.
const MARKER_BYTES: u64 = 256;
/// More than any disk holds, and small enough for arithmetic.
const BYTES_MAX: u64 = 1 << 56;
/// A backend leaves one gap, and this module another. A plugin's log is cut after this many.
const GAPS_MAX: usize = 16;
/// The ranks of a gang share twice an operator's cap, but each keeps at least this much.
const RANK_BYTES_MIN: u64 = 256 << 10;

/// Stores the streams and their index, each within its limit. Empty ones are omitted.
pub(crate) async fn put_logs(
    key: RunKey,
    ranks: u32,
    adapter: &dyn Adapter,
    store: &ArtifactStore,
    limit: LogLimit,
) -> Result<Vec<FileRef>, PutError> {
    // A gang's log joins those of its ranks, each of which has the task's storage.
    let limit = LogLimit { storage_bytes: limit.storage_bytes.saturating_mul(ranks.max(1).into()), ..limit };
    let source = LogSource { adapter, key, rank: None };
    let [stdout, stderr, index] = Part::ALL.map(|part| LogCopy::new(source, part, limit));
    let (stdout, stderr, index) = futures::try_join!(stdout.put(store), stderr.put(store), index.put(store))?;
    let mut files: Vec<FileRef> = [stdout.0, stderr.0, index.0].into_iter().flatten().collect();
    let gaps = [stdout.1, stderr.1, index.1];
    if gaps.iter().any(|gaps| !gaps.0.is_empty()) {
        let json = serde_json::to_vec(&gaps).map(Bytes::from);
        let stored = store.put(futures::stream::iter([json]), None, u64::MAX).await?;
        files.push(FileRef { path: GAPS.to_owned(), digest: stored.digest, size_bytes: stored.size_bytes });
    }
    Ok(files)
}

/// Stores the logs of each rank of a gang. They share one file, because a result has room for only a few.
pub(crate) async fn put_rank_logs(
    key: RunKey,
    ranks: u32,
    adapter: &dyn Adapter,
    store: &ArtifactStore,
    limit: LogLimit,
) -> Result<Vec<FileRef>, PutError> {
    let Some(sources) = LogSource::of_ranks(adapter, key, ranks).await else { return Ok(Vec::new()) };
    let mut share = limit;
    if limit.is_cap() {
        let cap = limit.kept_bytes;
        share.kept_bytes = (cap.saturating_mul(2) / u64::from(ranks)).max(RANK_BYTES_MIN).min(cap);
    }

    let mut copies = RankCopies { pending: VecDeque::new(), table: Vec::new(), size_bytes: 0 };
    for (rank, source) in sources.into_iter().enumerate() {
        copies.pending.extend(Part::ALL.map(|part| (rank, LogCopy::new(source, part, share))));
        copies.table.push(Some(Default::default()));
    }

    let chunks = futures::stream::try_unfold(&mut copies, |copies| async move {
        Ok::<_, io::Error>(copies.next().await.map(|bytes| (bytes, copies)))
    });
    let logs = store.put(chunks.boxed(), None, u64::MAX).await?;
    if logs.size_bytes == 0 {
        return Ok(Vec::new());
    }

    let json = serde_json::to_vec(&copies.table).map_err(|error| PutError::Source(error.into()))?;
    let table = store.put_bytes(json.into()).await?;
    Ok(vec![
        FileRef { path: RANK_LOGS.to_owned(), digest: logs.digest, size_bytes: logs.size_bytes },
        FileRef { path: RANK_LOGS_TABLE.to_owned(), digest: table.digest, size_bytes: table.size_bytes },
    ])
}

/// Reads the logs of all ranks in turn, and notes where each begins.
struct RankCopies<'a> {
    pending: VecDeque<(usize, LogCopy<'a>)>,
    table: Vec<StoredRank>,
    size_bytes: u64,
}

impl RankCopies<'_> {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let (rank, mut copy) = self.pending.pop_front()?;
            let Some(parts) = &mut self.table[rank] else { continue };
            match copy.next().await {
                Ok(Some(bytes)) => {
                    self.size_bytes += bytes.len() as u64;
                    self.pending.push_front((rank, copy));
                    return Some(bytes);
                }
                Ok(None) => {
                    let start = self.size_bytes - copy.kept;
                    parts[copy.part.number()] = StoredPart { start, size_bytes: copy.kept, gaps: copy.gaps };
                }
                // The next run must not wait for a lost machine.
                Err(_) => self.table[rank] = None,
            }
        }
    }
}

struct LogCopy<'a> {
    source: LogSource<'a>,
    part: Part,
    limit: u64,
    /// The next offset in the backend's log.
    offset: u64,
    kept: u64,
    /// Whether it has been checked that the second half fits.
    is_checked: bool,
    end: bool,
    gaps: Gaps,
}

impl<'a> LogCopy<'a> {
    fn new(source: LogSource<'a>, part: Part, limit: LogLimit) -> Self {
        // Without a cap, the index too may take the whole storage.
        let factor = if part == Part::Index && !limit.is_cap() { 8 } else { 1 };
        let limit = part.bytes_max(limit.stream_bytes_max().min(BYTES_MAX) * factor);
        Self { source, part, limit, offset: 0, kept: 0, is_checked: false, end: false, gaps: Gaps::default() }
    }

    async fn put(mut self, store: &ArtifactStore) -> Result<(Option<FileRef>, Gaps), PutError> {
        let first = match self.next().await {
            Ok(Some(bytes)) => bytes,
            Ok(None) | Err(AdapterError { retryable: false, .. }) => return Ok((None, Gaps::default())),
            Err(error) => return Err(PutError::Source(io::Error::other(error))),
        };
        let rest = futures::stream::try_unfold(&mut self, |copy| async move {
            Ok::<_, io::Error>(copy.next().await.map_err(io::Error::other)?.map(|bytes| (bytes, copy)))
        });
        let stored = store.put(futures::stream::iter([Ok(first)]).chain(rest).boxed(), None, u64::MAX).await?;
        let file = FileRef { path: self.part.name().to_owned(), digest: stored.digest, size_bytes: stored.size_bytes };
        Ok((Some(file), self.gaps))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, AdapterError> {
        let half = self.limit / 2;
        if !self.end && !self.is_checked && self.kept >= half {
            self.is_checked = true;
            if let Some(marker) = self.skip_middle().await? {
                return Ok(Some(self.keep(marker)));
            }
        }
        // A plugin could return an endless log.
        let left = if self.is_checked { self.limit + MARKER_BYTES } else { half }.saturating_sub(self.kept);
        if self.end || left == 0 || self.gaps.0.len() == GAPS_MAX {
            return Ok(None);
        }
        let chunk = self.read(self.offset, left.min(CHUNK_BYTES)).await?;
        // An ended run writes nothing more, so an empty chunk is the end even if the backend does not flag it.
        Ok((!chunk.bytes.is_empty()).then(|| self.keep(chunk)))
    }

    fn keep(&mut self, chunk: LogChunk) -> Bytes {
        if chunk.offset > self.offset {
            self.gaps.0.push(self.offset..chunk.offset);
        }
        self.offset = self.offset.max(chunk.offset).saturating_add(chunk.bytes.len() as u64);
        self.kept += chunk.bytes.len() as u64;
        self.end = chunk.end;
        chunk.bytes.into()
    }

    /// If the rest of the log does not fit, returns the chunk that precedes its last bytes: a marker, or nothing for the
    /// index.
    async fn skip_middle(&self) -> Result<Option<LogChunk>, AdapterError> {
        let left = self.limit.saturating_sub(self.kept);
        let next = self.read(self.offset, 1).await?.offset;
        if self.read(next.saturating_add(left + MARKER_BYTES), 1).await?.bytes.is_empty() {
            return Ok(None);
        }
        let probe = |offset| async move {
            let chunk = self.read(offset, size::PROBE_BYTES as u64).await?;
            Ok::<_, AdapterError>(
                (!chunk.bytes.is_empty()).then(|| chunk.offset.saturating_add(chunk.bytes.len() as u64)),
            )
        };
        let tail = size::measure(probe).await?.saturating_sub(left);
        let skipped = tail.saturating_sub(self.offset);
        let marker = if self.part == Part::Index { String::new() } else { gap_marker(skipped) };
        Ok(Some(LogChunk { offset: tail.saturating_sub(marker.len() as u64), bytes: marker.into(), end: false }))
    }

    async fn read(&self, offset: u64, bytes_max: u64) -> Result<LogChunk, AdapterError> {
        self.source.read(self.part, offset, bytes_max as usize).await
    }
}
