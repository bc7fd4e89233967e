//! Ends the life of single results of a task, while its pin keeps the others. Also reports whose files fill the store.

use crate::pins::{Pin, PinOwner, Pins};
use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;

/// The artifacts that one pin keeps even if their space is needed.
#[derive(Debug)]
pub struct NeededFiles {
    /// The task or run.
    pub owner: PinOwner,
    /// For a provider that has no record of the task, its origin.
    pub origin: Option<MemberId>,
    /// The artifacts.
    pub digests: Vec<ContentDigest>,
}

impl ArtifactStore {
    /// Removes `digests` from the pin of `task`, so that they are not fetched again. The collector deletes them. Blocking.
    pub fn expire(&self, task: TaskId, digests: &[ContentDigest]) -> io::Result<()> {
        self.expire_locked(&mut self.pins(), task, digests)
    }

    pub(super) fn expire_locked(&self, pins: &mut Pins, task: TaskId, digests: &[ContentDigest]) -> io::Result<()> {
        let owner = PinOwner::Task(task);
        let Some(mut pin) = pins.get(&owner).map(Cow::into_owned) else { return Ok(()) };
        pin.digests.retain(|digest| !digests.contains(digest));
        pin.expendable.retain(|digest| !digests.contains(digest));
        pin.grants.retain(|(_, digest)| !digests.contains(digest));
        pin.abandoned.extend(digests);

        if pins.get(&owner).as_deref() != Some(&pin) {
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// Sets the results of `task` that expire at once if their space is needed. A restart forgets them.
    pub fn set_fetched(&self, task: TaskId, digests: Vec<ContentDigest>) {
        let mut pins = self.pins();
        if digests.is_empty() || pins.get(&PinOwner::Task(task)).is_none() {
            pins.fetched.remove(&task);
        } else {
            pins.fetched.insert(task, digests.into_iter().collect());
        }
    }

    /// The tasks that have such results.
    pub fn tasks_with_fetched(&self) -> Vec<TaskId> {
        self.pins().fetched.keys().copied().collect()
    }

    /// The tasks from `first` to `last` that have a pin.
    pub fn tasks_pinned_within(&self, first: TaskId, last: TaskId) -> Vec<TaskId> {
        self.pins().tasks_within(first, last)
    }

    /// The members for which this node keeps files of `task` as its provider.
    pub fn kept_for(&self, task: TaskId) -> BTreeSet<MemberId> {
        self.pins().get(&PinOwner::Task(task)).map(|pin| grantees(&pin)).unwrap_or_default()
    }

    /// Deletes files that this node keeps as the provider of `task`, if `from` is the origin for which it does. Blocking.
    pub fn hand_over(&self, from: MemberId, task: TaskId, digest: &ContentDigest) -> io::Result<()> {
        let owner = PinOwner::Task(task);
        let is_entitled =
            |pin: Cow<'_, Pin>| pin.origin.is_none_or(|origin| origin == from) && pin.grants.contains(&(from, *digest));

        let is_entitled = self.pins().get(&owner).is_some_and(is_entitled);
        if is_entitled { self.discard(owner, digest) } else { Ok(()) }
    }

    /// What each pin keeps even if its space is needed.
    pub fn needed_files(&self) -> Vec<NeededFiles> {
        let pins = self.pins();
        let needed = |(owner, pin): (PinOwner, Cow<'_, Pin>)| {
            let members = grantees(&pin);
            NeededFiles {
                owner,
                origin: pin.origin.or(members.first().copied().filter(|_| members.len() == 1)),
                digests: pin.digests.difference(&pin.expendable).copied().collect(),
            }
        };
        pins.all().map(needed).collect()
    }
}

fn grantees(pin: &Pin) -> BTreeSet<MemberId> {
    pin.grants.iter().map(|(member, _)| *member).collect()
}
