//! Lets the keys of encrypted copies survive a home that has no backup.
//!
//! A copy's key is in its note, which its keeper stores. The notes at one keeper have a key of their own, and the home
//! deposits that with two *trustees*: other members than the keeper. So the keeper has notes without their key, and a
//! trustee has a key without its notes. Each returns its half only to the home, or to the member that its operator has
//! named as the home's successor (`succession`).

use crate::rows::Version;
use crate::{Datasets, failed};
use consensus_store::RecordBatch;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::SealKey;
use node_mesh::Endpoint;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// At a home, by keeper.
const TRUSTS: Table<MemberId, Trust> = Table::versioned::<1>(tables::DATASET_STATE).under(b"t");
/// At a trustee, by home and keeper.
const DEPOSITS: Table<(MemberId, MemberId), Vec<SealKey>> = Table::versioned::<1>(tables::DATASET_STATE).under(b"k");

/// Adds keys to those that the region has for the caller's notes at a keeper.
const DEPOSIT: Endpoint<Deposit, ()> = Endpoint::new("datasets.deposit");
/// The keys that the region has for the caller's notes at a keeper.
const WITHDRAW: Endpoint<MemberId, Vec<SealKey>> = Endpoint::new("datasets.withdraw");

const TRUSTEES: usize = 2;
/// For one home and keeper. There is one for each disk that the home has lost.
const KEYS_MAX: usize = 32;

#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
struct Trust {
    /// The members that have confirmed a deposit.
    trustees: Vec<MemberId>,
    /// The keys of the notes that a predecessor wrote.
    inherited: Vec<SealKey>,
}

#[derive(Serialize, Deserialize)]
struct Deposit {
    keeper: MemberId,
    keys: Vec<SealKey>,
}

fn purpose(keeper: MemberId) -> String {
    format!("notes of datasets in {keeper}")
}

fn add_keys(known: &mut Vec<SealKey>, keys: impl IntoIterator<Item = SealKey>) {
    for key in keys {
        if !known.contains(&key) {
            known.push(key);
        }
    }
}

/// The home's side.
impl Datasets {
    /// Encrypts new notes for `keeper`.
    pub(crate) fn note_key(&self, keeper: MemberId) -> SealKey {
        self.store().seal_key(&purpose(keeper))
    }

    /// Every key that a note at `keeper` may have, as far as this node knows.
    pub(crate) fn note_keys(&self, keeper: MemberId) -> Result<Vec<SealKey>, Reason> {
        let mut keys = self.store().seal_keys(&purpose(keeper));
        add_keys(&mut keys, self.trust(keeper)?.inherited);
        Ok(keys)
    }

    fn trust(&self, keeper: MemberId) -> Result<Trust, Reason> {
        Ok(TRUSTS.get(self.records(), &keeper).map_err(failed)?.unwrap_or_default())
    }

    pub(crate) fn has_trustee(&self, keeper: MemberId) -> bool {
        self.trust(keeper).is_ok_and(|trust| trust.trustees.iter().any(|member| !self.has_left(*member)))
    }

    /// Whether the copy in `member` could be read after the loss of this node's disk.
    pub(crate) fn outlives_home(&self, version: &Version, member: MemberId) -> bool {
        version.encrypted_in(member).is_none() || self.has_trustee(member) || (self.parts.has_backup_elsewhere)()
    }

    /// Repeats the deposits for `keeper`, since a trustee may have lost its disk, and replaces trustees that have left.
    pub(crate) async fn deposit_keys(&self, keeper: MemberId) -> Result<(), Reason> {
        let _lock = self.trusts_lock.lock().await;
        let stored = self.trust(keeper)?;
        let deposit = Deposit { keeper, keys: self.note_keys(keeper)? };

        // One that is only away stays a trustee. Otherwise every member would get the key in time.
        let mut trust = stored.clone();
        trust.trustees.retain(|member| !self.has_left(*member));

        let mut members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        members.retain(|member| ![self.me, keeper].contains(member) && self.is_reachable(*member));
        members.sort_by_cached_key(|member| crate::id_of(&format!("trustee {} {keeper} {member}", self.me)));

        for member in members {
            let is_new = !trust.trustees.contains(&member);
            if is_new && (trust.trustees.len() >= TRUSTEES || !self.is_trusted(member)) {
                continue;
            }

            match self.parts.mesh.call(DEPOSIT, member, &deposit).await {
                Ok(()) => trust.trustees.extend(is_new.then_some(member)),
                Err(error) => tracing::debug!(%member, %keeper, %error, "failed to deposit the key of dataset copies"),
            }
        }

        if trust != stored {
            TRUSTS.store(self.records(), &keeper, &trust).await.map_err(failed)?;
            // The check of this region's copies may have found their keys unprotected.
            self.check_copies_in(self.me);
        }
        Ok(())
    }

    /// Asks the other members for the keys that they have for this node's notes at `keeper`.
    pub(crate) async fn withdraw_keys(&self, keeper: MemberId) -> Vec<SealKey> {
        let mut members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        members.retain(|member| ![self.me, keeper].contains(member) && self.is_reachable(*member));

        let calls: Vec<_> = members.iter().map(|member| self.parts.mesh.call(WITHDRAW, *member, &keeper)).collect();
        let responses = futures::future::join_all(calls).await;
        responses.into_iter().flatten().flat_map(|keys| keys.into_iter().take(KEYS_MAX)).collect()
    }

    /// Remembers a predecessor's key that has opened a note at `keeper`, so that future trustees get it too.
    pub(crate) async fn inherit_key(&self, keeper: MemberId, key: SealKey) -> Result<(), Reason> {
        let _lock = self.trusts_lock.lock().await;
        let mut trust = self.trust(keeper)?;
        add_keys(&mut trust.inherited, [key]);
        TRUSTS.store(self.records(), &keeper, &trust).await.map_err(failed)
    }
}

/// A trustee's side.
impl Datasets {
    pub(crate) fn serve_deposits(self: &Arc<Self>) {
        let mesh = &self.parts.mesh;
        mesh.serve(DEPOSIT, self.clone(), |this, from, deposit| async move {
            this.accept_deposit(from, deposit).await.map_err(|reason| reason.detail)
        });
        mesh.serve(WITHDRAW, self.clone(), |this, from, keeper| async move {
            this.deposited(from, keeper).map_err(|reason| reason.detail)
        });
    }

    pub(crate) fn deposited(&self, home: MemberId, keeper: MemberId) -> Result<Vec<SealKey>, Reason> {
        Ok(DEPOSITS.get(self.records(), &(home, keeper)).map_err(failed)?.unwrap_or_default())
    }

    /// It never replaces a key: a successor deposits its own before it has withdrawn its predecessor's.
    async fn accept_deposit(&self, home: MemberId, Deposit { keeper, keys }: Deposit) -> Result<(), Reason> {
        let _lock = self.copies_lock.lock().await;
        let stored = self.deposited(home, keeper)?;
        let mut known = stored.clone();
        add_keys(&mut known, keys.into_iter().take(KEYS_MAX + 1));

        if known.len() > KEYS_MAX || !self.parts.members.load().contains_key(&keeper) {
            return Err(Reason::new(ReasonCode::NotPermitted, "the keeper is no member, or has too many keys"));
        }
        if known == stored {
            Ok(())
        } else {
            DEPOSITS.store(self.records(), &(home, keeper), &known).await.map_err(failed)
        }
    }

    /// Adds to `batch` that the deposits of `former` are its successor's. Returns their keepers. The caller holds the
    /// lock of the copies.
    pub(crate) fn hand_over_deposits(
        &self,
        batch: &mut RecordBatch,
        former: MemberId,
        successor: MemberId,
    ) -> Result<Vec<MemberId>, Reason> {
        let mut keepers = Vec::new();
        for row in DEPOSITS.rows(self.records()).within(&former) {
            let ((_, keeper), keys) = row.map_err(failed)?;
            let mut known = self.deposited(successor, keeper)?;
            add_keys(&mut known, keys);

            DEPOSITS.delete(batch, &(former, keeper));
            DEPOSITS.put(batch, &(successor, keeper), &known);
            keepers.push(keeper);
        }
        Ok(keepers)
    }
}

node_storage::stored_tables!(json: TRUSTS, DEPOSITS);

#[cfg(test)]
golden::calls!(DEPOSIT, WITHDRAW);
