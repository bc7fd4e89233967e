//! Pins protect artifacts from garbage collection and list the members that may fetch them.

use adapter_contract::contract::RunKey;
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
pub(super) use node_api::time::now_ms;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The task or run that holds a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PinOwner {
    /// A task stored at this node: its inputs, and its outputs and logs once fetched.
    Task(TaskId),
    /// A run in this region: its outputs and logs until the origin has them.
    Run(RunKey),
}

impl PinOwner {
    /// The task that the pin belongs to.
    pub fn task(&self) -> TaskId {
        match self {
            Self::Task(task) => *task,
            Self::Run(key) => key.task,
        }
    }

    /// Name of the pin's file.
    pub(super) fn file_name(&self) -> String {
        match self {
            Self::Task(task) => format!("task-{task}.json"),
            Self::Run(key) => format!("run-{}-{}.json", key.task, key.fence),
        }
    }
}

/// On-disk format of a pin.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Pin {
    pub task: Option<TaskId>,
    pub run: Option<RunKey>,
    pub digests: BTreeSet<ContentDigest>,
    /// Members that may fetch these contents.
    pub readers: BTreeSet<MemberId>,
    /// Time of the last change, in Unix milliseconds. Result retention counts from here.
    pub made_ms: u64,
    /// Members that may fetch only one of `digests`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub grants: BTreeSet<(MemberId, ContentDigest)>,
    /// Those of `digests` that are given up if their space is needed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub expendable: BTreeSet<ContentDigest>,
    /// Those of `expendable` that are given up only if all others do not suffice.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub last_resort: BTreeSet<ContentDigest>,
    /// The origin for which a provider keeps what `grants` names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<MemberId>,
    /// Results that have expired, or that a user gave up while they waited for space. They are not fetched.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub abandoned: BTreeSet<ContentDigest>,
    /// Whether a user deleted the task's results. Nothing is added to the pin afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
}

impl Pin {
    pub fn empty(owner: PinOwner) -> Self {
        Self::made_at(owner, now_ms())
    }

    pub fn made_at(owner: PinOwner, made_ms: u64) -> Self {
        let (task, run) = match owner {
            PinOwner::Task(task) => (Some(task), None),
            PinOwner::Run(key) => (None, Some(key)),
        };
        Self { task, run, made_ms, ..Self::default() }
    }

    pub fn owner(&self) -> Option<PinOwner> {
        match (self.task, self.run) {
            (Some(task), None) => Some(PinOwner::Task(task)),
            (None, Some(key)) => Some(PinOwner::Run(key)),
            _ => None,
        }
    }
}

/// A pin in memory. Every ended task has one until its results expire, so the usual kind is stored in a compact form.
#[derive(Debug)]
enum Entry {
    /// A pin that has only a few digests.
    Compact {
        digests: Box<[ContentDigest]>,
        made_ms: u64,
    },
    Full(Box<Pin>),
}

impl Entry {
    /// Every read of a compact pin copies its digests.
    const COMPACT_DIGESTS_MAX: usize = 16;

    fn new(owner: PinOwner, pin: Pin) -> Self {
        if pin.digests.len() <= Self::COMPACT_DIGESTS_MAX {
            let compact = Self::Compact { digests: pin.digests.iter().copied().collect(), made_ms: pin.made_ms };
            if *compact.pin(owner) == pin {
                return compact;
            }
        }
        Self::Full(Box::new(pin))
    }

    fn pin(&self, owner: PinOwner) -> Cow<'_, Pin> {
        match self {
            Self::Compact { digests, made_ms } => {
                Cow::Owned(Pin { digests: digests.iter().copied().collect(), ..Pin::made_at(owner, *made_ms) })
            }
            Self::Full(pin) => Cow::Borrowed(pin),
        }
    }

    fn made_ms(&self) -> u64 {
        match self {
            Self::Compact { made_ms, .. } => *made_ms,
            Self::Full(pin) => pin.made_ms,
        }
    }
}

/// The least and the greatest owner among the runs of `task`.
fn runs_of(task: TaskId) -> (PinOwner, PinOwner) {
    let run = |counter, member, attempt| {
        PinOwner::Run(RunKey { task, fence: Fence { epoch: Epoch { counter, member: MemberId(member) }, attempt } })
    };
    (run(0, 0, 0), run(u64::MAX, u64::MAX, u32::MAX))
}

/// The bounds of all task ids. Owners sort by kind first: tasks, then runs.
const FIRST_TASK: TaskId = TaskId([0; 16]);
const LAST_TASK: TaskId = TaskId([u8::MAX; 16]);

/// All pins, indexed by artifact.
#[derive(Debug, Default)]
pub struct Pins {
    pins: BTreeMap<PinOwner, Entry>,
    by_digest: BTreeSet<(ContentDigest, PinOwner)>,
    /// The owners of pins with expendable artifacts.
    with_expendable: BTreeSet<PinOwner>,
    /// Unpinned files of released runs. They only save a later transfer.
    pub(super) cached: BTreeSet<ContentDigest>,
    /// Stored artifacts that a writer has reused and not pinned yet. Only the collector removes them.
    pub(super) claimed: BTreeSet<ContentDigest>,
    /// The results of each task that its owner has received and does not keep.
    pub(super) fetched: BTreeMap<TaskId, BTreeSet<ContentDigest>>,
}

impl Pins {
    pub(super) fn get(&self, owner: &PinOwner) -> Option<Cow<'_, Pin>> {
        self.pins.get(owner).map(|entry| entry.pin(*owner))
    }

    /// The pins of all runs.
    pub(super) fn of_runs(&self) -> impl Iterator<Item = (RunKey, Cow<'_, Pin>)> {
        self.pins.range(runs_of(FIRST_TASK).0..).filter_map(|(owner, entry)| match owner {
            PinOwner::Run(key) => Some((*key, entry.pin(*owner))),
            PinOwner::Task(_) => None,
        })
    }

    pub(super) fn insert(&mut self, owner: PinOwner, pin: Pin) {
        self.remove(&owner);
        self.by_digest.extend(pin.digests.iter().map(|digest| (*digest, owner)));
        if !pin.expendable.is_empty() {
            self.with_expendable.insert(owner);
        }
        self.pins.insert(owner, Entry::new(owner, pin));
    }

    pub(super) fn remove(&mut self, owner: &PinOwner) -> bool {
        let Some(entry) = self.pins.remove(owner) else { return false };
        self.with_expendable.remove(owner);
        for digest in &entry.pin(*owner).digests {
            self.by_digest.remove(&(*digest, *owner));
        }
        true
    }

    /// Whether any pin names `digest`.
    pub fn is_pinned(&self, digest: &ContentDigest) -> bool {
        self.pinning(digest).next().is_some()
    }

    /// The owners of all pins that name `digest`.
    pub(super) fn pinning(&self, digest: &ContentDigest) -> impl DoubleEndedIterator<Item = PinOwner> {
        let all = (*digest, PinOwner::Task(FIRST_TASK))..=(*digest, runs_of(LAST_TASK).1);
        self.by_digest.range(all).map(|(_, owner)| *owner)
    }

    /// Whether `owner` has marked `digest` as expendable.
    pub(super) fn is_expendable(&self, owner: PinOwner, digest: &ContentDigest) -> bool {
        self.get(&owner).is_some_and(|pin| pin.expendable.contains(digest))
    }

    /// Whether any owner wants `digest` to be evicted last.
    pub(super) fn is_last_resort(&self, digest: &ContentDigest) -> bool {
        self.pinning(digest).any(|owner| self.get(&owner).is_some_and(|pin| pin.last_resort.contains(digest)))
    }

    /// The artifacts that are expendable for all of their owners.
    pub(super) fn expendable(&self) -> BTreeSet<ContentDigest> {
        let marked =
            self.with_expendable.iter().filter_map(|owner| self.get(owner)).flat_map(|pin| pin.expendable.clone());
        marked.filter(|digest| self.pinning(digest).all(|owner| self.is_expendable(owner, digest))).collect()
    }

    /// Whether the owner of a task has received `digest`, and does not keep it.
    pub(super) fn is_fetched(&self, owner: PinOwner, digest: &ContentDigest) -> bool {
        matches!(owner, PinOwner::Task(task) if self.fetched.get(&task).is_some_and(|all| all.contains(digest)))
    }

    /// The fetched results that no pin needs.
    pub(super) fn spare_fetched(&self) -> BTreeSet<ContentDigest> {
        let mut fetched: BTreeSet<ContentDigest> = self.fetched.values().flatten().copied().collect();
        fetched.retain(|digest| self.is_pinned(digest) && self.is_spare(digest));
        fetched
    }

    /// Whether every pin of `digest` gives it up if its space is needed.
    pub(super) fn is_spare(&self, digest: &ContentDigest) -> bool {
        self.pinning(digest).all(|owner| self.is_fetched(owner, digest) || self.is_expendable(owner, digest))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (PinOwner, Cow<'_, Pin>)> {
        self.pins.iter().map(|(owner, entry)| (*owner, entry.pin(*owner)))
    }

    pub(super) fn tasks_within(&self, first: TaskId, last: TaskId) -> Vec<TaskId> {
        self.pins.range(PinOwner::Task(first)..=PinOwner::Task(last)).map(|(owner, _)| owner.task()).collect()
    }

    /// The tasks that have `digest` as a verified input or result. A task may appear more than once.
    pub(super) fn tasks_with(&self, digest: &ContentDigest) -> Vec<TaskId> {
        self.pinning(digest).rev().map(|owner| owner.task()).filter(|task| self.names(*task, digest)).collect()
    }

    /// Whether `member` may fetch `digest` for `task`: a pin of that task names both.
    pub(super) fn may_read(&self, member: MemberId, task: TaskId, digest: &ContentDigest) -> bool {
        let is_reader = |pin: &Pin| pin.readers.contains(&member) || pin.grants.contains(&(member, *digest));
        self.of_task(task).any(|pin| pin.digests.contains(digest) && is_reader(&pin))
    }

    /// Whether a pin of `task` names `digest` as verified content.
    pub(super) fn names(&self, task: TaskId, digest: &ContentDigest) -> bool {
        self.owners_of(task, digest).next().is_some()
    }

    /// The owners of the pins of `task` that name `digest` as verified content. A run's pin has no readers until the run
    /// has ended, and until then may list inputs that its origin only claims to have.
    pub(super) fn owners_of(&self, task: TaskId, digest: &ContentDigest) -> impl Iterator<Item = PinOwner> {
        let verified = self.of_task(task).filter(|pin| pin.run.is_none() || !pin.readers.is_empty());
        verified.filter(move |pin| pin.digests.contains(digest)).filter_map(|pin| pin.owner())
    }

    pub(super) fn of_task(&self, task: TaskId) -> impl Iterator<Item = Cow<'_, Pin>> {
        let (first, last) = runs_of(task);
        let runs = self.pins.range(first..=last).map(|(owner, entry)| entry.pin(*owner));
        self.get(&PinOwner::Task(task)).into_iter().chain(runs)
    }

    /// Returns run pins whose results were stored before `ms`. Pins without readers hold the inputs of a queued run and
    /// never expire.
    pub(super) fn runs_before(&self, ms: u64) -> Vec<PinOwner> {
        let old = self.of_runs().filter(|(_, pin)| pin.made_ms < ms && !pin.readers.is_empty());
        old.map(|(key, _)| PinOwner::Run(key)).collect()
    }

    /// Runs that have inputs pinned, and no results.
    pub(super) fn staged(&self) -> Vec<RunKey> {
        self.of_runs().filter(|(_, pin)| pin.readers.is_empty()).map(|(key, _)| key).collect()
    }

    /// The tasks whose pin was last changed at a time that `wanted` accepts.
    pub(super) fn tasks_made(&self, wanted: impl Fn(u64) -> bool) -> Vec<TaskId> {
        let tasks = self.pins.range(..=PinOwner::Task(LAST_TASK));
        tasks.filter(|(_, entry)| wanted(entry.made_ms())).map(|(owner, _)| owner.task()).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.pins.len()
    }
}

/// Loads all pins from disk and deletes incompletely written ones.
pub(super) fn read_pins(folder: &Path) -> io::Result<Pins> {
    let mut pins = Pins::default();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')) {
            std::fs::remove_file(path)?;
            continue;
        }
        let pin: Option<Pin> = serde_json::from_slice(&std::fs::read(&path)?).ok();
        match pin.as_ref().and_then(Pin::owner) {
            Some(owner) => pins.insert(owner, pin.unwrap_or_default()),
            None => tracing::warn!(path = %path.display(), "skipping unreadable pin file"),
        }
    }
    Ok(pins)
}

/// Converts `time` to Unix milliseconds.
pub(super) fn ms_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    fn any_owner() -> impl Strategy<Value = PinOwner> {
        let task = prop_oneof![Just(FIRST_TASK), Just(TaskId([7; 16])), Just(LAST_TASK)];
        task.prop_flat_map(|task| prop_oneof![Just(PinOwner::Task(task)), Just(runs_of(task).0), Just(runs_of(task).1)])
    }

    fn any_pin() -> impl Strategy<Value = (PinOwner, Pin)> {
        let digests = btree_set((0..24_u8).prop_map(|byte| ContentDigest([byte; 32])), 0..20);
        (any_owner(), digests, 0..4_u64, 0..10).prop_map(|(owner, digests, made_ms, extra)| {
            let mut pin = Pin { digests: digests.clone(), ..Pin::made_at(owner, made_ms) };
            match extra {
                0 => pin.readers = [MemberId(1)].into(),
                1 => pin.grants = digests.iter().map(|digest| (MemberId(2), *digest)).collect(),
                2 => pin.expendable = digests,
                3 => pin.abandoned = digests,
                4 => pin.is_deleted = true,
                _ => {}
            }
            (owner, pin)
        })
    }

    proptest! {
        #[test]
        fn pins_and_their_indexes_agree_with_a_plain_map(steps in vec((any_pin(), any::<bool>()), 1..30)) {
            let (mut pins, mut model) = (Pins::default(), BTreeMap::new());
            for ((owner, pin), is_removal) in steps {
                if is_removal {
                    prop_assert_eq!(pins.remove(&owner), model.remove(&owner).is_some());
                } else {
                    pins.insert(owner, pin.clone());
                    model.insert(owner, pin);
                }
                let found = pins.get(&owner);
                prop_assert_eq!(found.as_deref(), model.get(&owner));
            }
            for digest in (0..24).map(|byte| ContentDigest([byte; 32])) {
                let owners = model.iter().filter(|(_, pin)| pin.digests.contains(&digest)).map(|(owner, _)| *owner);
                prop_assert_eq!(pins.pinning(&digest).collect::<Vec<_>>(), owners.collect::<Vec<_>>());
            }
            let tasks: Vec<_> = model.values().filter(|pin| pin.made_ms < 2).filter_map(|pin| pin.task).collect();
            prop_assert_eq!(pins.tasks_made(|made_ms| made_ms < 2), tasks);
            let runs: Vec<_> = model.values().filter_map(|pin| pin.run).collect();
            prop_assert_eq!(pins.of_runs().map(|(key, _)| key).collect::<Vec<_>>(), runs);
        }
    }

    #[test]
    fn the_pin_of_an_ordinary_task_is_compact() {
        let owner = PinOwner::Task(FIRST_TASK);
        let pin = Pin { digests: [1, 2, 3].map(|byte| ContentDigest([byte; 32])).into(), ..Pin::empty(owner) };
        assert!(matches!(Entry::new(owner, pin), Entry::Compact { .. }));
        assert!(size_of::<Entry>() <= 32);
    }
}
