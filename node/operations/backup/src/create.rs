//! Selects the files of a backup and writes them.

use crate::archive::{CONFIG, DATA, FORMAT, MANIFEST, Manifest, REGISTRY, VAULT, VAULT_KEY, Writer};
use crate::error::{BackupError, at};
use consensus_registry::RegistryReader;
use consensus_store::Checkpoint;
use node_api::time::timestamp;
use node_http::audit::CHECKPOINT_FILE;
use node_http::audit::reader::{LogFile, NUMBER_MAX, file_name};
use node_identity::Identity;
use node_membership::join::Membership;
use node_storage::layout::{Backup, entry_of};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The artifact store's chunks, below the data folder.
const CHUNKS: &str = "artifacts/objects";
/// The list of the engine's stores, below the data folder.
const ENGINES: &str = "artifacts/engines.json";

/// Where a backup is read from.
#[derive(Debug, Clone)]
pub struct Sources {
    /// The data folder.
    pub data_dir: PathBuf,
    /// The configuration file.
    pub config: PathBuf,
    /// The records database. It must not change during the backup.
    pub records: PathBuf,
    /// The registry's state. It must not change during the backup.
    pub registry: PathBuf,
    /// The vault; it need not exist.
    pub vault: PathBuf,
    /// The vault's key; it need not exist.
    pub vault_key: PathBuf,
    /// Whether to include tasks' inputs, outputs and logs.
    pub artifacts: bool,
}

/// A backup that was written.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The backup's manifest.
    pub manifest: Manifest,
    /// The number of files in it.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
}

/// Whether a storage engine may hold chunks of the node in `data_dir`. They are useless without their lists, which only a
/// backup with artifacts has.
pub fn has_engine(data_dir: &Path) -> bool {
    let Ok(stores) = std::fs::read(data_dir.join(ENGINES)) else { return false };
    !serde_json::from_slice::<Vec<serde_json::Value>>(&stores).is_ok_and(|stores| stores.is_empty())
}

/// Writes a backup to `out`. Blocking.
pub fn create(sources: &Sources, out: impl Write) -> Result<Summary, BackupError> {
    let manifest = describe(sources)?;
    let mut writer = Writer::new(out);
    writer.add_bytes(MANIFEST, &serde_json::to_vec_pretty(&manifest).expect("a manifest has only plain fields"))?;
    writer.add_bytes(CONFIG, &std::fs::read(&sources.config).map_err(at(&sources.config))?)?;
    let mut tree = Tree { writer, vanishing: false, added: Vec::new() };
    tree.add(&sources.registry, REGISTRY.as_ref(), &|_| false)?;
    tree.add(&sources.records, &Path::new(DATA).join("records"), &|_| false)?;
    tree.vanishing = true;
    tree.add(&sources.vault, VAULT.as_ref(), &|_| false)?;
    tree.add(&sources.vault_key, VAULT_KEY.as_ref(), &|_| false)?;
    let audit_files = tree.add_audit_log(&sources.data_dir)?;
    let separate = [&sources.vault, &sources.vault_key].map(|path| path.canonicalize().ok());
    tree.add(&sources.data_dir, DATA.as_ref(), &|path| {
        let inner = path.strip_prefix(&sources.data_dir).unwrap_or(path);
        let is_left_out = match entry_of(&inner.to_string_lossy()).backup {
            Backup::Always => false,
            Backup::WithArtifacts => !sources.artifacts,
            Backup::Separately | Backup::Never => true,
        };
        is_left_out
            || inner == Path::new(CHUNKS)
            || audit_files.iter().any(|file| file == inner)
            // Files that are still being written.
            || inner.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
            || (!inner.starts_with("artifacts") && path.canonicalize().is_ok_and(|real| separate.contains(&Some(real))))
    })?;
    if sources.artifacts {
        // Chunks are written before the layouts that name them, so they are copied after those.
        let is_draft = |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        tree.add(&sources.data_dir.join(CHUNKS), &Path::new(DATA).join(CHUNKS), &is_draft)?;
    }
    let summary = Summary { manifest, files: tree.writer.files, bytes: tree.writer.bytes };
    tree.writer.finish()?;
    Ok(summary)
}

/// Writes a backup atomically to a file that only its owner can read. Until then, its name begins with a dot. Blocking.
pub fn create_file(sources: &Sources, file: &Path) -> Result<Summary, BackupError> {
    let folder = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let prefix = format!(".{}", file.file_name().unwrap_or_default().to_string_lossy());
    let partial = tempfile::Builder::new().prefix(&prefix).tempfile_in(folder).map_err(at(folder))?;

    let summary = create(sources, BufWriter::new(partial.as_file()))?;
    partial.as_file().sync_all().map_err(BackupError::Write)?;

    partial.persist(file).map_err(|failure| at(file)(failure.error))?;
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(at(folder))?;
    Ok(summary)
}

/// Builds the manifest, and checks that the keys, the membership and the registry belong together.
fn describe(sources: &Sources) -> Result<Manifest, BackupError> {
    let membership = Membership::load(&sources.data_dir)?;
    let identity = Identity::load(&sources.data_dir.join("keys"))?;
    let registry = RegistryReader::new(Arc::new(Checkpoint { path: sources.registry.clone() }.read()?));
    let (Some(summary), Some(own)) = (registry.summary(), registry.member_of_key(&identity.signing_public())) else {
        return Err(BackupError::NotInRegistry);
    };
    Ok(Manifest {
        format: FORMAT,
        created_at: timestamp().round(jiff::Unit::Second).unwrap_or_default(),
        federation: membership.genesis.name,
        region: own.place.region.to_string(),
        member: membership.member.to_string(),
        applied_index: summary.applied,
        artifacts: sources.artifacts,
    })
}

/// Adds folders to an archive. Symbolic links are followed, because operators use them to spread data over disks.
struct Tree<W> {
    writer: Writer<W>,
    /// Whether a file may be missing, because the running node has just removed it.
    vanishing: bool,
    /// Device and inode of the folders being added, to detect a loop of links.
    added: Vec<(u64, u64)>,
}

impl<W: Write> Tree<W> {
    /// Adds the audit log as one unbroken chain, although the node may rotate it meanwhile. Returns the names that it covers.
    fn add_audit_log(&mut self, folder: &Path) -> Result<Vec<PathBuf>, BackupError> {
        // The checkpoint comes first, so that the copy of the log reaches it.
        self.add(&folder.join(CHECKPOINT_FILE), &Path::new(DATA).join(CHECKPOINT_FILE), &|_| false)?;
        let files = LogFile::open_all(folder).map_err(at(folder))?;
        for (name, log) in (0..).map(file_name).zip(files.iter().rev()) {
            self.writer.add_file(&Path::new(DATA).join(&name), &log.file, &folder.join(&name))?;
        }
        Ok((0..=NUMBER_MAX).map(file_name).chain([CHECKPOINT_FILE.into()]).collect())
    }

    fn add(&mut self, path: &Path, name: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<(), BackupError> {
        match self.add_existing(path, name, skip) {
            Err(BackupError::Io { source, .. }) if self.vanishing && source.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn add_existing(&mut self, path: &Path, name: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<(), BackupError> {
        let metadata = std::fs::metadata(path).map_err(at(path))?;
        if metadata.is_file() {
            return self.writer.add_file(name, &File::open(path).map_err(at(path))?, path);
        }
        if !metadata.is_dir() || self.added.contains(&(metadata.dev(), metadata.ino())) {
            return Ok(());
        }
        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(path))?;
        self.added.push((metadata.dev(), metadata.ino()));
        for entry in entries.iter().filter(|entry| !skip(&entry.path())) {
            self.add(&entry.path(), &name.join(entry.file_name()), skip)?;
        }
        self.added.pop();
        Ok(())
    }
}
