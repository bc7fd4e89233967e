//! Builds a folder from the parts of its manifest. The parts that an earlier version in the cache has too are neither
//! read nor needed: their files become hard links to that version's. All calls block.
//!
//! That is right only if no part replaces or changes what another has added. A folder for which this holds keeps a
//! *record*, and can be the [`Base`] of the next:
//!
//! ```text
//! index/<key>.parts/record/<digest>   what this archive added, and then the number of those entries
//! index/<key>.parts/record/manifest   written last
//! index/<key>.parts/record/linked     exists if the folder was built from a base
//! ```

use super::digests::FileDigests;
use crate::archive::{self, Addition, ArchiveError, Limits, UnpackOptions};
use crate::folder::{ArchivePart, FilePart, Manifest};
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write as _};
use std::path::{Path, PathBuf};

const RECORD: &str = "record";
const MANIFEST: &str = "manifest";
const LINKED: &str = "linked";

/// A record is not synced, so it ends with a count.
#[derive(Serialize, Deserialize)]
enum Row {
    End { additions: u64 },
    Added(Addition),
}

/// A complete folder from which another version can be built. It may be evicted at any time.
#[derive(Debug)]
pub struct Base {
    folder: PathBuf,
    record: PathBuf,
    archives: BTreeSet<ContentDigest>,
    files: BTreeSet<(String, ContentDigest, bool)>,
    digests: FileDigests,
}

/// The stored parts of a manifest.
pub trait PartSource {
    fn open(&self, digest: &ContentDigest) -> io::Result<Box<dyn Read + '_>>;

    /// The SHA-256 that the part is stated to have.
    fn sha256(&self, digest: &ContentDigest) -> ContentDigest;
}

/// Why a folder was not built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// Building it without a base may succeed.
    #[error("the earlier version cannot be used: {0}")]
    Base(#[source] ArchiveError),
    #[error(transparent)]
    Source(io::Error),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

impl Base {
    /// `None` if the `folder`, whose index has the folder `parts`, keeps no record.
    pub(super) fn open(folder: PathBuf, parts: &Path) -> Option<Self> {
        let record = parts.join(RECORD);
        let manifest = Manifest::parse(&fs::read(record.join(MANIFEST)).ok()?).ok()?;

        let archives = manifest.archives.iter().map(|part| part.digest).collect();
        let files = manifest.files.into_iter().map(|file| (file.path, file.digest, file.executable)).collect();
        Some(Self { folder, record, archives, files, digests: FileDigests::load(parts) })
    }

    fn has_file(&self, file: &FilePart) -> bool {
        self.files.contains(&(file.path.clone(), file.digest, file.executable))
    }

    /// The parts of `manifest` that [`build`] reads.
    pub fn lacking(&self, manifest: &Manifest) -> BTreeSet<ContentDigest> {
        let files = manifest.files.iter().filter(|file| !self.has_file(file)).map(|file| file.digest);
        let archives = manifest.archives.iter().map(|part| part.digest).filter(|it| !self.archives.contains(it));
        files.chain(archives).collect()
    }

    fn link_archive(&self, part: &ArchivePart, draft: &Path, record: &Path) -> Result<(), ArchiveError> {
        let rows = self.record.join(part.digest.hex());
        let failed = |error: io::Error| ArchiveError::io(&rows, error);
        let mut reader = BufReader::new(File::open(&rows).map_err(failed)?);

        let mut count = 0;
        let mut is_complete = false;
        let mut additions = std::iter::from_fn(|| {
            match bincode::serde::decode_from_std_read(&mut reader, bincode::config::standard().with_limit::<65_536>())
            {
                Ok(Row::Added(addition)) => {
                    count += 1;
                    return Some(addition);
                }
                Ok(Row::End { additions }) => is_complete = additions == count + 1,
                Err(_) => {}
            }
            None
        });
        archive::link_additions(&mut additions, &self.folder, draft)?;

        if !is_complete {
            return Err(failed(io::ErrorKind::UnexpectedEof.into()));
        }
        fs::hard_link(&rows, record.join(part.digest.hex())).map_err(failed)
    }
}

/// Whether the draft whose index has the folder `parts` was built from a base.
pub(super) fn is_linked(parts: &Path) -> bool {
    parts.join(RECORD).join(LINKED).exists()
}

/// Replaces the contents of `draft` with the folder that `manifest` describes.
pub fn build(
    draft: &Path,
    manifest: &Manifest,
    base: Option<&Base>,
    source: &dyn PartSource,
) -> Result<(), BuildError> {
    let record = draft.with_extension("parts").join(RECORD);
    let disk = |error: io::Error| ArchiveError::io(draft, error);

    // New folders, because a cancelled call may still have the old ones open.
    for folder in [draft, &record] {
        super::unless_missing(fs::remove_dir_all(folder)).and_then(|()| fs::create_dir_all(folder)).map_err(disk)?;
    }

    let parts: BTreeSet<ContentDigest> = manifest.parts().map(|(digest, _)| digest).collect();
    let base = base.filter(|base| base.lacking(manifest) != parts);
    let mut builder =
        Builder { draft, record: &record, base, source, digests: FileDigests::default(), only_adds: true };
    manifest.files.iter().try_for_each(|file| builder.add_file(file))?;
    manifest.archives.iter().try_for_each(|part| builder.add_archive(part))?;

    builder.digests.save(draft).map_err(disk)?;
    if !builder.only_adds {
        return Ok(fs::remove_dir_all(&record).map_err(disk)?);
    }
    if base.is_some() {
        File::create(record.join(LINKED)).map_err(disk)?;
    }
    Ok(fs::write(record.join(MANIFEST), manifest.to_bytes()).map_err(disk)?)
}

struct Builder<'a> {
    draft: &'a Path,
    record: &'a Path,
    base: Option<&'a Base>,
    source: &'a dyn PartSource,
    digests: FileDigests,
    /// Whether every entry so far was an [`Addition`].
    only_adds: bool,
}

impl Builder<'_> {
    /// A change of a linked file would change the base too, so a folder that does more than add is built without one.
    fn check_base(&self) -> Result<(), BuildError> {
        if self.only_adds || self.base.is_none() {
            return Ok(());
        }
        Err(BuildError::Base(ArchiveError::io(self.draft, io::Error::other("a part changes another part's entries"))))
    }

    fn add_file(&mut self, file: &FilePart) -> Result<(), BuildError> {
        if let Some(base) = self.base.filter(|base| base.has_file(file)) {
            let mut addition = std::iter::once(Addition::file(Path::new(&file.path)));
            archive::link_additions(&mut addition, &base.folder, self.draft).map_err(BuildError::Base)?;
            self.digests.inherit(&base.digests, &file.path);
            return Ok(());
        }

        self.only_adds &= self.draft.join(&file.path).symlink_metadata().is_err();
        self.check_base()?;

        let content = self.source.open(&file.digest).map_err(BuildError::Source)?;
        let mode = if file.executable { 0o755 } else { 0o644 };
        archive::place_file(content, self.draft, &file.path, mode, &UnpackOptions::default())?;
        self.digests.add(self.draft, &file.path, self.source.sha256(&file.digest));
        Ok(())
    }

    fn add_archive(&mut self, part: &ArchivePart) -> Result<(), BuildError> {
        if let Some(base) = self.base.filter(|base| base.archives.contains(&part.digest)) {
            return base.link_archive(part, self.draft, self.record).map_err(BuildError::Base);
        }

        let path = self.record.join(part.digest.hex());
        let disk = |error: io::Error| ArchiveError::io(&path, error);
        let mut rows = BufWriter::new(File::create(&path).map_err(disk)?);
        let mut write = |row: Row| {
            let written = bincode::serde::encode_into_std_write(row, &mut rows, bincode::config::standard());
            written.map(drop).map_err(|error| disk(io::Error::other(error)))
        };

        let mut count = 0;
        let mut observer = |entry: Option<Addition>| {
            self.only_adds &= entry.is_some();
            count += 1;
            match entry {
                Some(addition) if self.only_adds => write(Row::Added(addition)),
                _ if self.base.is_some() => Err(disk(io::ErrorKind::Unsupported.into())),
                _ => Ok(()),
            }
        };
        let mut content = self.source.open(&part.digest).map_err(BuildError::Source)?;
        let unpacked =
            archive::unpack_observed(&mut content, self.draft, Limits::bytes(part.size_bytes), &mut observer);
        self.check_base()?;
        unpacked?;

        // Zeros, which a power cut may leave, must not read as the end of an empty record.
        write(Row::End { additions: count + 1 })?;
        Ok(rows.flush().map_err(disk)?)
    }
}
