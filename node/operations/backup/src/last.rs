//! `last-backup.json`: the note that each backup leaves in the data folder, for `doctor` and the alerts.
//! `last-backup.digests` lists the artifacts that it has.

use crate::create::{Sources, Summary};
use crate::error::{BackupError, at};
use adapter_contract::vault::replace_file;
use consensus_registry::{MemberRecord, RegistryReader};
use consensus_store::Checkpoint;
use cpi::ids::{ContentDigest, MemberId};
use node_api::backups::BackupView;
use node_identity::Identity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "last-backup.json";
const DIGESTS: &str = "last-backup.digests";

/// The newest backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LastBackup {
    pub(crate) view: BackupView,
    /// The digests of the public keys by which it knows this node and the other members.
    signing_key: ContentDigest,
    transport_keys: Vec<ContentDigest>,
    /// Where it keeps the files that it shares with other backups.
    #[serde(default)]
    shared_folder: Option<String>,
}

fn transport_keys(member: &MemberRecord) -> impl Iterator<Item = ContentDigest> {
    member.transport_keys.iter().filter(|span| span.until.is_none()).map(|span| ContentDigest::of(&span.key))
}

impl LastBackup {
    /// Notes the backup that was just written from `sources`. Blocking.
    pub fn store(sources: &Sources, summary: &Summary) -> Result<(), BackupError> {
        let folder = sources.data_dir.metadata().map_err(at(&sources.data_dir))?;
        let file = summary.file.as_ref().and_then(|file| file.canonicalize().ok());
        let view = BackupView {
            created_at: summary.manifest.created_at,
            is_on_data_disk: file.iter().flat_map(|file| file.metadata()).any(|file| file.dev() == folder.dev()),
            file: file.map(|file| file.display().to_string()),
            size_bytes: summary.bytes,
            artifacts: summary.manifest.artifacts,
            volumes: summary.contents.volumes.iter().map(ToString::to_string).collect(),
            gaps: summary.contents.gaps.clone(),
            warnings: summary.contents.warnings.clone(),
        };

        let roster = RegistryReader::new(Arc::new(Checkpoint { path: sources.registry.clone() }.read()?)).roster();
        let signing_key = ContentDigest::of(&Identity::load(&sources.data_dir.join("keys"))?.signing_public());
        let transport_keys = roster.iter().flat_map(transport_keys).collect();
        let note = Self { view, signing_key, transport_keys, shared_folder: summary.manifest.shared_folder.clone() };

        let digests: Vec<u8> = summary.artifacts.iter().flat_map(|digest| digest.0).collect();
        for (name, bytes) in [(DIGESTS, digests), (FILE, serde_json::to_vec_pretty(&note).expect("plain fields"))] {
            let path = sources.data_dir.join(name);
            replace_file(&path, &bytes).map_err(at(&path))?;

            // Root may back up another user's node.
            std::os::unix::fs::lchown(&path, Some(folder.uid()), None).map_err(at(&path))?;
        }
        Ok(())
    }

    /// The artifacts that a restore would bring back whole. Blocking.
    pub(crate) fn artifacts(data_dir: &Path) -> BTreeSet<ContentDigest> {
        let bytes = std::fs::read(data_dir.join(DIGESTS)).unwrap_or_default();
        bytes.as_chunks::<32>().0.iter().copied().map(ContentDigest).collect()
    }

    /// Whether its file or its shared files are no longer where they were written. Blocking.
    pub(crate) fn is_missing(&self) -> bool {
        self.view.file.iter().chain(&self.shared_folder).any(|path| matches!(std::fs::exists(path), Ok(false)))
    }

    /// Whether there is a backup, and the newest was not written to the disk of `data_dir`. Blocking.
    pub fn is_elsewhere(data_dir: &Path) -> bool {
        Self::load(data_dir).is_some_and(|last| !last.view.is_on_data_disk)
    }

    /// An unreadable note counts as none, which asks for a new backup.
    pub(crate) fn load(data_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).ok()?).ok()
    }

    /// Whether the members would refuse the restored node, or it would recognise none of them.
    pub(crate) fn is_outdated(&self, me: MemberId, signing_key: &[u8; 32], roster: &[MemberRecord]) -> bool {
        let others: Vec<_> = roster.iter().filter(|record| record.member != me).flat_map(transport_keys).collect();
        let knows_nobody = !others.is_empty() && !others.iter().any(|key| self.transport_keys.contains(key));
        knows_nobody || self.signing_key != ContentDigest::of(signing_key)
    }
}
