//! Combines the outputs of an ended gang's ranks. Folders are merged, and of a single file the lowest rank's is returned.

use crate::workers::Workers;
use adapter_contract::contract::{OutputFound, RunEnd, RunEvent, RunKey, RunState};
use adapter_files::outputs::report::{LEFT_BEHIND_OUTPUT, NoteKind, REPORT_BYTES_MAX, REPORT_OUTPUT, Report};
use adapter_files::outputs::{is_archive, write_report};
use cpi::reason::{Reason, ReasonCode};
use node_telemetry::internal::spawn_blocking;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The ranks' versions of each output, by path.
type Versions = BTreeMap<String, Vec<(usize, OutputFound)>>;

fn read_report(found: &OutputFound) -> Option<Report> {
    let json = (found.size_bytes <= REPORT_BYTES_MAX).then(|| std::fs::read(&found.source))?.ok()?;
    serde_json::from_slice(&json).ok()
}

/// Sets the outputs of `end`, with new files in `folder`. Fails only for lack of space. Blocking.
fn combine(mut end: RunEnd, mut all: Versions, folder: &Path) -> io::Result<RunEnd> {
    let mut report = Report::default();
    for (rank, found) in all.remove(REPORT_OUTPUT).unwrap_or_default() {
        report.add_rank(rank, read_report(&found).unwrap_or_default());
    }
    end.outputs.clear();
    for (index, (path, versions)) in all.into_iter().enumerate() {
        let Some((lowest, mut found)) = versions.first().cloned() else { continue };
        let differing = versions.iter().find(|(_, other)| other.digest != found.digest).map(|(rank, _)| *rank);
        if differing.is_some() && (is_archive(&path) || path == LEFT_BEHIND_OUTPUT) {
            let source = folder.join(format!("combined-{index}.tar"));
            let archives: Vec<(usize, PathBuf)> = versions.into_iter().map(|(rank, it)| (rank, it.source)).collect();
            match std::fs::create_dir_all(folder).and_then(|()| adapter_files::ranks::combine(&archives, &source)) {
                Ok((digest, size_bytes)) => found = OutputFound { path, source, digest, size_bytes },
                Err(error) if path == LEFT_BEHIND_OUTPUT => {
                    let summary = report.left_behind.get_or_insert_default();
                    summary.problem = Some(format!("only those of rank {lowest} are kept: {error}"));
                }
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
                Err(error) => {
                    let why = format!("{path}: failed to combine the ranks' parts: {error}");
                    end.reason.get_or_insert(Reason::new(ReasonCode::OutputMissing, why));
                }
            }
        } else if let Some(rank) = differing {
            let why = format!("rank {rank} wrote another version than rank {lowest}; declare a folder to get all");
            report.note(&path, NoteKind::EntrySkipped, &why);
        }
        end.outputs.push(found);
    }
    if !report.is_empty() {
        end.outputs.extend(write_report(&report, folder, REPORT_BYTES_MAX).ok());
    }
    Ok(end)
}

impl Workers {
    /// The gang's result `end`, with the outputs of all `ranks`. `None` while they are being combined; an event follows.
    pub(super) fn with_all_outputs(
        &self,
        key: RunKey,
        names: &[String],
        end: RunEnd,
        ranks: &[Option<&RunEnd>],
    ) -> Option<RunEnd> {
        let mut all = Versions::new();
        for (rank, own) in ranks.iter().enumerate() {
            for found in own.iter().flat_map(|own| &own.outputs) {
                all.entry(found.path.clone()).or_default().push((rank, found.clone()));
            }
        }
        let has_parts = all.values().flatten().any(|(rank, _)| *rank > 0);
        let worker = names.iter().find_map(|name| self.get(name)).filter(|_| has_parts);
        let Some(folder) = worker.map(|worker| worker.adapter.files_folder(&key)) else {
            return Some(self.with_gang(key, |gang| gang.end.get_or_insert(end).clone()));
        };
        let events = self.worker_events.clone();
        self.with_gang(key, |gang| {
            match gang.combined.as_ref().map(|result| result.get().cloned()) {
                Some(Some(Some(end))) => return Some(gang.end.get_or_insert(end).clone()),
                Some(None) => return None,
                // It has not begun, or has failed.
                None | Some(Some(None)) => {}
            }
            let result = Arc::clone(gang.combined.insert(Arc::new(OnceLock::new())));
            spawn_blocking(move || {
                let end = combine(end, all, &folder).inspect_err(|error| {
                    tracing::warn!(task_id = %key.task, %error, "failed to combine the outputs of a gang; will retry");
                });
                if result.get_or_init(|| end.ok()).is_some() {
                    let _ = events.send(RunEvent { key, state: RunState::Running });
                }
            });
            None
        })
    }
}
