//! Snapshot transfer: a folder is sent file by file in chunks that are sized to the link, with a timeout per chunk.

use crate::pace::{Pace, transfer_time_max};
use crate::state_machine::progress;
use crate::transport::{RaftClass, RaftTransport, TransportError};
use crate::types::SnapshotMeta;
use crate::wire;
use crate::wire::{PeerRequest, PeerResponse, WireProgress, WireVote};
use bytes::Bytes;
use consensus_store::{Checkpoint, StateDb};
use cpi::ids::MemberId;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Maximum size of one chunk.
pub(super) const PIECE_BYTES: usize = 512 << 10;
/// Timeout for one chunk, without its transfer time.
const PIECE_DEADLINE: Duration = Duration::from_secs(15);
/// Timeout for the receiver to sync and install the snapshot after the last chunk.
const INSTALL_DEADLINE: Duration = Duration::from_secs(300);
/// Maximum number of files in one snapshot.
const FILES_MAX: usize = 4096;
/// Maximum announced size of a snapshot. A billion identifier revisions take less.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;

/// Sends `snapshot` to replica `raft_id` of member `to`, which installs it and responds with its vote. The snapshot is
/// pinned in `state` during the transfer.
pub async fn send(
    transport: &dyn RaftTransport,
    (to, raft_id): (MemberId, u64),
    vote: WireVote,
    meta: &SnapshotMeta,
    (state, snapshot): (&StateDb, &Checkpoint),
) -> Result<WireVote, TransportError> {
    let local = |error: io::Error| TransportError::Refused { member: to, message: error.to_string() };
    let files: Vec<(String, u64)> =
        snapshot.files().map_err(local)?.into_iter().map(|file| (file.name, file.size_bytes)).collect();
    let begin =
        PeerRequest::SnapshotBegin { to: raft_id, vote, progress: WireProgress::of(meta), files: files.clone() };
    ask(transport, to, &begin, PIECE_DEADLINE).await?;
    // Pin the snapshot only after the peer replies, so an offline peer cannot block log compaction.
    state.keep_for_reader(snapshot);
    let pace = Pace::default();
    for (number, (name, size)) in files.iter().enumerate() {
        let mut file = File::open(snapshot.path.join(name)).map_err(local)?;
        let mut offset = 0;
        while offset < *size {
            let mut piece = vec![0; PIECE_BYTES.min(pace.window()).min((size - offset) as usize)];
            file.read_exact(&mut piece).map_err(local)?;
            let (length, began) = (piece.len(), Instant::now());
            let chunk = PeerRequest::SnapshotChunk { file: number as u32, offset, bytes: piece.into() };
            ask(transport, to, &chunk, PIECE_DEADLINE + transfer_time_max(length)).await?;
            pace.record(length, began.elapsed());
            state.keep_for_reader(snapshot);
            offset += length as u64;
        }
    }
    match ask(transport, to, &PeerRequest::SnapshotEnd, INSTALL_DEADLINE).await? {
        PeerResponse::Snapshot { vote } => Ok(vote),
        _ => Err(TransportError::Refused { member: to, message: "unexpected response type".to_owned() }),
    }
}

/// Reads `length` bytes of a file from `offset`.
pub(super) fn read_piece(path: &std::path::Path, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(io::SeekFrom::Start(offset))?;
    let mut piece = vec![0; length];
    file.read_exact(&mut piece)?;
    Ok(piece)
}

async fn ask(
    transport: &dyn RaftTransport,
    to: MemberId,
    request: &PeerRequest,
    deadline: Duration,
) -> Result<PeerResponse, TransportError> {
    let bytes = transport.call(to, RaftClass::Snapshot, wire::encode_frame(request).into(), deadline).await?;
    match wire::decode_frame(&bytes) {
        Ok(PeerResponse::Failed(message)) => Err(TransportError::Refused { member: to, message }),
        Ok(response) => Ok(response),
        Err(error) => Err(TransportError::Refused { member: to, message: error.to_string() }),
    }
}

/// A snapshot being received.
pub struct Incoming {
    pub from: MemberId,
    pub vote: WireVote,
    progress: WireProgress,
    folder: PathBuf,
    files: Vec<(String, u64)>,
    written: Vec<u64>,
    open: Option<(u32, File)>,
}

impl Incoming {
    pub fn begin(
        state: &StateDb,
        from: MemberId,
        vote: WireVote,
        progress: WireProgress,
        files: Vec<(String, u64)>,
    ) -> io::Result<Self> {
        let plain = |name: &str| {
            !name.is_empty() && name.len() <= 64 && !name.starts_with('.') && !name.contains(['/', '\\', '\0'])
        };
        if files.len() > FILES_MAX || !files.iter().all(|(name, _)| plain(name)) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot has too many files or an invalid file name",
            ));
        }
        let bytes = files.iter().try_fold(0u64, |sum, (_, size)| sum.checked_add(*size));
        if bytes.is_none_or(|bytes| bytes > SNAPSHOT_BYTES_MAX) {
            let wrong = format!("the snapshot is announced with more than {SNAPSHOT_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, wrong));
        }
        let folder = state.begin_incoming()?;
        let written = vec![0; files.len()];
        for (name, _) in &files {
            File::create_new(folder.join(name))?;
        }
        Ok(Self { from, vote, progress, folder, files, written, open: None })
    }

    pub fn write(&mut self, file: u32, offset: u64, bytes: &Bytes) -> io::Result<()> {
        let wrong = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what);
        let (name, size) = self.files.get(file as usize).ok_or_else(|| wrong("no such file in the snapshot"))?;
        let written = &mut self.written[file as usize];
        if offset != *written || offset + bytes.len() as u64 > *size {
            return Err(wrong("a snapshot chunk is out of order or too long"));
        }
        if self.open.as_ref().is_none_or(|(number, _)| *number != file) {
            let mut target = File::options().write(true).open(self.folder.join(name))?;
            target.seek(io::SeekFrom::Start(offset))?;
            self.open = Some((file, target));
        }
        let (_, target) = self.open.as_mut().expect("opened above");
        target.write_all(bytes)?;
        *written += bytes.len() as u64;
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<(SnapshotMeta, Checkpoint)> {
        self.open = None;
        if self.files.iter().zip(&self.written).any(|((_, size), written)| size != written) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot is not complete"));
        }
        let (meta, snapshot) = (self.progress.meta()?, Checkpoint { path: self.folder });
        // Raft stops if it cannot install a snapshot, so reject a corrupt one before passing it on.
        if progress(&snapshot.read()?)?.0 != meta.last_log_id {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot's index does not match its metadata"));
        }
        Ok((meta, snapshot))
    }
}
