//! Reads the logs of one run by the offsets at which they were written, from its provider while it is active and from
//! the local store afterwards. If the provider is unreachable or has lost them, the local copy is read.

mod copier;
mod copy;
mod encrypted;
mod merge;
mod rank;
mod tail;

pub(crate) use copier::LogCopies;
pub(crate) use copy::LogCopy;
pub(crate) use merge::{Entry, Merger};

use super::results::StoredLogs;
use super::{TaskError, TaskService};
use adapter_contract::contract::{LogStream, RunKey};
use adapter_files::log::gang::{RANK_LOGS, StoredPart};
use adapter_files::log::{GAPS, Gaps, Part};
use bytes::Bytes;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::FileRef;
use copier::SharedCopy;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::tasks::LogPiece;
use node_runs::logs::{ReadLogError, ranks, size};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The longest list of gaps that is read.
const GAPS_BYTES_MAX: usize = 16 << 10;

/// The logs of a run, where they are now. Open them again to see whether the run has ended or was replaced.
pub(crate) struct RunLog<'a> {
    service: &'a TaskService,
    custody: Arc<CustodyRecord>,
    source: Source,
    /// The run, as `epoch.member.attempt`; `None` if none has begun.
    pub fence: Option<String>,
    /// The region that the logs are read from.
    pub region: String,
    /// The run's number, or that of the next run if the task waits for one.
    pub run: u32,
}

enum Source {
    Unplaced,
    /// The flag is set once the copy has been read in its place, so that no further read waits for a timeout.
    Provider(MemberId, RunKey, AtomicBool),
    Store(Vec<FileRef>, [Gaps; 3]),
    Copy(SharedCopy),
    /// One rank of an active gang. The flag is the same, and is set only for rank 0.
    ProviderRank(MemberId, RunKey, u32, AtomicBool),
    /// One rank of an ended gang.
    StoredRank(Vec<FileRef>, [StoredPart; 3]),
}

/// Bytes of a log. They start after the requested offset if that was left out, and are empty at the end.
#[derive(Debug, Clone, Default)]
struct Chunk {
    offset: u64,
    bytes: Bytes,
}

impl Chunk {
    fn end(&self) -> u64 {
        self.offset.saturating_add(self.bytes.len() as u64)
    }
}

impl TaskService {
    /// Finds the logs of a run. `run` is as in [`Self::logs`].
    pub(crate) async fn open_log(&self, id: TaskId, run: Option<u32>) -> Result<RunLog<'_>, TaskError> {
        let me = self.parts.mesh.me();
        if let Some(has_ended) = self.deferred_log_end(id)? {
            let source = if has_ended { Source::Store(Vec::new(), Default::default()) } else { Source::Unplaced };
            let (custody, region) =
                (Arc::new(CustodyRecord::submitted(id, vec![me], me)), self.parts.members.region(me));
            return Ok(RunLog { service: self, custody, source, fence: None, region, run: 1 });
        }
        let task = self.find(id)?;
        let (custody, number) = (task.custody.clone(), run.unwrap_or(task.custody.runs));
        if let Some((fence, copy)) = self.lost_log(&task, run).await {
            let (fence, region) = (Some(fence.to_string()), self.parts.members.region(me));
            return Ok(RunLog { service: self, custody, source: Source::Copy(copy), fence, region, run: number });
        }
        let (source, fence, member) = match (self.stored_logs(&task, run)?, &task.custody.binding) {
            (Some(StoredLogs { files, fence }), _) => {
                let gaps = self.read_stored(&task.custody, &files, GAPS, 0, GAPS_BYTES_MAX).await?;
                (Source::Store(files, serde_json::from_slice(&gaps).unwrap_or_default()), fence, me)
            }
            (None, Some(binding)) => {
                let key = RunKey { task: id, fence: binding.fence };
                (Source::Provider(binding.provider, key, false.into()), Some(binding.fence), binding.provider)
            }
            (None, None) => (Source::Unplaced, None, me),
        };
        let (fence, region) = (fence.map(|fence| fence.to_string()), self.parts.members.region(member));
        // A task that waits, or has ended without a result, is past its last run.
        let run = number.saturating_add(u32::from(fence.is_none()));
        Ok(RunLog { service: self, custody, source, fence, region, run })
    }

    /// Like [`Self::logs`], but offsets also count the bytes that were left out of a stored log, as they do while the
    /// run is active.
    pub async fn logs_as_written(
        &self,
        id: TaskId,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, TaskError> {
        self.open_log(id, run).await?.piece(stream, offset, bytes_max).await
    }
}

impl RunLog<'_> {
    /// Reads part of one stream.
    pub async fn piece(self, stream: LogStream, offset: u64, bytes_max: usize) -> Result<LogPiece, TaskError> {
        let chunk = self.read(Part::Stream(stream), offset, bytes_max).await?;
        // A download must not take the end of the copy for the end of the log.
        if chunk.bytes.is_empty()
            && matches!(&self.source, Source::Provider(.., flag) | Source::ProviderRank(.., flag) if flag.load(Ordering::Relaxed))
        {
            let detail = format!("the rest of the log is in {}", self.region);
            return Err(TaskError::Refused(Reason::new(ReasonCode::PeerUnreachable, detail)));
        }
        let end = self.is_complete() && chunk.end() >= self.length(stream).await?;
        Ok(LogPiece { offset: chunk.offset, bytes: chunk.bytes, end, region: self.region, fence: self.fence })
    }

    /// Whether the logs no longer grow.
    pub fn is_complete(&self) -> bool {
        matches!(self.source, Source::Store(..) | Source::StoredRank(..) | Source::Copy(_))
    }

    /// The region that executes or executed the run.
    pub fn provider(&self) -> Result<String, TaskError> {
        let ended = self.service.find(self.custody.task)?.ended_runs().into_iter().rfind(|ended| ended.run == self.run);
        Ok(ended.map_or_else(|| self.region.clone(), |ended| self.service.parts.members.region(ended.provider)))
    }

    /// Returns the number of the task's ended run that had `fence`.
    pub fn number_of(&self, fence: &str) -> Option<u32> {
        let runs = self.service.find(self.custody.task).ok()?.ended_runs();
        runs.iter().find(|ended| ended.fence.to_string() == fence).map(|ended| ended.run)
    }

    async fn read(&self, part: Part, offset: u64, bytes_max: usize) -> Result<Chunk, TaskError> {
        let TaskService { parts, log_copies, .. } = self.service;
        let (member, key, is_unreachable) = match &self.source {
            Source::Unplaced => return Ok(Chunk { offset, bytes: Bytes::new() }),
            Source::Store(files, gaps) => {
                let at = gaps[part.number()].locate(offset);
                let bytes_max = at.contiguous.min(bytes_max as u64) as usize;
                let bytes = self.service.read_stored(&self.custody, files, part.name(), at.stored, bytes_max).await?;
                return Ok(Chunk { offset: at.written, bytes });
            }
            Source::StoredRank(files, places) => {
                let place = &places[part.number()];
                let at = place.gaps.locate(offset);
                let count = place.size_bytes.saturating_sub(at.stored).min(at.contiguous).min(bytes_max as u64);
                if count == 0 {
                    return Ok(Chunk { offset: at.written, bytes: Bytes::new() });
                }
                let start = place.start.saturating_add(at.stored);
                let bytes = self.service.read_stored(&self.custody, files, RANK_LOGS, start, count as usize).await?;
                return Ok(Chunk { offset: at.written, bytes });
            }
            Source::ProviderRank(member, key, _, flag) if flag.load(Ordering::Relaxed) => (*member, *key, flag),
            Source::ProviderRank(member, key, rank, flag) => {
                match ranks::read(&parts.mesh, *member, *key, *rank, part, offset, bytes_max).await {
                    // While the run is active, its log is rank 0's, and that has a copy here.
                    Err(_) if *rank == 0 => (*member, *key, flag),
                    read => {
                        let read = read?.ok_or_else(rank::not_kept_apart)?;
                        return Ok(Chunk { offset: read.offset.max(offset), bytes: read.bytes.into() });
                    }
                }
            }
            Source::Copy(copy) => return copy.lock().await.read(&parts.store, part, offset, bytes_max).await,
            Source::Provider(member, key, is_unreachable) => (*member, *key, is_unreachable),
        };
        if let Some(copy) = log_copies.get(key).filter(|_| is_unreachable.load(Ordering::Relaxed)) {
            return copy.lock().await.read(&parts.store, part, offset, bytes_max).await;
        }
        let read = match part {
            Part::Index => parts.logs.read_index(&parts.mesh, member, key, offset).await,
            Part::Stream(stream) => parts.logs.read(&parts.mesh, member, key, stream, offset, bytes_max, 0).await,
        };
        let failure = match read {
            Ok(read) if !read.bytes.is_empty() || read.offset > offset => {
                let chunk = Chunk { offset: read.offset.max(offset), bytes: read.bytes.into() };
                if self.custody.holder() == parts.mesh.me() {
                    log_copies.note(key, self.run, part, offset, &chunk).await;
                }
                return Ok(chunk);
            }
            // A provider that cannot reach the run's machine also responds with no bytes.
            Ok(_) => None,
            // The run is bound, but the provider does not know it yet.
            Err(ReadLogError::Refused(_)) if part != Part::Index => None,
            Err(error @ ReadLogError::Peer { .. }) => Some(error),
            Err(error) => return Err(error.into()),
        };
        if let Some(copy) = log_copies.get(key) {
            let copy = copy.lock().await;
            if !copy.is_empty() {
                is_unreachable.fetch_or(failure.is_some(), Ordering::Relaxed);
                return copy.read(&parts.store, part, offset, bytes_max).await;
            }
        }
        failure.map_or(Ok(Chunk { offset, bytes: Bytes::new() }), |error| Err(error.into()))
    }

    /// Returns how many bytes have been written to a stream.
    async fn length(&self, stream: LogStream) -> Result<u64, TaskError> {
        let part = Part::Stream(stream);
        if let Source::Store(files, gaps) = &self.source {
            let stored = files.iter().find(|file| file.path == part.name()).map_or(0, |file| file.size_bytes);
            return Ok(gaps[part.number()].written_length(stored));
        }
        if let Source::StoredRank(_, places) = &self.source {
            let place = &places[part.number()];
            return Ok(place.gaps.written_length(place.size_bytes));
        }
        if let Source::Copy(copy) = &self.source {
            return Ok(copy.lock().await.end(part));
        }
        size::measure(move |offset| async move {
            let chunk = self.read(part, offset, size::PROBE_BYTES).await?;
            Ok((!chunk.bytes.is_empty()).then(|| chunk.end()))
        })
        .await
    }
}
