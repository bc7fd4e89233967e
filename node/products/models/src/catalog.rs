//! Remembers which snapshots a hub has shown to each token, and to callers without one, for when the hub is down.
//!
//! A row is both the listing and the proof of access, so a caller never gets what only another token has seen.

use crate::client::{Failure, Repository};
use crate::snapshot::{File, Snapshot, is_commit};
use adapter_contract::vault::Secret;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::ContentDigest;
use node_api::time::now_ms;
use node_storage::gate::{self, Action};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// By the hash of repository and token, and by revision and listed folder.
const MODEL_SNAPSHOTS: Table<([u8; 32], String), Row> =
    Table::versioned::<1>(tables::MODEL_SNAPSHOTS).skipping_damaged();
/// How long a lookup may take if there is a row to fall back on.
const FALLBACK_AFTER: Duration = Duration::from_secs(4);
/// A row that the hub has not confirmed for this long is deleted.
const KEPT_MS: u64 = 90 * 86_400_000;

#[derive(Serialize, Deserialize)]
struct Row {
    commit: String,
    /// Only in the row of the commit.
    files: Vec<File>,
    confirmed_ms: u64,
}

pub(crate) struct Catalog {
    pub records: Records,
}

fn caller(repository: &Repository<'_>) -> [u8; 32] {
    let name = format!("{}\n", repository.source.name());
    ContentDigest::of(&[name.as_bytes(), repository.token.map_or(&[][..], Secret::expose)].concat()).0
}

fn revision(repository: &Repository<'_>) -> String {
    repository.source.revision.clone().unwrap_or_default()
}

/// The key of the listing at `revision`. No revision contains a space.
fn key(repository: &Repository<'_>, revision: &str) -> ([u8; 32], String) {
    match repository.folder {
        "" => (caller(repository), revision.to_owned()),
        folder => (caller(repository), format!("{revision} {folder}")),
    }
}

impl Catalog {
    /// The remembered snapshot, and when the hub last confirmed it.
    fn remembered(&self, repository: &Repository<'_>) -> Option<(Snapshot, u64)> {
        let get = |revision: String| MODEL_SNAPSHOTS.get(&self.records, &key(repository, &revision)).ok().flatten();
        let row = get(revision(repository))?;
        let Row { commit, files, confirmed_ms } = if row.files.is_empty() { get(row.commit)? } else { row };
        Some((Snapshot { commit, files }, confirmed_ms))
    }

    pub fn knows(&self, repository: &Repository<'_>) -> bool {
        self.remembered(repository).is_some()
    }

    /// Asks the hub, for at most `timeout`, unless it confirmed this commit less than `fresh` ago.
    pub async fn lookup(
        &self,
        repository: &Repository<'_>,
        fresh: Duration,
        timeout: Duration,
    ) -> Result<Snapshot, Failure> {
        let (caller, revision) = (caller(repository), revision(repository));
        let remembered = match self.remembered(repository) {
            Some((snapshot, at_ms))
                if is_commit(&revision) && Duration::from_millis(now_ms().abs_diff(at_ms)) < fresh =>
            {
                return Ok(snapshot);
            }
            other => other.map(|(snapshot, _)| snapshot),
        };
        let timeout = if remembered.is_some() { timeout.min(FALLBACK_AFTER) } else { timeout };
        let slow = |_| Err(Failure::Transient(format!("{} did not respond in time", repository.client.host()), None));
        let found = tokio::time::timeout(timeout, repository.snapshot()).await.unwrap_or_else(slow);
        let mut batch = RecordBatch::default();
        match &found {
            Ok(Snapshot { commit, files }) => {
                let row = |files| Row { commit: commit.clone(), files, confirmed_ms: now_ms() };
                if revision != *commit {
                    MODEL_SNAPSHOTS.put(&mut batch, &key(repository, &revision), &row(Vec::new()));
                }
                MODEL_SNAPSHOTS.put(&mut batch, &key(repository, commit), &row(files.clone()));
            }
            Err(Failure::Denied(_)) => MODEL_SNAPSHOTS.delete_within(&mut batch, &caller),
            Err(Failure::Invalid(_)) => MODEL_SNAPSHOTS.delete(&mut batch, &key(repository, &revision)),
            Err(Failure::Transient(why, _)) => {
                let Some(snapshot) = remembered else { return found };
                tracing::warn!(model = %repository.source, why = why.as_str(), "the hub is unavailable; using its last response");
                return Ok(snapshot);
            }
        }
        if let Err(error) = self.records.commit(batch).await {
            tracing::warn!(model = %repository.source, %error, "failed to store the hub's response");
        }
        found
    }

    /// Deletes the rows that are too old.
    pub async fn prune(&self) -> Result<(), StoreError> {
        gate::wait(Action::ExpireRecords).await;

        let mut batch = RecordBatch::default();
        for entry in MODEL_SNAPSHOTS.rows(&self.records) {
            let (key, row) = entry?;
            if now_ms().saturating_sub(row.confirmed_ms) > KEPT_MS {
                MODEL_SNAPSHOTS.delete(&mut batch, &key);
            }
        }
        self.records.commit(batch).await
    }
}

node_storage::stored_tables!(json: MODEL_SNAPSHOTS);
