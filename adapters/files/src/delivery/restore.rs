//! Brings a checkpoint from the store into a staging folder, and moves it from there into a run's folder.
//!
//! Large files are written in place and in parallel. If the server has an earlier copy of one, only the chunks that
//! differ are fetched, so an interrupted restore resumes too.
//!
//! ```text
//! files/                the checkpoint, or whatever may be reused for it
//! earlier/              the previous `files`, while they are taken over
//! checkpoint-0.spool/   exists once `files` is complete; it is the base of the run's first snapshot
//! ```

use super::attributes::{self, HardLinks, is_sparse};
use super::holes::is_hole;
use super::link::StoreClient;
use super::send::read_verified;
use super::spool::Spool;
use super::{BATCH_CHUNKS, TRANSFER_THREADS, invalid, shards};
use crate::archive::tree::{Folder, kind};
use crate::archive::{self, ArchiveError, Limits, UnpackOptions, data_blocks};
use crate::ranks::VARIANTS;
use crate::space::{Claim, Ledger};
use crate::store::{Chunk, Content, Entry, FolderManifest, for_each, read_archive};
use adapter_contract::chunks::{PartName, Restore, StoreLink};
use adapter_contract::sync::lock;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const FILES: &str = "files";
const EARLIER: &str = "earlier";
const RESTORED: PartName = PartName::Checkpoint(0);
/// The disk space that a file or folder may take beyond its length.
const BLOCK_BYTES: u64 = 4096;
/// Each batch holds its files open.
const BATCH_FILES: usize = 64;

fn io_error(error: ArchiveError) -> io::Error {
    match &error {
        ArchiveError::Malformed(cause) | ArchiveError::Write(cause) | ArchiveError::Io { error: cause, .. } => {
            io::Error::new(cause.kind(), error.to_string())
        }
        _ => invalid(error.to_string()),
    }
}

fn is_large(entry: &Entry) -> bool {
    matches!(&entry.content, Content::File(chunks) if !chunks.is_empty())
}

/// Moves the checkpoint folder `path` of an ended run into the existing folder `staging`, for [`stage`] to reuse.
pub fn set_aside(root: &Path, path: &str, staging: &Path) -> io::Result<()> {
    let folder = Folder::root(root).and_then(|root| root.folder(Path::new(path))).map_err(io_error)?;
    std::fs::rename(root.join(folder.path()), staging.join(FILES))
}

/// Fills the folder `staging`, which no run can reach, with what `rank` gets of a checkpoint.
pub fn stage(staging: &Path, rank: u32, restore: &Restore, link: &dyn StoreLink) -> io::Result<()> {
    let client = StoreClient::new(link);
    let descriptor = shards::select(&client.manifest(restore.digest)?, restore, rank)?;
    let manifest = &descriptor.manifest;

    let spool = Spool::of(staging, RESTORED);
    spool.remove();
    let files = staging.join(FILES);
    let reused_bytes = keep_reusable(staging, manifest, rank)?;
    let claim = Ledger::of(staging).reserve(disk_bytes(manifest).saturating_sub(reused_bytes))?;

    let mut small = FolderManifest::default();
    small.reserve(manifest.as_bytes().len());
    for mut entry in manifest.entries().filter(|entry| !is_large(entry)) {
        // Folders stay writable until they are adopted.
        if let Some(attributes) = &mut entry.attributes {
            attributes.is_in_header = entry.content != Content::Folder;
        }
        small.push(&entry)?;
    }
    let limits = Limits { entries_max: u64::MAX, bytes_max: small.file_bytes() };
    let options = UnpackOptions { limits, ..UnpackOptions::default() };
    read_archive(&small, &client, TRANSFER_THREADS, |tar| archive::unpack(tar, &files, ".", &options))
        .map_err(io_error)?;
    claim.written(disk_bytes(&small));

    let mut links = HardLinks::default();
    let mut large = manifest.entries().filter(|entry| is_large(entry) && links.first_name(entry).is_none()).peekable();
    while large.peek().is_some() {
        let entries: Vec<Entry> = large.by_ref().take(BATCH_FILES).collect();
        fill(&files, &entries, &client, &claim)?;
    }
    link_large_files(&files, manifest, &client, &claim)?;

    std::fs::create_dir_all(&spool.0)?;
    descriptor.write(&spool.descriptor_path())?;
    spool.mark_delivered()
}

/// The most disk space that a restored folder takes.
pub fn disk_bytes(manifest: &FolderManifest) -> u64 {
    attributes::stored_bytes(manifest).saturating_add(manifest.entry_count() * BLOCK_BYTES)
}

/// Creates the further names of large files. On a file system without hard links they become copies.
fn link_large_files(
    files: &Path,
    manifest: &FolderManifest,
    client: &StoreClient<'_>,
    claim: &Claim,
) -> io::Result<()> {
    let top = Folder::root(files).map_err(io_error)?;
    let mut links = HardLinks::default();
    for entry in manifest.entries().filter(is_large) {
        let Some((first, name)) = links.first_name(&entry).zip(entry.path.file_name()) else { continue };
        if attributes::link(&top, &first, &make_parent(files, &entry.path)?, name).is_err() {
            fill(files, std::slice::from_ref(&entry), client, claim)?;
        }
    }
    Ok(())
}

/// Leaves in `files` only the large files that the manifest names. Returns the disk space that this saves.
fn keep_reusable(staging: &Path, manifest: &FolderManifest, rank: u32) -> io::Result<u64> {
    let files = staging.join(FILES);
    let earlier = staging.join(EARLIER);
    let _ = std::fs::remove_dir_all(&earlier);
    if files.exists() {
        std::fs::rename(&files, &earlier)?;
    }
    std::fs::create_dir_all(&files)?;

    let Ok(from) = Folder::root(&earlier) else { return Ok(0) };
    let own_variants = Path::new(VARIANTS).join(rank.to_string());
    // Earlier content would show through the holes of a sparse file.
    let reusable = manifest.entries().filter(|entry| is_large(entry) && !is_sparse(entry));
    let mut large: Vec<(PathBuf, u64)> = reusable.map(|entry| (entry.path, entry.content.size_bytes())).collect();
    // A rank's variant had the name that rank 0's file has in the manifest.
    large.sort_by_key(|(path, _)| !path.starts_with(&own_variants));

    let mut reused_bytes = 0;
    for (path, size_bytes) in large {
        let moved = take_over(&from, &path, &files, &path)
            .or_else(|| take_over(&from, path.strip_prefix(&own_variants).ok()?, &files, &path));
        reused_bytes += moved.unwrap_or(0).min(size_bytes);
    }
    let _ = std::fs::remove_dir_all(earlier);
    Ok(reused_bytes)
}

/// Moves a regular file that has no other name. Returns the disk space that it takes.
fn take_over(from: &Folder, old_path: &Path, files: &Path, path: &Path) -> Option<u64> {
    let parent = from.folder(old_path.parent()?).ok()?;
    let (file, meta) = parent.open(old_path.file_name()?).ok().filter(|(_, meta)| meta.nlink() == 1)?;
    file.set_permissions(Permissions::from_mode(0o600)).ok()?;

    let target = make_parent(files, path).ok()?;
    rustix::fs::renameat(parent.file(), old_path.file_name()?, target.file(), path.file_name()?).ok()?;
    Some(meta.blocks().saturating_mul(512))
}

/// Opens the folder that holds `path`, and creates it if necessary. Follows no link.
fn make_parent(root: &Path, path: &Path) -> io::Result<Folder> {
    let mut folder = Folder::root(root).map_err(io_error)?;
    for name in path.parent().unwrap_or(Path::new("")) {
        match rustix::fs::mkdirat(folder.file(), name, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => folder = folder.child(name)?,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(folder)
}

/// A chunk's place in a file.
struct Extent {
    file: Arc<File>,
    offset: u64,
    chunk: Chunk,
    /// The file was this long before, so it may have the chunk already.
    may_exist: bool,
    is_sparse: bool,
}

fn fill(files: &Path, entries: &[Entry], client: &StoreClient<'_>, claim: &Claim) -> io::Result<()> {
    let mut opened = Vec::new();
    let mut extents = Vec::new();
    for entry in entries {
        let name = entry.path.file_name().ok_or_else(|| invalid("a file has no name"))?;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let parent = make_parent(files, &entry.path)?;
        let file = Arc::new(File::from(rustix::fs::openat(parent.file(), name, flags, Mode::from_raw_mode(0o600))?));
        let earlier_bytes = file.metadata()?.len();

        let is_sparse = is_sparse(entry);
        let mut offset = 0;
        for chunk in entry.content.chunks() {
            if !is_sparse || !is_hole(chunk) {
                let may_exist = offset < earlier_bytes;
                extents.push(Extent { file: Arc::clone(&file), offset, chunk: *chunk, may_exist, is_sparse });
            }
            offset += chunk.size_bytes;
        }
        opened.push(file);
    }

    extents.chunks(BATCH_CHUNKS).try_for_each(|batch| fetch(batch, client, claim))?;

    for (entry, file) in entries.iter().zip(opened) {
        file.set_len(entry.content.size_bytes())?;
        file.set_permissions(Permissions::from_mode((entry.mode & 0o777) | 0o400))?;
        if let Some(time) = attributes::modified(entry) {
            file.set_modified(time)?;
        }
    }
    Ok(())
}

fn fetch(extents: &[Extent], client: &StoreClient<'_>, claim: &Claim) -> io::Result<()> {
    let (reusable, absent): (Vec<&Extent>, Vec<&Extent>) = extents.iter().partition(|extent| extent.may_exist);
    let missing = Mutex::new(absent);
    for_each(&reusable, TRANSFER_THREADS, &|extent| {
        if read_verified(&extent.file, extent.offset, &extent.chunk).is_none() {
            lock(&missing).push(*extent);
        }
        Ok(())
    })?;

    let missing = std::mem::take(&mut *lock(&missing));
    let chunks: Vec<Chunk> = missing.iter().map(|extent| extent.chunk).collect();
    client.download_batch(&chunks, &|index, bytes| {
        let extent = missing[index];
        if extent.is_sparse {
            data_blocks(&bytes).try_for_each(|(at, block)| extent.file.write_all_at(block, extent.offset + at))?;
        } else {
            extent.file.write_all_at(&bytes, extent.offset)?;
        }
        claim.written(extent.chunk.size_bytes);
        Ok(())
    })
}

/// Moves a staged checkpoint into the folder `into` below `root`, and gives it to the user `owner`. `store` will have
/// the run's checkpoints. Returns the most disk space that it takes.
pub fn adopt(staging: &Path, root: &Path, into: &str, store: &Path, owner: Option<u32>) -> io::Result<u64> {
    // The spool goes first, so that a repeated call cannot take a half-moved folder for complete.
    let spool = Spool::of(store, RESTORED);
    std::fs::rename(Spool::of(staging, RESTORED).0, &spool.0)?;

    let options = UnpackOptions { owner, ..UnpackOptions::default() };
    archive::unpack(io::empty(), root, into, &options).map_err(io_error)?;
    let target = Folder::root(root).and_then(|root| root.folder(Path::new(into))).map_err(io_error)?;
    move_contents(&Folder::root(&staging.join(FILES)).map_err(io_error)?, &target, owner)?;

    let manifest = spool.descriptor()?.manifest;
    attributes::finish_folders(&target, &manifest)?;

    let _ = std::fs::remove_dir_all(staging);
    Ok(disk_bytes(&manifest))
}

fn move_contents(from: &Folder, to: &Folder, owner: Option<u32>) -> io::Result<()> {
    for name in from.list(u64::MAX).map_err(io_error)? {
        if kind(&from.stat(&name)?) == FileType::Directory {
            // The inputs may have left a link or a folder of this name.
            let _ = rustix::fs::unlinkat(to.file(), &name, AtFlags::empty());
            let _ = rustix::fs::mkdirat(to.file(), &name, Mode::from_raw_mode(0o700));

            let source = from.child(&name)?;
            let target = to.child(&name)?;
            move_contents(&source, &target, owner)?;
            target.file().set_permissions(source.file().metadata()?.permissions())?;
        } else {
            rustix::fs::renameat(from.file(), &name, to.file(), &name)?;
        }

        if owner.is_some() {
            let user = owner.map(Uid::from_raw);
            rustix::fs::chownat(to.file(), &name, user, owner.map(Gid::from_raw), AtFlags::SYMLINK_NOFOLLOW)?;
        }
    }
    Ok(())
}
