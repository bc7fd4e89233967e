//! Lists and copies the node's own files: its databases, and what `node_storage::layout` declares.

use crate::archive::{DATA, REGISTRY, VAULT, VAULT_KEY, Writer, entry_bytes};
use crate::create::{Scope, Sources};
use crate::error::{BackupError, at};
use node_http::audit::CHECKPOINT_FILE;
use node_http::audit::reader::{LogFile, NUMBER_MAX, file_name};
use node_storage::layout::{Backup, entry_of};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Receives a file's path, its name in the archive and its size.
type Visitor<'a> = &'a mut dyn FnMut(&Path, &Path, u64) -> Result<(), BackupError>;

/// The size of the node's own files in an archive.
pub(crate) fn measure(sources: &Sources, scope: Scope) -> Result<u64, BackupError> {
    let audit_files = audit_files().into_iter().filter_map(|name| sources.data_dir.join(name).metadata().ok());
    let mut bytes: u64 = audit_files.map(|file| entry_bytes(file.len())).sum();

    visit(sources, scope, &mut |_, _, size| {
        bytes += entry_bytes(size);
        Ok(())
    })?;
    Ok(bytes)
}

pub(crate) fn write(sources: &Sources, scope: Scope, writer: &mut Writer<impl Write>) -> Result<(), BackupError> {
    visit(sources, scope, &mut |path, name, _| writer.add_file(name, &File::open(path).map_err(at(path))?, path))?;
    write_audit_log(&sources.data_dir, writer)
}

fn audit_files() -> Vec<PathBuf> {
    (0..=NUMBER_MAX).map(file_name).chain([CHECKPOINT_FILE.into()]).collect()
}

/// Adds the audit log as one unbroken chain, although the node may rotate it meanwhile.
fn write_audit_log(folder: &Path, writer: &mut Writer<impl Write>) -> Result<(), BackupError> {
    // The checkpoint comes first, so that the copy of the log reaches it.
    let checkpoint = folder.join(CHECKPOINT_FILE);
    match File::open(&checkpoint) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        file => {
            writer.add_file(&Path::new(DATA).join(CHECKPOINT_FILE), &file.map_err(at(&checkpoint))?, &checkpoint)?
        }
    }

    let files = LogFile::open_all(folder).map_err(at(folder))?;
    for (name, log) in (0..).map(file_name).zip(files.iter().rev()) {
        writer.add_file(&Path::new(DATA).join(&name), &log.file, &folder.join(&name))?;
    }
    Ok(())
}

/// Visits all files except the audit log.
fn visit(sources: &Sources, scope: Scope, visitor: Visitor<'_>) -> Result<(), BackupError> {
    let mut walk = Walk { visitor, vanishing: false, entered: Vec::new() };
    walk.add(&sources.registry, REGISTRY.as_ref(), &|_| false)?;
    walk.add(&sources.records, &Path::new(DATA).join("records"), &|_| false)?;

    walk.vanishing = true;
    walk.add(&sources.vault, VAULT.as_ref(), &|_| false)?;
    walk.add(&sources.vault_key, VAULT_KEY.as_ref(), &|_| false)?;

    let audit_files = audit_files();
    let separate = [&sources.vault, &sources.vault_key].map(|path| path.canonicalize().ok());
    walk.add(&sources.data_dir, DATA.as_ref(), &|path| {
        let inner = path.strip_prefix(&sources.data_dir).unwrap_or(path);
        let is_left_out = match entry_of(&inner.to_string_lossy()).backup {
            Backup::Always => false,
            Backup::WithArtifacts => !scope.artifacts,
            Backup::OnRequest => !scope.everything,
            Backup::Separately | Backup::Never => true,
        };
        is_left_out
            || audit_files.iter().any(|file| file == inner)
            // Files that are still being written.
            || inner.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
            || (!inner.starts_with("artifacts") && path.canonicalize().is_ok_and(|real| separate.contains(&Some(real))))
    })
}

/// Symbolic links are followed, because operators use them to spread data over disks.
struct Walk<'a> {
    visitor: Visitor<'a>,
    /// Whether a file may be missing, because the running node has just removed it.
    vanishing: bool,
    /// Device and inode of the folders being visited, to detect a loop of links.
    entered: Vec<(u64, u64)>,
}

impl Walk<'_> {
    fn add(&mut self, path: &Path, name: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<(), BackupError> {
        match self.add_existing(path, name, skip) {
            Err(BackupError::Io { source, .. }) if self.vanishing && source.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn add_existing(&mut self, path: &Path, name: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<(), BackupError> {
        let metadata = std::fs::metadata(path).map_err(at(path))?;
        if metadata.is_file() {
            return (self.visitor)(path, name, metadata.len());
        }
        if !metadata.is_dir() || self.entered.contains(&(metadata.dev(), metadata.ino())) {
            return Ok(());
        }

        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(path))?;
        self.entered.push((metadata.dev(), metadata.ino()));
        for entry in entries.iter().filter(|entry| !skip(&entry.path())) {
            self.add(&entry.path(), &name.join(entry.file_name()), skip)?;
        }
        self.entered.pop();
        Ok(())
    }
}
