//! Plans a backup and writes it: the node's own files (`tree`), then `artifacts`, then `volumes`.

use crate::archive::{CONFIG, CONTENTS, Contents, FORMAT, MANIFEST, Manifest, SHARED_FORMAT, SHARED_KEY, Writer};
use crate::artifacts::{Artifacts, Elsewhere};
use crate::encryption::Encryption;
use crate::engine::{EngineReader, has_engine};
use crate::error::{BackupError, at};
use crate::output::Output;
use crate::selection::Selection;
use crate::shared::SharedWriter;
use crate::{tree, volumes};
use consensus_registry::RegistryReader;
use consensus_store::Checkpoint;
use cpi::ids::{ContentDigest, TaskId};
use node_api::time::timestamp;
use node_config::{BackupArtifacts, StorageSection};
use node_identity::Identity;
use node_membership::join::Membership;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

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
    /// The storage engine.
    pub storage: StorageSection,
    /// What must stay free if the backup goes to the data folder's disk.
    pub free_bytes_min: u64,
    /// Which of users' files to take.
    pub artifacts: BackupArtifacts,
    /// What [`BackupArtifacts::Auto`] leaves out.
    pub selection: Selection,
    /// To whom a file is encrypted. A stream never is.
    pub encryption: Option<Encryption>,
    /// Ends the backup early.
    pub stop: CancellationToken,
}

/// A backup that was written.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The backup's manifest.
    pub manifest: Manifest,
    /// What it has and lacks.
    pub contents: Contents,
    /// Its file, unless it went to a stream.
    pub file: Option<PathBuf>,
    /// The number of files in it.
    pub files: u64,
    /// Their total size, with those that it shares.
    pub bytes: u64,
    /// The artifacts that a restore would bring back whole, in order.
    pub(crate) artifacts: Vec<ContentDigest>,
}

/// Which of users' files one attempt takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    pub artifacts: bool,
    /// Also what the selection leaves out, and outputs in transit.
    pub everything: bool,
    /// The datasets that another region has too. A backup that has no room for them is still complete.
    pub copied: bool,
    /// The chunks that are in a storage engine.
    pub engine: bool,
    pub volumes: bool,
}

impl Scope {
    /// What was asked for, and then the smaller scopes to try if that fails. The last has only the records.
    pub fn in_order(sources: &Sources) -> Vec<Self> {
        let engine = has_engine(&sources.data_dir, &sources.storage);
        let copied = !sources.selection.copied.is_empty();
        let wanted = match sources.artifacts {
            BackupArtifacts::Auto => Self { artifacts: true, everything: false, copied, engine, volumes: true },
            BackupArtifacts::All => Self { artifacts: true, everything: true, copied: false, engine, volumes: true },
            // The chunks in an engine are useless without their lists, which are among the artifacts.
            BackupArtifacts::None => Self { artifacts: engine, copied: copied && engine, ..Self::default() },
        };

        let only_copies = Self { everything: false, copied: false, ..wanted };
        let mut scopes = vec![wanted, only_copies, Self { engine: false, ..only_copies }, Self::default()];
        scopes.dedup();
        scopes
    }
}

/// A backup whose files are listed and measured.
pub(crate) struct Plan<'a> {
    sources: &'a Sources,
    scope: Scope,
    manifest: Manifest,
    artifacts: Option<Artifacts>,
    volumes: Vec<TaskId>,
    pub contents: Contents,
    /// The estimated size of the node's own files.
    pub own_bytes: u64,
    /// That of users' files.
    pub users_bytes: u64,
}

impl<'a> Plan<'a> {
    pub fn new(sources: &'a Sources, scope: Scope) -> Result<Self, BackupError> {
        let mut manifest = describe(sources, scope)?;
        let mut contents = Contents::default();

        let mut artifacts = None;
        if scope.artifacts {
            let nothing = Selection::default();
            let selection = if scope.everything { &nothing } else { &sources.selection };
            let optional = if scope.copied { &selection.copied } else { &nothing.copied };
            if !scope.copied && !selection.copied.is_empty() {
                contents.leave_to_other_regions(&selection.copied_datasets);
            }

            let elsewhere = find_engine(sources, scope, &mut contents);
            artifacts = Artifacts::list(&sources.data_dir, &selection.left_out, optional, elsewhere)?;
        }
        let (disk_bytes, engine_bytes) = artifacts.as_ref().map_or((0, 0), |it| (it.disk_bytes, it.engine_bytes));

        let volumes = if scope.volumes { volumes::list(&sources.data_dir)? } else { Vec::new() };
        let volume_bytes: u64 = volumes.iter().map(|id| volumes::measure(&sources.data_dir, *id)).sum();

        let own_bytes = tree::measure(sources, scope)?;
        manifest.store_bytes = Some(own_bytes + disk_bytes);

        let users_bytes = disk_bytes + engine_bytes + volume_bytes;
        Ok(Self { sources, scope, manifest, artifacts, volumes, contents, own_bytes, users_bytes })
    }

    /// With `shared`, users' files go there.
    pub fn write(self, out: &mut dyn Write, shared: Option<&SharedWriter>) -> Result<Summary, BackupError> {
        let Self { sources, scope, mut manifest, .. } = self;
        let shared = shared.filter(|_| scope != Scope::default());
        if let Some(shared) = shared {
            manifest.format = SHARED_FORMAT;
            manifest.shared_folder = Some(shared.files.root.to_string_lossy().into_owned());
        }

        let writer: Writer<&mut dyn Write> = Writer::new(out);
        let mut output = Output { writer, contents: self.contents, shared, stop: &sources.stop, is_optional: false };
        output.writer.add_bytes(MANIFEST, &serde_json::to_vec_pretty(&manifest).expect("plain fields"))?;
        output.writer.add_bytes(CONFIG, &std::fs::read(&sources.config).map_err(at(&sources.config))?)?;
        if let Some(shared) = shared {
            output.writer.add_bytes(SHARED_KEY, &shared.files.key.0)?;
        }
        tree::write(sources, scope, &mut output.writer)?;

        let mut stored = self.artifacts;
        let mut artifacts = stored.as_mut().map(|it| it.write_needed(&mut output)).transpose()?.unwrap_or_default();
        for id in self.volumes {
            volumes::pack(&sources.data_dir, id, &mut output)?;
        }

        // These come last, so that they take no room from files without another copy.
        if let Some(stored) = &mut stored
            && !stored.write_optional(&mut output, &mut artifacts)?
        {
            output.contents.leave_to_other_regions(&sources.selection.copied_datasets);
        }

        let Output { mut writer, contents, .. } = output;
        writer.add_bytes(CONTENTS, &serde_json::to_vec(&contents).expect("plain fields"))?;

        let summary = Summary { manifest, contents, file: None, files: writer.files, bytes: writer.bytes, artifacts };
        writer.finish()?;
        Ok(summary)
    }
}

fn find_engine(sources: &Sources, scope: Scope, contents: &mut Contents) -> Elsewhere {
    if !has_engine(&sources.data_dir, &sources.storage) {
        return Elsewhere::Nowhere;
    }
    if !scope.engine {
        contents.warnings.push("the chunks in the storage engine were left out".to_owned());
        return Elsewhere::LeftInEngine;
    }

    match EngineReader::open(&sources.data_dir, &sources.storage, &sources.vault, &sources.vault_key) {
        Ok(engine) => engine.map_or(Elsewhere::Nowhere, Elsewhere::Engine),
        Err(error) => {
            contents.gaps.push(format!("the storage engine cannot be read: {error}"));
            Elsewhere::LeftInEngine
        }
    }
}

/// Writes a backup to a stream. Blocking.
pub fn create(sources: &Sources, mut out: impl Write) -> Result<Summary, BackupError> {
    Plan::new(sources, Scope::in_order(sources)[0])?.write(&mut out, None)
}

/// Builds the manifest, and checks that the keys, the membership and the registry belong together.
fn describe(sources: &Sources, scope: Scope) -> Result<Manifest, BackupError> {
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
        artifacts: scope.artifacts,
        shared_folder: None,
        store_bytes: None,
    })
}
