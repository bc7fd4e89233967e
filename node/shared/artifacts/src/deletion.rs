//! Deletes a task's results on request. An artifact leaves the disk once no task, run or upload has it.
//!
//! The task's pin stays as a marker, so that the results are not fetched again from another region.

use crate::pins::{Pin, PinOwner, now_ms};
use crate::projects::ProjectArtifacts;
use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_api::problem::{ApiError, Code};
use node_api::storage::DeletedResults;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;

/// What to delete.
#[derive(Debug, Default)]
pub struct Deletion {
    /// Tasks that have ended for good.
    pub tasks: BTreeSet<TaskId>,
    /// Their array, or a task that may still run. It may get new results, so its pin is not marked.
    pub deferred: Option<TaskId>,
    /// Whether the project's uploads are deleted too.
    pub with_inputs: bool,
    /// Only count.
    pub is_dry_run: bool,
}

impl ArtifactStore {
    /// Whether the results of `task` were deleted.
    pub fn is_deleted(&self, task: TaskId) -> bool {
        self.pins().get(&PinOwner::Task(task)).is_some_and(|pin| pin.is_deleted)
    }

    /// Whether this result of `task` was deleted, has expired, or was given up while it waited for space.
    pub fn is_discarded(&self, task: TaskId, digest: &ContentDigest) -> bool {
        self.pins().get(&PinOwner::Task(task)).is_some_and(|pin| pin.is_deleted || pin.abandoned.contains(digest))
    }

    /// Pins one artifact for `task`, and lets `readers` fetch only that: anyone can take a lease under another task's id.
    /// The first reader that is ever named is the task's origin. Blocking.
    pub fn keep_for(&self, readers: &[MemberId], task: TaskId, digest: ContentDigest) -> io::Result<()> {
        self.pin(PinOwner::Task(task), [digest], [])?;
        self.change_pin(task, |pin| {
            if pin.grants.is_empty() {
                pin.origin = readers.first().copied();
            }
            pin.grants.extend(readers.iter().map(|reader| (*reader, digest)));
        })
    }

    /// Like [`Self::keep_for`], for second copies, which are evicted if their space is needed. Blocking.
    pub fn keep_spares_for(&self, reader: MemberId, task: TaskId, digests: &[ContentDigest]) -> io::Result<()> {
        self.change_pin(task, |pin| {
            for digest in digests {
                if !pin.is_deleted && pin.digests.insert(*digest) {
                    pin.expendable.insert(*digest);
                    pin.grants.insert((reader, *digest));
                }
            }
        })
    }

    /// Whether this file of `task` is stored, and kept for `member`.
    pub fn is_kept_for(&self, member: MemberId, task: TaskId, digest: &ContentDigest) -> bool {
        let is_granted = |pin: Cow<'_, Pin>| pin.digests.contains(digest) && pin.grants.contains(&(member, *digest));
        self.has(digest) && self.pins().get(&PinOwner::Task(task)).is_some_and(is_granted)
    }

    /// Whether this node keeps files of a run of `task` in which `member` had no part.
    pub fn keeps_for_others(&self, member: MemberId, task: TaskId) -> bool {
        self.pins().of_task(task).any(|pin| {
            (!pin.readers.is_empty() && !pin.readers.contains(&member))
                || pin.grants.iter().any(|(_, digest)| !pin.grants.contains(&(member, *digest)))
        })
    }

    /// Whether this node keeps files of `task` for `member`.
    pub fn keeps_for(&self, member: MemberId, task: TaskId) -> bool {
        self.pins().get(&PinOwner::Task(task)).is_some_and(|pin| pin.grants.iter().any(|(reader, _)| *reader == member))
    }

    /// Gives up the results of `task` that wait for space. Blocking.
    pub fn abandon_waiting(&self, task: TaskId) -> io::Result<()> {
        let waiting = self.waiting_results(task);
        self.change_pin(task, |pin| pin.abandoned.extend(&waiting))?;
        waiting.into_iter().for_each(|digest| self.note_refusal(Some(task), digest, None));
        Ok(())
    }

    /// Records at another custodian that these results of `task` were given up. Blocking.
    pub fn abandon(&self, task: TaskId, digests: &[ContentDigest]) -> io::Result<()> {
        self.change_pin(task, |pin| pin.abandoned.extend(digests))
    }

    /// Like [`Self::release`], for content that nothing has replaced: its chunks wait in an engine. Blocking.
    pub fn discard(&self, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        let mut pins = self.pins();
        self.unpin_one(&mut pins, owner, digest)?;
        self.remove_unused(pins, digest).map(drop)
    }

    /// The artifacts that `task` and its ended runs have pinned.
    pub fn artifacts_of(&self, task: TaskId) -> BTreeSet<ContentDigest> {
        self.pins().of_task(task).filter(|pin| is_settled(pin)).flat_map(|pin| pin.into_owned().digests).collect()
    }

    /// The tasks that have `digest` as a verified input or result, or the folder whose second name it is.
    pub fn tasks_with(&self, digest: &ContentDigest) -> BTreeSet<TaskId> {
        let folders = self.catalog().first_names(digest).into_iter().filter(|name| self.is_named_by_manifest(name));
        let names = folders.chain([*digest]);
        names.flat_map(|name| self.pins().tasks_with(&name)).collect()
    }

    /// Lets `origin` fetch what a run has pinned, until the run is removed. The run must have started, because only then
    /// are its inputs known to be that origin's. Blocking.
    pub fn return_inputs(&self, run: cpi::run::RunId, origin: MemberId) -> io::Result<()> {
        let owner = PinOwner::Run(run);
        let mut pins = self.pins();
        let Some(mut pin) = pins.get(&owner).map(Cow::into_owned) else { return Ok(()) };

        pin.grants.extend(pin.digests.iter().map(|digest| (origin, *digest)));
        self.write_pin(owner, &pin)?;
        pins.insert(owner, pin);
        Ok(())
    }

    fn change_pin(&self, task: TaskId, change: impl FnOnce(&mut Pin)) -> io::Result<()> {
        let (owner, mut pins) = (PinOwner::Task(task), self.pins());
        let mut pin = pins.get(&owner).map_or_else(|| Pin::empty(owner), Cow::into_owned);
        change(&mut pin);
        if pins.get(&owner).as_deref() != Some(&pin) {
            pin.made_ms = now_ms();
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// Unpins all that `task` and its ended runs have, except for `kept`.
    fn clear_pins(&self, task: TaskId, kept: &BTreeSet<ContentDigest>, is_final: bool) -> io::Result<()> {
        self.change_pin(task, |pin| {
            pin.digests.retain(|digest| kept.contains(digest));
            pin.expendable.clear();
            pin.last_resort.clear();
            pin.grants.clear();
            pin.is_deleted = is_final;
        })?;
        self.waiting_results(task).into_iter().for_each(|digest| self.note_refusal(Some(task), digest, None));
        let runs: Vec<_> = self.pins().of_task(task).filter(|pin| is_settled(pin)).filter_map(|pin| pin.run).collect();
        runs.into_iter().try_for_each(|run| self.unpin(PinOwner::Run(run)))
    }
}

/// Whether a pin is a task's, or that of a run that has ended.
fn is_settled(pin: &Pin) -> bool {
    pin.run.is_none() || !pin.readers.is_empty()
}

impl ProjectArtifacts {
    /// Deletes results of `project`, which is `None` for the copies of another region's task. `is_own` returns whether a
    /// task belongs to the project. The figures are the project's, and so reveal nothing about others. Blocking.
    pub fn delete(
        &self,
        deletion: &Deletion,
        project: Option<&str>,
        is_own: impl Fn(TaskId) -> bool,
    ) -> Result<DeletedResults, ApiError> {
        let (store, mut deleted) = (&self.store, DeletedResults::default());
        let tasks: BTreeSet<TaskId> = deletion.tasks.iter().copied().chain(deletion.deferred).collect();
        let digests: BTreeSet<ContentDigest> = tasks.iter().flat_map(|task| store.artifacts_of(*task)).collect();
        let (mut kept, mut freed) = (BTreeSet::new(), Vec::new());
        for digest in digests {
            let size_bytes = store.size(&digest).unwrap_or(0);
            let users: Vec<TaskId> = store.pins().pinning(&digest).map(|owner| owner.task()).collect();
            if !deletion.with_inputs && project.map_or(Ok(false), |project| self.has(project, &digest))? {
                deleted.input_bytes += size_bytes;
                kept.insert(digest);
            } else if users.into_iter().any(|task| !tasks.contains(&task) && is_own(task)) {
                deleted.shared_bytes += size_bytes;
            } else {
                deleted.freed_bytes += size_bytes;
                freed.push(digest);
            }
        }
        if deletion.is_dry_run {
            return Ok(deleted);
        }
        let failed = |error: io::Error| ApiError::new(Code::Internal, format!("failed to delete the results: {error}"));
        for task in tasks {
            store.clear_pins(task, &kept, Some(task) != deletion.deferred).map_err(failed)?;
        }
        if let Some(project) = project {
            self.remove(project, &freed)?;
        }
        for digest in &freed {
            if self.uploaders(digest)?.is_empty() {
                store.remove_unused(store.pins(), digest).map_err(failed)?;
            }
        }
        Ok(deleted)
    }
}
