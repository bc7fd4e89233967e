//! Restores a backup into a data folder that holds no node.
//!
//! Everything is unpacked and verified in a staging folder first. `membership.json` is moved into place last, so a node
//! cannot start from an interrupted restore, and the restore can be repeated.

use crate::archive::{
    CONFIG, Contents, DATA, FORMAT, MANIFEST, Manifest, REGISTRY, Reader, SHARED_FORMAT, SHARED_KEY, VAULT, VAULT_KEY,
};
use crate::error::{BackupError, at};
use crate::escrow;
use crate::report::{ObjectsState, RestoreReport};
use crate::shared::{SharedFiles, SharedKey};
use crate::unpack::{EngineListing, Unpacker};
use crate::volumes::VolumeUnpacker;
use consensus_store::Records;
use cpi::ids::TaskId;
use node_config::Config;
use node_identity::{Identity, Signer};
use node_membership::first_start::{MARKER, RAFT_ID_FILE};
use node_membership::join::Membership;
use node_storage::folder::DataFolder;
use node_storage::layout::RESTORED_MARKER;
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The staging folder in the data folder.
pub(crate) const STAGING: &str = "restore.partial";
/// Exists in the staging folder while its files are being moved into place.
const INSTALLING: &str = "installing";
/// What identifies a node, besides its membership file.
const NODE_PATHS: &[&str] = &["keys/signing.key", "keys/transport.key", "records", "registry", RAFT_ID_FILE, MARKER];

/// A backup whose first entries have been read.
pub struct Backup<R> {
    /// What it holds.
    pub manifest: Manifest,
    /// The node's configuration file.
    pub config: Vec<u8>,
    rest: Reader<R>,
    shared: Option<SharedFiles>,
}

/// How a backup is restored.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions {
    /// Keeps the backup's objects, although newer ones are in escrow.
    pub is_rewinding: bool,
    /// Continues without the shared files and volumes that cannot be read.
    pub allows_missing: bool,
    /// Decrypts the volumes, but does not write them.
    pub is_drill: bool,
}

/// The result of a restore.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The number of active members in the restored registry.
    pub members: u64,
    /// What the backup has and lacks. Its `volumes` are those that were read whole.
    pub contents: Contents,
    /// The volumes that were still on the disk, and were left as they are.
    pub kept_volumes: BTreeSet<TaskId>,
}

pub(crate) fn read_manifest(reader: &mut Reader<impl Read>) -> Result<Manifest, BackupError> {
    let manifest = reader.expect(MANIFEST).map_err(|_| BackupError::NotABackup)?;
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).map_err(|_| BackupError::NotABackup)?;

    let format = manifest["format"].as_u64().and_then(|format| u32::try_from(format).ok());
    if let Some(format) = format.filter(|format| ![FORMAT, SHARED_FORMAT].contains(format)) {
        return Err(BackupError::Format(format));
    }
    serde_json::from_value(manifest).map_err(|error| BackupError::Damaged(error.to_string()))
}

impl<R: Read> Backup<R> {
    /// Reads the manifest and the configuration. An encrypted backup goes through [`crate::Identities::open`] first.
    pub fn open(input: R) -> Result<Self, BackupError> {
        let mut rest = Reader::new(input);
        let manifest = read_manifest(&mut rest)?;
        let config = rest.expect(CONFIG)?;

        let mut shared = None;
        if let Some(folder) = &manifest.shared_folder {
            let key = rest.expect(SHARED_KEY)?.try_into();
            let key = key.map_err(|_| BackupError::Damaged(format!("its {SHARED_KEY} has a wrong length")))?;
            shared = Some(SharedFiles { root: PathBuf::from(folder), key: SharedKey(key) });
        }
        Ok(Self { manifest, config, rest, shared })
    }

    /// Looks for the shared files next to `file`, before the place at which they were written.
    #[must_use]
    pub fn stored_at(mut self, file: &Path) -> Self {
        let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
        let beside = SharedFiles::root_in(file.parent().unwrap_or(Path::new(".")), &self.manifest.region);
        if let Some(shared) = self.shared.as_mut().filter(|_| beside.is_dir()) {
            shared.root = beside;
        }
        self
    }

    /// Reads the whole backup with its shared files, and verifies their checksums.
    pub fn verify(self) -> Result<Contents, BackupError> {
        Unpacker { shared: self.shared, ..Unpacker::default() }.run(self.rest)
    }

    /// Like [`Self::verify`], without the shared files.
    pub(crate) fn verify_archive(self) -> Result<Contents, BackupError> {
        Unpacker::default().run(self.rest)
    }

    /// Writes the backup's files below `folder` and verifies its checksum, as the first step of a restore does.
    pub fn unpack(self, folder: &Path) -> Result<(), BackupError> {
        Unpacker { folder: Some(folder), shared: self.shared, ..Unpacker::default() }.run(self.rest).map(drop)
    }

    /// Restores the node into the data folder of `config`. If root restores into another user's folder, that user gets
    /// the files.
    pub fn restore(self, config: &Config, options: RestoreOptions) -> Result<Restored, BackupError> {
        if config.region.name.as_str() != self.manifest.region {
            return Err(BackupError::OtherRegion {
                backup: self.manifest.region,
                configured: config.region.name.to_string(),
            });
        }
        let data_dir = &config.data.dir;
        let _lock = DataFolder::open(data_dir)?;
        let staging = data_dir.join(STAGING);
        make_room(data_dir, &staging)?;

        let folder = std::fs::metadata(data_dir).map_err(at(data_dir))?;
        let owner = (nix::unistd::geteuid().is_root() && folder.uid() != 0).then(|| (folder.uid(), folder.gid()));
        let mut volumes = VolumeUnpacker::new((!options.is_drill).then_some(data_dir.as_path()), owner)?;

        let restored = self.stage(config, options, &staging, &mut volumes).inspect_err(|_| {
            let _ = remove(&staging);
            let _ = volumes.discard();
        })?;
        volumes.install()?;
        install(config, &staging, owner)?;
        Ok(restored)
    }

    fn stage(
        self,
        config: &Config,
        options: RestoreOptions,
        staging: &Path,
        volumes: &mut VolumeUnpacker,
    ) -> Result<Restored, BackupError> {
        let unpacker = Unpacker {
            folder: Some(staging),
            shared: self.shared,
            allows_missing: options.allows_missing,
            volumes: Some(&mut *volumes),
            engine: Some(EngineListing::new(&config.storage)),
        };
        let mut contents = unpacker.run(self.rest)?;

        let whole = volumes.whole();
        for id in contents.volumes.iter().filter(|id| !whole.contains(id) && !volumes.kept.contains(id)) {
            contents.gaps.push(format!("volume {id} could not be read to its end"));
        }
        contents.volumes = whole;

        let marker = staging.join(DATA).join(node_http::audit::RESTORE_MARKER);
        std::fs::write(&marker, self.manifest.created_at.to_string()).map_err(at(&marker))?;
        mark_restored(&staging.join(DATA))?;

        let mut staged = config.clone();
        staged.data.dir = staging.join(DATA);
        let configured = node_migrate::Configured { has_unencrypted_schedule: config.backup.lacks_recipient() };
        node_migrate::migrate(&staged.records_dir(), node_api::time::now(), configured)?;

        let registry = node_membership::recovery::restore(&staged, &staging.join(REGISTRY))?;
        // The key may have signed more commands since the backup.
        let (identity, records) = (Identity::load(&staged.keys_dir())?, Records::open(&staged.records_dir())?);
        let objects = if options.is_rewinding {
            escrow::begin_history(&records)?;
            ObjectsState::AsBackedUp
        } else {
            escrow::note_baseline(&records, &staged.data.dir)?;
            ObjectsState::Waiting
        };
        RestoreReport::begin(&records, self.manifest.created_at, objects)?;
        Signer::open(&identity, registry.summary.federation, records)?.skip_used_sequences()?;
        let (vault, vault_key) = config.vault_files();
        for (name, target) in [(VAULT, vault), (VAULT_KEY, vault_key)] {
            if let (Ok(ours), Ok(existing)) = (std::fs::read(staging.join(name)), std::fs::read(&target))
                && ours != existing
            {
                return Err(BackupError::Occupied(target));
            }
        }
        Ok(Restored { members: registry.summary.active_members, contents, kept_volumes: volumes.kept.clone() })
    }
}

/// Keeps the node from deleting anything in a storage engine that the original may still use.
fn mark_restored(data_dir: &Path) -> Result<(), BackupError> {
    let marker = data_dir.join(RESTORED_MARKER);
    let folder = marker.parent().unwrap_or(data_dir);

    DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(at(folder))?;
    std::fs::write(&marker, b"").map_err(at(&marker))
}

/// Checks that the folder holds no node, after removing what an interrupted restore left.
fn make_room(data_dir: &Path, staging: &Path) -> Result<(), BackupError> {
    if Membership::path(data_dir).exists() {
        return Err(BackupError::Occupied(Membership::path(data_dir)));
    }
    for path in NODE_PATHS.iter().map(|name| data_dir.join(name)).filter(|path| path.exists()) {
        if !staging.join(INSTALLING).exists() {
            return Err(BackupError::Occupied(path));
        }
        remove(&path).map_err(at(&path))?;
    }
    remove(staging).map_err(at(staging))
}

fn install(config: &Config, staging: &Path, owner: Option<(u32, u32)>) -> Result<(), BackupError> {
    let (data_dir, staged) = (&config.data.dir, staging.join(DATA));
    let sync = || nix::unistd::syncfs(File::open(data_dir)?).map_err(io::Error::from);
    if let Some((uid, gid)) = owner {
        for path in [staging, &data_dir.join("lock")] {
            chown_all(path, uid, gid).map_err(at(path))?;
        }
    }
    let membership = Membership::path(staging);
    std::fs::rename(Membership::path(&staged), &membership).map_err(at(&membership))?;
    File::create(staging.join(INSTALLING)).and_then(|_| sync()).map_err(at(staging))?;
    merge(&staged, data_dir)?;
    let (vault, vault_key) = config.vault_files();
    for (source, target) in [(staging.join(VAULT), vault), (staging.join(VAULT_KEY), vault_key)] {
        if source.exists() {
            merge(&source, &target)?;
        }
    }
    sync().map_err(at(data_dir))?;
    merge(&membership, &Membership::path(data_dir))?;
    remove(staging).and_then(|()| sync()).map_err(at(staging))
}

/// Moves a file or folder to `to`. Existing files are kept, such as a configuration in the data folder.
fn merge(from: &Path, to: &Path) -> Result<(), BackupError> {
    let private = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at(path));
    if let Some(parent) = to.parent() {
        private(parent)?;
    }
    if (to.exists() && from.is_file()) || (!to.exists() && std::fs::rename(from, to).is_ok()) {
        return Ok(());
    }
    // The target is an existing folder, or on another file system.
    let owner = std::fs::metadata(from).map_err(at(from))?;
    if owner.is_file() {
        let partial = to.with_extension("partial");
        let copied = std::fs::copy(from, &partial).and_then(|_| File::open(&partial)?.sync_all());
        copied.and_then(|()| std::fs::rename(&partial, to)).map_err(at(to))?;
    } else {
        private(to)?;
        for entry in std::fs::read_dir(from).map_err(at(from))? {
            let entry = entry.map_err(at(from))?;
            merge(&entry.path(), &to.join(entry.file_name()))?;
        }
    }
    std::os::unix::fs::chown(to, Some(owner.uid()), None).map_err(at(to))
}

fn chown_all(path: &Path, uid: u32, gid: u32) -> io::Result<()> {
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            chown_all(&entry?.path(), uid, gid)?;
        }
    }
    std::os::unix::fs::lchown(path, Some(uid), Some(gid))
}

fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
