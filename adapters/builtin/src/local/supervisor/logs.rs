//! Copies a run's output from its two pipes to its logs.

use adapter_contract::contract::LogStream;
use adapter_contract::job::RunSecrets;
use adapter_files::log::{LogLimit, LogWriter, STREAMS};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

/// How much is read from one pipe before the other sources get their turn. No pipe holds more by default.
const TURN_BYTES: usize = 1 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// How much of each stream's end is kept in memory.
const TAIL_BYTES: usize = 4 << 10;

/// The logs of a run. The arrays have stdout first.
pub(super) struct Logs {
    writer: LogWriter,
    pipes: [Option<File>; 2],
    tails: [Vec<u8>; 2],
}

impl Logs {
    pub fn open(folder: &Path, limit: LogLimit, secrets: &RunSecrets) -> io::Result<Self> {
        let writer = LogWriter::open(folder, limit, secrets.values().map(|secret| secret.expose()))?;
        Ok(Self { writer, pipes: [None, None], tails: Default::default() })
    }

    /// Creates the pipes and returns their write ends. They belong to `uid`, so that the run may open `/dev/stdout`.
    pub fn connect(&mut self, uid: Option<u32>) -> io::Result<[OwnedFd; 2]> {
        let [stdout, stderr] = self.pipes.each_mut().map(|pipe| -> io::Result<OwnedFd> {
            let (ours, theirs) = nix::unistd::pipe2(OFlag::O_CLOEXEC)?;
            fcntl(&ours, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
            if uid.is_some() {
                std::os::unix::fs::fchown(&theirs, uid, uid)?;
            }
            *pipe = Some(ours.into());
            Ok(theirs)
        });
        Ok([stdout?, stderr?])
    }

    /// The pipes that some process can still write to.
    pub fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.pipes.iter().flatten().map(AsFd::as_fd)
    }

    /// Copies the available data. Returns whether there was any.
    pub fn pump(&mut self) -> bool {
        // Not zeroed: in a forked process, that would be a page fault for every page of it.
        let (mut chunk, mut copied) = (Vec::with_capacity(CHUNK_BYTES), false);
        for ((pipe, tail), stream) in self.pipes.iter_mut().zip(&mut self.tails).zip(STREAMS) {
            for _ in 0..TURN_BYTES / CHUNK_BYTES {
                let Some(source) = pipe else { break };
                chunk.clear();
                let read = source.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
                if !chunk.is_empty() {
                    self.writer.write(stream, &chunk);
                    tail.extend_from_slice(&chunk[chunk.len().saturating_sub(TAIL_BYTES)..]);
                    tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
                    copied = true;
                }
                match read {
                    Ok(CHUNK_BYTES) => {}
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Ok(_) | Err(_) => *pipe = None,
                }
            }
        }
        copied
    }

    /// Copies the remaining data after all writers have exited.
    pub fn drain(&mut self) {
        while self.pump() {}
        self.writer.finish();
    }

    /// The end of both streams. Secrets are not masked in it, so search it but never quote it.
    pub fn tails(&self) -> String {
        String::from_utf8_lossy(&self.tails.join(&b'\n')).into_owned()
    }

    /// Takes what the run's files use of its storage. The logs may have the rest.
    pub fn set_file_bytes(&mut self, bytes: u64) {
        self.writer.set_file_bytes(bytes);
    }

    /// Whether a stream has lost its middle.
    pub fn is_cut(&self) -> bool {
        self.writer.is_cut()
    }

    /// Adds a line of the supervisor's own to stderr.
    pub fn note(&mut self, text: &str) {
        let tail = &mut self.tails[1];
        let start = if tail.last().is_some_and(|byte| *byte != b'\n') { "\n" } else { "" };
        tail.push(b'\n');
        self.writer.write(LogStream::Stderr, format!("{start}[causeway: {text}]\n").as_bytes());
    }
}
