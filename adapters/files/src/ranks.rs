//! One folder out of those of a gang's ranks, as if they had shared a file system.
//!
//! A rank's part has the files that its command wrote. Rank 0's also has the *inherited* ones, which were inputs or
//! were restored. [`combine`] puts them together, and a written file replaces an inherited one. If ranks wrote different
//! files under one name, the lowest rank's keeps the name, and the others go to `.causeway-ranks/RANK/`.

use crate::archive::{ArchiveError, ENTRIES_MAX, HeaderLimit, Packed, to_file};
use crate::delivery::{Descriptor, merge};
use crate::folder::SAVED_OUTPUTS;
use cpi::ids::ContentDigest;
use std::collections::{BTreeSet, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Read as _, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tar::{EntryType, Header};

/// The folder for the files whose names a lower rank has taken.
pub(crate) const VARIANTS: &str = ".causeway-ranks";
/// The group name that marks an inherited entry.
pub(crate) const INHERITED: &str = "inherited";
/// In a checkpoint, the user name of a file is this and the number of the rank that saved it.
const WRITER: &str = "rank-";
/// The kernel's clock for file times lags by less than this.
pub(crate) const CLOCK_LAG: Duration = Duration::from_millis(20);
const BUFFER_BYTES: usize = 1 << 20;

/// A rank, and the time from which changes to its files are its own.
#[derive(Debug, Clone, Copy)]
pub struct Rank {
    pub(crate) number: u32,
    pub(crate) since: SystemTime,
}

impl Rank {
    /// Call this once the inputs are in place, and before the command starts. Blocks for 20 ms.
    pub fn begin(number: u32) -> Self {
        let since = SystemTime::now();
        std::thread::sleep(CLOCK_LAG);
        Self { number, since }
    }

    /// Whether the rank's command has written or changed an entry with this [`change_time`].
    pub(crate) fn has_written(&self, changed: SystemTime) -> bool {
        changed > self.since
    }

    /// Returns whether an entry belongs in this rank's archive, and marks its header if it is inherited.
    pub(crate) fn includes(&self, changed: SystemTime, header: &mut Header) -> bool {
        self.has_written(changed) || (self.number == 0 && header.set_groupname(INHERITED).is_ok())
    }
}

/// The last change of an entry's content or attributes, which a program cannot set.
pub(crate) fn change_time(meta: &Metadata) -> SystemTime {
    UNIX_EPOCH + Duration::new(meta.ctime().unsigned_abs(), meta.ctime_nsec() as u32)
}

/// A path with `#` for each of its numbers.
pub(crate) fn series_of(path: &Path) -> String {
    let path = path.to_string_lossy();
    let mut series = String::with_capacity(path.len());
    for c in path.chars().map(|c| if c.is_ascii_digit() { '#' } else { c }) {
        if c != '#' || !series.ends_with('#') {
            series.push(c);
        }
    }
    series
}

/// Where a rank's entry goes in the result.
pub(crate) enum Place {
    At(PathBuf),
    /// A lower rank has written the same.
    Duplicate,
    /// It was inherited, and its name is taken.
    Replaced,
}

/// The names that are taken in the result. A folder has no content.
pub(crate) struct Names<C>(HashMap<PathBuf, Option<C>>);

impl<C> Names<C> {
    pub fn new() -> Self {
        Self(HashMap::new())
    }

    /// Gives an entry its name. Written entries must come before inherited ones, and lower ranks before higher ones.
    pub fn place(
        &mut self,
        rank: usize,
        path: &Path,
        is_inherited: bool,
        content: Option<C>,
        equals: impl Fn(&C, &C) -> io::Result<bool>,
    ) -> io::Result<Place> {
        let is_blocked = path.ancestors().skip(1).any(|above| self.0.get(above).is_some_and(Option::is_some));
        let path = match (self.0.get(path), &content) {
            (None, _) if !is_blocked => path.to_owned(),
            _ if is_inherited => return Ok(Place::Replaced),
            (Some(None), None) => return Ok(Place::Duplicate),
            (Some(Some(taken)), Some(content)) if equals(taken, content)? => return Ok(Place::Duplicate),
            _ => Path::new(VARIANTS).join(rank.to_string()).join(path),
        };

        for above in path.ancestors().skip(1) {
            self.0.entry(above.to_owned()).or_insert(None);
        }
        self.0.insert(path.clone(), content);
        if self.0.len() as u64 > ENTRIES_MAX {
            return Err(io::Error::other(format!("the ranks have more than {ENTRIES_MAX} files and folders together")));
        }
        Ok(Place::At(path))
    }
}

/// An entry of an archive, other than a folder.
#[derive(Clone)]
enum Content<'a> {
    Link(PathBuf),
    /// An archive, and the offset and length in it.
    File(&'a File, u64, u64),
}

impl Content<'_> {
    fn equals(&self, other: &Self) -> io::Result<bool> {
        match (self, other) {
            (Self::Link(one), Self::Link(other)) => Ok(one == other),
            (Self::File(one, at, length), Self::File(other, other_at, other_length)) if length == other_length => {
                for done in (0..*length).step_by(BUFFER_BYTES) {
                    let count = (length - done).min(BUFFER_BYTES as u64) as usize;
                    let (mut left, mut right) = (vec![0; count], vec![0; count]);
                    one.read_exact_at(&mut left, at + done)?;
                    other.read_exact_at(&mut right, other_at + done)?;
                    if left != right {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => Ok(false),
        }
    }
}

struct Union<'a, W: Write> {
    tar: tar::Builder<BufWriter<W>>,
    names: Names<Content<'a>>,
    /// The ranks whose files are marked as theirs.
    writers: &'a [usize],
}

impl<'a, W: Write> Union<'a, W> {
    /// Adds either the inherited entries of an archive, or the others. `file` is the archive at `source`.
    fn add(&mut self, rank: usize, (source, file): (&Path, &'a File), inherited: bool) -> io::Result<()> {
        let limit = HeaderLimit::default();
        let mut archive = limit.archive(File::open(source)?);
        for entry in archive.entries_with_seek()? {
            let mut entry = entry?;
            limit.allow_content(&entry);

            let mut header = entry.header().clone();
            if (header.groupname_bytes() == Some(INHERITED.as_bytes())) != inherited {
                continue;
            }
            let content = match header.entry_type() {
                EntryType::Directory => None,
                EntryType::Symlink => Some(Content::Link(entry.link_name()?.unwrap_or_default().into_owned())),
                EntryType::Regular => Some(Content::File(file, entry.raw_file_position(), entry.size())),
                _ => return Err(io::Error::other("an entry is no file, folder or link")),
            };
            let place = self.names.place(rank, &entry.path()?, inherited, content.clone(), Content::equals)?;
            let Place::At(path) = place else { continue };

            match &content {
                Some(Content::Link(target)) => self.tar.append_link(&mut header, &path, target)?,
                None => self.tar.append_data(&mut header, &path, io::empty())?,
                Some(Content::File(_, _, length)) => {
                    if !inherited && self.writers.contains(&rank) && !path.starts_with(SAVED_OUTPUTS) {
                        header.set_username(&format!("{WRITER}{rank}"))?;
                    }
                    let mut bytes = (&mut entry).take(*length);
                    self.tar.append_data(&mut header, &path, io::BufReader::with_capacity(256 << 10, &mut bytes))?;
                    if bytes.limit() > 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
            }
        }
        Ok(())
    }
}

/// Combines the archives of ranks, given in ascending order, into the file `into`. Returns its digest and size. Blocking.
pub fn combine(archives: &[(usize, PathBuf)], into: &Path) -> io::Result<(ContentDigest, u64)> {
    combine_marking(archives, &[], into)
}

/// The ranks that [`combine_marking`] has marked in an archive. Reads only its headers. Blocking.
pub(crate) fn writers_of(archive: &Path) -> io::Result<BTreeSet<usize>> {
    let mut writers = BTreeSet::new();
    let limit = HeaderLimit::default();
    let mut archive = limit.archive(File::open(archive)?);
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        limit.allow_content(&entry);

        let name = entry.header().username().ok().flatten();
        writers.extend(name.and_then(|name| name.strip_prefix(WRITER)?.parse::<usize>().ok()));
    }
    Ok(writers)
}

/// Like [`combine`], and marks the files that come from the ranks `writers`. Descriptors yield a descriptor.
pub(crate) fn combine_marking(
    archives: &[(usize, PathBuf)],
    writers: &[usize],
    into: &Path,
) -> io::Result<(ContentDigest, u64)> {
    if let Some(parts) = Descriptor::read_all(archives)? {
        return merge(&parts, writers)?.write(into);
    }

    let files = archives.iter().map(|(_, source)| File::open(source)).collect::<io::Result<Vec<File>>>()?;
    let write = |out: &mut dyn Write| -> io::Result<()> {
        let tar = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, out));
        let mut union = Union { tar, names: Names::new(), writers };
        for inherited in [false, true] {
            for ((rank, source), file) in archives.iter().zip(&files) {
                union.add(*rank, (source.as_path(), file), inherited)?;
            }
        }
        union.tar.into_inner()?.flush()
    };
    match to_file(into, |out| write(out).map(|()| Packed::default()).map_err(ArchiveError::Write)) {
        Ok((_, digest, size_bytes)) => Ok((digest, size_bytes)),
        Err(ArchiveError::Write(error)) => Err(error),
        Err(error) => Err(io::Error::other(error)),
    }
}
