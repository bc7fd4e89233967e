//! Collects a run's outputs: files, folders and patterns. Links are followed only inside the run's folder, since the run
//! could link to a file that it may not read.

mod ending;
pub mod gang;
pub(crate) mod inputs;
mod layer;
mod left_behind;
mod names;
mod packing;
pub mod report;
mod temporary;
#[cfg(test)]
mod tests;

pub use cpi::outcome::{executable_marker, executable_outputs};
pub use ending::{Ending, write_report};
pub use layer::Layers;
pub use names::{archive_folder, archive_name, archived_output, is_archive, is_result_of};
pub use temporary::TemporaryFolder;

use crate::archive::tree::{Folder, Resolved, kind};
use crate::archive::{ArchiveError, ENTRIES_MAX, Packer, Skipped};
use crate::folder::{Pattern, Position, digest_of, is_pattern, split_pattern};
use adapter_contract::chunks::PartName;
use adapter_contract::contract::{OutputFound, RunOutput};
use cpi::reason::{Reason, ReasonCode};
use inputs::{Inputs, Sources, Tally};
use packing::Packing;
use report::{NoteKind, Report};
use rustix::fs::FileType;
use rustix::io::Errno;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::rc::Rc;

/// Disk space allowed for archive headers, on top of the output size limit. It needs its own bound because empty files
/// with long paths cost the run no storage.
const HEADER_BYTES_MAX: u64 = 2 << 30;

/// The outputs of a run.
#[derive(Debug, Default)]
pub struct Collected {
    /// At most one for each declared output. An archive's `path` is [`archive_name`]; a file's `source` has its mode.
    pub found: Vec<OutputFound>,
    /// Why the run fails, unless it has failed already: a required output is missing or is a link that leaves the run's
    /// folder, or the outputs are too large.
    pub failure: Option<Reason>,
    /// One line for everything that exists and is not returned. The caller appends them to the run's standard error.
    pub warnings: Vec<String>,
}

/// Finds and hashes `wanted` in `work`. Archives are written to the folder `archives`, which is created if necessary
/// and must not be writable by the run. Call this however the run ended. Blocking.
///
/// The total length of the files, including holes, is limited to `bytes_max`. An output that would exceed it is left
/// out and fails the run, optional or not.
pub fn collect(work: &Path, wanted: &[RunOutput], archives: &Path, bytes_max: u64) -> Collected {
    let packing = Packing { work, archives, rank: None, in_chunks: false };
    Collector::new(packing, bytes_max, &Sources::default(), Inputs::default()).collect(wanted, &mut Report::default())
}

/// What is at the place of a declared output.
enum Output {
    Returned {
        found: Option<OutputFound>,
        skipped: Vec<Skipped>,
        /// The inputs among its files.
        untouched_files: u64,
    },
    /// Only inputs, which are not returned.
    Untouched,
}

struct Collector<'a> {
    packing: Packing<'a>,
    sources: &'a Sources,
    inputs: Rc<Inputs>,
    bytes_max: u64,
    bytes_left: u64,
    /// Disk space left for further archives, including their headers.
    disk_left: u64,
    /// By inode: a file with several names is read and counted once.
    hashed: BTreeMap<(u64, u64), OutputFound>,
}

impl<'a> Collector<'a> {
    fn new(packing: Packing<'a>, bytes_max: u64, sources: &'a Sources, inputs: Inputs) -> Self {
        let disk_left = bytes_max.saturating_add(HEADER_BYTES_MAX);
        let inputs = Rc::new(inputs);
        Self { packing, sources, inputs, bytes_max, bytes_left: bytes_max, disk_left, hashed: BTreeMap::new() }
    }

    fn collect(mut self, wanted: &[RunOutput], report: &mut Report) -> Collected {
        let bytes_max = self.bytes_max;
        let mut all = Collected::default();
        let (mut missing, mut escaping) = (Vec::new(), Vec::new());
        for (index, RunOutput { path, optional }) in wanted.iter().enumerate() {
            let (found, skipped) = match self.output(index, path) {
                Ok(Output::Returned { found, skipped, untouched_files }) => {
                    self.note_inputs(path, untouched_files, report);
                    (found, skipped)
                }
                Ok(Output::Untouched) => {
                    if self.is_first_rank() {
                        report.note(path, NoteKind::Unchanged, "it is an input that the run did not change");
                    }
                    continue;
                }
                Err(error) if error.is_not_found() => (None, Vec::new()),
                Err(ArchiveError::TooLarge(_)) => {
                    let why =
                        format!("with it the outputs are longer than {bytes_max} bytes; raise `resources.storage`");
                    report.note(path, NoteKind::NotReturned, &why);
                    all.warnings.push(format!("output {path}: {why}"));
                    missing.push(format!("{path}: {why}"));
                    continue;
                }
                Err(error) => {
                    let is_unsafe = matches!(error, ArchiveError::Unsafe { .. });
                    (None, vec![Skipped { message: error.to_string(), is_unsafe }])
                }
            };
            all.warnings.extend(skipped.iter().map(|entry| format!("output {path}: not returned: {}", entry.message)));
            let kind = if found.is_some() { NoteKind::EntrySkipped } else { NoteKind::NotReturned };
            skipped.iter().for_each(|entry| report.note(path, kind, &entry.message));
            if !optional && found.is_none() {
                escaping.extend(skipped.iter().filter(|entry| entry.is_unsafe).map(|entry| entry.message.clone()));
                let absent = if is_pattern(path) { "nothing matches" } else { "no such file or folder" };
                missing.push(skipped.first().map_or_else(|| format!("{path}: {absent}"), |why| why.message.clone()));
            }
            // `a` and `a/` are the same archive.
            let is_new = |found: &OutputFound| all.found.iter().all(|earlier| earlier.path != found.path);
            let found = found.filter(is_new);
            all.found.extend(found);
        }
        all.failure = [(ReasonCode::UnsafePath, escaping), (ReasonCode::OutputMissing, missing)]
            .into_iter()
            .find(|(_, details)| !details.is_empty())
            .map(|(code, details)| Reason::new(code, details.join("; ")));
        all
    }

    fn is_first_rank(&self) -> bool {
        self.packing.rank.is_none_or(|rank| rank.number == 0)
    }

    fn note_inputs(&self, declared: &str, count: u64, report: &mut Report) {
        // Whoever asks for the run's whole folder expects the inputs in it.
        if count == 0 || self.inputs.has_run_failed || !self.is_first_rank() || Path::new(declared) == Path::new(".") {
            return;
        }

        let what = if count == 1 { "an input file".to_owned() } else { format!("{count} input files") };
        report.note(declared, NoteKind::HasInputs, &format!("it holds {what} that the run did not change"));
    }

    /// Whether a folder or pattern with these entries is no result.
    fn is_withheld(&self, declared: &str, tally: Tally) -> bool {
        if tally.untouched_files == 0 || tally.has_new_files {
            return false;
        }

        // Another rank may have written into the folder, which is then returned whole.
        let is_stray = self.packing.rank.is_none()
            && Path::new(declared) != Path::new(".")
            && self.sources.is_from_workdir(declared);
        self.inputs.has_run_failed || (is_stray && !tally.has_changed_folders)
    }

    fn output(&mut self, index: usize, declared: &str) -> Result<Output, ArchiveError> {
        let root = Folder::root(self.packing.work)?;
        let literal = match root.resolve(Path::new(declared)) {
            Ok(Resolved::Leaf(..)) if declared.ends_with('/') => {
                return Err(ArchiveError::io(Path::new(declared), Errno::NOTDIR));
            }
            Ok(Resolved::Leaf(folder, name)) => {
                let is_untouched =
                    folder.open(&name).is_ok_and(|(_, meta)| self.inputs.is_untouched(Path::new(declared), &meta));
                if is_untouched && (self.inputs.has_run_failed || self.sources.is_from_workdir(declared)) {
                    return Ok(Output::Untouched);
                }

                let found = Some(self.file(index, declared, &folder, &name)?);
                return Ok(Output::Returned { found, skipped: Vec::new(), untouched_files: is_untouched.into() });
            }
            Ok(Resolved::Folder(folder)) => Some(folder),
            Err(ArchiveError::Io { .. }) if is_pattern(declared) => None,
            Err(error) => return Err(error),
        };
        let base = root.folder(Path::new(archive_folder(declared)))?;
        let rest = split_pattern(declared).1;
        let name = PartName::Output(index);
        let path = archive_name(declared);
        let tally = Cell::new(Tally::default());
        let (packed, found) = self.packing.folder(name, &path, self.bytes_left, self.disk_left, &|packer| {
            packer.skips_broken_links = true;
            packer.rank = self.packing.rank;
            packer.inputs = Rc::clone(&self.inputs);
            let added = match &literal {
                Some(folder) if !is_pattern(declared) => packer.add_contents(folder),
                Some(_) => packer.add_target(&base, OsStr::new(rest), Path::new(rest)),
                None => {
                    let pattern = Pattern::new(rest);
                    add_matches(packer, &pattern, &pattern.start(), &base, Path::new(""))
                }
            };
            tally.set(packer.tally);
            added
        })?;
        if self.is_withheld(declared, tally.get()) {
            return Ok(Output::Untouched);
        }

        self.bytes_left -= packed.bytes;
        self.disk_left = self.disk_left.saturating_sub(found.size_bytes);
        let found = (packed.entries > 0 || !is_pattern(declared)).then_some(found);
        Ok(Output::Returned { found, skipped: packed.skipped, untouched_files: tally.get().untouched_files })
    }

    fn file(
        &mut self,
        index: usize,
        declared: &str,
        folder: &Folder,
        name: &OsStr,
    ) -> Result<OutputFound, ArchiveError> {
        let failed = |error: io::Error| ArchiveError::io(Path::new(declared), error);
        let (file, meta) = folder.open(name).map_err(failed)?;
        let inode = (meta.dev(), meta.ino());
        if let Some(known) = self.hashed.get(&inode) {
            return Ok(OutputFound { path: declared.to_owned(), ..known.clone() });
        }
        self.bytes_left = self.bytes_left.checked_sub(meta.len()).ok_or(ArchiveError::TooLarge(self.bytes_left))?;

        let resolved = folder.path().join(name);
        let found = if self.packing.cuts(&file, &meta) {
            self.packing.file(PartName::Output(index), declared, &file, &meta, &resolved)?
        } else {
            let (digest, size_bytes) = digest_of(file.take(meta.len())).map_err(failed)?;
            OutputFound { path: declared.to_owned(), source: self.packing.work.join(resolved), digest, size_bytes }
        };
        self.hashed.insert(inode, found.clone());
        Ok(found)
    }
}

/// Adds the entries below `folder` that match. A folder that matches is added whole.
fn add_matches(
    packer: &mut Packer<'_, '_>,
    pattern: &Pattern,
    position: &Position,
    folder: &Folder,
    path: &Path,
) -> Result<(), ArchiveError> {
    for name in folder.list(ENTRIES_MAX)? {
        let next = pattern.step(position, &name);
        if next.is_dead_end() {
            continue;
        }
        let is_folder = folder.stat(&name).is_ok_and(|stat| kind(&stat) == FileType::Directory);
        if pattern.is_match(&next, is_folder) {
            packer.add_target(folder, &name, &path.join(&name))?;
        } else if is_folder {
            let child = folder.child(&name).map_err(|error| ArchiveError::io(&folder.path().join(&name), error));
            let added = child.and_then(|child| add_matches(packer, pattern, &next, &child, &path.join(&name)));
            packer.tolerate(added)?;
        }
    }
    Ok(())
}
