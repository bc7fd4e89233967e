//! Gives an output the form in which it leaves its server: chunks that stay in the run's files or, if it is small or the
//! run does not move chunks, one file.

use crate::archive::{ArchiveError, Limits, Packed, Packer, to_file};
use crate::chunks::CHUNKED_BYTES_MIN;
use crate::delivery::snapshot::Snapshot;
use crate::delivery::spool::{Origin, Spool, SpoolWriter};
use crate::delivery::{Header, Kind, MAGIC};
use crate::ranks::Rank;
use crate::space::{Claim, Ledger};
use crate::store::{Content, Entry};
use adapter_contract::chunks::{Part, PartName};
use adapter_contract::contract::OutputFound;
use std::collections::HashSet;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// The store keeps a folder within these limits as one file anyway.
const SMALL: Limits = Limits { entries_max: 4096, bytes_max: CHUNKED_BYTES_MIN };

/// Adds the entries of one output. It may be called twice.
type AddEntries<'a> = &'a dyn Fn(&mut Packer<'_, '_>) -> Result<(), ArchiveError>;

/// Where and how a run's outputs are packed.
#[derive(Clone, Copy)]
pub(super) struct Packing<'a> {
    pub work: &'a Path,
    pub archives: &'a Path,
    pub rank: Option<Rank>,
    pub in_chunks: bool,
}

impl Packing<'_> {
    /// Packs a folder that is returned as `path`. Its files may have `bytes_max`, and an archive `disk_bytes_max`.
    pub fn folder(
        &self,
        name: PartName,
        path: &str,
        bytes_max: u64,
        disk_bytes_max: u64,
        add: AddEntries<'_>,
    ) -> Result<(Packed, OutputFound), ArchiveError> {
        std::fs::create_dir_all(self.archives).map_err(ArchiveError::Write)?;
        if !self.in_chunks {
            return self.archive(name, path, Limits::bytes(bytes_max), disk_bytes_max, add);
        }

        // The parts of a gang's ranks must all have the same form.
        if self.rank.is_none() {
            let limits = Limits { bytes_max: bytes_max.min(SMALL.bytes_max), ..SMALL };
            match self.archive(name, path, limits, disk_bytes_max, add) {
                Err(ArchiveError::TooLarge(_) | ArchiveError::TooManyEntries(_)) => {}
                // Chunks can stay in the run's files.
                Err(ArchiveError::Write(error)) if error.kind() == io::ErrorKind::StorageFull => {}
                packed => return packed,
            }
        }
        self.cut(name, path, Kind::Folder, |snapshot| {
            let mut packer = Packer::of_snapshot(snapshot, Limits::bytes(bytes_max));
            add(&mut packer)?;
            packer.finish()
        })
    }

    /// Whether a file leaves as chunks. One that looks like a descriptor must.
    pub fn cuts(&self, file: &File, meta: &Metadata) -> bool {
        let mut start = [0; MAGIC.len()];
        self.in_chunks
            && (meta.len() >= CHUNKED_BYTES_MIN || (file.read_exact_at(&mut start, 0).is_ok() && start == *MAGIC))
    }

    /// Cuts a file that is at `resolved` in the run's folder, and is returned as `path`.
    pub fn file(
        &self,
        name: PartName,
        path: &str,
        file: &File,
        meta: &Metadata,
        resolved: &Path,
    ) -> Result<OutputFound, ArchiveError> {
        let ((), found) = self.cut(name, path, Kind::File, |snapshot| {
            let entry = Entry::new("file".into(), 0, 0, Content::Folder);
            snapshot.add_unpacked(entry, file, meta.len(), resolved).map_err(ArchiveError::Write)
        })?;

        let mode = Permissions::from_mode(0o600 | (meta.mode() & 0o100));
        std::fs::set_permissions(&found.source, mode).map_err(ArchiveError::Write)?;
        Ok(found)
    }

    fn archive(
        &self,
        name: PartName,
        path: &str,
        limits: Limits,
        disk_bytes_max: u64,
        add: AddEntries<'_>,
    ) -> Result<(Packed, OutputFound), ArchiveError> {
        let source = Spool::of(self.archives, name).0.with_extension("tar");
        let (packed, digest, size_bytes) = to_file(&source, |out| {
            let claim = Ledger::of(self.archives).empty_claim();
            let mut out = Bounded { out, bytes_left: disk_bytes_max, claim, is_only_form: !self.in_chunks };
            let mut packer = Packer::new(&mut out, limits);
            add(&mut packer)?;
            packer.finish()
        })?;
        Ok((packed, OutputFound { path: path.to_owned(), source, digest, size_bytes }))
    }

    fn cut<T>(
        &self,
        name: PartName,
        path: &str,
        kind: Kind,
        add: impl FnOnce(&mut Snapshot<'_>) -> Result<T, ArchiveError>,
    ) -> Result<(T, OutputFound), ArchiveError> {
        let spool = Spool::of(self.archives, name);
        let claim = Ledger::of(self.archives).empty_claim();
        let writer = SpoolWriter::create(&spool, HashSet::new(), claim).map_err(ArchiveError::Write)?;
        let mut snapshot = Snapshot::new(&writer, Origin::of_output(self.work));
        let added = add(&mut snapshot).inspect_err(|_| spool.remove())?;

        let part = Part { rank: self.rank.map_or(0, |rank| rank.number), name };
        let header = Header { kind, parts: vec![part], ..Header::default() };
        let (digest, size_bytes) = snapshot.finish(header).map_err(ArchiveError::Write)?;
        Ok((added, OutputFound { path: path.to_owned(), source: spool.descriptor_path(), digest, size_bytes }))
    }
}

/// A writer that claims its space, and fails instead of exceeding a length.
struct Bounded<W> {
    out: W,
    bytes_left: u64,
    claim: Claim,
    /// The output would be lost without this file, so it is written even if the claim is refused.
    is_only_form: bool,
}

impl<W: Write> Write for Bounded<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len() as u64;
        if length > self.bytes_left {
            return Err(io::Error::other("the outputs have too many files, or their paths are too long"));
        }
        if let Err(refusal) = self.claim.grow(length)
            && !self.is_only_form
        {
            return Err(refusal.into());
        }

        self.out.write_all(bytes)?;
        self.claim.written(length);
        self.bytes_left -= length;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_uses_the_floor_of_a_disk_only_if_chunks_cannot_replace_it() {
        let write = |floor: u64, is_only_form: bool| {
            let claim = Ledger::of(&std::env::temp_dir()).keeping(floor).empty_claim();
            let mut out = Bounded { out: io::sink(), bytes_left: 100, claim, is_only_form };
            out.write_all(b"result").map_err(|error| error.kind())
        };

        assert_eq!(write(0, false), Ok(()));
        assert_eq!(write(u64::MAX, false), Err(io::ErrorKind::StorageFull));
        assert_eq!(write(u64::MAX, true), Ok(()));
    }
}
