//! How each custodian gets its two pieces of a task's key.
//!
//! The first custodians find theirs in the task's record, because one may receive that only from an adopter. Each share is
//! encrypted under X25519 of the origin's and the holder's signing keys. A later custodian asks the others for its pieces.
//!
//! Any custodian can write any record. So each remembers the first slot that it has seen for a member, and passes that on
//! with its pieces.

use super::keys::KeyRing;
use super::records::{decrypt_json, encrypt_json};
use crate::negotiation::TaskEntry;
use crate::run_peers::{RunPeers, not_bound};
use adapter_contract::sync::lock;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{Record, TaskRecord};
use consensus_core::privacy::{KeySlot, KeySlots, Privacy};
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{SigningKey, VerifyingKey};
use futures::StreamExt as _;
use node_artifacts::SealKey;
use node_mesh::Endpoint;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

pub(crate) const SHARES: Table<TaskId, KeyShare> = Table::versioned::<1>(tables::TASK_CIPHER_KEYS).under(b"s");
/// From a custodian that lacks its pieces to another.
pub(super) const PIECES: Endpoint<PiecesRequest, KeyShare> = Endpoint::new("tasks.key_pieces");
/// Far more than the members have, unless one sends invented keys.
const PAIR_KEYS_MAX: usize = 1024;
const TASKS_AT_ONCE: usize = 16;

pub(super) type Pieces = BTreeMap<KeySlot, SealKey>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeyShare {
    /// Empty at the origin, which derives them.
    pub(super) pieces: Pieces,
    slots: KeySlots,
}

impl KeyShare {
    fn is_complete(&self) -> bool {
        self.pieces.len() >= KeySlot::First.pieces().count()
    }

    fn remember(&mut self, slots: KeySlots) {
        slots.into_iter().for_each(|(member, slot)| _ = self.slots.entry(member).or_insert(slot));
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PiecesRequest {
    task: TaskId,
    /// The [`outline_digest`] of the sender's record.
    outline: ContentDigest,
}

/// Covers what decides who may run a task. A custodian gets pieces only for the true outline, so that a forged one cannot
/// make it release them.
fn outline_digest(outline: &TaskRecord) -> ContentDigest {
    ContentDigest::of(&[&outline.need.digest().0[..], &outline.document].concat())
}

pub(super) struct ShareStore {
    signing_key: Arc<SigningKey>,
    /// By the other side's public key.
    pair_keys: Mutex<BTreeMap<[u8; 32], SealKey>>,
    /// The tasks of which this node has yet to get its share.
    incomplete: Mutex<BTreeSet<TaskId>>,
    /// Held from the read of a row until its change is durable.
    changing: tokio::sync::Mutex<()>,
}

impl ShareStore {
    pub fn new(signing_key: Arc<SigningKey>) -> Self {
        Self { signing_key, pair_keys: Mutex::default(), incomplete: Mutex::default(), changing: Default::default() }
    }

    /// The key of a share of `outline` between this node and the owner of the public key `other`.
    fn share_key(&self, other: &[u8; 32], outline: &TaskRecord) -> Option<SealKey> {
        let mut pair_keys = lock(&self.pair_keys);
        if pair_keys.len() >= PAIR_KEYS_MAX {
            pair_keys.clear();
        }
        if !pair_keys.contains_key(other) {
            let point = VerifyingKey::from_bytes(other).ok().filter(|key| !key.is_weak())?.to_montgomery();
            pair_keys.insert(*other, point.mul_clamped(self.signing_key.to_scalar_bytes()).to_bytes().into());
        }

        Some(pair_keys[other].derive(&format!("share of {} {}", outline.task, outline_digest(outline))))
    }

    /// This node's share among those in a record. Each is the sender's public key, a dot and a token.
    fn open(&self, outline: &TaskRecord) -> Option<KeyShare> {
        let Privacy::Outline(encrypted) = &outline.admission.privacy else { return None };

        encrypted.shares.iter().take(2 * KeySlot::ALL.len()).find_map(|share| {
            let (sender, token) = share.split_once('.')?;
            let sender = BASE64URL_NOPAD.decode(sender.as_bytes()).ok()?.try_into().ok()?;
            decrypt_json(&self.share_key(&sender, outline)?, token)
        })
    }
}

impl KeyRing {
    /// The shares to send with an outline of this origin. There are none once the order of the custodians may be another
    /// member's claim.
    pub(super) fn first_shares(&self, outline: &TaskRecord, custody: &CustodyRecord) -> Vec<String> {
        if custody.written.counter > 1 || !custody.facts.key_slots.is_empty() {
            return Vec::new();
        }

        let members = self.members.load();
        let sender = BASE64URL_NOPAD.encode(self.shares.signing_key.verifying_key().as_bytes());
        let slots = custody.key_slots();
        let mut shares = Vec::new();

        for (member, slot) in slots.iter().filter(|(member, _)| **member != self.me) {
            let pieces = slot.pieces().map(|piece| (piece, self.secret.piece(outline.task, piece))).collect();
            let share = KeyShare { pieces, slots: slots.clone() };

            let recipients = members.get(member).into_iter().flat_map(|member| &member.signing_keys);
            let keys = recipients.filter_map(|recipient| self.shares.share_key(recipient, outline));
            shares.extend(keys.map(|key| format!("{sender}.{}", encrypt_json(&key, &share))));
        }
        shares
    }

    /// Adds the shares of the new tasks among `records` to their write. A share is stored decrypted, so that it outlasts a
    /// rotation of this node's keys.
    pub(crate) fn keep_shares(&self, batch: &mut RecordBatch, records: &[Record]) {
        let mut submitted = BTreeSet::new();

        for record in records {
            match record {
                Record::Kept(task) => self.keep_share(batch, task),
                Record::Task(task) => _ = submitted.insert(task.task),
                Record::Custody(custody) if submitted.remove(&custody.task) && custody.custodians.len() > 1 => {
                    SHARES.put(batch, &custody.task, &KeyShare { pieces: Pieces::new(), slots: custody.key_slots() });
                }
                _ => {}
            }
        }
    }

    /// Stores this node's share of another origin's task, unless it has it, or notes that it must ask for it.
    pub(crate) fn keep_share(&self, batch: &mut RecordBatch, record: &TaskRecord) {
        if !record.admission.privacy.is_outline() || self.share(record.task).is_ok_and(|share| share.is_complete()) {
            return;
        }

        match self.shares.open(record) {
            Some(share) => SHARES.put(batch, &record.task, &share),
            None => _ = lock(&self.shares.incomplete).insert(record.task),
        }
    }

    pub(super) fn share(&self, task: TaskId) -> Result<KeyShare, StoreError> {
        Ok(SHARES.get(&self.records, &task)?.unwrap_or_default())
    }

    /// Applies `change` to a task's share, and returns the result once that is durable.
    async fn change_share(&self, task: TaskId, change: impl FnOnce(&mut KeyShare)) -> Result<KeyShare, StoreError> {
        let _changing = self.shares.changing.lock().await;
        let before = self.share(task)?;

        let mut share = before.clone();
        change(&mut share);
        if share != before {
            SHARES.store(&self.records, &task, &share).await?;
        }
        Ok(share)
    }
}

/// Serves [`PIECES`]. A change of custodians that is not complete could still be undone, and its slot with it.
pub(super) async fn give_pieces(peers: RunPeers, from: MemberId, request: PiecesRequest) -> Result<KeyShare, String> {
    let keys = peers.negotiation.read_model().keys().ok_or_else(not_bound)?;
    let TaskEntry { record, custody, .. } = peers.task(request.task)?;
    let is_origin = record.admission.privacy == Privacy::Private;

    let outline = if is_origin { Arc::new(keys.secret.encrypt_task(keys.me, &record)) } else { record };
    if custody.former.is_some() || !custody.custodians.contains(&from) || outline_digest(&outline) != request.outline {
        return Err(not_bound());
    }

    let changed = keys.change_share(request.task, |share| share.remember(custody.key_slots())).await;
    let KeyShare { pieces, slots } = changed.map_err(|error| error.to_string())?;
    let slot = slots.get(&from).ok_or_else(not_bound)?;

    let own =
        |piece| if is_origin { Some(keys.secret.piece(request.task, piece)) } else { pieces.get(&piece).cloned() };
    let pieces = slot.pieces().filter_map(|piece| Some((piece, own(piece)?))).collect();
    Ok(KeyShare { pieces, slots })
}

/// Asks the other custodians for the pieces that this node lacks.
pub(super) async fn collect_pieces(peers: RunPeers) {
    let Some(keys) = peers.negotiation.read_model().keys() else { return };
    let tasks = lock(&keys.shares.incomplete).clone();

    let peers = &peers;
    let collect = |task: TaskId| async move {
        match collect_share(peers, keys, task).await {
            Ok(true) => _ = lock(&keys.shares.incomplete).remove(&task),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(task_id = %task, %error, "failed to store a share of a task's key; will retry")
            }
        }
    };
    futures::stream::iter(tasks).for_each_concurrent(TASKS_AT_ONCE, collect).await;
}

/// Returns whether nothing is left to ask for.
async fn collect_share(peers: &RunPeers, keys: &KeyRing, task: TaskId) -> Result<bool, StoreError> {
    // The task's first write may not be durable yet.
    let Ok(entry) = peers.task(task) else {
        return Ok(!peers.negotiation.read_model().records().is_open(task)?);
    };
    if entry.custody.end.is_some() {
        return Ok(true);
    }

    let request = PiecesRequest { task, outline: outline_digest(&entry.record) };
    for member in entry.custody.seats().filter(|member| *member != keys.me && peers.mesh.is_connected(*member)) {
        let Ok(mut given) = peers.mesh.call(PIECES, member, &request).await else { continue };

        // A member could otherwise choose its own slot.
        given.slots.remove(&member);
        let add = |share: &mut KeyShare| {
            given.pieces.into_iter().for_each(|(piece, key)| _ = share.pieces.entry(piece).or_insert(key));
            share.remember(given.slots);
        };
        if keys.change_share(task, add).await?.is_complete() {
            tracing::info!(task_id = %task, "received this custodian's share of a task's key");
            return Ok(true);
        }
    }
    Ok(false)
}

node_storage::stored_tables!(json: SHARES);

#[cfg(test)]
golden::calls!(PIECES);
