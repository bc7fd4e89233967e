//! Adds a rank's outputs to its part of a checkpoint. A file that cannot be saved is left out, and never fails the part.
//!
//! Of a file that was overwritten before it could be read, the first of these is saved: the copy in memory, the same
//! version in the last checkpoint, the later version if that is complete, and whatever the last checkpoint has.

use super::version::Version;
use super::{FILES, Outputs, RECORD, Record, SAVED_OUTPUTS, Stamp};
use crate::archive::Attributes;
use crate::checkpoint::selection::encode_outside_link;
use crate::checkpoint::tree::climb_to;
use crate::chunks::CHUNK_BYTES_MIN;
use crate::delivery::snapshot::{Snapshot, read_whole};
use crate::store::{Content, Entry};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files that one note names.
const NAMED_MAX: usize = 3;

/// The outputs in the last checkpoint that the store has.
#[derive(Default)]
pub(in crate::checkpoint) struct SavedBefore {
    pub files: HashMap<PathBuf, Content>,
    pub versions: HashSet<ContentDigest>,
}

/// Where a part is written.
pub(in crate::checkpoint) enum Sink<'a, 'b> {
    Chunks(&'a mut Snapshot<'b>, &'a SavedBefore),
    Archive(&'a mut tar::Builder<&'b mut dyn Write>),
}

/// Adds the outputs to a part, after the checkpoint's own entries.
pub(in crate::checkpoint) type AddOutputs<'a> = &'a mut dyn FnMut(&mut Sink<'_, '_>) -> io::Result<()>;

/// A rank's outputs at one time.
pub(in crate::checkpoint) struct Moment {
    pub(super) outputs: Outputs,
    pub(super) versions: Vec<Version>,
    pub(super) record: Record,
    pub stamp: Stamp,
}

/// Identifies a version that was closed when it was read. Writes through a memory map may not show in the times of one
/// that was not idle either.
fn id_of(version: &Version, is_idle: bool) -> ContentDigest {
    ContentDigest::of(&[&version.entry.version()[..], &[u8::from(is_idle)]].concat())
}

fn entry_of(version: &Version, top: &Path) -> Entry {
    let listed = &version.entry;
    let attributes = Attributes { nanos: listed.nanos, is_sparse: listed.is_sparse(), ..Attributes::default() };
    let entry = Entry::new(top.join(&listed.path), listed.mode, listed.mtime, Content::Folder);
    Entry { attributes: Some(attributes), ..entry }
}

pub(super) fn describe(paths: &[&Path], fact: &str) -> Option<String> {
    let named: Vec<String> = paths.iter().take(NAMED_MAX).map(|path| format!("{path:?}")).collect();
    let more = if paths.len() > NAMED_MAX { format!(" and {} more", paths.len() - NAMED_MAX) } else { String::new() };
    (!paths.is_empty()).then(|| format!("{fact}: {}{more}", named.join(", ")))
}

impl Moment {
    /// Adds files of at most `bytes_max` in total. Returns a warning if some outputs are left out.
    pub fn pack(&self, sink: &mut Sink<'_, '_>, bytes_max: u64) -> io::Result<Option<String>> {
        let own = Path::new(SAVED_OUTPUTS).join(self.outputs.rank.to_string());
        let top = own.join(FILES);
        let longest = self.longest_that_fits(bytes_max);

        let mut left_out = Vec::new();
        let mut replaced = Vec::new();
        for version in &self.versions {
            let path = version.entry.path.as_path();
            if !version.entry.kind.is_file() {
                self.add_folder_or_link(sink, version, &top)?;
            } else if sink.cost(version) > longest {
                left_out.push(path);
            } else if !version.is_partial() && self.add_file(sink, version, &top)? {
                continue;
            } else if self.add_substitute(sink, version, &top)? {
                replaced.push(path);
            } else {
                left_out.push(path);
            }
        }

        let lacks =
            "the checkpoint lacks outputs that were unreadable, overwritten or too large for `resources.storage`";
        let problem = lock(&self.outputs.state).timeline.problem.clone();
        let warning = describe(&left_out, lacks).or(problem.map(|why| format!("the checkpoint lacks outputs: {why}")));
        let notes = warning.iter().cloned().chain(describe(&replaced, super::OVERWRITTEN)).collect();

        let record = Record { notes, ..self.record.clone() };
        if !record.is_empty() {
            sink.add_json(own.join(RECORD), serde_json::to_vec(&record)?)?;
        }
        if self.outputs.ranks > 1 {
            sink.add_json(own.with_extension("json"), serde_json::to_vec(&self.stamp)?)?;
        }
        Ok(warning)
    }

    /// The longest files are left out first.
    fn longest_that_fits(&self, bytes_max: u64) -> u64 {
        let files = self.versions.iter().filter(|version| version.entry.kind.is_file());
        let mut lengths: Vec<u64> = files.map(|version| version.entry.stored_bytes()).collect();
        lengths.sort_unstable();

        let mut total = 0_u64;
        let first_beyond = lengths.into_iter().find(|length| {
            total = total.saturating_add(*length);
            total > bytes_max
        });
        first_beyond.map_or(bytes_max, |length| length - 1)
    }

    fn add_folder_or_link(&self, sink: &mut Sink<'_, '_>, version: &Version, top: &Path) -> io::Result<()> {
        let entry = entry_of(version, top);
        if version.entry.is_folder() {
            return sink.add(entry, &[]);
        }

        // On a platform, the next run's folder may have another path.
        let levels = version.entry.path.iter().count() - 1;
        let target = version.content.as_deref().map(|bytes| Path::new(OsStr::from_bytes(bytes)));
        match target.and_then(|target| encode_outside_link(&climb_to(target, &self.outputs.inside, levels))) {
            Some(stored) => sink.add(Entry { content: Content::Link(stored), ..entry }, &[]),
            None => Ok(()),
        }
    }

    /// Returns false if this version of the file is not to be had.
    fn add_file(&self, sink: &mut Sink<'_, '_>, version: &Version, top: &Path) -> io::Result<bool> {
        let entry = entry_of(version, top);
        let is_added = (!version.is_open && sink.reuse(&entry, Some(id_of(version, true)))?)
            || self.add_from_disk(sink, version, &entry)?;
        if is_added {
            sink.note(version, version.entry.is_idle());
            return Ok(true);
        }

        let is_added = match &version.content {
            Some(copy) => sink.add_file(entry, copy).map(|()| true)?,
            None => sink.reuse(&entry, Some(id_of(version, false)))?,
        };
        if is_added {
            sink.note(version, false);
        }
        Ok(is_added)
    }

    fn add_from_disk(&self, sink: &mut Sink<'_, '_>, version: &Version, entry: &Entry) -> io::Result<bool> {
        let listed = &version.entry;
        if listed.size < CHUNK_BYTES_MIN as u64 {
            let bytes: Option<Arc<[u8]>> = version.read(&lock(&self.outputs.state).timeline.places);
            return bytes.map_or(Ok(false), |bytes| sink.add_file(entry.clone(), &bytes).map(|()| true));
        }

        let opened = version.open(&lock(&self.outputs.state).timeline.places);
        let Some(file) = opened.ok().filter(|file| version.is_in(file)) else { return Ok(false) };
        match sink {
            Sink::Chunks(snapshot, _) => {
                let cut = snapshot.cut_changing(&listed.path, &file, listed.size, listed.is_sparse());
                let Some(chunks) = cut.ok().filter(|_| version.is_in(&file)) else { return Ok(false) };
                snapshot.add(Entry { content: Content::File(chunks), ..entry.clone() })?;
            }
            Sink::Archive(tar) => {
                let mut header = header_of(entry, tar::EntryType::Regular, listed.size);
                read_whole(&listed.path, &file, listed.size, |bytes| tar.append_data(&mut header, &entry.path, bytes))?;

                // An archive cannot take an entry back. The next attempt finds a substitute.
                if !version.is_in(&file) {
                    return Err(io::Error::other(format!("{:?} was overwritten while it was read", listed.path)));
                }
            }
        }
        Ok(true)
    }

    fn add_substitute(&self, sink: &mut Sink<'_, '_>, version: &Version, top: &Path) -> io::Result<bool> {
        let later = {
            let timeline = &mut lock(&self.outputs.state).timeline;
            let path = &version.entry.path;
            let is_open = timeline.current(path).is_some_and(|now| now.is_open);
            timeline.refresh(path, is_open);

            let is_whole = |now: &&Version| !now.is_partial() && !now.is_truncated(&timeline.places);
            timeline.current(path).filter(|now| now.entry.kind.is_file()).filter(is_whole).cloned()
        };

        match later {
            Some(later) if self.add_file(sink, &later, top)? => Ok(true),
            _ => sink.reuse(&entry_of(version, top), None),
        }
    }
}

fn header_of(entry: &Entry, kind: tar::EntryType, size_bytes: u64) -> tar::Header {
    let mut header = crate::archive::header(kind, entry.mode, size_bytes, entry.mtime);
    entry.attributes.iter().for_each(|attributes| attributes.write_to(&mut header));
    header
}

impl Sink<'_, '_> {
    /// An archive has zeros for a file's holes, and a manifest has an entry for each 4 MiB of them.
    fn cost(&self, version: &Version) -> u64 {
        let is_compact = matches!(self, Self::Chunks(..)) && version.entry.size <= crate::checkpoint::LENGTH_BYTES_MAX;
        if is_compact { version.entry.stored_bytes() } else { version.entry.size }
    }

    /// Adds a folder or a link or, if `entry` says so, a file with these `bytes`.
    fn add(&mut self, entry: Entry, bytes: &[u8]) -> io::Result<()> {
        match (self, &entry.content) {
            (Self::Chunks(snapshot, _), Content::File(_)) => snapshot.add_bytes(entry, bytes),
            (Self::Chunks(snapshot, _), _) => snapshot.add(entry),
            (Self::Archive(tar), Content::Link(target)) => {
                tar.append_link(&mut header_of(&entry, tar::EntryType::Symlink, 0), &entry.path, target)
            }
            (Self::Archive(tar), content) => {
                let kind =
                    if *content == Content::Folder { tar::EntryType::Directory } else { tar::EntryType::Regular };
                tar.append_data(&mut header_of(&entry, kind, bytes.len() as u64), &entry.path, bytes)
            }
        }
    }

    fn add_file(&mut self, entry: Entry, bytes: &[u8]) -> io::Result<()> {
        self.add(Entry { content: Content::File(Vec::new()), ..entry }, bytes)
    }

    fn add_json(&mut self, path: PathBuf, json: Vec<u8>) -> io::Result<()> {
        self.add_file(Entry::new(path, 0o644, 0, Content::Folder), &json)
    }

    /// Adds the last checkpoint's file of this path, if that has one and, with an `id`, in that version.
    fn reuse(&mut self, entry: &Entry, id: Option<ContentDigest>) -> io::Result<bool> {
        let Self::Chunks(snapshot, before) = self else { return Ok(false) };
        let content = before.files.get(&entry.path).filter(|_| id.is_none_or(|id| before.versions.contains(&id)));
        let Some(content) = content.cloned() else { return Ok(false) };
        snapshot.add(Entry { content, ..entry.clone() }).map(|()| true)
    }

    /// Records a saved version for the next checkpoint.
    fn note(&mut self, version: &Version, is_idle: bool) {
        if let Self::Chunks(snapshot, _) = self
            && !version.is_open
        {
            snapshot.origin.versions.insert(id_of(version, false));
            snapshot.origin.versions.extend(is_idle.then(|| id_of(version, true)));
        }
    }
}
