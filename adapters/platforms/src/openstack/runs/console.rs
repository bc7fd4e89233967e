//! Reads a run's output and result from the lines that its script writes to the console.

use adapter_contract::contract::LogChunk;
use data_encoding::BASE64;

/// Exit codes of `timeout` after its SIGTERM, and after its SIGKILL.
const TERMINATED: i32 = 124;
const KILLED: i32 = 137;
/// The script measures time in steps of this many ms.
const CLOCK_STEP_MS: u64 = 10;

/// A run's result, as read from its console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConsoleEnd {
    pub(super) exit_code: i32,
    pub(super) wall_ms: u64,
    /// Why the script or the runner failed. Empty for a command's own result.
    pub(super) message: String,
}

impl ConsoleEnd {
    /// Whether the time limit ended the command. A command can also cause these exit codes itself.
    pub(super) fn timed_out(&self, limit_ms: Option<u64>) -> bool {
        limit_ms.map_or(self.exit_code == TERMINATED, |limit_ms| {
            matches!(self.exit_code, TERMINATED | KILLED) && self.wall_ms.saturating_add(CLOCK_STEP_MS) >= limit_ms
        })
    }
}

/// A deterministic word that will not appear on a run's console by chance.
pub(super) fn marker(tag: &str) -> String {
    use sha2::Digest as _;
    let digest = sha2::Sha256::digest(format!("causeway console {tag}"));
    data_encoding::HEXLOWER.encode(&digest[..8])
}

/// The run's result, or `None` if it has not ended.
pub(super) fn end(tag: &str, console: &str) -> Option<ConsoleEnd> {
    let (_, rest) = console.rsplit_once(&format!("causeway-end {} ", marker(tag)))?;
    let mut words = rest.lines().next()?.trim().splitn(3, ' ');
    let (exit_code, wall_ms) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some(ConsoleEnd { exit_code, wall_ms, message: words.next().unwrap_or_default().to_owned() })
}

/// The output from `offset`, or from the first later byte that the console still has. `end` is set if the console has
/// nothing after the chunk.
pub(super) fn log(tag: &str, console: &str, offset: u64, bytes_max: usize) -> LogChunk {
    let mut chunk = LogChunk { offset, bytes: Vec::new(), end: true };
    for (start, bytes) in pieces(&marker(tag), console) {
        let next = chunk.offset.saturating_add(chunk.bytes.len() as u64);
        let skip = usize::try_from(next.saturating_sub(start)).unwrap_or(usize::MAX);
        let Some(new) = bytes.get(skip..).filter(|new| !new.is_empty()) else { continue };
        if start > next {
            if !chunk.bytes.is_empty() {
                return LogChunk { end: false, ..chunk };
            }
            chunk.offset = start;
        }
        let room = bytes_max - chunk.bytes.len();
        chunk.bytes.extend(new.iter().take(room));
        if new.len() > room {
            return LogChunk { end: false, ..chunk };
        }
    }
    chunk
}

/// The pieces of output on the console, each with its offset. A line that a kernel message interrupted is skipped.
fn pieces(marker: &str, console: &str) -> Vec<(u64, Vec<u8>)> {
    let prefix = format!("causeway-log {marker} ");
    let piece = |line: &str| {
        let (start, text) = line.strip_prefix(&prefix)?.trim_end().strip_suffix(" .")?.split_once(' ')?;
        Some((start.parse::<u64>().ok()?, BASE64.decode(text.as_bytes()).ok()?))
    };
    console.lines().filter_map(piece).collect()
}
