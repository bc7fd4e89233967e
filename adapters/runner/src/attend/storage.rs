//! Stores what one runner sends: logs, outputs, checkpoints, progress and its result.

use super::{blocking, disk_failure};
use crate::checkpoints::Draft;
use crate::gang::Rank;
use crate::inner::Inner;
use crate::record::{GatewayFolder, GatewayRecord, append, length};
use crate::{PIECE_BYTES_MAX, proto};
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_files::log::{self, LogLimit, Part};
use adapter_files::space::Ledger;
use cpi::reason::Reason;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tonic::Status;

/// The files of one rank of a run.
pub(super) struct RankStorage {
    pub gateway: Arc<Inner>,
    pub key: RunKey,
    pub rank: u32,
    /// The connection's number, which keeps its checkpoint draft apart from that of an earlier connection.
    pub connection: u64,
}

impl RankStorage {
    pub fn folder(&self) -> GatewayFolder {
        self.gateway.folder(&self.key).rank(self.rank)
    }

    pub fn extend_checkpoint(&self, draft: Option<Draft>, piece: &proto::CheckpointPiece) -> Result<Draft, Status> {
        self.update(|rank| rank.sent_at = Some(Instant::now()));
        let path = self.folder().0.join(format!("checkpoint-draft-{}", self.connection));
        // An archive is larger than the files in it, which the runner limits.
        let bytes_max = self.gateway.config.output_bytes_max.saturating_mul(2);
        Draft::extend(draft, piece, path, bytes_max).map_err(|error| disk_failure(&self.key, &error))
    }

    pub async fn keep_checkpoint(&self, draft: Option<Draft>, end: proto::CheckpointEnd) -> Result<(), Status> {
        let draft = draft.ok_or_else(|| Status::invalid_argument("checkpoint_end: expected pieces first"))?;
        let folder = self.folder();
        blocking(move || draft.keep(&end, &folder)).await?.map_err(|error| disk_failure(&self.key, &error))
    }

    fn update(&self, change: impl FnOnce(&mut Rank)) {
        let mut runs = lock(&self.gateway.runs);
        if let Some(rank) = runs.get_mut(&self.key).and_then(|run| run.gang.ranks.get_mut(self.rank as usize)) {
            change(rank);
        }
    }

    pub fn keep_progress(&self, progress: &proto::Progress) {
        let line: String = progress.text.chars().filter(|c| !c.is_control()).take(Reason::DETAIL_CHARS_MAX).collect();
        self.update(|rank| {
            rank.progress = Some(line).filter(|line| !line.is_empty());
            rank.download_digest = progress.download_digest.parse().ok();
        });
    }

    pub fn keep_log(&self, record: &GatewayRecord, piece: &proto::LogPiece) -> Result<(), Status> {
        let part = piece.stream.checked_sub(1).and_then(|number| Part::ALL.get(number as usize).copied());
        let part = part.ok_or_else(|| Status::invalid_argument("log.stream: expected 1, 2 or 3"))?;
        // An ended gang's logs are read as one concatenated stream, so none may grow after the end.
        let gang = lock(&self.gateway.runs)
            .get(&self.key)
            .filter(|run| !run.gang.is_one())
            .map(|run| Arc::clone(&run.writing));
        let _guard = gang.as_ref().map(|writing| lock(writing));
        if gang.is_some() && self.gateway.with_live_gang(&self.key, |_| ()).is_none() {
            return Err(Status::cancelled("the run has ended"));
        }

        let folder = self.folder().0;
        let mut limit = LogLimit::new(self.gateway.config.log_bytes_max, record.request.need.storage_bytes);
        limit.free_bytes_min = Ledger::of(&folder).floor();
        self.keep(&piece.bytes, || log::copy(&folder, limit, part, piece.offset, &piece.bytes))
    }

    pub fn keep_output(&self, record: &GatewayRecord, piece: &proto::OutputPiece) -> Result<(), Status> {
        self.update(|rank| rank.sent_at = Some(Instant::now()));
        let index = piece.index as usize;
        if index >= record.returnable().count() {
            return Err(Status::invalid_argument("output.index: expected one of the order's outputs"));
        }
        let folder = self.folder();
        let others: u64 = (0..record.returnable().count())
            .filter(|other| *other != index)
            .map(|other| length(&folder.output(other)))
            .sum();
        let remaining = self.gateway.config.output_bytes_max.saturating_sub(others);
        self.keep(&piece.bytes, || append(&folder.output(index), piece.offset, &piece.bytes, remaining).map(drop))
    }

    fn keep(&self, bytes: &[u8], write: impl FnOnce() -> io::Result<()>) -> Result<(), Status> {
        if bytes.len() > PIECE_BYTES_MAX {
            return Err(Status::invalid_argument("a piece has at most 256 KiB"));
        }
        write().map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => Status::out_of_range(error.to_string()),
            io::ErrorKind::FileTooLarge => Status::resource_exhausted(error.to_string()),
            _ => disk_failure(&self.key, &error),
        })
    }

    pub async fn keep_end(&self, record: &GatewayRecord, end: proto::End) -> Result<(), Status> {
        let (gateway, record, folder) = (Arc::clone(&self.gateway), record.clone(), self.folder());
        let (key, rank) = (self.key, self.rank);
        let keep = move || {
            let end = super::result::verify(end, &record, &folder)?;
            gateway.end_rank(&key, rank, end).map_err(|error| disk_failure(&key, &error))
        };
        blocking(keep).await?
    }
}
