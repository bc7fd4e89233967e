//! Combines the outputs of an ended gang's ranks. Folders are merged, and of a single file the lowest rank's is returned.

use super::report::{LEFT_BEHIND_OUTPUT, NoteKind, REPORT_BYTES_MAX, REPORT_OUTPUT, Report};
use super::{is_archive, is_result_of, write_report};
use crate::delivery::Descriptor;
use adapter_contract::contract::{OutputFound, RunEnd};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

fn read_report(found: &OutputFound) -> Option<Report> {
    let json = (found.size_bytes <= REPORT_BYTES_MAX).then(|| std::fs::read(&found.source))?.ok()?;
    serde_json::from_slice(&json).ok()
}

/// Descriptors of the same content still name different ranks.
fn is_same(one: &OutputFound, other: &OutputFound) -> bool {
    let manifest = |found: &OutputFound| Some(Descriptor::read(&found.source).ok()??.manifest);
    one.digest == other.digest || manifest(one).is_some_and(|one| Some(one) == manifest(other))
}

/// Sets the outputs of `end` from those of all `ranks`, with new files in `folder`. Fails only for lack of space. Blocking.
pub fn combine(mut end: RunEnd, ranks: &[Option<RunEnd>], folder: &Path) -> io::Result<RunEnd> {
    let mut all: BTreeMap<String, Vec<(usize, OutputFound)>> = BTreeMap::new();
    for (rank, own) in ranks.iter().enumerate() {
        for found in own.iter().flat_map(|own| &own.outputs) {
            all.entry(found.path.clone()).or_default().push((rank, found.clone()));
        }
    }

    let mut report = Report::default();
    for (rank, found) in all.remove(REPORT_OUTPUT).unwrap_or_default() {
        report.add_rank(rank, read_report(&found).unwrap_or_default());
    }
    end.outputs.clear();
    for (index, (path, versions)) in all.into_iter().enumerate() {
        let Some((lowest, mut found)) = versions.first().cloned() else { continue };
        let differing = versions.iter().find(|(_, other)| !is_same(other, &found)).map(|(rank, _)| *rank);
        if differing.is_some() && (is_archive(&path) || path == LEFT_BEHIND_OUTPUT) {
            let source = folder.join(format!("combined-{index}"));
            let archives: Vec<(usize, PathBuf)> = versions.into_iter().map(|(rank, it)| (rank, it.source)).collect();
            match std::fs::create_dir_all(folder).and_then(|()| crate::ranks::combine(&archives, &source)) {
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

    // Another rank than the first may have written the output.
    let is_returned = |path: &str| end.outputs.iter().any(|found| is_result_of(path, &found.path));
    report.outputs.retain(|note| note.kind != NoteKind::Unchanged || !is_returned(&note.path));
    if !report.is_empty() {
        end.outputs.extend(write_report(&report, folder, REPORT_BYTES_MAX).ok());
    }
    Ok(end)
}
