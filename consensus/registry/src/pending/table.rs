//! The pending table: statements by issuer and sequence number, indexed by identifier key, with per-author and total
//! limits.

use super::claim;
use super::claim::{Change, Claim, ClaimRefused, Signed};
use super::statement::{RepairItem, StatementId};
use crate::command::Statement;
use crate::{RegistryReader, Standing};
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::{MemberId, StableKey};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Number of tombstones for removed statements. They stop a lagging peer from reintroducing those statements.
const TOMBSTONES_MAX: usize = 16_384;

/// Size limits and timeouts of the pending table.
#[derive(Debug, Clone)]
pub struct PendingLimits {
    /// Time after which another member's statement is dropped, in ms. Its owner keeps resending it.
    pub lifetime_ms: u64,
    /// Maximum number of statements per author.
    pub author_statements_max: usize,
    /// Maximum total size of one author's statements, in bytes.
    pub author_bytes_max: usize,
    /// Maximum number of statements in the table.
    pub statements_max: usize,
    /// Maximum total size of all statements, in bytes.
    pub bytes_max: usize,
    /// Delay before the leader submits an uncommitted statement itself, in ms. Doubles per attempt, up to
    /// `fallback_ms_max`.
    pub fallback_ms: u64,
    /// Longest pause between two attempts, in ms.
    pub fallback_ms_max: u64,
    /// Maximum random jitter added to each delay, in ms.
    pub jitter_ms: u64,
    /// Maximum number of statements that the leader submits concurrently.
    pub proposals_max: usize,
}

impl Default for PendingLimits {
    fn default() -> Self {
        Self {
            lifetime_ms: 7 * 24 * 3_600 * 1_000,
            // Half of the registry's sequence window, so that no pending statement falls out of the window.
            author_statements_max: 512,
            author_bytes_max: 8 << 20,
            statements_max: 8_192,
            bytes_max: 64 << 20,
            fallback_ms: 2_000,
            fallback_ms_max: 60_000,
            jitter_ms: 1_000,
            proposals_max: 16,
        }
    }
}

/// Whether an accepted statement was new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// The statement was added.
    New,
    /// The statement is already pending, or has a tombstone.
    Known,
}

/// A statement as the driver keeps it on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// When it became pending, by the local wall clock.
    pub since: Timestamp,
    /// The envelope as signed.
    pub envelope: Vec<u8>,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingAction {
    /// Write another member's statement to disk.
    Keep {
        /// The storage key.
        id: StatementId,
        /// The record to store.
        kept: Kept,
    },
    /// Delete a statement from disk.
    Drop {
        /// The statement to delete.
        id: StatementId,
    },
    /// Submit a statement to the registry, then call [`PendingTable::returned`].
    Propose {
        /// The statement's id.
        id: StatementId,
        /// The signed envelope to submit.
        envelope: Vec<u8>,
    },
}

/// One pending claim on an identifier, as shown to readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingView {
    /// The identifier.
    pub key: StableKey,
    /// The member that made the claim.
    pub issuer: MemberId,
    /// The kind of change.
    pub change: Change,
    /// The new text; `None` for a retirement.
    pub text: Option<String>,
    /// The revision that is replaced, 0 for a new one.
    pub expected_revision: u64,
    /// The statement's sequence.
    pub sequence: u64,
    /// When it became pending, by the local wall clock.
    pub since: Timestamp,
}

/// Issuer, sequence number and statement id. If a key signs two statements with one number, only the first is kept.
type EntryKey = (MemberId, u64, StatementId);

struct PendingEntry {
    signed: Signed,
    claims: Vec<Claim>,
    since: Timestamp,
    envelope: Vec<u8>,
    due: Monotonic,
    attempts: u32,
    in_flight: bool,
}

/// The pending statements of all members, as far as this member has received them. Sans-IO.
///
/// Call `offer` for each incoming statement, `settle` after the registry applies entries, and `handle_timeout` when
/// `poll_timeout` is due. Drain `poll_action` after each call.
pub struct PendingTable {
    me: MemberId,
    limits: PendingLimits,
    rng: ChaCha8Rng,
    leads: bool,
    held: BTreeMap<EntryKey, PendingEntry>,
    by_id: BTreeMap<StatementId, EntryKey>,
    by_key: BTreeSet<(StableKey, EntryKey)>,
    bytes: usize,
    gone: BTreeSet<StatementId>,
    gone_order: VecDeque<StatementId>,
    actions: VecDeque<PendingAction>,
}

impl PendingTable {
    /// An empty table of member `me`.
    pub fn new(me: MemberId, limits: PendingLimits, seed: u64) -> Self {
        Self {
            me,
            limits,
            rng: ChaCha8Rng::seed_from_u64(seed),
            leads: false,
            held: BTreeMap::new(),
            by_id: BTreeMap::new(),
            by_key: BTreeSet::new(),
            bytes: 0,
            gone: BTreeSet::new(),
            gone_order: VecDeque::new(),
            actions: VecDeque::new(),
        }
    }

    /// Adds a verified statement, unless it can no longer be committed. `age_ms` is how long it has been pending
    /// elsewhere.
    pub fn offer(
        &mut self,
        now: Now,
        statement: Statement,
        age_ms: u64,
        registry: &RegistryReader,
    ) -> Result<Taken, ClaimRefused> {
        let claims = claim::claims_of(&statement)?;
        let id = StatementId::of(&statement.digest);
        if !self.is_unseen(&id) {
            return Ok(Taken::Known);
        }
        if age_ms >= self.limits.lifetime_ms {
            return Err(ClaimRefused::Expired);
        }
        let issuer = claim::judge(&Signed::from(&statement), &claims, registry).inspect_err(|refused| {
            // Only `Settled` is final. Other refusals may change once this replica catches up.
            if *refused == ClaimRefused::Settled {
                self.add_tombstone(id);
            }
        })?;
        self.make_room(issuer, statement.sequence, &statement)?;
        let since = Timestamp(now.wall.0.saturating_sub(age_ms));
        if issuer != self.me {
            let kept = Kept { since, envelope: statement.envelope.clone() };
            self.actions.push_back(PendingAction::Keep { id, kept });
        }
        self.insert(now, issuer, id, statement, claims, since);
        Ok(Taken::New)
    }

    /// Restores a statement from disk, or deletes it if it can no longer be committed.
    pub fn restore(&mut self, now: Now, statement: Statement, since: Timestamp, registry: &RegistryReader) {
        let id = StatementId::of(&statement.digest);
        let age_ms = now.wall.0.saturating_sub(since.0);
        if self.offer(now, statement, age_ms, registry) != Ok(Taken::New) {
            self.actions.push_back(PendingAction::Drop { id });
        }
    }

    fn make_room(&self, issuer: MemberId, sequence: u64, statement: &Statement) -> Result<(), ClaimRefused> {
        let (mut count, mut bytes) = (0, 0);
        for ((_, other, _), held) in self.of_issuer(issuer) {
            if *other == sequence && held.signed.key == statement.key {
                return Err(ClaimRefused::Equivocation { sequence });
            }
            count += 1;
            bytes += held.envelope.len();
        }
        let more = statement.envelope.len();
        if count >= self.limits.author_statements_max || bytes + more > self.limits.author_bytes_max {
            return Err(ClaimRefused::Full { of_author: true });
        }
        if self.held.len() >= self.limits.statements_max || self.bytes + more > self.limits.bytes_max {
            return Err(ClaimRefused::Full { of_author: false });
        }
        Ok(())
    }

    fn insert(
        &mut self,
        now: Now,
        issuer: MemberId,
        id: StatementId,
        statement: Statement,
        claims: Vec<Claim>,
        since: Timestamp,
    ) {
        let place = (issuer, statement.sequence, id);
        self.by_key.extend(claims.iter().map(|claim| (claim.key, place)));
        self.by_id.insert(id, place);
        self.bytes += statement.envelope.len();
        let due = now.mono.plus_ms(self.pause(0));
        let held = PendingEntry {
            signed: Signed::from(&statement),
            claims,
            since,
            envelope: statement.envelope,
            due,
            attempts: 0,
            in_flight: false,
        };
        self.held.insert(place, held);
    }

    fn pause(&mut self, attempts: u32) -> u64 {
        let base = self.limits.fallback_ms.saturating_mul(1 << attempts.min(16)).min(self.limits.fallback_ms_max);
        base + self.rng.random_range(0..=self.limits.jitter_ms)
    }

    fn of_issuer(&self, issuer: MemberId) -> impl Iterator<Item = (&EntryKey, &PendingEntry)> {
        let from = (issuer, 0, StatementId([0; 16]));
        let until = (issuer, u64::MAX, StatementId([255; 16]));
        self.held.range(from..=until)
    }

    /// Drops statements that have an outcome or can no longer be committed. Statements that are blocked only
    /// temporarily (by a suspension, or an admission or key rotation that this replica has not applied) stay until they
    /// expire.
    pub fn settle(&mut self, registry: &RegistryReader) {
        let over: Vec<EntryKey> = self
            .held
            .iter()
            .filter(|(place, held)| {
                claim::judge(&held.signed, &held.claims, registry).is_err_and(|refused| {
                    !refused.may_pass() || registry.member(place.0).is_none_or(|by| by.standing == Standing::Expelled)
                })
            })
            .map(|(place, _)| *place)
            .collect();
        for place in over {
            self.remove(place);
        }
    }

    fn remove(&mut self, place: EntryKey) {
        let Some(held) = self.held.remove(&place) else { return };
        for claim in &held.claims {
            self.by_key.remove(&(claim.key, place));
        }
        self.bytes -= held.envelope.len();
        self.by_id.remove(&place.2);
        self.add_tombstone(place.2);
        if place.0 != self.me {
            self.actions.push_back(PendingAction::Drop { id: place.2 });
        }
    }

    fn add_tombstone(&mut self, id: StatementId) {
        if self.gone.insert(id) {
            self.gone_order.push_back(id);
        }
        while self.gone_order.len() > TOMBSTONES_MAX {
            if let Some(oldest) = self.gone_order.pop_front() {
                self.gone.remove(&oldest);
            }
        }
    }

    /// Sets whether this node leads the registry. A new leader restarts its fallback timers so that owners can reach it
    /// first.
    pub fn lead(&mut self, now: Now, leads: bool) {
        if leads && !self.leads {
            let pauses: Vec<u64> = (0..self.held.len()).map(|_| self.pause(0)).collect();
            for (held, pause) in self.held.values_mut().zip(pauses) {
                (held.due, held.attempts) = (now.mono.plus_ms(pause), 0);
            }
        }
        self.leads = leads;
    }

    /// Drops expired statements and, on the leader, submits those that are due: one at a time per author, in sequence
    /// order, skipping any that the owner already has in flight.
    pub fn handle_timeout(&mut self, now: Now, registry: &RegistryReader, is_in_flight: impl Fn(&[u8; 32]) -> bool) {
        let lifetime = self.limits.lifetime_ms;
        let old: Vec<EntryKey> = self
            .held
            .iter()
            .filter(|(place, held)| place.0 != self.me && now.wall.0.saturating_sub(held.since.0) >= lifetime)
            .map(|(place, _)| *place)
            .collect();
        for place in old {
            self.remove(place);
        }
        if !self.leads {
            return;
        }
        let mut free_slots =
            self.limits.proposals_max.saturating_sub(self.held.values().filter(|h| h.in_flight).count());
        let issuers: BTreeSet<MemberId> = self.held.keys().map(|place| place.0).filter(|who| *who != self.me).collect();
        for issuer in issuers {
            if free_slots == 0 || self.of_issuer(issuer).any(|(_, held)| held.in_flight) {
                continue;
            }
            let due: Vec<EntryKey> =
                self.of_issuer(issuer).filter(|(_, held)| held.due <= now.mono).map(|(place, _)| *place).collect();
            for place in due {
                let pause = self.pause(0);
                let Some(held) = self.held.get_mut(&place) else { continue };
                // The registry remembers refusals, so do not submit a statement that is only temporarily blocked.
                let stands = claim::judge(&held.signed, &held.claims, registry).is_ok();
                if is_in_flight(&held.signed.digest) || !stands || !claim::is_ready(&held.claims, registry) {
                    held.due = now.mono.plus_ms(pause);
                    continue;
                }
                held.in_flight = true;
                free_slots -= 1;
                self.actions.push_back(PendingAction::Propose { id: place.2, envelope: held.envelope.clone() });
                break;
            }
        }
    }

    /// Reports that a submission ended. If it has an outcome, [`PendingTable::settle`] removes it; otherwise it is
    /// retried with backoff.
    pub fn returned(&mut self, now: Now, id: &StatementId) {
        let Some(place) = self.by_id.get(id).copied() else { return };
        let attempts = self.held.get(&place).map_or(0, |held| held.attempts + 1);
        let pause = self.pause(attempts);
        if let Some(held) = self.held.get_mut(&place) {
            (held.in_flight, held.attempts, held.due) = (false, attempts, now.mono.plus_ms(pause));
        }
    }

    /// Returns the next action for the driver.
    #[must_use]
    pub fn poll_action(&mut self) -> Option<PendingAction> {
        self.actions.pop_front()
    }

    /// When to call [`PendingTable::handle_timeout`] next.
    #[must_use]
    pub fn poll_timeout(&self, now: Now) -> Option<Monotonic> {
        let others = || self.held.iter().filter(|(place, _)| place.0 != self.me).map(|(_, held)| held);
        let age = |held: &PendingEntry| now.wall.0.saturating_sub(held.since.0);
        let old = others().map(|held| now.mono.plus_ms(self.limits.lifetime_ms.saturating_sub(age(held)))).min();
        let due = others().filter(|held| self.leads && !held.in_flight).map(|held| held.due).min();
        old.into_iter().chain(due).min()
    }

    /// How many statements are pending.
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether nothing is pending.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Number of claims in all pending statements.
    pub fn claims(&self) -> usize {
        self.by_key.len()
    }

    /// Bytes of all statements.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Claims on one identifier, by issuer and sequence.
    pub fn of_key(&self, key: &StableKey) -> Vec<PendingView> {
        let least = (MemberId(0), 0, StatementId([0; 16]));
        let of = self.by_key.range((*key, least)..).take_while(|(other, _)| other == key);
        of.flat_map(|(_, place)| self.views(place).filter(|view| view.key == *key)).collect()
    }

    /// All claims, by issuer and sequence.
    pub fn all(&self) -> impl Iterator<Item = PendingView> {
        self.held.keys().flat_map(|place| self.views(place))
    }

    fn views(&self, place: &EntryKey) -> impl Iterator<Item = PendingView> {
        let held = self.held.get(place);
        held.into_iter().flat_map(|held| held.claims.iter().map(move |claim| (held, claim))).map(|(held, claim)| {
            PendingView {
                key: claim.key,
                issuer: place.0,
                change: claim.change,
                text: claim.text.clone(),
                expected_revision: claim.expected_revision,
                sequence: place.1,
                since: held.since,
            }
        })
    }

    /// The ids of all pending statements, sorted.
    pub fn ids(&self) -> impl Iterator<Item = StatementId> {
        self.by_id.keys().copied()
    }

    /// Whether a statement is neither pending nor tombstoned.
    pub fn is_unseen(&self, id: &StatementId) -> bool {
        !self.by_id.contains_key(id) && !self.gone.contains(id)
    }

    /// A statement with its age. This member's own statements are sent with age 0, so they do not expire at peers.
    pub(super) fn item(&self, now: Now, id: &StatementId) -> Option<RepairItem> {
        let place = self.by_id.get(id)?;
        let held = self.held.get(place)?;
        let age_ms = if place.0 == self.me { 0 } else { now.wall.0.saturating_sub(held.since.0) };
        Some(RepairItem { age_ms, envelope: held.envelope.clone() })
    }
}
