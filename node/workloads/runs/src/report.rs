//! The provider's part in a run's report: asks the backend for it, keeps the files that the run left behind, and stores
//! the report for the origin.

use adapter_contract::contract::{Adapter, OutputFound, RunEnd, RunKey, RunOutput, RunRequest};
use adapter_files::outputs::report::{LEFT_BEHIND_OUTPUT, REPORT_BYTES_MAX, REPORT_LOG, REPORT_OUTPUT, Report};
use adapter_files::store::Naming;
use consensus_core::admission::RunKind;
use consensus_core::negotiation::FileRef;
use cpi::ids::MemberId;
use cpi::task::job::{JobFeatures, TaskDocument};
use node_artifacts::{ArtifactStore, PutError};
use node_telemetry::spawn::spawn_blocking;
use tokio::io::AsyncReadExt as _;

/// Adds the reserved outputs to a request, if its backend can return archives.
pub(super) fn ask(request: &mut RunRequest, document: &TaskDocument, kind: RunKind, features: JobFeatures) {
    if features.contains(JobFeatures::FOLDERS) {
        let has_workdir = document.job.folders.iter().any(|folder| folder.path == ".");
        let keeps_files = kind == RunKind::Batch || has_workdir || request.need.chip_milli > 0;
        let left_behind = keeps_files.then_some(LEFT_BEHIND_OUTPUT);
        let paths = [REPORT_OUTPUT].into_iter().chain(left_behind);
        request.outputs.extend(paths.map(|path| RunOutput { path: path.to_owned(), optional: true }));
    }
}

/// Removes the reserved outputs from a result. Returns the backend's report and the archive of the files left behind.
pub(super) async fn take(end: &mut RunEnd) -> (Report, Option<OutputFound>) {
    let [report, archive] =
        [REPORT_OUTPUT, LEFT_BEHIND_OUTPUT].map(|path| end.outputs.extract_if(.., |found| found.path == path).next());
    let mut report = read(report).await.unwrap_or_default();
    // Only this node may name content of its store.
    report.kept = None;
    (report, archive)
}

async fn read(found: Option<OutputFound>) -> Option<Report> {
    let (file, mut json) = (tokio::fs::File::open(found?.source).await.ok()?, Vec::new());
    file.take(REPORT_BYTES_MAX / 2).read_to_end(&mut json).await.ok()?;
    serde_json::from_slice(&json).ok()
}

/// Stores the archive for as long as results are kept. It is no part of the result, so it moves only on request. Unlike
/// an output it never waits for space, and it is subject to all of the store's limits.
pub(super) async fn keep_left_behind(
    report: &mut Report,
    archive: Option<OutputFound>,
    key: RunKey,
    adapter: &dyn Adapter,
    readers: &[MemberId],
    store: &ArtifactStore,
) {
    let Some(summary) = report.left_behind.as_mut().filter(|summary| summary.kept_files > 0) else { return };
    let Some(archive) = archive else { return summary.lose("the backend did not return them".to_owned()) };
    // Clients get this digest from the report, before their node has the archive and could hash it.
    let delivered = match crate::delivery::store_output(store, adapter, key, &archive, Naming::Content).await {
        Ok(delivered) => delivered,
        Err(error) => return summary.lose(format!("the provider failed to store them: {}", error.reason.detail)),
    };

    let (here, readers) = (store.clone(), readers.to_vec());
    let stored = spawn_blocking(move || {
        let stored = delivered.map_or_else(|| here.put_file(&archive.source, archive.digest), Ok)?;
        here.keep_for(&readers, key.task, stored.digest).map_err(PutError::disk)?;
        Ok(OutputFound { digest: stored.digest, size_bytes: stored.size_bytes, ..archive })
    });
    match stored.await.unwrap_or_else(|error| Err(PutError::Disk(error.into()))) {
        Ok(archive) => report.keep(&archive, store.results_ms()),
        Err(error) => summary.lose(format!("the provider failed to store them: {error}")),
    }
}

pub(super) async fn put(report: &Report, store: &ArtifactStore) -> Result<FileRef, PutError> {
    let json = serde_json::to_vec(report).map_err(|error| PutError::Source(error.into()))?;
    let stored = store.put_bytes(json.into()).await?;
    Ok(FileRef { path: REPORT_LOG.to_owned(), digest: stored.digest, size_bytes: stored.size_bytes })
}
