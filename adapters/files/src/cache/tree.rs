//! The files of a cached folder: sealing them, splitting them into parts, and putting parts together again. Memory does
//! not grow with the number of files.

use crate::archive::{self, ArchiveError, Limits, UnpackOptions, header};
use crate::folder::{Hashing, digest_of};
use adapter_contract::contract::RunInput;
use adapter_contract::job::FolderParts;
use cpi::reason::{Reason, ReasonCode};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, BufWriter};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use tar::EntryType;

/// This many entries are synced one by one. With more, the whole file system is.
const SYNCED_SINGLY_MAX: u64 = 64;
/// Files from this size are parts of their own, up to a number that leaves room for a run's other inputs.
const LARGE_BYTES: u64 = 64 << 20;
const LARGE_FILES_MAX: usize = 500;
const LARGE_PATH_BYTES_MAX: usize = 700;
/// An archive ends after this many bytes or entries. Workers of earlier releases unpack at most a million.
const ARCHIVE_BYTES: u64 = 64 << 30;
const ARCHIVE_ENTRIES: u64 = 500_000;

type Visit<'a> = dyn FnMut(&Path, &Metadata) -> io::Result<()> + 'a;

/// Visits everything below `folder`, a folder before its contents. Links are not followed.
fn walk(folder: &Path, visit: &mut Visit<'_>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, meta) = (entry.path(), entry.metadata()?);
        visit(&path, &meta)?;
        if meta.is_dir() {
            walk(&path, visit)?;
        }
    }
    Ok(())
}

fn sum(folder: &Path, mut bytes_of: impl FnMut(&Metadata) -> u64) -> io::Result<u64> {
    let mut total = 0;
    walk(folder, &mut |_, meta| {
        total += bytes_of(meta);
        Ok(())
    })?;
    Ok(total)
}

/// Some file systems count blocks only once they are written.
fn on_disk(meta: &Metadata) -> u64 {
    (meta.blocks() * 512).max(meta.len())
}

/// The disk space that a folder's contents take.
pub(super) fn size_of(folder: &Path) -> io::Result<u64> {
    sum(folder, on_disk)
}

/// Lets everybody read a folder and nobody write its files, and syncs it. Returns the disk space that it takes.
pub(super) fn seal(folder: &Path) -> io::Result<u64> {
    let (mut entries, mut bytes) = (0, 0);
    let mut seal_one = |path: &Path, meta: &Metadata| -> io::Result<()> {
        (entries, bytes) = (entries + 1, bytes + on_disk(meta));
        let mode = match meta.mode() & 0o100 {
            _ if meta.is_dir() => 0o755,
            _ if !meta.is_file() => return Ok(()),
            0 => 0o444,
            _ => 0o555,
        };
        if meta.mode() & 0o7777 != mode {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        if entries <= SYNCED_SINGLY_MAX { File::open(path)?.sync_all() } else { Ok(()) }
    };
    seal_one(folder, &folder.metadata()?)?;
    walk(folder, &mut seal_one)?;
    if entries > SYNCED_SINGLY_MAX {
        rustix::fs::syncfs(File::open(folder)?)?;
    }
    Ok(bytes)
}

/// About the length of the archives that [`split`] writes.
pub(super) fn archived_bytes(folder: &Path) -> io::Result<u64> {
    let mut large = 0;
    sum(folder, |meta| {
        large += usize::from(meta.len() >= LARGE_BYTES);
        if meta.len() >= LARGE_BYTES && large <= LARGE_FILES_MAX { 0 } else { meta.len() + 1024 }
    })
}

/// An archive that is being written.
struct Archive {
    path: PathBuf,
    tar: tar::Builder<BufWriter<Hashing<File>>>,
    entries: u64,
    bytes: u64,
}

impl Archive {
    fn create(folder: &Path, number: usize) -> io::Result<Self> {
        let path = folder.join(format!("{number}.tar"));
        let tar = tar::Builder::new(BufWriter::with_capacity(256 << 10, Hashing::new(File::create(&path)?)));
        Ok(Self { path, tar, entries: 0, bytes: 0 })
    }

    fn finish(self) -> io::Result<RunInput> {
        let (digest, _) = self.tar.into_inner()?.into_inner().map_err(io::IntoInnerError::into_error)?.finish();
        File::open(&self.path)?.sync_all()?;
        let label = self.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(RunInput { path: label, source: self.path, digest, executable: false })
    }
}

/// Hashes the large files of `folder` where they are, and packs everything else into archives in `archives`.
pub(super) fn split(folder: &Path, archives: &Path) -> io::Result<FolderParts> {
    let (mut parts, mut archive) = (FolderParts::default(), Archive::create(archives, 0)?);
    walk(folder, &mut |source, meta| {
        let (path, executable) = (source.strip_prefix(folder).unwrap_or(source), meta.mode() & 0o100 != 0);
        let is_large = meta.is_file() && meta.len() >= LARGE_BYTES && parts.files.len() < LARGE_FILES_MAX;
        if let Some(path) = path.to_str().filter(|path| is_large && path.len() <= LARGE_PATH_BYTES_MAX) {
            let (digest, _) = digest_of(File::open(source)?)?;
            parts.files.push(RunInput { path: path.to_owned(), source: source.to_owned(), digest, executable });
            return Ok(());
        }
        if archive.entries >= ARCHIVE_ENTRIES || archive.bytes >= ARCHIVE_BYTES {
            let next = Archive::create(archives, parts.archives.len() + 1)?;
            parts.archives.push(std::mem::replace(&mut archive, next).finish()?);
        }
        (archive.entries, archive.bytes) = (archive.entries + 1, archive.bytes + meta.len());
        if meta.is_dir() {
            archive.tar.append_data(&mut header(EntryType::Directory, 0o755, 0, 0), path, io::empty())
        } else if meta.is_symlink() {
            archive.tar.append_link(&mut header(EntryType::Symlink, 0o777, 0, 0), path, source.read_link()?)
        } else {
            let mut header = header(EntryType::Regular, if executable { 0o755 } else { 0o644 }, meta.len(), 0);
            archive.tar.append_data(&mut header, path, File::open(source)?)
        }
    })?;
    parts.archives.push(archive.finish()?);
    Ok(parts)
}

/// Empties `draft`, and fills it with verified `parts`. A large file is linked instead of copied if `may_take` its source.
pub fn assemble(draft: &Path, parts: &FolderParts, may_take: bool) -> Result<(), Reason> {
    let disk = |error: io::Error| Reason::new(ReasonCode::DiskFull, format!("failed to cache a folder: {error}"));
    let open = |part: &RunInput| {
        let lost = |error: io::Error| Reason::new(ReasonCode::InputCorrupt, format!("{}: {error}", part.path));
        if File::open(&part.source).and_then(digest_of).map_err(lost)?.0 != part.digest {
            return Err(lost(io::Error::other("the content does not match its digest")));
        }
        File::open(&part.source).map_err(lost)
    };
    fs::remove_dir_all(draft).and_then(|()| fs::create_dir(draft)).map_err(disk)?;
    let options = UnpackOptions::default();
    for part in &parts.files {
        let (file, mode) = (open(part)?, if part.executable { 0o755 } else { 0o644 });
        // This checks the path, and creates the folders above it.
        archive::place_file(io::empty(), draft, &part.path, mode, &options).map_err(|error| error.reason())?;
        let (target, is_unshared) = (draft.join(&part.path), file.metadata().map_err(disk)?.nlink() == 1);
        fs::remove_file(&target).map_err(disk)?;
        if !(may_take && is_unshared && fs::hard_link(&part.source, &target).is_ok()) {
            fs::copy(&part.source, &target).map_err(disk)?;
        }
        fs::set_permissions(&target, Permissions::from_mode(mode)).map_err(disk)?;
    }
    for part in &parts.archives {
        let mut file = open(part)?;
        let limits = Limits::bytes(file.metadata().map_err(disk)?.len());
        archive::unpack_read_only(&mut file, draft, limits).map_err(|error| error.reason())?;
    }
    Ok(())
}

/// Creates the folder `path` in a run's folder `work`, and returns it. Fails if an input has put a link on the way.
pub fn mount_point(work: &Path, path: &str, owner: Option<u32>) -> Result<PathBuf, ArchiveError> {
    archive::unpack(io::empty(), work, path, &UnpackOptions { owner, ..UnpackOptions::default() })?;
    let real = |path: &Path| path.canonicalize().map_err(|error| ArchiveError::io(path, error));
    let (work, point) = (real(work)?, real(&work.join(path))?);
    if point == work || point != work.join(path) {
        return Err(ArchiveError::Unsafe { path: path.into(), why: "is or passes through a link" });
    }
    Ok(point)
}
