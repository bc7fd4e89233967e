//! The time index of a run's logs: when each stream was written to, and so in which order.

use adapter_contract::contract::{Adapter, AdapterError, LogChunk, LogStream, RunKey};

/// An entry of the index. The bytes from its offsets to those of the next mark were written at its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// Unix time, in ms.
    pub at_ms: u64,
    /// The lengths of stdout and stderr before the write.
    pub offsets: [u64; 2],
}

impl Mark {
    /// The encoded size: three little-endian `u64`.
    pub const BYTES: usize = 24;

    /// Encodes the mark.
    pub fn encode(self) -> Vec<u8> {
        [self.at_ms, self.offsets[0], self.offsets[1]].into_iter().flat_map(u64::to_le_bytes).collect()
    }

    /// Decodes the whole marks in `bytes`.
    pub fn decode(bytes: &[u8]) -> impl Iterator<Item = Self> {
        bytes.as_chunks::<8>().0.as_chunks::<3>().0.iter().map(|words| {
            let [at_ms, stdout, stderr] = words.map(u64::from_le_bytes);
            Self { at_ms, offsets: [stdout, stderr] }
        })
    }
}

/// Returns the size limit of the index for logs of at most `log_bytes_max`: about an eighth, and such that each of the
/// index's files holds whole marks.
pub fn index_bytes_max(log_bytes_max: u64) -> u64 {
    (log_bytes_max / 8).max(4096).next_multiple_of(8 * Mark::BYTES as u64)
}

/// The streams, in the order of [`Mark::offsets`].
pub const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];

/// Returns the name of a stream, which is also that of its file.
pub fn name(stream: LogStream) -> &'static str {
    match stream {
        LogStream::Stdout => "stdout",
        LogStream::Stderr => "stderr",
    }
}

/// The name of the index's file.
pub const INDEX: &str = "log-index";

/// One of the three logs of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// An output stream.
    Stream(LogStream),
    /// The time index.
    Index,
}

impl Part {
    /// All parts, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Stream(LogStream::Stdout), Self::Stream(LogStream::Stderr), Self::Index];

    /// The position in [`Self::ALL`].
    pub fn number(self) -> usize {
        match self {
            Self::Stream(stream) => stream as usize,
            Self::Index => 2,
        }
    }

    /// The name of its file, and of its entry in a run's results.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stream(stream) => name(stream),
            Self::Index => INDEX,
        }
    }

    /// Its size limit, if that of each stream is `log_bytes_max`.
    pub fn bytes_max(self, log_bytes_max: u64) -> u64 {
        if self == Self::Index { index_bytes_max(log_bytes_max) } else { log_bytes_max }
    }

    /// Reads it from a backend.
    pub async fn read(
        self,
        adapter: &dyn Adapter,
        key: RunKey,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        match self {
            Self::Stream(stream) => adapter.logs(key, stream, offset, bytes_max).await,
            Self::Index => adapter.log_index(key, offset, bytes_max).await,
        }
    }
}

/// Whether an entry among the logs of a run's result is an output stream, and not data about the results.
pub fn is_stream(entry: &str) -> bool {
    STREAMS.into_iter().any(|stream| name(stream) == entry)
}
