//! Combines the outputs of an ended gang's ranks. Folders are merged. Of a single file the lowest rank's keeps the name,
//! and differing ones go to `.causeway-ranks/RANK/`, as they do inside a folder.
//!
//! A result has room for a thousand outputs, so those variants share the archive [`VARIANTS_OUTPUT`]. Only a file that is
//! in chunks is an output of its own.

use super::report::{LEFT_BEHIND_OUTPUT, NoteKind, REPORT_BYTES_MAX, REPORT_OUTPUT, Report};
use super::{is_archive, is_result_of, write_report};
use crate::archive::tree::Folder;
use crate::archive::{ArchiveError, Limits, Packer, to_file};
use crate::delivery::{Descriptor, content_bytes};
use crate::ranks::VARIANTS;
use adapter_contract::contract::{OutputFound, RunEnd};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The reserved output that holds single files of ranks, as a tar archive of the folder [`VARIANTS_FOLDER`].
pub const VARIANTS_OUTPUT: &str = ".causeway-ranks.tar";
/// Where the files go whose names a lower rank has taken.
pub const VARIANTS_FOLDER: &str = VARIANTS;

/// What each rank returned under one name, in ascending order.
type Versions = Vec<(usize, OutputFound)>;

/// If `returned` is one rank's version of a single file, the path of that file.
pub fn variant_of(returned: &str) -> Option<&str> {
    let (rank, path) = returned.strip_prefix(VARIANTS)?.strip_prefix('/')?.split_once('/')?;
    rank.parse::<u32>().is_ok_and(|number| number.to_string() == rank).then_some(path)
}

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
    let mut all: BTreeMap<String, Versions> = BTreeMap::new();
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
    let folders: Vec<String> = all.keys().filter(|path| is_archive(path)).cloned().collect();
    let mut variants = Versions::new();
    for (index, (path, versions)) in all.into_iter().enumerate() {
        let Some((lowest, mut found)) = versions.first().cloned() else { continue };

        // Other ranks have written a folder of this name.
        if !is_archive(&path) && folders.iter().any(|folder| is_result_of(&path, folder)) {
            note_variants(&mut report, &path, &versions);
            variants.extend(versions);
            continue;
        }

        let differing: Versions = versions.iter().filter(|(_, other)| !is_same(other, &found)).cloned().collect();
        if !differing.is_empty() && (is_archive(&path) || path == LEFT_BEHIND_OUTPUT) {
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
        } else if !differing.is_empty() {
            note_variants(&mut report, &path, &differing);
            variants.extend(differing);
        }
        end.outputs.push(found);
    }

    let (in_chunks, whole): (Versions, Versions) =
        variants.into_iter().partition(|(_, it)| content_bytes(&it.source).is_some());
    match pack_variants(&whole, folder) {
        Ok(archive) => end.outputs.extend(archive),
        Err(ArchiveError::Write(error)) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
        Err(error) => {
            let why = format!("failed to pack the files that differ between ranks: {error}");
            end.reason.get_or_insert(Reason::new(ReasonCode::OutputMissing, why));
        }
    }
    let renamed = |(rank, found): (usize, OutputFound)| OutputFound {
        path: format!("{VARIANTS}/{rank}/{}", found.path),
        ..found
    };
    end.outputs.extend(in_chunks.into_iter().map(renamed));

    // Another rank than the first may have written the output.
    let is_returned = |path: &str| end.outputs.iter().any(|found| is_result_of(path, &found.path));
    report.outputs.retain(|note| note.kind != NoteKind::Unchanged || !is_returned(&note.path));
    if !report.is_empty() {
        end.outputs.extend(write_report(&report, folder, REPORT_BYTES_MAX).ok());
    }
    Ok(end)
}

fn note_variants(report: &mut Report, path: &str, variants: &Versions) {
    let detail = match variants.as_slice() {
        [(rank, _)] => format!("the version of rank {rank} is {VARIANTS}/{rank}/{path}"),
        _ => format!("the versions of {} ranks are {VARIANTS}/RANK/{path}", variants.len()),
    };
    report.note(path, NoteKind::RanksDiffer, &detail);
}

/// Packs each file as `RANK/PATH` into an archive in `folder`, unless there is none.
fn pack_variants(variants: &Versions, folder: &Path) -> Result<Option<OutputFound>, ArchiveError> {
    if variants.is_empty() {
        return Ok(None);
    }

    std::fs::create_dir_all(folder).map_err(ArchiveError::Write)?;
    let source = folder.join("combined-variants");
    let (packed, digest, size_bytes) = to_file(&source, |out| {
        let mut packer = Packer::new(out, Limits::bytes(u64::MAX));
        for (rank, found) in variants {
            let parent = Folder::root(found.source.parent().unwrap_or(&found.source))?;
            let path = Path::new(&rank.to_string()).join(&found.path);
            packer.add_target(&parent, found.source.file_name().unwrap_or_default(), &path)?;
        }
        packer.finish()
    })?;

    match packed.skipped.into_iter().next() {
        Some(skipped) => Err(ArchiveError::Write(io::Error::other(skipped.message))),
        None => Ok(Some(OutputFound { path: VARIANTS_OUTPUT.to_owned(), source, digest, size_bytes })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::contract::Usage;
    use cpi::ids::ContentDigest;
    use std::io::Read as _;

    #[test]
    fn single_files_that_differ_are_all_returned_and_fail_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let ended =
            |outputs| RunEnd { exit_code: Some(0), signal: None, reason: None, usage: Usage::default(), outputs };
        let rank = |content: &str| {
            let source = folder.path().join(content);
            std::fs::write(&source, content).unwrap();
            let digest = ContentDigest::of(content.as_bytes());
            Some(ended(vec![OutputFound { path: "out/rows.csv".into(), source, digest, size_bytes: 1 }]))
        };

        let end = combine(ended(Vec::new()), &["a", "b", "a", "c"].map(rank), folder.path()).unwrap();
        let paths: Vec<&str> = end.outputs.iter().map(|found| found.path.as_str()).collect();
        assert_eq!((paths, &end.reason), (vec!["out/rows.csv", VARIANTS_OUTPUT, REPORT_OUTPUT], &None));

        let mut archive = tar::Archive::new(std::fs::File::open(&end.outputs[1].source).unwrap());
        let mut entries = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut text = format!("{}=", entry.path().unwrap().display());
            entry.read_to_string(&mut text).unwrap();
            entries.push(text);
        }
        assert_eq!(entries, ["1/out/rows.csv=b", "3/out/rows.csv=c"]);
    }

    #[test]
    fn a_variant_has_a_canonical_rank() {
        assert_eq!(variant_of(".causeway-ranks/12/out/a"), Some("out/a"));
        assert_eq!([".causeway-ranks/012/a", ".causeway-ranks/../a", VARIANTS_OUTPUT].map(variant_of), [None; 3]);
    }
}
