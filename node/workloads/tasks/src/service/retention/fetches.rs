//! Decides which results of a task its owner has received, and when they expire.
//!
//! Nothing is stored for this but the store's receipts. What was read from them is cached until the next receipt, so a
//! waiting result costs a sweep or a list one lookup in memory. Whatever deletes a file reads them again first.

use crate::copies::RepairError;
use crate::negotiation::copies::outputs_of;
use crate::negotiation::{TaskEntry, TaskReadModel};
use crate::service::inputs::named_inputs;
use adapter_contract::sync::lock;
use adapter_files::outputs::executable_outputs;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::read_document;
use cpi::ids::{ContentDigest, TaskId};
use node_api::access::Owner;
use node_api::storage::ResultKind;
use node_artifacts::{ArtifactStore, downloads};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// The state of one kind of results. The greatest of several is that of all of them together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fetch {
    /// There are none, or no longer.
    #[default]
    Nothing,
    /// The owner received the last of them at this Unix time in ms.
    At(u64),
    Awaited,
}

/// In the order of [`ResultKind::ALL`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Fetches(pub [Fetch; 3]);

impl Fetches {
    pub fn of(self, kind: ResultKind) -> Fetch {
        self.0[kind as usize]
    }

    pub fn all(self) -> Fetch {
        self.0.into_iter().max().unwrap_or_default()
    }

    fn and(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].max(other.0[at])))
    }
}

/// What retention keeps in memory.
#[derive(Default)]
pub(crate) struct RetentionState {
    /// Of closed tasks.
    fetches: Mutex<BTreeMap<TaskId, Fetches>>,
    /// The tasks whose fetched results the store has yet to be told.
    pub(super) unmarked: Mutex<BTreeSet<TaskId>>,
    /// Held from the check that an owner does not keep results until the store may evict them.
    pub(super) marking: Mutex<()>,
    /// The tasks of which only the recipe is left.
    pub(super) reduced: Mutex<BTreeSet<TaskId>>,
    /// When to ask the origin about the files of each task next, in Unix ms.
    pub(super) next_ask: Mutex<BTreeMap<TaskId, u64>>,
}

impl RetentionState {
    pub(super) fn remember(&self, id: TaskId, fetches: Fetches) {
        lock(&self.fetches).insert(id, fetches);
    }

    pub(super) fn invalidate(&self, id: TaskId) {
        lock(&self.fetches).remove(&id);
    }
}

/// The results of this node's tasks. The methods block.
#[derive(Clone, Copy)]
pub(crate) struct Results<'a> {
    pub tasks: &'a TaskReadModel,
    pub store: &'a ArtifactStore,
    pub results_ms: u64,
    pub keeps_unfetched: bool,
}

/// Whether a user comes for the results of a task. Those of other kinds are taken by the feature that started it.
pub(super) fn has_receiver(task: &TaskEntry) -> bool {
    matches!(task.record.admission.kind, TaskKind::Batch | TaskKind::Element { .. } | TaskKind::Workspace { .. })
}

impl Results<'_> {
    /// The files of one kind, including those that are gone. `None` while a report that names them has not arrived.
    pub(super) fn files(&self, task: &TaskEntry, kind: ResultKind) -> Result<Option<Vec<ContentDigest>>, RepairError> {
        Ok(match kind {
            _ if !has_receiver(task) => Some(Vec::new()),
            ResultKind::Outputs => {
                Some(outputs_of(&task.custody).iter().filter(|it| it.size_bytes > 0).map(|it| it.digest).collect())
            }
            ResultKind::Checkpoint => {
                let latest = self.tasks.records().checkpoints(task.record.task)?.latest;
                Some(latest.iter().map(|latest| latest.digest).collect())
            }
            ResultKind::LeftBehind => super::left_behind::archives(self.store, task)?
                .map(|archives| archives.iter().map(|(_, file)| file.digest).collect()),
        })
    }

    /// Reads the state of a task from the receipts.
    pub fn read(&self, task: &TaskEntry) -> Result<Fetches, RepairError> {
        let id = task.record.task;
        let mut fetches = Fetches::default();
        if self.store.is_deleted(id) || self.tasks.records().expired_at_ms(id)?.is_some() {
            return Ok(fetches);
        }

        let mut is_final = task.custody.closed;
        for (kind, fetch) in ResultKind::ALL.into_iter().zip(&mut fetches.0) {
            let Some(files) = self.files(task, kind)? else {
                *fetch = Fetch::Awaited;
                is_final = false;
                continue;
            };
            for digest in files.iter().filter(|digest| !self.store.is_discarded(id, digest)) {
                *fetch = (*fetch).max(self.fetch_of(task, digest)?);
            }
        }

        if is_final {
            self.tasks.retention().remember(id, fetches);
        }
        Ok(fetches)
    }

    fn fetch_of(&self, task: &TaskEntry, digest: &ContentDigest) -> Result<Fetch, RepairError> {
        // Only the origin knows.
        if self.tasks.is_kept(task.record.task) {
            return Ok(Fetch::Awaited);
        }

        // An earlier task may have had the same content.
        let user = Owner::parse(&task.record.principal).user;
        let last_ms = downloads::last_ms(self.tasks.records().records(), digest, user)?;
        Ok(last_ms.filter(|ms| *ms >= task.record.submitted.0).map_or(Fetch::Awaited, Fetch::At))
    }

    /// Drops what new receipts have outdated.
    pub(super) fn take_receipts(&self) {
        let state = self.tasks.retention();
        let changed = self.store.take_tasks_with_receipts();
        changed.iter().for_each(|id| state.invalidate(*id));
        lock(&state.unmarked).extend(changed);
    }

    pub(super) fn cached(&self, id: TaskId) -> Option<Fetches> {
        let cached = lock(&self.tasks.retention().fetches).get(&id).copied();
        cached.filter(|_| !self.store.is_deleted(id))
    }

    /// The state of a task, or of all elements of an array. Those are read only until `is_enough`.
    pub fn until(&self, id: TaskId, is_enough: impl Fn(Fetches) -> bool) -> Result<Fetches, RepairError> {
        self.take_receipts();
        let ids = match self.tasks.deferred().id_range(id) {
            Some((first, last)) => self.store.tasks_pinned_within(first, last),
            None => vec![id],
        };

        let mut all = Fetches::default();
        for id in ids {
            let fetches = match self.cached(id) {
                Some(fetches) => fetches,
                None => self.tasks.task(id)?.map(|task| self.read(&task)).transpose()?.unwrap_or_default(),
            };
            all = all.and(fetches);
            if is_enough(all) {
                break;
            }
        }
        Ok(all)
    }

    /// Like [`Self::until`], up to the first element with results that wait.
    pub fn of(&self, id: TaskId) -> Result<Fetches, RepairError> {
        self.until(id, |fetches| self.is_held(fetches.all()))
    }

    /// Whether results in this state do not expire.
    pub fn is_held(&self, fetch: Fetch) -> bool {
        self.keeps_unfetched && fetch == Fetch::Awaited
    }

    /// The time from which the retention of results counts, if their task ended at `ended_ms`.
    pub(super) fn since_ms(&self, ended_ms: u64, fetch: Fetch) -> Option<u64> {
        match fetch {
            Fetch::Awaited if self.keeps_unfetched => None,
            Fetch::At(ms) if self.keeps_unfetched => Some(ms.max(ended_ms)),
            _ => Some(ended_ms),
        }
    }

    /// When the results of a task or array that are in the state `fetch` expire. `None` if that is not known yet.
    pub fn expiry_ms(&self, id: TaskId, ended_ms: Option<u64>, fetch: Fetch) -> Result<Option<u64>, RepairError> {
        let records = self.tasks.records();
        if let Some(expired_ms) = records.expired_at_ms(id)? {
            return Ok(Some(expired_ms));
        }

        // The results of an element last as if it had ended with its array.
        let ended_ms = match self.tasks.deferred().end_of_parent(id) {
            None => ended_ms,
            Some(end) => end.map(|end| end.0.max(ended_ms.unwrap_or(0))),
        };
        let Some(since_ms) = ended_ms.and_then(|ended_ms| self.since_ms(ended_ms, fetch)) else { return Ok(None) };
        Ok(records.kept_until_ms(id)?.max(Some(since_ms.saturating_add(self.results_ms))))
    }

    /// The files of the kinds that `may_go`, except for content that the task also has as something that stays.
    pub(super) fn releasable(
        &self,
        task: &TaskEntry,
        may_go: impl Fn(ResultKind) -> bool,
    ) -> Result<Vec<ContentDigest>, RepairError> {
        let mut going = Vec::new();
        let mut staying = BTreeSet::new();
        for kind in ResultKind::ALL {
            let files = self.files(task, kind)?.unwrap_or_default();
            let archives = files.iter().filter_map(|digest| Some(self.store.known_archive(digest)?.digest));
            let names: Vec<ContentDigest> = archives.chain(files.iter().copied()).collect();
            if may_go(kind) {
                going.extend(names);
            } else {
                staying.extend(names);
            }
        }

        for run in task.ended_runs() {
            let logs = run.logs.iter().flatten().filter(|log| executable_outputs(&log.path).is_empty());
            staying.extend(logs.map(|log| log.digest));
        }
        if let Ok(spec) = read_document(&task.record.document) {
            staying.extend(named_inputs(&spec).iter().map(|input| input.digest));
        }

        going.retain(|digest| !staying.contains(digest));
        Ok(going)
    }
}
