//! Makes a gang's checkpoint from those that its ranks have sent, and serves `RunRanks`, which takes their reports.

use crate::checkpoints::latest;
use crate::deliveries::last_delivered;
use crate::gateway::RunnerGateway;
use crate::inner::Inner;
use crate::record::GatewayFolder;
use crate::{is_token, proto};
use adapter_contract::chunks::CHUNKS_VARIABLE;
use adapter_contract::contract::{AdapterError, RunKey, RunState};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::CheckpointFound;
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use adapter_contract::{SHARED_FOLDER_VARIABLE, shares_checkpoint};
use adapter_files::checkpoint::gang::{CombineError, combine_saves, note_restored};
use cpi::reason::ReasonCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tonic::{Request, Response, Status};

const REPORT: &str = "rank-checkpoint.json";
/// It has no extension `tar`, because rank 0 deletes its older files of that kind.
const COMBINED: &str = "checkpoint-combined";

/// A rank's last report. See [`RankCheckpoint`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Report {
    sequence: u64,
    saves: u64,
    is_behind: bool,
    has_ended: bool,
    extra_parts: u64,
    saved_at_ms: u64,
    outputs_until_ms: Option<u64>,
}

fn read_report(folder: &GatewayFolder) -> Option<Report> {
    serde_json::from_slice(&std::fs::read(folder.0.join(REPORT)).ok()?).ok()
}

pub(crate) struct RanksService(pub Arc<Inner>);

#[tonic::async_trait]
impl proto::run_ranks_server::RunRanks for RanksService {
    async fn report_checkpoint(
        &self,
        request: Request<proto::RankReport>,
    ) -> Result<Response<proto::RankReportKept>, Status> {
        let (headers, _, proto::RankReport { run, rank, checkpoint }) = request.into_parts();
        let token = headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let key = token.filter(|token| is_token(&self.0.secret, &run, token)).and_then(|_| key_of(&run));
        let key = key.ok_or_else(|| Status::unauthenticated("the token is not for this run"))?;
        let connection = lock(&self.0.runs).get(&key).and_then(|run| Some(run.gang.ranks.get(rank as usize)?.attended));
        let connection = connection.ok_or_else(|| Status::not_found("the run has no such rank"))?;
        let (folder, state) = (self.0.folder(&key).rank(rank), checkpoint.unwrap_or_default());
        let store = move || -> std::io::Result<()> {
            // After a new connection, a runner that is behind no longer knows the count.
            let saves = read_report(&folder).map_or(0, |before| before.saves).max(state.saves);
            let report = Report {
                sequence: state.sequence,
                saves,
                is_behind: state.is_behind,
                has_ended: state.has_ended,
                extra_parts: state.extra_parts,
                saved_at_ms: state.saved_at_ms,
                outputs_until_ms: state.outputs_until_ms,
            };
            replace_file(&folder.0.join(REPORT), &serde_json::to_vec(&report)?)
        };
        let stored = tokio::task::spawn_blocking(store).await.unwrap_or_else(|error| Err(error.into()));
        stored.map_err(|error| Status::unavailable(format!("failed to store the report: {error}")))?;
        if let Some(one) = lock(&self.0.runs).get_mut(&key).and_then(|run| run.gang.ranks.get_mut(rank as usize)) {
            one.reported_on = connection;
        }
        Ok(Response::new(proto::RankReportKept {}))
    }
}

/// A rank's state, and the archive that it describes. `is_current` means that it has reported since it connected.
fn state_of(
    folder: &GatewayFolder,
    is_current: bool,
    has_run_ended: bool,
) -> (RankCheckpoint, Option<CheckpointFound>) {
    let (report, found) = (read_report(folder), latest(folder));
    let (sequence, mut rank) = (found.as_ref().map_or(0, |found| found.sequence), RankCheckpoint::default());
    rank.is_stale = !is_current && report.as_ref().is_some_and(|report| !report.has_ended);
    // Until a rank's first report, its stored checkpoint is all that is known.
    let report = report.unwrap_or(Report { sequence, saves: sequence, ..Report::default() });
    (rank.sequence, rank.saves) = (sequence, report.saves);
    (rank.is_behind, rank.has_ended) =
        (report.is_behind || report.sequence != sequence, report.has_ended || has_run_ended);
    rank.extra_parts = report.extra_parts;
    rank.saved_at_ms = report.saved_at_ms;

    // The report on a part follows the part.
    rank.outputs_until_ms =
        report.outputs_until_ms.map(|until_ms| if report.sequence == sequence { until_ms } else { 0 });
    (rank, found)
}

impl Inner {
    /// Blocks on the disk.
    fn gang_checkpoint(&self, key: &RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        let (current, has_failed, progress) = match lock(&self.runs).get(key) {
            Some(run) => {
                let has_failed = if let RunState::Ended(end) = &run.state { Some(end.reason.is_some()) } else { None };
                let current: Vec<bool> = run
                    .gang
                    .ranks
                    .iter()
                    .map(|rank| rank.attended.is_some() && rank.attended == rank.reported_on)
                    .collect();
                (current, has_failed, Arc::clone(&run.gang.checkpoints))
            }
            None => return Ok(None),
        };
        let folder = self.folder(key);
        let Ok(record) = folder.record() else { return Ok(None) };
        let Some(checkpoint) = &record.options.checkpoint else { return Ok(None) };

        // Held throughout, so that two callers do not write the combined file at once.
        let mut progress = lock(&progress);
        // Rank 0 alone saves a shared checkpoint, whoever saved the restored one.
        let is_shared = shares_checkpoint(record.request.env.get(SHARED_FOLDER_VARIABLE), &record.options);
        if !is_shared && let Err(error) = note_restored(&record.request, &folder.0) {
            tracing::warn!(task_id = %key.task, %error, "failed to read which ranks saved the restored checkpoint");
        }
        progress.keep_in(&folder.0);

        let (ranks, found): (Vec<RankCheckpoint>, Vec<Option<CheckpointFound>>) = (0..)
            .zip(current)
            .map(|(rank, is_current)| state_of(&folder.rank(rank), is_current, has_failed.is_some()))
            .unzip();
        let Some(sequence) = progress.due(&ranks, (after, checkpoint.every_ms), has_failed, false)? else {
            return Ok(None);
        };

        let mut parts: Vec<(usize, CheckpointFound)> =
            found.into_iter().enumerate().filter_map(|(rank, found)| Some((rank, found?))).collect();
        if record.request.env.contains_key(CHUNKS_VARIABLE) {
            // The checkpoint does not wait for the logs of a rank that is out of contact.
            parts.retain(|(rank, found)| {
                let is_dispensable = progress.without_files(*rank).is_some_and(|report| report.is_stale);
                !is_dispensable || last_delivered(&folder.rank(*rank as u32)) >= found.sequence
            });
        }

        let whole = combine_saves(parts, &progress.writers(), sequence, folder.0.join(COMBINED))
            .inspect_err(|error| progress.refused(error))
            .map_err(CombineError::into_adapter_error)?;
        progress.made(&whole);
        Ok(Some(whole))
    }
}

impl RunnerGateway {
    /// Like [`Self::checkpoint`], and for a gang the checkpoint of all its ranks, once they belong together and it is due.
    ///
    /// # Errors
    /// `output_missing` if the run has ended and only some ranks completed their last save, or `disk_full`.
    pub async fn whole_checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        if lock(&self.inner.runs).get(&key).is_none_or(|run| run.gang.is_one()) {
            return Ok(self.checkpoint(&key, after));
        }
        let inner = Arc::clone(&self.inner);
        let made = tokio::task::spawn_blocking(move || inner.gang_checkpoint(&key, after)).await;
        made.unwrap_or_else(|error| Err(AdapterError::passing(ReasonCode::Internal, error.to_string())))
    }
}
