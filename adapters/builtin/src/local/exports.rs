//! Streams volumes for their snapshots. That takes no run's cores and no disk space, so it works on a busy machine.

use super::known::lock;
use super::volumes::Volume;
use adapter_contract::contract::AdapterError;
use adapter_contract::volume::{ExportPiece, ExportRequest};
use adapter_files::archive::{ArchiveError, export};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

const PIECE_BYTES: usize = 1 << 20;
const PIECES_AHEAD: usize = 4;
/// How long a call waits for the disk.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// A stream that is not read for this long is dropped, with its thread and its open files.
const IDLE_MAX: Duration = Duration::from_secs(1800);

type Piece = Result<ExportPiece, AdapterError>;
type SharedStream = Arc<tokio::sync::Mutex<Stream>>;

struct Stream {
    pieces: mpsc::Receiver<Piece>,
    /// The piece that was returned last, and its offset.
    last: ExportPiece,
    offset: u64,
}

/// The current stream of each volume, with its number.
#[derive(Clone, Default)]
pub(super) struct Exports(Arc<Mutex<BTreeMap<TaskId, (u64, SharedStream)>>>);

fn interrupted() -> AdapterError {
    AdapterError::fatal(ReasonCode::RunLost, "the reading of the volume was interrupted")
}

impl Exports {
    pub async fn read(&self, runs_dir: &Path, request: &ExportRequest) -> Piece {
        let stream = self.find_or_begin(runs_dir, request)?;
        let mut stream = stream.lock().await;

        let end = stream.offset + stream.last.bytes.len() as u64;
        if request.offset == end && !stream.last.is_last {
            let next = tokio::time::timeout(WAIT_MAX, stream.pieces.recv()).await;
            let Ok(next) = next else { return Ok(ExportPiece::default()) };
            stream.last = next.ok_or_else(interrupted)??;
            stream.offset = end;
        }
        if request.offset == stream.offset { Ok(stream.last.clone()) } else { Err(interrupted()) }
    }

    fn find_or_begin(&self, runs_dir: &Path, request: &ExportRequest) -> Result<SharedStream, AdapterError> {
        let mut streams = lock(&self.0);
        if let Some((_, stream)) = streams.get(&request.id).filter(|(number, _)| *number == request.stream) {
            return Ok(Arc::clone(stream));
        }
        if request.offset > 0 {
            return Err(interrupted());
        }

        let volume = Volume::named(runs_dir, request.id);
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let produce = move || drop(sender.blocking_send(write(&volume, &sender)));
        let spawned = std::thread::Builder::new().name("volume-export".to_owned()).spawn(produce);
        spawned.map_err(|error| AdapterError::passing(ReasonCode::Busy, error.to_string()))?;

        let stream = Arc::new(tokio::sync::Mutex::new(Stream { pieces, last: ExportPiece::default(), offset: 0 }));
        streams.insert(request.id, (request.stream, Arc::clone(&stream)));
        tokio::spawn(self.clone().drop_when_idle(Arc::clone(&stream)));
        Ok(stream)
    }

    async fn drop_when_idle(self, stream: SharedStream) {
        let mut before = None;
        loop {
            let offset = stream.lock().await.offset;
            if before.replace(offset) == Some(offset) {
                break;
            }
            tokio::time::sleep(IDLE_MAX).await;
        }
        lock(&self.0).retain(|_, (_, other)| !Arc::ptr_eq(other, &stream));
    }
}

/// Sends all pieces but the last, which it returns.
fn write(volume: &Volume, sender: &mpsc::Sender<Piece>) -> Piece {
    let gone = || AdapterError::fatal(ReasonCode::InputLost, "the machine does not have the volume");
    let size_bytes = volume.size().ok_or_else(gone)?;

    let mut out = BufWriter::with_capacity(PIECE_BYTES, PieceWriter(sender));
    match export(&volume.files(), &mut out, size_bytes.saturating_add(size_bytes / 16)) {
        // A deletion begins with the size, and would look like files that have vanished.
        Ok(()) => volume.size().map(|_| ExportPiece { bytes: Vec::new(), is_last: true }).ok_or_else(gone),
        Err(ArchiveError::TooLarge(_)) => {
            Err(AdapterError::unsupported("export files that are longer than their volume"))
        }
        Err(error) => Err(AdapterError::fatal(ReasonCode::InputLost, error.to_string())),
    }
}

struct PieceWriter<'a>(&'a mpsc::Sender<Piece>);

impl Write for PieceWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PIECE_BYTES);
        let piece = ExportPiece { bytes: bytes[..count].to_vec(), is_last: false };
        self.0.blocking_send(Ok(piece)).map(|()| count).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;

    /// Asks for each piece twice, as after a lost response.
    async fn read_all(runs_dir: &Path, id: TaskId) -> Result<Vec<u8>, AdapterError> {
        let exports = Exports::default();
        let mut archive = Vec::new();
        loop {
            let request = ExportRequest { id, host: None, stream: 1, offset: archive.len() as u64 };
            exports.read(runs_dir, &request).await?;
            let piece = exports.read(runs_dir, &request).await?;

            archive.extend(piece.bytes);
            if piece.is_last {
                assert!(Exports::default().read(runs_dir, &request).await.is_err(), "a restart ends the stream");
                return Ok(archive);
            }
        }
    }

    #[tokio::test]
    async fn an_export_keeps_both_kinds_of_links_and_leaves_huge_holes_to_a_task() {
        let dir = tempfile::tempdir().unwrap();
        let id = TaskId([1; 16]);
        let files = Volume::named(dir.path(), id).files();
        let content = vec![7; 3 * PIECE_BYTES];
        std::fs::create_dir_all(files.join("deep")).unwrap();
        std::fs::write(files.with_file_name("size"), "4000000").unwrap();
        std::fs::write(files.join("deep/a"), &content).unwrap();
        std::fs::hard_link(files.join("deep/a"), files.join("same")).unwrap();
        std::os::unix::fs::symlink(dir.path(), files.join("outside")).unwrap();

        let copy = dir.path().join("copy");
        tar::Archive::new(read_all(dir.path(), id).await.unwrap().as_slice()).unpack(&copy).unwrap();
        assert!(std::fs::read(copy.join("same")).unwrap() == content);
        assert_eq!(copy.join("deep/a").metadata().unwrap().nlink(), 2);
        assert_eq!(copy.join("outside").read_link().unwrap(), dir.path());

        std::fs::File::create(files.join("holes")).unwrap().set_len(1 << 30).unwrap();
        assert_eq!(read_all(dir.path(), id).await.unwrap_err().reason.code, ReasonCode::BackendUnsupported);
    }
}
