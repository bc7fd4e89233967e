//! The files of a cached folder: sealing them, splitting them into parts, and putting parts together again. Memory does
//! not grow with the number of files.

use super::digests::FileDigests;
use super::listing::{InputReader, ListingWriter};
use crate::archive::{self, ArchiveError, Limits, UnpackOptions};
use crate::folder::{Hashing, digest_of};
use adapter_contract::contract::RunInput;
use adapter_contract::job::FolderParts;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// This many entries are synced one by one. With more, the whole file system is.
const SYNCED_SINGLY_MAX: u64 = 64;
/// Files from this size are parts of their own, up to a number that leaves room for a run's other inputs.
pub(super) const LARGE_BYTES: u64 = 64 << 20;
const LARGE_FILES_MAX: usize = 500;
const LARGE_PATH_BYTES_MAX: usize = 700;
/// An archive ends after this many bytes or entries.
const ARCHIVE_BYTES: u64 = 64 << 30;
const ARCHIVE_ENTRIES: u64 = 500_000;
/// The space that is reserved for an entry of a listing.
const LISTED_BYTES: u64 = 256;
const PIECE_BYTES: usize = 1 << 20;

/// How the archives of a folder are kept.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Listing,
    Tar,
}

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
pub(super) fn on_disk(meta: &Metadata) -> u64 {
    (meta.blocks() * 512).max(meta.len())
}

/// The disk space that a folder's contents take.
pub(super) fn size_of(folder: &Path) -> io::Result<u64> {
    sum(folder, on_disk)
}

/// The disk space that a complete folder takes.
#[derive(Default)]
pub(super) struct Sealed {
    pub size_bytes: u64,
    /// That of the files with several names.
    pub shared_bytes: u64,
}

/// Lets everybody read a folder and nobody write its files, and syncs it.
pub(super) fn seal(folder: &Path) -> io::Result<Sealed> {
    let mut entries = 0;
    let mut sealed = Sealed::default();
    let mut seal_one = |path: &Path, meta: &Metadata| -> io::Result<()> {
        entries += 1;
        sealed.size_bytes += on_disk(meta);
        if meta.is_file() && meta.nlink() > 1 {
            sealed.shared_bytes += on_disk(meta);
        }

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
    Ok(sealed)
}

/// About the disk space of what [`split`] writes.
pub(super) fn split_bytes(folder: &Path, form: Form) -> io::Result<u64> {
    let mut large = 0;
    sum(folder, |meta| {
        large += usize::from(meta.len() >= LARGE_BYTES);
        match form {
            Form::Listing => LISTED_BYTES,
            Form::Tar if meta.len() >= LARGE_BYTES && large <= LARGE_FILES_MAX => 0,
            Form::Tar => meta.len() + 1024,
        }
    })
}

/// Writes the archive that `listing` stands for to `out`, and returns its digest.
fn generate(listing: &Path, out: impl Write) -> io::Result<ContentDigest> {
    let mut reader = InputReader::open(listing)?;
    let mut out = Hashing::new(out);
    for offset in (0..reader.size_bytes()).step_by(PIECE_BYTES) {
        out.write_all(&reader.piece_blocking(offset, PIECE_BYTES)?)?;
    }
    Ok(out.finish().0)
}

fn part_of(listing: ListingWriter, form: Form) -> io::Result<RunInput> {
    let listing = listing.finish()?;
    let tar = listing.with_extension("tar");
    let label = tar.file_name().unwrap_or_default().to_string_lossy().into_owned();

    let (digest, source) = match form {
        Form::Listing => (generate(&listing, io::sink())?, listing),
        Form::Tar => {
            let mut file = File::create(&tar)?;
            let digest = generate(&listing, &mut file)?;
            file.sync_all()?;
            fs::remove_dir_all(listing)?;
            (digest, tar)
        }
    };
    Ok(RunInput { path: label, source, digest, executable: false })
}

/// Hashes the large files of `folder` where they are, unless they are `known`, and divides everything else among archives
/// in `archives`.
pub(super) fn split(folder: &Path, archives: &Path, form: Form, known: &FileDigests) -> io::Result<FolderParts> {
    let begin = |number: usize| ListingWriter::create(archives.join(number.to_string()), folder);
    let mut parts = FolderParts::default();
    let mut listing = begin(0)?;
    walk(folder, &mut |source, meta| {
        let (path, executable) = (source.strip_prefix(folder).unwrap_or(source), meta.mode() & 0o100 != 0);
        let is_large = meta.is_file() && meta.len() >= LARGE_BYTES && parts.files.len() < LARGE_FILES_MAX;
        if let Some(path) = path.to_str().filter(|path| is_large && path.len() <= LARGE_PATH_BYTES_MAX) {
            let digest = match known.get(path, meta) {
                Some(digest) => digest,
                None => digest_of(File::open(source)?)?.0,
            };
            parts.files.push(RunInput { path: path.to_owned(), source: source.to_owned(), digest, executable });
            return Ok(());
        }
        if listing.has_reached(ARCHIVE_ENTRIES, ARCHIVE_BYTES) {
            let full = std::mem::replace(&mut listing, begin(parts.archives.len() + 1)?);
            parts.archives.push(part_of(full, form)?);
        }
        listing.add(path, meta)
    })?;
    parts.archives.push(part_of(listing, form)?);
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
