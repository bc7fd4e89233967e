//! The host's side of a snapshot without a task: streams the volume from its backend into this region's store.

use super::Snapshots;
use crate::hosting::Hosted;
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_contract::sync::lock;
use adapter_contract::volume::{ExportPiece, ExportRequest};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::volume_snapshots::SnapshotOrder;
use node_api::volumes::VolumeState;
use node_mesh::Endpoint;
use node_telemetry::background;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Begins a snapshot, or reports how it stands. The owner repeats it, so a host that has restarted begins again.
/// A new order for a volume ends the previous one, which its owner has given up.
pub(super) const EXPORT: Endpoint<SnapshotOrder, ExportStatus> = Endpoint::new("volumes.export");
const PIECES_AHEAD: usize = 4;
/// A backend that does not respond is asked this often, which outlasts a worker's reconnection.
const ATTEMPTS: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ExportStatus {
    Running,
    /// The owner may claim it.
    Stored,
    /// A task must take it, in its scratch storage.
    Unsupported,
    /// A task must take it, and the runner streams its output.
    ByRunner,
    Failed(String),
}

pub(super) struct Export {
    order: SnapshotOrder,
    status: ExportStatus,
    cancel: CancellationToken,
}

/// The last snapshot of each volume.
pub(super) type Exports = BTreeMap<TaskId, Export>;

impl Snapshots {
    pub(super) fn respond(&self, from: MemberId, order: SnapshotOrder) -> ExportStatus {
        let hosted = match self.volumes.hosting.find(Some(from), order.volume) {
            Ok(Some(hosted)) if hosted.status.state == VolumeState::Ready && order.home == from => hosted,
            Ok(_) => return ExportStatus::Failed("its region does not have the volume".to_owned()),
            Err(reason) => return ExportStatus::Failed(reason.detail),
        };

        let mut exports = lock(&self.exports);
        if let Some(export) = exports.get(&order.volume).filter(|export| export.order.id == order.id) {
            return export.status.clone();
        }
        let cancel = self.stop.child_token();
        let export = Export { order: order.clone(), status: ExportStatus::Running, cancel: cancel.clone() };
        let previous = exports.insert(order.volume, export);
        drop(exports);

        let this = self.clone();
        background::spawn_finite("volume_export", async move {
            if let Some(previous) = previous {
                this.discard(previous).await;
            }

            let backend = this.volumes.parts.backends.get(&hosted.backend);
            let status = match cancel.run_until_cancelled(this.export(&order, hosted)).await {
                None => return,
                Some(Ok(())) => ExportStatus::Stored,
                Some(Err(reason)) if reason.code == ReasonCode::BackendUnsupported => {
                    let by_runner = backend.is_some_and(|backend| backend.capabilities().by_runner);
                    if by_runner { ExportStatus::ByRunner } else { ExportStatus::Unsupported }
                }
                Some(Err(reason)) => ExportStatus::Failed(reason.detail),
            };
            if let Some(export) = lock(&this.exports).get_mut(&order.volume).filter(|it| it.order.id == order.id) {
                export.status = status;
            }
        });
        ExportStatus::Running
    }

    /// Stops an export, and deletes what it has stored unless that was claimed.
    async fn discard(&self, export: Export) {
        export.cancel.cancel();
        if let Err(reason) = self.ports.discard(&export.order).await {
            tracing::warn!(volume = %export.order.volume, %reason, "failed to delete an unclaimed snapshot");
        }
    }

    /// A deleted volume leaves no files in a snapshot that its owner has never seen.
    pub(super) async fn discard_exports_of_deleted(&self) {
        let volumes: Vec<TaskId> = lock(&self.exports).keys().copied().collect();
        for volume in volumes {
            let hosted = self.volumes.hosting.find(None, volume);
            let is_deleted = hosted.is_ok_and(|hosted| hosted.is_none_or(|hosted| !hosted.status.is_kept()));

            let export = if is_deleted { lock(&self.exports).remove(&volume) } else { None };
            if let Some(export) = export {
                self.discard(export).await;
            }
        }
    }

    async fn export(&self, order: &SnapshotOrder, hosted: Hosted) -> Result<(), Reason> {
        let down = || Reason::new(ReasonCode::AdapterDown, format!("backend {} is not running", hosted.backend));
        let adapter = self.volumes.parts.backends.get(&hosted.backend).ok_or_else(down)?;

        let host = hosted.status.host.clone();
        let mut request = ExportRequest { id: order.volume, host, stream: rand::random(), offset: 0 };
        let mut piece = read_piece(&*adapter, &request).await?;

        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let reading = async move {
            loop {
                let is_last = piece.is_last;
                request.offset += piece.bytes.len() as u64;
                if sender.send(piece).await.is_err() || is_last {
                    return Ok::<(), Reason>(());
                }
                piece = read_piece(&*adapter, &request).await?;
            }
        };
        let content = Box::new(PieceReader { pieces, current: Cursor::default(), is_last: false });
        let storing = self.ports.keep(order, &hosted.status.pool, hosted.status.used_bytes.unwrap_or(0), content);

        // A failed read also fails the store, and is the cause.
        let (read, stored) = tokio::join!(reading, storing);
        read.and(stored)
    }
}

async fn read_piece(adapter: &dyn Adapter, request: &ExportRequest) -> Result<ExportPiece, Reason> {
    let mut attempts = 1;
    loop {
        match adapter.export_volume(request.clone()).await {
            Err(AdapterError { retryable: true, .. }) if attempts < ATTEMPTS => attempts += 1,
            result => return result.map_err(|error| error.reason),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Blocks. A stream that ends before its last piece is an error, so that no part of a volume counts as a snapshot.
struct PieceReader {
    pieces: mpsc::Receiver<ExportPiece>,
    current: Cursor<Vec<u8>>,
    is_last: bool,
}

impl Read for PieceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || self.is_last || buffer.is_empty() {
                return Ok(count);
            }

            let piece = self.pieces.blocking_recv().ok_or(io::ErrorKind::BrokenPipe)?;
            self.is_last = piece.is_last;
            self.current = Cursor::new(piece.bytes);
        }
    }
}

#[cfg(test)]
golden::calls!(EXPORT);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_without_its_last_piece_is_an_error() {
        for is_complete in [true, false] {
            let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
            for (text, is_last) in [("a", false), ("", false), ("b", is_complete)] {
                sender.try_send(ExportPiece { bytes: text.into(), is_last }).unwrap();
            }
            drop(sender);

            let read = io::read_to_string(PieceReader { pieces, current: Cursor::default(), is_last: false });
            assert_eq!(read.ok().as_deref(), is_complete.then_some("ab"));
        }
    }
}
