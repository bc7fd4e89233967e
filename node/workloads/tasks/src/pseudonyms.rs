//! The pseudonyms by which providers know this region's users.
//!
//! A user's pseudonym is an HMAC of the name under a key that never leaves the region unencrypted, so a provider cannot
//! test guesses. It depends on neither token nor project. The key is a row in escrow, and so survives a takeover, a
//! restore and a rotation of the node's keys.
//!
//! A row for each user leads back to the name, and outlasts the user's tasks and account. A probe needs no row: half of
//! its pseudonym is random, and the other half authenticates the first.

use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_core::admission::{Guest, Pseudonym};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
use hmac::{Hmac, KeyInit as _, Mac as _};
use node_api::access::Owner;
use node_api::time::now;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use std::collections::BTreeSet;
use std::sync::Mutex;

const PSEUDONYM_KEY: Table<(), [u8; 32]> = Table::versioned::<1>(tables::PSEUDONYMS).under(b"k");
const PSEUDONYM_USERS: Table<[u8; Pseudonym::BYTES], KnownUser> = Table::versioned::<1>(tables::PSEUDONYMS).under(b"u");

/// A user's row is written again at most this often, because each write also goes to the escrow.
const REFRESH_MS: u64 = 86_400_000;
const NONCE_BYTES: usize = Pseudonym::BYTES / 2;

/// The user behind a pseudonym.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownUser {
    pub user: String,
    pub projects: BTreeSet<String>,
    /// When it last had work. It lags by up to a day.
    used_at: Timestamp,
}

/// What a pseudonym of this region stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bearer {
    User(KnownUser),
    Probe,
}

/// Derives, remembers and resolves pseudonyms.
///
/// It awaits none of its writes: they become durable before the later write of the task or machine that needed them.
pub struct Pseudonyms {
    me: MemberId,
    records: Records,
    /// Read or created at its first use. It is also held while a user's row is changed.
    key: Mutex<Option<[u8; 32]>>,
}

impl Pseudonyms {
    pub fn new(me: MemberId, records: Records) -> Self {
        Self { me, records, key: Mutex::new(None) }
    }

    /// Reads the key, and creates it if the region has none. Call it at the start, so that every backup has the key.
    pub fn ensure_key(&self) -> Result<(), StoreError> {
        self.key().map(drop)
    }

    fn key(&self) -> Result<[u8; 32], StoreError> {
        let mut cached = lock(&self.key);
        if let Some(key) = *cached {
            return Ok(key);
        }

        let key = PSEUDONYM_KEY.get(&self.records, &())?.unwrap_or_else(|| {
            let key: [u8; 32] = rand::random();
            drop(PSEUDONYM_KEY.store(&self.records, &(), &key));
            key
        });
        Ok(*cached.insert(key))
    }

    fn derive(&self, purpose: &[u8], input: &[u8]) -> Result<Pseudonym, StoreError> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.key()?).expect("HMAC takes a key of any length");
        mac.update(purpose);
        mac.update(input);

        let mut bytes = [0; Pseudonym::BYTES];
        bytes.copy_from_slice(&mac.finalize().into_bytes()[..Pseudonym::BYTES]);
        Ok(Pseudonym(bytes))
    }

    fn guest(&self, pseudonym: Pseudonym) -> Guest {
        Guest { origin: self.me, pseudonym: Some(pseudonym) }
    }

    /// A user's pseudonym, for a request that leaves nothing to trace.
    pub fn name_of(&self, user: &str) -> Result<Pseudonym, StoreError> {
        self.derive(b"user:", user.as_bytes())
    }

    /// The guest that `owner` is at other regions. From now on it can be resolved.
    pub fn of_user(&self, owner: Owner<'_>) -> Result<Guest, StoreError> {
        let pseudonym = self.name_of(owner.user)?;

        let _writing = lock(&self.key);
        let mut known = PSEUDONYM_USERS.get(&self.records, &pseudonym.0)?.unwrap_or_default();
        let is_new_project = known.projects.insert(owner.project.to_owned());

        if is_new_project || now().0.saturating_sub(known.used_at.0) >= REFRESH_MS {
            owner.user.clone_into(&mut known.user);
            known.used_at = now();
            drop(PSEUDONYM_USERS.store(&self.records, &pseudonym.0, &known));
        }
        Ok(self.guest(pseudonym))
    }

    /// A guest that no provider has seen, and that none can tell from a user.
    pub fn of_probe(&self) -> Result<Guest, StoreError> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        Ok(self.guest(self.probe_with(&nonce)?))
    }

    fn probe_with(&self, nonce: &[u8]) -> Result<Pseudonym, StoreError> {
        let mut pseudonym = self.derive(b"probe:", nonce)?;
        pseudonym.0[..NONCE_BYTES].copy_from_slice(nonce);
        Ok(pseudonym)
    }

    /// `None` if this region never issued `pseudonym`, or its row has expired.
    pub fn resolve(&self, pseudonym: Pseudonym) -> Result<Option<Bearer>, StoreError> {
        if let Some(known) = PSEUDONYM_USERS.get(&self.records, &pseudonym.0)? {
            return Ok(Some(Bearer::User(known)));
        }

        let is_probe = self.probe_with(&pseudonym.0[..NONCE_BYTES])? == pseudonym;
        Ok(is_probe.then_some(Bearer::Probe))
    }

    /// Forgets the users who have had no work since `cutoff`. The caller has checked the gate, and has passed the owners
    /// of unfinished work to [`Self::of_user`].
    pub fn expire(&self, cutoff: Timestamp) -> Result<(), StoreError> {
        let _writing = lock(&self.key);
        let mut batch = RecordBatch::default();

        for row in PSEUDONYM_USERS.rows(&self.records) {
            let (pseudonym, known) = row?;
            if known.used_at.0.saturating_add(2 * REFRESH_MS) < cutoff.0 {
                PSEUDONYM_USERS.delete(&mut batch, &pseudonym);
            }
        }

        drop(self.records.commit(batch));
        Ok(())
    }
}

node_storage::stored_tables!(json: PSEUDONYM_KEY, PSEUDONYM_USERS);

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: Owner<'static> = Owner { user: "ann", project: "vision" };

    fn region() -> (tempfile::TempDir, Pseudonyms) {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        (folder, Pseudonyms::new(MemberId(1), records))
    }

    #[test]
    fn a_pseudonym_depends_only_on_the_user_and_the_stored_key() {
        let (_folder, pseudonyms) = region();
        let ann = pseudonyms.of_user(ANN).unwrap();

        let restarted = Pseudonyms::new(MemberId(1), pseudonyms.records.clone());
        assert_eq!(restarted.of_user(Owner { project: "speech", ..ANN }).unwrap(), ann);
        assert_ne!(restarted.of_user(Owner { user: "bob", ..ANN }).unwrap(), ann);

        let (_other_folder, other) = region();
        assert_ne!(other.of_user(ANN).unwrap(), ann);
    }

    #[test]
    fn each_probe_has_a_new_pseudonym_that_only_its_origin_recognises() {
        let (_folder, pseudonyms) = region();
        let probe = pseudonyms.of_probe().unwrap().pseudonym.unwrap();
        assert_ne!(pseudonyms.of_probe().unwrap().pseudonym, Some(probe));
        assert_eq!(pseudonyms.resolve(probe).unwrap(), Some(Bearer::Probe));

        let (_other_folder, other) = region();
        assert_eq!(other.resolve(probe).unwrap(), None);
    }

    #[test]
    fn a_user_is_resolved_until_its_row_expires() {
        let (_folder, pseudonyms) = region();
        let ann = pseudonyms.of_user(ANN).unwrap().pseudonym.unwrap();

        pseudonyms.expire(Timestamp(now().0 + REFRESH_MS)).unwrap();
        let Some(Bearer::User(known)) = pseudonyms.resolve(ann).unwrap() else { panic!("ann is forgotten") };
        assert_eq!(known.user, "ann");
        assert!(known.projects.contains("vision"));

        pseudonyms.expire(Timestamp(now().0 + 3 * REFRESH_MS)).unwrap();
        assert_eq!(pseudonyms.resolve(ann).unwrap(), None);
    }
}
