//! Reads the logs of one run by the offsets at which they were written, from its provider while it is active and from
//! the local store afterwards.

mod merge;
mod tail;

pub(crate) use merge::{Entry, Merger};

use super::results::StoredLogs;
use super::{TaskError, TaskService};
use adapter_contract::contract::{LogStream, RunKey};
use adapter_files::log::{GAPS, Gaps, Part};
use bytes::Bytes;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::FileRef;
use cpi::ids::{MemberId, TaskId};
use node_api::tasks::LogPiece;
use node_runs::logs::{ReadLogError, size};
use std::sync::Arc;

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
}

enum Source {
    Unplaced,
    Provider(MemberId, RunKey),
    Store(Vec<FileRef>, [Gaps; 3]),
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
            return Ok(RunLog { service: self, custody, source, fence: None, region });
        }
        let task = self.find(id)?;
        let (source, fence, member) = match (self.stored_logs(&task, run)?, &task.custody.binding) {
            (Some(StoredLogs { files, fence }), _) => {
                let gaps = self.read_stored(&task.custody, &files, GAPS, 0, GAPS_BYTES_MAX).await?;
                (Source::Store(files, serde_json::from_slice(&gaps).unwrap_or_default()), fence, me)
            }
            (None, Some(binding)) => {
                let key = RunKey { task: id, fence: binding.fence };
                (Source::Provider(binding.provider, key), Some(binding.fence), binding.provider)
            }
            (None, None) => (Source::Unplaced, None, me),
        };
        let (fence, region) = (fence.map(|fence| fence.to_string()), self.parts.members.region(member));
        Ok(RunLog { service: self, custody: task.custody.clone(), source, fence, region })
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
        let log = self.open_log(id, run).await?;
        let chunk = log.read(Part::Stream(stream), offset, bytes_max).await?;
        let end = log.is_complete() && chunk.end() >= log.length(stream).await?;
        Ok(LogPiece { offset: chunk.offset, bytes: chunk.bytes, end, region: log.region, fence: log.fence })
    }
}

impl RunLog<'_> {
    /// Whether the logs no longer grow.
    pub fn is_complete(&self) -> bool {
        matches!(self.source, Source::Store(..))
    }

    async fn read(&self, part: Part, offset: u64, bytes_max: usize) -> Result<Chunk, TaskError> {
        let (logs, mesh) = (&self.service.parts.logs, &self.service.parts.mesh);
        let read = match (&self.source, part) {
            (Source::Unplaced, _) => return Ok(Chunk { offset, bytes: Bytes::new() }),
            (Source::Store(files, gaps), _) => {
                let at = gaps[part.number()].locate(offset);
                let bytes_max = at.contiguous.min(bytes_max as u64) as usize;
                let bytes = self.service.read_stored(&self.custody, files, part.name(), at.stored, bytes_max).await?;
                return Ok(Chunk { offset: at.written, bytes });
            }
            (Source::Provider(member, key), Part::Index) => logs.read_index(mesh, *member, *key, offset).await,
            (Source::Provider(member, key), Part::Stream(stream)) => {
                match logs.read(mesh, *member, *key, stream, offset, bytes_max, 0).await {
                    // The run is bound, but the provider does not know it yet.
                    Err(ReadLogError::Refused(_)) => return Ok(Chunk { offset, bytes: Bytes::new() }),
                    read => read,
                }
            }
        }?;
        Ok(Chunk { offset: read.offset.max(offset), bytes: read.bytes.into() })
    }

    /// Returns how many bytes have been written to a stream.
    async fn length(&self, stream: LogStream) -> Result<u64, TaskError> {
        let part = Part::Stream(stream);
        if let Source::Store(files, gaps) = &self.source {
            let stored = files.iter().find(|file| file.path == part.name()).map_or(0, |file| file.size_bytes);
            return Ok(gaps[part.number()].written_length(stored));
        }
        size::measure(move |offset| async move {
            let chunk = self.read(part, offset, size::PROBE_BYTES).await?;
            Ok((!chunk.bytes.is_empty()).then(|| chunk.end()))
        })
        .await
    }
}
