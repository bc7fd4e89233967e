//! Stores changes that were acknowledged as pending and later refused, so that the submitter can look up the reason.

use consensus_base::time::Timestamp;
use consensus_registry::pending::{Change, Claim};
use consensus_registry::{Refusal, RegistryReader};
use consensus_store::{RecordBatch, Records};
use cpi::ids::StableKey;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

const REFUSED: Table<StableKey, RefusedClaim> = Table::bincode::<1>(tables::REFUSED_REGISTRATIONS).skipping_damaged();
/// Above this number of rows, the oldest are deleted.
const ROWS_MAX: usize = 1_000;
/// A row is shown for a week.
const SHOWN_MS: u64 = 7 * 24 * 3_600 * 1_000;

/// A claim of this member that the registry refused after it was acknowledged as pending.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedClaim {
    /// When this node learned of the refusal, as Unix time in milliseconds.
    pub at: Timestamp,
    /// `register`, `revise` or `retire`.
    pub change: String,
    /// The text that was to be registered; `None` for a retirement.
    pub text: Option<String>,
    /// The revision that was to be replaced.
    pub expected_revision: u64,
    /// The reason in one word.
    pub reason: String,
    /// The reason as a sentence.
    pub detail: String,
}

/// Refused claims on the node's disk.
#[derive(Clone)]
pub struct RefusedClaims(Records);

impl RefusedClaims {
    /// Uses the node's record store.
    pub fn new(records: Records) -> Self {
        Self(records)
    }

    /// Stores refusals and deletes expired or surplus rows. Reads the disk, so call it on a blocking thread.
    pub fn remember(&self, now: Timestamp, refused: &[(Claim, Refusal)]) {
        let mut batch = RecordBatch::default();
        self.old(now, refused.len()).iter().for_each(|key| REFUSED.delete(&mut batch, key));
        for (claim, refusal) in refused {
            let row = RefusedClaim {
                at: now,
                change: claim.change.name().to_owned(),
                text: claim.text.clone(),
                expected_revision: claim.expected_revision,
                reason: refusal.name().to_owned(),
                detail: refusal.to_string(),
            };
            REFUSED.put(&mut batch, &claim.key, &row);
        }
        self.0.write_then(batch, |written| {
            if let Err(error) = written {
                tracing::error!(%error, "failed to store a refusal; it appears only in this log");
            }
        });
    }

    fn old(&self, now: Timestamp, coming: usize) -> Vec<StableKey> {
        let rows = REFUSED.rows(&self.0).page(ROWS_MAX + coming).unwrap_or_default();
        let mut by_age: Vec<_> = rows.into_iter().map(|(key, row)| (row.at.0, key)).collect();
        by_age.sort();
        let surplus = (by_age.len() + coming).saturating_sub(ROWS_MAX);
        let over = |at: &(u64, StableKey)| now.0.saturating_sub(at.0) >= SHOWN_MS;
        let late = by_age.iter().take_while(|row| over(row)).count();
        by_age.into_iter().take(surplus.max(late)).map(|(_, key)| key).collect()
    }

    /// The last refusal for `key`, unless it has expired or a later change succeeded.
    pub fn of_key(&self, now: Timestamp, key: &StableKey, registry: &RegistryReader) -> Option<RefusedClaim> {
        let refused = REFUSED.get(&self.0, key).ok()??;
        let repaired = registry.identifier(key).is_some_and(|present| {
            Some(&present.text) == refused.text.as_ref() && refused.change != Change::Retire.name()
                || present.committed_at > refused.at
        });
        (now.0.saturating_sub(refused.at.0) < SHOWN_MS && !repaired).then_some(refused)
    }
}

node_storage::stored_tables!(binary: REFUSED);

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_registry::kv::MemoryKv;
    use std::sync::Arc;

    fn claim(n: u8) -> (Claim, Refusal) {
        let key = StableKey([n; 16]);
        let claim = Claim { key, change: Change::Register, text: Some(format!("text {n}")), expected_revision: 0 };
        (claim, Refusal::UnknownSigner)
    }

    #[test]
    fn the_last_refusal_of_a_key_is_shown_for_a_week_and_after_a_restart() {
        let folder = tempfile::tempdir().expect("a folder");
        let refused = RefusedClaims::new(Records::open(folder.path()).expect("opens"));
        let registry = RegistryReader::new(Arc::new(MemoryKv::default()));
        refused.remember(Timestamp(1_000), &[claim(1), claim(2)]);
        drop(refused);
        let refused = RefusedClaims::new(Records::open(folder.path()).expect("opens again"));
        let shown = refused.of_key(Timestamp(2_000), &StableKey([1; 16]), &registry).expect("kept");
        assert_eq!((shown.change.as_str(), shown.reason.as_str()), ("register", "unknown_signer"));
        assert!(refused.of_key(Timestamp(2_000), &StableKey([3; 16]), &registry).is_none());
        assert!(refused.of_key(Timestamp(1_000 + SHOWN_MS), &StableKey([1; 16]), &registry).is_none(), "a week");
        refused.remember(Timestamp(1_001 + SHOWN_MS), &[claim(3)]);
        let left = REFUSED.rows(&refused.0).page(10).expect("reads");
        assert_eq!(left.len(), 1, "the old ones are gone");
    }
}
