//! The keys that this node has: those of its own tasks, which it derives, and those of the tasks that it runs for others.

use super::shares::ShareStore;
use crate::negotiation::{TaskEntry, TaskReadModel};
use adapter_contract::sync::lock;
use consensus_core::negotiation::recovery::{TaskCopy, UNVERIFIED_OWNER};
use consensus_core::negotiation::{TaskRecord, read_document};
use consensus_core::privacy::{KeySlot, Privacy};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use ed25519_dalek::SigningKey;
use node_api::access::Owner;
use node_artifacts::{BundledInput, SealKey, TaskKeys};
use node_membership::known::KnownMembers;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

const SECRET: Table<(), SealKey> = Table::versioned::<1>(tables::TASK_SECRET);
const RUN_KEYS: Table<TaskId, RunKeys> = Table::versioned::<1>(tables::TASK_CIPHER_KEYS).under(b"k");
/// The whole documents of the leases that have outlines.
pub(crate) const RUN_DOCUMENTS: Table<(TaskId, Fence), String> =
    Table::versioned::<1>(tables::TASK_CIPHER_KEYS).under(b"d");

/// The secret behind the keys of all of an origin's tasks. So a restored origin can open tasks that are newer than its backup.
#[derive(Clone)]
pub(crate) struct OriginSecret(SealKey);

impl OriginSecret {
    pub fn stored(records: &Records) -> Result<Option<Self>, StoreError> {
        Ok(SECRET.get(records, &())?.map(Self))
    }

    /// It follows from the signing key that the node had when it first needed it, which every earlier backup has. The stored
    /// row outlasts a rotation.
    pub fn load(records: &Records, signing_key: &SigningKey) -> Result<Self, StoreError> {
        Ok(Self::stored(records)?.unwrap_or_else(|| Self(SealKey::from(signing_key.to_bytes()).derive("task secret"))))
    }

    pub(super) fn piece(&self, task: TaskId, piece: KeySlot) -> SealKey {
        self.0.derive(&format!("piece {} of {task}", piece as u8))
    }

    pub(super) fn key(&self, task: TaskId) -> SealKey {
        SealKey::combine(&KeySlot::ALL.map(|piece| self.piece(task, piece)))
    }

    /// For the parts of a task's record that its providers must not read either.
    pub(super) fn record_key(&self, task: TaskId) -> SealKey {
        self.0.derive(&format!("record of {task}"))
    }

    pub(super) fn input_secret(&self, record: &TaskRecord) -> SealKey {
        self.0.derive(&format!("inputs of {}", Owner::parse(&record.principal).project))
    }

    pub(super) fn inputs(&self, record: &TaskRecord) -> Vec<BundledInput> {
        let Ok(task) = read_document(&record.document) else { return Vec::new() };
        let secret = self.input_secret(record);

        let folders = task.job.folders.iter().map(|it| BundledInput::new(&secret, it.digest, Some(it.size_bytes)));
        let files = task.inputs.iter().filter_map(|input| Some(BundledInput::new(&secret, input.digest?, None)));
        folders.chain(files).collect()
    }
}

/// What a provider keeps of another origin's task while it has a lease or a file of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct RunKeys {
    pub origin: MemberId,
    pub key: SealKey,
    pub inputs: Arc<[BundledInput]>,
}

pub(crate) struct KeyRing {
    pub(super) me: MemberId,
    pub(super) secret: OriginSecret,
    pub(super) members: KnownMembers,
    pub(super) records: Records,
    pub(super) shares: ShareStore,
    runs: Mutex<BTreeMap<TaskId, RunKeys>>,
}

impl KeyRing {
    /// Stores the origin's secret if it is new. Blocking.
    pub fn open(
        me: MemberId,
        records: Records,
        signing_key: Arc<SigningKey>,
        members: KnownMembers,
    ) -> Result<Self, StoreError> {
        let secret = OriginSecret::load(&records, &signing_key)?;
        if !SECRET.contains(&records, &())? {
            let mut batch = RecordBatch::default();
            SECRET.put(&mut batch, &(), &secret.0);
            records.write_blocking(batch)?;
        }

        let runs = Mutex::new(RUN_KEYS.rows(&records).collect::<Result<_, _>>()?);
        Ok(Self { me, secret, members, records, shares: ShareStore::new(signing_key), runs })
    }

    fn run_keys(&self, task: TaskId) -> Option<RunKeys> {
        lock(&self.runs).get(&task).cloned()
    }

    /// Returns false if the task is known to have other keys. Anyone can take a lease under another task's id.
    ///
    /// The write becomes durable before any later one of the run's lease.
    pub(super) fn add_run_keys(&self, task: TaskId, keys: RunKeys) -> bool {
        let mut runs = lock(&self.runs);
        if let Some(known) = runs.get(&task) {
            return (known.origin, &known.key) == (keys.origin, &keys.key);
        }

        drop(RUN_KEYS.store(&self.records, &task, &keys));
        runs.insert(task, keys);
        true
    }

    /// Deletes the keys and documents of the other origins' tasks that are no longer needed. Blocking.
    pub(super) fn forget_runs(&self, is_needed: &dyn Fn(TaskId) -> bool) -> Result<(), StoreError> {
        let tasks: Vec<_> = lock(&self.runs).keys().copied().collect();

        for task in tasks {
            // The lock keeps a new lease from finding the keys just before they go.
            let mut runs = lock(&self.runs);
            if is_needed(task) {
                continue;
            }

            let mut batch = RecordBatch::default();
            RUN_KEYS.delete(&mut batch, &task);
            RUN_DOCUMENTS.rows(&self.records).within(&task).delete(&mut batch)?;
            drop(self.records.commit(batch));
            runs.remove(&task);
        }
        Ok(())
    }
}

/// Whether a task's own restrictions let `provider` run it. A binding alone proves nothing, since any custodian can write one.
pub(super) fn admits(record: &TaskRecord, provider: MemberId, members: &KnownMembers) -> bool {
    let members = members.load();
    let Some(place) = members.get(&provider).map(|member| &member.place) else { return false };
    let Ok(task) = read_document(&record.document) else { return false };
    let placement = &task.placement;

    cpi::residency::admits(&record.need.residency, provider, &place.country, &place.city)
        && !placement.exclude_regions.contains(&place.region)
        && (placement.regions.is_empty() || placement.regions.contains(&place.region))
        && (placement.cities.is_empty() || placement.cities.contains(&place.city))
}

impl TaskEntry {
    /// Whether its origin may send `member` what only a bound provider gets.
    pub(crate) fn is_run_by(&self, member: MemberId, members: &KnownMembers) -> bool {
        let is_bound = self.custody.binding.as_ref().is_some_and(|binding| binding.provider == member);
        let was_never_adopted = self.custody.written.counter == 1;
        is_bound && (was_never_adopted || admits(&self.record, member, members))
    }

    /// Whether it was rebuilt from what its provider claims. Its key must then go to nobody.
    pub(super) fn is_unverified(&self) -> bool {
        self.record.principal == UNVERIFIED_OWNER
    }
}

impl TaskReadModel {
    /// A task of this origin whose custodians have only an outline.
    pub(super) fn private_task(&self, task: TaskId) -> Option<(&KeyRing, TaskEntry)> {
        let entry = self.task(task).ok()??;
        Some((self.keys()?, entry)).filter(|(_, entry)| entry.record.admission.privacy == Privacy::Private)
    }

    /// The task's origin and key, if this node may read it and its custodians may not.
    fn origin_and_key(&self, task: TaskId) -> Option<(MemberId, SealKey)> {
        match self.private_task(task) {
            Some((keys, _)) => Some((keys.me, keys.secret.key(task))),
            None => self.keys()?.run_keys(task).map(|run| (run.origin, run.key)),
        }
    }

    /// The key with which a run's logs and reports are encrypted for `member`. `None` if they are sent as they are.
    pub fn key_for(&self, member: MemberId, task: TaskId) -> Option<SealKey> {
        self.origin_and_key(task).filter(|(origin, _)| *origin != member).map(|(_, key)| key)
    }

    /// A text of a run, as `member` may have it.
    pub(crate) fn text_for(&self, member: MemberId, task: TaskId, text: &str) -> String {
        self.key_for(member, task).map_or_else(|| text.to_owned(), |key| key.encrypt_text(text))
    }

    /// The name by which `member` may know a result or a checkpoint.
    pub(crate) fn name_for(&self, member: MemberId, task: TaskId, digest: ContentDigest) -> ContentDigest {
        self.key(task).filter(|_| !self.is_reader(member, task)).map_or(digest, |key| key.encrypted_name(&digest))
    }

    /// All names under which `member` may store these files of a task of this origin. A provider may have both forms.
    pub(crate) fn names_for(&self, member: MemberId, task: TaskId, digests: Vec<ContentDigest>) -> Vec<ContentDigest> {
        let Some((keys, entry)) = self.private_task(task).filter(|(keys, _)| keys.me != member) else { return digests };
        let key = keys.secret.key(task);

        let inputs = keys.secret.inputs(&entry.record).into_iter().filter(|input| digests.contains(&input.digest));
        let encrypted = inputs.map(|input| input.name).chain(digests.iter().map(|digest| key.encrypted_name(digest)));

        let has_run =
            entry.is_run_by(member, &keys.members) || entry.past_runs.iter().any(|run| run.provider == member);
        digests.iter().copied().filter(|_| has_run).chain(encrypted).collect()
    }

    /// Encrypts a copy of a task of this origin.
    pub(crate) fn encrypt_copy(&self, copy: &mut TaskCopy) {
        self.keys().inspect(|keys| keys.secret.encrypt_copy(keys.me, copy));
    }

    /// Whether `member` may read what a task reads, as far as this node decides that.
    pub fn may_read(&self, member: MemberId, task: TaskId) -> bool {
        self.key(task).is_none() || self.is_reader(member, task)
    }
}

impl TaskKeys for TaskReadModel {
    fn key(&self, task: TaskId) -> Option<SealKey> {
        self.origin_and_key(task).map(|(_, key)| key)
    }

    fn is_reader(&self, member: MemberId, task: TaskId) -> bool {
        let Some(keys) = self.keys() else { return true };
        member == keys.me
            || match self.private_task(task) {
                Some((_, entry)) => entry.is_run_by(member, &keys.members),
                None => keys.run_keys(task).is_some_and(|run| run.origin == member),
            }
    }

    fn input_secret(&self, task: TaskId) -> Option<SealKey> {
        self.private_task(task).map(|(keys, entry)| keys.secret.input_secret(&entry.record))
    }

    fn inputs(&self, task: TaskId) -> Arc<[BundledInput]> {
        match self.private_task(task) {
            Some((keys, entry)) => keys.secret.inputs(&entry.record).into(),
            None => self.keys().and_then(|keys| keys.run_keys(task)).map(|run| run.inputs).unwrap_or_default(),
        }
    }
}

node_storage::stored_tables!(json: SECRET, RUN_KEYS, RUN_DOCUMENTS);
