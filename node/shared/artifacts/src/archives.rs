//! Gives a folder the SHA-256 of its tar archive as a second name, for a client that asks for it.
//!
//! A large folder that a run saved is named by its manifest, so no node reads it to store it. A client that verifies a
//! SHA-256 needs one pass over the data. The second name takes no space, is not pinned, and is made again from the row
//! in [`ARCHIVE_NAMES`] if it is requested after the collector has removed it.

use crate::draft::Stored;
use crate::projects::ProjectArtifacts;
use crate::reads::classify;
use crate::store::ArtifactStore;
use adapter_files::store::ReadError;
use consensus_store::StoreError;
use cpi::ids::ContentDigest;
use node_api::problem::ApiError;
use node_storage::{Table, tables};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The SHA-256 that a client has been given for a stored folder.
const ARCHIVE_NAMES: Table<ContentDigest, ContentDigest> =
    Table::plain(tables::PLACE_NOTES).under(b"a").skipping_damaged();

impl ArtifactStore {
    /// [`Self::as_archive`], or `None` if that takes longer than `wait`. The work then goes on, and a later call gets
    /// its result.
    pub async fn archive_within(&self, name: ContentDigest, wait: Duration) -> Result<Option<Stored>, ReadError> {
        if let Some(archive) = self.known_archive(&name) {
            return Ok(Some(archive));
        }
        let summary = self.catalog().get(&name).ok_or_else(|| classify(&io::ErrorKind::NotFound.into()))?;

        let hash = async {
            let mut unreported = Arc::clone(&summary.naming).lock_owned().await;
            if let Some(failure) = unreported.take() {
                return Err(failure);
            }

            let store = self.clone();
            let hashing = spawn_blocking(move || {
                let archive = store.as_archive(&name).map_err(|error| classify(&error));
                *unreported = archive.clone().err();
                (archive, unreported)
            });
            let (archive, mut unreported) = hashing.await.map_err(|error| classify(&error.into()))?;
            *unreported = None;
            archive
        };
        tokio::time::timeout(wait, hash).await.ok().transpose()
    }
}

impl ProjectArtifacts {
    /// The SHA-256 of a stored artifact's bytes, which names it for as long as it is stored. `None` if computing it takes
    /// longer than `wait`.
    pub async fn archive_name(&self, name: ContentDigest, wait: Duration) -> Result<Option<ContentDigest>, ApiError> {
        let archive = self.store.archive_within(name, wait).await;
        let Some(archive) = archive.map_err(|error| crate::reads::problem(&name.to_string(), &error))? else {
            return Ok(None);
        };

        let noted = ARCHIVE_NAMES.get(&self.records, &name).map_err(crate::projects::failed)?;
        if archive.digest != name && noted.is_none() {
            self.note_sha256_name(name, archive.digest).await?;
            ARCHIVE_NAMES.store(&self.records, &name, &archive.digest).await.map_err(crate::projects::failed)?;
        }
        Ok(Some(archive.digest))
    }

    /// Call this before the node serves: access to a second name, and its restrictions, follow from the first. Blocking.
    pub fn load_archive_names(&self) -> Result<(), StoreError> {
        for row in ARCHIVE_NAMES.rows(&self.records) {
            let (name, digest) = row?;
            if let Some(size_bytes) = self.store.size(&name) {
                self.store.catalog().add_archive(name, Stored { digest, size_bytes });
            }
        }
        Ok(())
    }

    /// Blocking.
    pub(crate) fn prune_archive_names(&self) -> Result<(), StoreError> {
        for name in ARCHIVE_NAMES.rows(&self.records).keys() {
            let name = name?;
            if self.store.size(&name).is_none() {
                drop(ARCHIVE_NAMES.remove(&self.records, &name));
            }
        }
        Ok(())
    }
}

node_storage::stored_tables!(binary: ARCHIVE_NAMES);
