//! `last-backup.json`: the note that each complete backup leaves in the data folder, for `doctor` and the alerts.

use crate::create::{Sources, Summary};
use crate::error::{BackupError, at};
use adapter_contract::vault::replace_file;
use consensus_registry::{MemberRecord, RegistryReader};
use consensus_store::Checkpoint;
use cpi::ids::{ContentDigest, MemberId};
use node_api::backups::BackupView;
use node_identity::Identity;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "last-backup.json";

/// The newest complete backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LastBackup {
    pub(crate) view: BackupView,
    /// The digests of the public keys by which it knows this node and the other members.
    signing_key: ContentDigest,
    transport_keys: Vec<ContentDigest>,
}

fn transport_keys(member: &MemberRecord) -> impl Iterator<Item = ContentDigest> {
    member.transport_keys.iter().filter(|span| span.until.is_none()).map(|span| ContentDigest::of(&span.key))
}

impl LastBackup {
    /// Notes the backup that was just written from `sources`, to `file` or to a stream. Blocking.
    pub fn store(sources: &Sources, summary: &Summary, file: Option<&Path>) -> Result<(), BackupError> {
        let folder = sources.data_dir.metadata().map_err(at(&sources.data_dir))?;
        let file = file.and_then(|file| file.canonicalize().ok());
        let view = BackupView {
            created_at: summary.manifest.created_at,
            is_on_data_disk: file.iter().flat_map(|file| file.metadata()).any(|file| file.dev() == folder.dev()),
            file: file.map(|file| file.display().to_string()),
            size_bytes: summary.bytes,
            artifacts: sources.artifacts,
        };

        let roster = RegistryReader::new(Arc::new(Checkpoint { path: sources.registry.clone() }.read()?)).roster();
        let signing_key = ContentDigest::of(&Identity::load(&sources.data_dir.join("keys"))?.signing_public());
        let note = Self { view, signing_key, transport_keys: roster.iter().flat_map(transport_keys).collect() };

        // Root may back up another user's node.
        let path = sources.data_dir.join(FILE);
        replace_file(&path, &serde_json::to_vec_pretty(&note).expect("plain fields")).map_err(at(&path))?;
        std::os::unix::fs::lchown(&path, Some(folder.uid()), None).map_err(at(&path))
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
