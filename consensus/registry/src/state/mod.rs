//! The deterministic state machine: applies one entry and returns one response.
//!
//! Responses are hashed into the replica hash. Do not reword the strings in refusals, here or in the submodules.

mod ballots;
mod electors;
mod identifiers;
mod members;
mod pairs;
mod recovery;
mod releases;
mod rotation;

use super::command::{Command, Entry, EntryBody, GOVERNANCE_FROM, Statement};
use super::genesis::{FOUNDER_RAFT_ID, Genesis};
use super::kv::{KvRead, KvWrite};
use super::member::{KeySpan, MemberRecord, Standing};
use super::response::{Refusal, Response};
use super::row::{load, store};
use super::summary::Summary;
use super::window::{SequenceStatus, WINDOW, Window};
use super::{index, keys};
use consensus_base::codec;
use consensus_base::envelope::Federation;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

pub use recovery::Recovery;

/// Applies entries to a key-value store. Has no state of its own.
#[derive(Debug, Clone, Copy, Default)]
pub struct RegistryState;

/// The registry's record of one sequence number of a signing key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settled {
    /// No statement with this sequence number has been applied.
    No,
    /// A statement with this sequence number was applied.
    Outcome {
        /// SHA-256 of its envelope.
        digest: [u8; 32],
        /// Its outcome.
        response: Response,
    },
    /// The sequence number is older than the deduplication window.
    Forgotten,
}

/// The stored outcome of a statement.
#[derive(Serialize, Deserialize)]
struct StoredOutcome {
    digest: [u8; 32],
    response: Response,
}

impl RegistryState {
    /// The summary row; `None` before the genesis.
    pub fn summary(kv: &dyn KvRead) -> Option<Summary> {
        load(kv, keys::SUMMARY)
    }

    /// A member's record.
    pub fn member(kv: &dyn KvRead, member: MemberId) -> Option<MemberRecord> {
        load(kv, &keys::member(member))
    }

    /// Applies the entry at log `index` to `kv`, and updates `summary`, which the caller has loaded from there.
    pub fn apply(kv: &mut dyn KvWrite, summary: &mut Option<Summary>, index: u64, entry: &Entry) -> Response {
        let mut changes = HashingKv { kv: &mut *kv, hash: Sha256::new() };
        let (response, digest) = match &entry.body {
            EntryBody::Genesis(genesis) => {
                let response = found(&mut changes, entry.stamp, genesis);
                *summary = Self::summary(&changes);
                (response, genesis.federation_id())
            }
            EntryBody::Statement(statement) => {
                let Some(summary) = summary.as_mut() else {
                    return Response::Refused(Refusal::NotFound { what: "federation".to_owned() });
                };
                (execute(&mut changes, summary, index, entry.stamp, statement), statement.digest)
            }
        };
        let mut hash = changes.hash;
        if let Some(summary) = summary {
            summary.applied = index;
            // The summary includes the previous hash, which chains the hashes.
            hash.update(codec::encode(1, &*summary).expect("plain fields"));
            hash.update(digest);
            hash.update(codec::encode(1, &response).expect("plain fields"));
            summary.hash = hash.finalize().into();
            store(kv, keys::SUMMARY.to_vec(), summary);
        }
        response
    }
}

/// A store wrapper that hashes every write.
struct HashingKv<'k> {
    kv: &'k mut dyn KvWrite,
    hash: Sha256,
}

impl KvRead for HashingKv<'_> {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.kv.get(key)
    }

    fn scan(&self, from: &[u8], until: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.kv.scan(from, until, visit);
    }

    fn last(&self, from: &[u8], until: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        self.kv.last(from, until)
    }
}

impl KvWrite for HashingKv<'_> {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        for part in [&key, &value] {
            self.hash.update((part.len() as u64).to_be_bytes());
            self.hash.update(part);
        }
        self.kv.put(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        // `u64::MAX` marks a deletion; no value has that length.
        for number in [key.len() as u64, u64::MAX] {
            self.hash.update(number.to_be_bytes());
        }
        self.hash.update(&key);
        self.kv.delete(key);
    }
}

/// Looks up the outcome for a signing key and sequence number.
pub(super) fn settled(kv: &dyn KvRead, key: &[u8; 32], sequence: u64) -> Settled {
    let window: Window = load(kv, &keys::join(keys::WINDOWS, &[key])).unwrap_or_default();
    match window.status_of(sequence) {
        SequenceStatus::New => Settled::No,
        SequenceStatus::TooOld => Settled::Forgotten,
        SequenceStatus::Before => match load(kv, &keys::outcome(key, sequence)) {
            Some(StoredOutcome { digest, response }) => Settled::Outcome { digest, response },
            None => Settled::Forgotten,
        },
    }
}

fn found(kv: &mut dyn KvWrite, stamp: Timestamp, genesis: &Genesis) -> Response {
    if kv.get(keys::SUMMARY).is_some() {
        return Response::Refused(Refusal::Invalid {
            field: "genesis".to_owned(),
            expected: "none: the federation exists".to_owned(),
        });
    }
    let member = MemberId(1);
    let record = MemberRecord {
        member,
        revision: 1,
        place: genesis.place.clone(),
        transport_keys: vec![KeySpan { key: genesis.transport_key, until: None }],
        signing_keys: vec![KeySpan { key: genesis.signing_key, until: None }],
        addresses: genesis.addresses.clone(),
        enterprises: genesis.enterprises.clone(),
        standing: Standing::Active,
        standing_reason: String::new(),
        standing_changes: 0,
        raft_id: FOUNDER_RAFT_ID,
        admitted_at: stamp,
        admitted_by: member,
    };
    put_member(kv, &record);
    let summary = Summary {
        federation: Federation { id: genesis.federation_id(), epoch: 0 },
        name: genesis.name.clone(),
        founded_at: genesis.founded_at,
        time: stamp,
        applied: 0,
        hash: [0; 32],
        next_member: 2,
        next_raft_id: FOUNDER_RAFT_ID + 1,
        ring_version: 1,
        release: 1,
        policy_revision: 0,
        active_members: 1,
        members_revision: 1,
    };
    store(kv, keys::SUMMARY.to_vec(), &summary);
    Response::Founded
}

fn put_member(kv: &mut dyn KvWrite, record: &MemberRecord) {
    store(kv, keys::member(record.member), record);
    for span in &record.signing_keys {
        store(kv, keys::join(keys::SIGNERS, &[&span.key]), &record.member);
    }
    for span in &record.transport_keys {
        store(kv, keys::join(keys::TRANSPORTS, &[&span.key]), &record.member);
    }
    store(kv, keys::join(keys::REGIONS, &[record.place.region.as_str().as_bytes()]), &record.member);
}

fn invalid(field: impl Into<String>, expected: impl Into<String>) -> Refusal {
    Refusal::Invalid { field: field.into(), expected: expected.into() }
}

/// Identifies the signer, checks for a duplicate, runs the command and records its outcome.
fn execute(
    kv: &mut dyn KvWrite,
    summary: &mut Summary,
    index: u64,
    stamp: Timestamp,
    statement: &Statement,
) -> Response {
    summary.time = summary.time.max(stamp);
    let signer: Option<MemberRecord> = load::<MemberId>(kv, &keys::join(keys::SIGNERS, &[&statement.key]))
        .and_then(|member| load(kv, &keys::member(member)))
        .filter(|record: &MemberRecord| record.signs_with(&statement.key, summary.time));
    let Some(signer) = signer else { return Response::Refused(Refusal::UnknownSigner) };
    // A change of a pair has no sequence number, and a suspended member may send one.
    if matches!(statement.command, Command::ChangePair(_)) {
        let mut act = CommandContext { kv, summary, sums: index::Sums::default(), index, statement, signer: &signer };
        return act.run().unwrap_or_else(Response::Refused);
    }
    let window_key = keys::join(keys::WINDOWS, &[&statement.key]);
    let mut window: Window = load(kv, &window_key).unwrap_or_default();
    let outcome_key = keys::outcome(&statement.key, statement.sequence);
    match window.status_of(statement.sequence) {
        SequenceStatus::TooOld => {
            return Response::Refused(Refusal::SequenceTooOld { sequence: statement.sequence, window: WINDOW });
        }
        SequenceStatus::Before => {
            let before: Option<StoredOutcome> = load(kv, &outcome_key);
            return match before {
                Some(before) if before.digest == statement.digest => before.response,
                _ => Response::Refused(Refusal::Equivocation { sequence: statement.sequence }),
            };
        }
        SequenceStatus::New => {}
    }
    let response = if signer.standing == Standing::Active {
        let mut act =
            CommandContext { kv: &mut *kv, summary, sums: index::Sums::default(), index, statement, signer: &signer };
        let response = act.run().unwrap_or_else(Response::Refused);
        act.sums.write(kv);
        response
    } else {
        Response::Refused(Refusal::SignerNotActive { member: signer.member })
    };
    for left in window.take(statement.sequence) {
        kv.delete(keys::outcome(&statement.key, left));
    }
    store(kv, window_key, &window);
    store(kv, outcome_key, &StoredOutcome { digest: statement.digest, response: response.clone() });
    response
}

/// The context for applying one command of an active member.
struct CommandContext<'a, 'k> {
    kv: &'k mut dyn KvWrite,
    summary: &'a mut Summary,
    sums: index::Sums,
    index: u64,
    statement: &'a Statement,
    signer: &'a MemberRecord,
}

impl CommandContext<'_, '_> {
    /// Whether granting an enterprise code needs the vote of one of its holders.
    fn guards_codes(&self) -> bool {
        self.summary.ring_version >= GOVERNANCE_FROM
    }

    fn run(&mut self) -> Result<Response, Refusal> {
        match &self.statement.command {
            Command::Admit(admission) => self.admit(admission),
            Command::UpdateMember(update) => self.update_member(update),
            Command::Decide { votes } => self.decide(votes),
            Command::Register { items, release } => self.register(items, *release).map(Response::from),
            Command::Revise { key, expected_revision, text, release } => {
                self.revise(key, *expected_revision, text, *release).map(Response::from)
            }
            Command::Retire { key, expected_revision, successor } => {
                self.retire(key, *expected_revision, *successor).map(Response::from)
            }
            Command::Batch(changes) => self.batch(changes),
            Command::RegisterNewer(items) => self.register_newer(items).map(Response::from),
            Command::PublishRelease { release, chunk, bytes } => self.publish(*release, *chunk, bytes),
            Command::ActivateRelease { release, chunks, sha256 } => self.activate(*release, *chunks, sha256),
            Command::RaiseRingVersion { version } => {
                if *version != self.summary.ring_version + 1 {
                    return Err(invalid("version", (self.summary.ring_version + 1).to_string()));
                }
                self.summary.ring_version = *version;
                Ok(Response::RingVersion { version: *version })
            }
            command @ (Command::RevokeInvitation { .. } | Command::AddKeys { .. } | Command::RetireKeys { .. })
                if self.summary.ring_version < command.ring_version() =>
            {
                Err(invalid("command", "one that the ring version supports"))
            }
            Command::RevokeInvitation { nonce } => self.revoke_invitation(nonce),
            Command::AddKeys { expected_revision, transport_key, signing_key } => {
                self.add_keys(*expected_revision, transport_key, signing_key)
            }
            Command::RetireKeys { transport_key } => self.retire_keys(transport_key),
            Command::ChangePair(change) => self.change_pair(change.as_ref().clone()),
            Command::Govern(action) => self.govern(action),
            Command::RenewRaftId { lost } => {
                let mut record = self.signer.clone();
                if record.raft_id != *lost {
                    // A retry after a lost response. Returning the current id is safe: a member uses an id only after
                    // persisting it.
                    let (member, revision, raft_id) = (record.member, record.revision, record.raft_id);
                    return Ok(Response::MemberChanged { member, revision, raft_id });
                }
                record.raft_id = self.summary.next_raft_id;
                self.summary.next_raft_id += 1;
                Ok(self.change_member(record))
            }
        }
    }
}

fn check_revision(expected: u64, found: u64) -> Result<(), Refusal> {
    if expected == found { Ok(()) } else { Err(Refusal::RevisionMismatch { expected, found }) }
}
