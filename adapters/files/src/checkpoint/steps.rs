//! Compares the step numbers in the paths that ranks have saved, such as `step-300/shard-1`.
//!
//! Counting saves cannot align ranks that save faster than they pack, but their names can show a mismatch.

use super::step_names::{FOLDER_WORDS, STEP_WORDS};
use crate::archive::HeaderLimit;
use crate::delivery::Descriptor;
use crate::folder::SAVED_OUTPUTS;
use crate::ranks::INHERITED;
use crate::store::Content;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The path up to its first step number, and that number.
fn step_of(path: &str, rank: usize) -> Option<(&str, u64)> {
    path.match_indices(|c: char| c.is_ascii_digit()).find_map(|(at, _)| {
        let (before, rest) = path.split_at(at);
        let word = before.trim_end_matches(['-', '_', '=']).rsplit(|c: char| !c.is_ascii_alphabetic()).next()?;
        let number: u64 = rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
        let is_step_folder = FOLDER_WORDS.contains(&word) && rest.contains('/') && number != rank as u64;
        (STEP_WORDS.contains(&word) || is_step_folder).then_some((before, number))
    })
}

/// The highest step under each name, among the files that a rank has written itself.
fn latest_steps(rank: usize, archive: &Path) -> io::Result<BTreeMap<String, u64>> {
    let mut latest = BTreeMap::new();
    visit_written(archive, &mut |path| {
        if !path.starts_with(SAVED_OUTPUTS)
            && let Some((name, step)) = step_of(&path.to_string_lossy(), rank)
        {
            let known: &mut u64 = latest.entry(name.to_owned()).or_default();
            *known = step.max(*known);
        }
    })?;
    Ok(latest)
}

/// Visits the files of a descriptor or an archive that are not inherited.
fn visit_written(part: &Path, visit: &mut dyn FnMut(&Path)) -> io::Result<()> {
    if let Some(descriptor) = Descriptor::read(part)? {
        for entry in descriptor.manifest.entries() {
            if !entry.is_inherited && matches!(entry.content, Content::File(_) | Content::Packed { .. }) {
                visit(&entry.path);
            }
        }
        return Ok(());
    }

    let limit = HeaderLimit::default();
    let mut archive = limit.archive(File::open(part)?);
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        limit.allow_content(&entry);

        if entry.header().groupname_bytes() != Some(INHERITED.as_bytes()) && entry.header().entry_type().is_file() {
            visit(&entry.path()?);
        }
    }
    Ok(())
}

/// A name under which two of the `writers` have different latest steps. Reads only the archives' headers. Blocking.
pub(super) fn find_mismatch(archives: &[(usize, PathBuf)], writers: &[usize]) -> io::Result<Option<String>> {
    let mut known = BTreeMap::new();
    for (rank, archive) in archives.iter().filter(|(rank, _)| writers.contains(rank)) {
        for (name, step) in latest_steps(*rank, archive)? {
            if *known.entry(name.clone()).or_insert(step) != step {
                return Ok(Some(name));
            }
        }
    }
    Ok(None)
}

/// Whether every one of the `writers` has a step under one common name. Blocking.
pub(super) fn have_common_name(archives: &[(usize, PathBuf)], writers: &[usize]) -> io::Result<bool> {
    let mut counts = BTreeMap::<String, usize>::new();
    for (rank, archive) in archives.iter().filter(|(rank, _)| writers.contains(rank)) {
        for name in latest_steps(*rank, archive)?.into_keys() {
            *counts.entry(name).or_default() += 1;
        }
    }
    Ok(counts.values().any(|count| *count == writers.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_told_from_ranks() {
        assert_eq!(step_of("run7/global_step0300/rank1.pt", 1), Some(("run7/global_step", 300)));
        assert_eq!(step_of("checkpoint-500/__1_0.distcp", 1), Some(("checkpoint-", 500)));
        for path in ["ckpt_8.pt", "checkpoint_1/model.pt", "writer3/state", "step"] {
            assert_eq!(step_of(path, 1), None, "{path}");
        }
    }
}
