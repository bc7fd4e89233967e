//! Reference counts and states of objects, in memory. No method touches the disk or scans all objects under the lock.

use super::names::{ID_BYTES, ObjectId};
use adapter_contract::sync::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// Later losses are logged each time that their number has doubled.
const LOSSES_LOGGED_MAX: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Unwritten,
    Unsynced,
    Durable,
    /// It was durable before the engine may have lost objects.
    Unchecked,
    Lost(Fault),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Missing,
    Damaged,
}

impl Fault {
    /// `None` for an error that says nothing about the object.
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.kind() {
            io::ErrorKind::NotFound => Some(Self::Missing),
            io::ErrorKind::InvalidData => Some(Self::Damaged),
            _ => None,
        }
    }
}

struct Slot {
    holds: u32,
    size_bytes: u32,
    state: State,
}

#[derive(Default)]
pub(super) struct Index {
    slots: Mutex<BTreeMap<ObjectId, Slot>>,
    /// Counts the times that a stored object was found to be lost.
    losses: AtomicU64,
    /// The objects whose state is `Lost`. It changes under the lock of `slots`.
    faults: Mutex<BTreeMap<ObjectId, Fault>>,
    faults_revision: AtomicU64,
    /// Objects that have lost their last hold. They may have a new one.
    pub garbage: Mutex<Vec<ObjectId>>,
    /// Those that are deleted from the disk, and not yet from the engine.
    pub engine_garbage: Mutex<Vec<ObjectId>>,
    busy: Mutex<BTreeSet<ObjectId>>,
    turn_ended: Condvar,
}

/// The exclusive right to write, move or delete one object.
pub(super) struct Turn<'a> {
    index: &'a Index,
    id: ObjectId,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        lock(&self.index.busy).remove(&self.id);
        self.index.turn_ended.notify_all();
    }
}

impl Index {
    pub fn take_turn(&self, id: ObjectId) -> Turn<'_> {
        let mut busy = lock(&self.busy);
        while !busy.insert(id) {
            busy = self.turn_ended.wait(busy).unwrap_or_else(PoisonError::into_inner);
        }
        Turn { index: self, id }
    }

    pub fn try_turn(&self, id: ObjectId) -> Option<Turn<'_>> {
        let is_free = lock(&self.busy).insert(id);
        is_free.then(|| Turn { index: self, id })
    }

    pub fn state(&self, id: ObjectId) -> Option<State> {
        lock(&self.slots).get(&id).map(|slot| slot.state)
    }

    pub fn is_stored(&self, id: ObjectId) -> bool {
        matches!(self.state(id), Some(State::Unsynced | State::Durable | State::Unchecked))
    }

    pub fn set_state(&self, id: ObjectId, state: State) {
        if let Some(slot) = lock(&self.slots).get_mut(&id) {
            let before = std::mem::replace(&mut slot.state, state);
            self.note_change(id, before, state);
        }
    }

    fn note_change(&self, id: ObjectId, before: State, after: State) {
        match (before, after) {
            (_, State::Lost(fault)) => lock(&self.faults).insert(id, fault),
            (State::Lost(_), _) => lock(&self.faults).remove(&id),
            _ => return,
        };
        self.faults_revision.fetch_add(1, Ordering::SeqCst);
    }

    pub fn faults(&self) -> BTreeMap<ObjectId, Fault> {
        lock(&self.faults).clone()
    }

    pub fn fault_count(&self) -> usize {
        lock(&self.faults).len()
    }

    /// Changes whenever [`Self::faults`] does.
    pub fn faults_revision(&self) -> u64 {
        self.faults_revision.load(Ordering::SeqCst)
    }

    /// Changes an object's state, if it is `from`.
    pub fn advance(&self, id: ObjectId, from: State, to: State) {
        if let Some(slot) = lock(&self.slots).get_mut(&id).filter(|slot| slot.state == from) {
            slot.state = to;
        }
    }

    pub fn set_fault(&self, id: ObjectId, fault: Fault) {
        if self.is_stored(id) {
            self.set_state(id, State::Lost(fault));
            let losses = self.losses.fetch_add(1, Ordering::SeqCst) + 1;

            // A lost disk has millions.
            if losses <= LOSSES_LOGGED_MAX || losses.is_power_of_two() {
                tracing::warn!(object = id.name(), ?fault, losses, "a stored chunk is missing or damaged");
            }
        }
    }

    /// Forgets an object unless it is held. Returns whether the caller, who has its turn, may delete it.
    pub fn forget(&self, id: ObjectId) -> bool {
        let mut slots = lock(&self.slots);
        let is_unused = slots.get(&id).is_none_or(|slot| slot.holds == 0);
        if is_unused && let Some(slot) = slots.remove(&id) {
            self.note_change(id, slot.state, State::Unwritten);
        }
        is_unused
    }

    /// The objects whose ids begin with `first_byte`.
    pub fn in_folder(&self, first_byte: u8) -> Vec<(ObjectId, State)> {
        let mut first = ObjectId([0; ID_BYTES]);
        first.0[0] = first_byte;

        let slots = lock(&self.slots);
        slots.range(first..).take_while(|(id, _)| id.0[0] == first_byte).map(|(id, slot)| (*id, slot.state)).collect()
    }

    pub fn bytes_held_only_by(&self, holds: &[&Hold]) -> u64 {
        let mut ids = Vec::new();
        for hold in holds {
            ids.extend(lock(&hold.ids).iter().copied());
        }
        ids.sort();

        let freed_bytes = |same: &[ObjectId]| {
            let slots = lock(&self.slots);
            slots.get(&same[0]).filter(|slot| slot.holds as usize == same.len()).map_or(0, |slot| slot.size_bytes)
        };
        ids.chunk_by(|a, b| a == b).map(freed_bytes).map(u64::from).sum()
    }

    fn release(&self, id: ObjectId) {
        if let Some(slot) = lock(&self.slots).get_mut(&id) {
            slot.holds -= 1;
            if slot.holds == 0 {
                lock(&self.garbage).push(id);
            }
        }
    }
}

/// Keeps objects from being deleted. Dropping it deletes nothing, since that also happens when the node stops.
pub(crate) struct Hold {
    index: Arc<Index>,
    ids: Mutex<BTreeSet<ObjectId>>,
    /// [`Index::losses`] when none of the objects was lost.
    intact_at: AtomicU64,
    /// The object that was last found to be lost.
    lost: Mutex<Option<ObjectId>>,
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hold")
    }
}

impl Hold {
    pub(super) fn new(index: &Arc<Index>) -> Self {
        Self { index: Arc::clone(index), ids: Mutex::default(), intact_at: 0.into(), lost: Mutex::default() }
    }

    /// Call this before checking that the object is stored.
    pub fn add(&self, id: ObjectId, size_bytes: u64) {
        let mut ids = lock(&self.ids);
        if ids.insert(id) {
            let unwritten = Slot { holds: 0, size_bytes: size_bytes as u32, state: State::Unwritten };
            lock(&self.index.slots).entry(id).or_insert(unwritten).holds += 1;
        }
    }

    pub fn remove(&self, id: ObjectId) {
        if lock(&self.ids).remove(&id) {
            self.index.release(id);
        }
    }

    pub fn has(&self, id: ObjectId) -> bool {
        lock(&self.ids).contains(&id)
    }

    /// Whether anything else holds one of its objects too.
    pub fn shares(&self, id: ObjectId) -> bool {
        lock(&self.index.slots).get(&id).is_some_and(|slot| slot.holds > 1)
    }

    pub fn ids(&self) -> Vec<ObjectId> {
        lock(&self.ids).iter().copied().collect()
    }

    /// Whether no object is known to be lost. Only the first call after a loss or a repair checks them all.
    pub fn is_intact(&self) -> bool {
        let losses = self.index.losses.load(Ordering::SeqCst);
        if self.intact_at.load(Ordering::SeqCst) == losses {
            return true;
        }

        let is_lost = |id: &ObjectId| matches!(self.index.state(*id), Some(State::Lost(_)));
        let mut lost = lock(&self.lost);
        *lost = lost.filter(is_lost).or_else(|| lock(&self.ids).iter().copied().find(is_lost));
        if lost.is_none() {
            self.intact_at.store(losses, Ordering::SeqCst);
        }
        lost.is_none()
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        lock(&self.ids).iter().for_each(|id| self.index.release(*id));
    }
}
