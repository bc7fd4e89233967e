//! Live logs of active runs: the provider serves them over the mesh, and the origin or a custodian reads them for the
//! API.
//!
//! After a run ends, its logs are read from the origin's artifact store instead.

pub mod ranks;
pub mod size;
pub(crate) mod store;

use crate::RunTable;
use adapter_contract::contract::{LogChunk, LogStream, RunKey};
use adapter_files::log::Part;
use adapter_files::sealed::SealKey;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use cpi::ids::{MemberId, TaskId};
use node_mesh::{CallError, Codec, Endpoint, MeshError, MeshHandle, MessageError, StreamClass};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;
/// The version of a request for the time index, whose `stream` is ignored.
const INDEX_VERSION: u8 = 2;
/// Maximum log bytes per frame. With its encoding, a chunk must fit the stream class's limit of 256 KiB.
pub const CHUNK_BYTES_MAX: usize = 255 << 10;
/// Maximum time one request waits for new output, in milliseconds.
pub const WAIT_MS_MAX: u64 = 10_000;
/// Interval for polling the log while a reader waits.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Request timeout in addition to `wait_ms`, to allow for the network.
const DEADLINE: Duration = Duration::from_secs(10);
const UNKNOWN_RUN: &str = "no such run here, or this member may not read it";
const ENDPOINT: Endpoint<(Part, LogAsk), LogChunk> =
    Endpoint::on_class("logs", StreamClass::Logs, REQUEST, Codec::bincode::<VERSION>())
        .bytes_max(256, CHUNK_BYTES_MAX + 64);
const REQUEST: Codec<(Part, LogAsk)> = Codec::new(
    |(part, ask)| Ok(codec::encode(if *part == Part::Index { INDEX_VERSION } else { VERSION }, ask)?),
    |bytes| {
        let is_index = bytes.first() == Some(&INDEX_VERSION);
        let ask: LogAsk = codec::decode(if is_index { INDEX_VERSION } else { VERSION }, bytes, bytes.len())?;
        Ok((if is_index { Part::Index } else { Part::Stream(ask.stream) }, ask))
    },
);

/// Request for a chunk of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct LogAsk {
    key: RunKey,
    stream: LogStream,
    offset: u64,
    bytes_max: u32,
    /// How long to wait if no new bytes are available.
    wait_ms: u64,
}

/// Why a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadLogError {
    /// The request to the provider failed.
    #[error("failed to request the log from {member}")]
    Peer {
        /// The provider.
        member: MemberId,
        /// The transport error.
        #[source]
        source: MeshError,
    },
    /// The provider's response could not be decoded.
    #[error("{member} sent an invalid log response")]
    Answer {
        /// The provider.
        member: MemberId,
        /// The decoding error.
        #[source]
        source: CodecError,
    },
    /// The provider has no such run that this member may read.
    #[error("{0}")]
    Refused(String),
}

/// Serves and reads the logs of active runs.
#[derive(Clone)]
pub struct LogService {
    pub(crate) table: RunTable,
    note_egress: Arc<dyn Fn(RunKey, u64) + Send + Sync>,
    key_for: Arc<KeyFor>,
}

/// Returns the key with which a task's log is encrypted for a member, or `None` if that member may read it.
type KeyFor = dyn Fn(MemberId, TaskId) -> Option<SealKey> + Send + Sync;

impl LogService {
    /// Creates a service for the runs in `table`.
    pub fn new(table: RunTable) -> Self {
        Self { table, note_egress: Arc::new(|_, _| ()), key_for: Arc::new(|_, _| None) }
    }

    /// Sends a member frames in place of a log's bytes, if `key_for` returns a key for it.
    #[must_use]
    pub fn encrypting(self, key_for: impl Fn(MemberId, TaskId) -> Option<SealKey> + Send + Sync + 'static) -> Self {
        Self { key_for: Arc::new(key_for), ..self }
    }

    fn for_member(&self, member: MemberId, run: RunKey, chunk: LogChunk) -> LogChunk {
        match (self.key_for)(member, run.task).filter(|_| !chunk.bytes.is_empty()) {
            Some(key) => LogChunk { bytes: key.encrypt(&chunk.bytes), ..chunk },
            None => chunk,
        }
    }

    /// Calls `note` with the size of each chunk of a run's log that is sent to another member.
    #[must_use]
    pub fn noting_egress(self, note: impl Fn(RunKey, u64) + Send + Sync + 'static) -> Self {
        Self { note_egress: Arc::new(note), ..self }
    }

    /// The runs that it serves.
    pub fn table(&self) -> &RunTable {
        &self.table
    }

    /// Reads a chunk of a run's log from `member`, which may be this node. Waits up to `wait_ms` for new bytes.
    #[allow(clippy::too_many_arguments, reason = "source, run, stream, range and wait time are independent")]
    pub async fn read(
        &self,
        mesh: &MeshHandle,
        member: MemberId,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
        wait_ms: u64,
    ) -> Result<LogChunk, ReadLogError> {
        let bytes_max = u32::try_from(bytes_max.min(CHUNK_BYTES_MAX)).unwrap_or(u32::MAX);
        let ask = LogAsk { key, stream, offset, bytes_max, wait_ms: wait_ms.min(WAIT_MS_MAX) };
        self.request(mesh, member, Part::Stream(stream), ask).await
    }

    /// Reads a chunk of the time index of a run's logs. It is empty if the run's backend has no index.
    pub async fn read_index(
        &self,
        mesh: &MeshHandle,
        member: MemberId,
        key: RunKey,
        offset: u64,
    ) -> Result<LogChunk, ReadLogError> {
        let ask = LogAsk { key, stream: LogStream::Stdout, offset, bytes_max: CHUNK_BYTES_MAX as u32, wait_ms: 0 };
        self.request(mesh, member, Part::Index, ask).await
    }

    async fn request(
        &self,
        mesh: &MeshHandle,
        member: MemberId,
        part: Part,
        ask: LogAsk,
    ) -> Result<LogChunk, ReadLogError> {
        if member == mesh.me() {
            return self.answer(member, part, ask).await.map_err(ReadLogError::Refused);
        }
        let endpoint = ENDPOINT.timeout(DEADLINE + Duration::from_millis(ask.wait_ms));
        mesh.call(endpoint, member, &(part, ask)).await.map_err(|error| read_error(member, error))
    }

    async fn answer(&self, from: MemberId, part: Part, ask: LogAsk) -> Result<LogChunk, String> {
        let snapshot = self.table.get(&ask.key).filter(|snapshot| snapshot.readers.contains(&from));
        let adapter = snapshot.and_then(|snapshot| snapshot.adapter).ok_or(UNKNOWN_RUN)?;
        let bytes_max = usize::try_from(ask.bytes_max).unwrap_or(CHUNK_BYTES_MAX).clamp(1, CHUNK_BYTES_MAX);
        let until = tokio::time::Instant::now() + Duration::from_millis(ask.wait_ms.min(WAIT_MS_MAX));
        loop {
            let waits = tokio::time::Instant::now() < until;
            match part.read(adapter.as_ref(), ask.key, ask.offset, bytes_max).await {
                Ok(chunk) if chunk.bytes.is_empty() && !chunk.end && waits => {}
                Ok(chunk) => return Ok(self.for_member(from, ask.key, chunk)),
                // The run is leased but not started, so its log is still empty.
                Err(_) if self.table.get(&ask.key).is_some() => {
                    if !waits {
                        return Ok(LogChunk { offset: ask.offset, bytes: Vec::new(), end: false });
                    }
                }
                Err(error) => return Err(error.to_string()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn respond(&self, from: MemberId, (part, ask): (Part, LogAsk)) -> Result<LogChunk, String> {
        let chunk = self.answer(from, part, ask).await?;
        if !chunk.bytes.is_empty() {
            (self.note_egress)(ask.key, chunk.bytes.len() as u64);
        }
        Ok(chunk)
    }
}

fn read_error(member: MemberId, error: CallError) -> ReadLogError {
    match error {
        CallError::Refused { message, .. } => ReadLogError::Refused(message),
        CallError::Codec { source: MessageError::Binary(source), .. } => ReadLogError::Answer { member, source },
        CallError::Mesh(source) => ReadLogError::Peer { member, source },
        CallError::Busy { .. } => {
            ReadLogError::Peer { member, source: MeshError::Busy { member, class: StreamClass::Logs } }
        }
        _ => ReadLogError::Peer { member, source: MeshError::Unreachable { member } },
    }
}

impl LogService {
    /// Registers this service's endpoint.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RunSnapshot;
    use adapter_builtin::fake::{FakeAdapter, FakeScript};
    use adapter_contract::contract::{Adapter as _, RunRequest};
    use cpi::ids::{Epoch, Fence};
    use cpi::resource::Quantity;

    const ORIGIN: MemberId = MemberId(1);
    const STDOUT: Part = Part::Stream(LogStream::Stdout);

    fn request() -> RunRequest {
        let fence = Fence { epoch: Epoch { counter: 1, member: ORIGIN }, attempt: 1 };
        RunRequest {
            key: RunKey { task: TaskId([3; 16]), fence },
            pool: String::new(),
            class: String::new(),
            need: Quantity::default(),
            ranks: 1,
            command: vec!["x".into()],
            image: None,
            env: std::collections::BTreeMap::new(),
            inputs: Vec::new(),
            outputs: Vec::new(),
            volumes: Vec::new(),
            max_runtime_ms: 60_000,
            lease_ttl_ms: 60_000,
            freeze_on_lapse: true,
            role: adapter_contract::role::RunRole::Batch,
            first_task: None,
        }
    }

    #[test]
    fn golden_messages() {
        golden::binary::<LogAsk>("messages/log-request", VERSION);
        golden::binary::<LogAsk>("messages/log-index-request", INDEX_VERSION);
        golden::binary::<LogChunk>("messages/log-chunk", VERSION);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_for_more_and_only_the_origin_reads() {
        let fake = FakeAdapter::new(Vec::new());
        fake.script_all(FakeScript { start_ms: 500, run_ms: 500, stdout: "said".into(), ..FakeScript::default() });
        let table = RunTable::default();
        let service = LogService::new(table.clone());
        let request = request();
        let ask =
            |offset, wait_ms| LogAsk { key: request.key, stream: LogStream::Stdout, offset, bytes_max: 100, wait_ms };
        assert!(service.answer(ORIGIN, STDOUT, ask(0, 0)).await.is_err(), "no such run");
        table.set(request.key, RunSnapshot { readers: vec![ORIGIN], adapter: Some(Arc::new(fake.clone())) });
        let early = service.answer(ORIGIN, STDOUT, ask(0, 100)).await.unwrap();
        assert_eq!((early.bytes.len(), early.end), (0, false), "leased and not started: empty so far");
        fake.submit(request.clone()).await.unwrap();
        assert_eq!(service.answer(ORIGIN, STDOUT, ask(0, 5000)).await.unwrap().bytes, b"said");
        let rest = service.answer(ORIGIN, STDOUT, ask(4, 5000)).await.unwrap();
        assert_eq!((rest.bytes.len(), rest.end), (0, true), "waits for the end");
        assert!(service.answer(MemberId(2), STDOUT, ask(0, 0)).await.is_err());
        let frame = codec::encode(VERSION, &ask(0, 0)).unwrap();
        let respond = |request| service.respond(ORIGIN, request);
        let response = ENDPOINT.handle(frame.clone().into(), respond).await.unwrap();
        let chunk: LogChunk = codec::decode(VERSION, &response, CHUNK_BYTES_MAX).unwrap();
        assert_eq!(chunk.bytes, b"said");
        assert!(ENDPOINT.handle(frame[..5].to_vec().into(), respond).await.is_err());
    }
}
