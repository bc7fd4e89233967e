//! Serves and reads the live logs of one rank of a gang.

use super::{CHUNK_BYTES_MAX, DEADLINE, LogService, ReadLogError, VERSION, read_error};
use adapter_contract::contract::{Adapter, AdapterError, LogChunk, LogStream, RunKey};
use adapter_files::log::Part;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use node_mesh::{Codec, Endpoint, MeshHandle};
use serde::{Deserialize, Serialize};

/// The response is `None` if the run's backend does not keep its ranks' logs apart.
const ENDPOINT: Endpoint<Request, Option<LogChunk>> = Endpoint::<Request, ()>::new("runs.rank_log")
    .bytes_max(1 << 10, CHUNK_BYTES_MAX + 64)
    .timeout(DEADLINE)
    .returning(Codec::bincode::<VERSION>());

#[derive(Serialize, Deserialize)]
struct Request {
    key: RunKey,
    rank: u32,
    /// `None` for the time index.
    stream: Option<LogStream>,
    offset: u64,
    bytes_max: usize,
}

fn stream_of(part: Part) -> Option<LogStream> {
    match part {
        Part::Stream(stream) => Some(stream),
        Part::Index => None,
    }
}

/// The logs of a run in its backend, or those of one of its ranks.
#[derive(Clone, Copy)]
pub(crate) struct LogSource<'a> {
    pub adapter: &'a dyn Adapter,
    pub key: RunKey,
    pub rank: Option<u32>,
}

impl<'a> LogSource<'a> {
    /// The logs of each rank, if there are several and the backend keeps them apart.
    pub async fn of_ranks(adapter: &'a dyn Adapter, key: RunKey, ranks: u32) -> Option<Vec<Self>> {
        let is_unsupported = |error: AdapterError| error.reason.code == ReasonCode::BackendUnsupported;
        if ranks < 2 || adapter.rank_log(key, 0, Some(LogStream::Stdout), 0, 1).await.is_err_and(is_unsupported) {
            return None;
        }
        Some((0..ranks).map(|rank| Self { adapter, key, rank: Some(rank) }).collect())
    }

    pub async fn read(self, part: Part, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        match self.rank {
            Some(rank) => self.adapter.rank_log(self.key, rank, stream_of(part), offset, bytes_max).await,
            None => part.read(self.adapter, self.key, offset, bytes_max).await,
        }
    }
}

/// Serves the ranks of the runs whose logs `logs` serves.
pub fn serve(logs: &LogService, mesh: &MeshHandle) {
    let me = mesh.me();
    mesh.serve(ENDPOINT, logs.clone(), move |logs, from, request| respond(logs, me, from, request));
}

async fn respond(logs: LogService, me: MemberId, from: MemberId, request: Request) -> Result<Option<LogChunk>, String> {
    let Request { key, rank, stream, offset, bytes_max } = request;
    let nothing_yet = Some(LogChunk { offset, bytes: Vec::new(), end: false });
    let run = logs.table.get(&key).filter(|run| run.readers.contains(&from));
    let Some(adapter) = run.and_then(|run| run.adapter) else { return Ok(nothing_yet) };

    match adapter.rank_log(key, rank, stream, offset, bytes_max.clamp(1, CHUNK_BYTES_MAX)).await {
        Ok(chunk) => {
            if from != me && !chunk.bytes.is_empty() {
                (logs.note_egress)(key, chunk.bytes.len() as u64);
            }
            Ok(Some(logs.for_member(from, key, chunk)))
        }
        Err(error) if error.reason.code == ReasonCode::BackendUnsupported => Ok(None),
        Err(error) if error.retryable => Err(error.to_string()),
        // The run is leased but not started.
        Err(_) => Ok(nothing_yet),
    }
}

/// Reads a chunk from `provider`, which may be this node. `None` if its backend cannot read one rank's logs.
pub async fn read(
    mesh: &MeshHandle,
    provider: MemberId,
    key: RunKey,
    rank: u32,
    part: Part,
    offset: u64,
    bytes_max: usize,
) -> Result<Option<LogChunk>, ReadLogError> {
    let request = Request { key, rank, stream: stream_of(part), offset, bytes_max };
    mesh.call(ENDPOINT, provider, &request).await.map_err(|error| read_error(provider, error))
}
