//! Starts a new task from another task's checkpoint.
//!
//! The origin records the checkpoint as the new task's first, under a fence below every run's. Providers then restore it
//! like any other. Variables in the document name its source, so that a provider knows that there is one even while
//! the origin is away. Users cannot set them.

use super::protocol::CheckpointRecord;
use super::{TaskCheckpoints, blocking};
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
use cpi::task::TaskDocument;
use node_artifacts::PinOwner;
use node_runs::custodians::Checkpoint;
use std::borrow::Cow;

const TASK_VARIABLE: &str = "CAUSEWAY_RESUMED_FROM";
pub(crate) const DIGEST_VARIABLE: &str = "CAUSEWAY_RESUMED_CHECKPOINT";
const SELECTED_VARIABLE: &str = "CAUSEWAY_RESUMED_AT_SELECTED";
pub(super) const BEFORE_ANY_RUN: Fence = Fence { epoch: Epoch { counter: 0, member: MemberId(0) }, attempt: 0 };

/// What a task resumes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResumeSource {
    pub task: TaskId,
    /// `None` for an array, whose elements each have their own.
    pub digest: Option<ContentDigest>,
    /// The user named the checkpoint, so the task never falls back to another.
    pub is_selected: bool,
}

impl ResumeSource {
    pub fn of(spec: &TaskDocument) -> Option<Self> {
        let digest = spec.env.get(DIGEST_VARIABLE).and_then(|digest| digest.parse().ok());
        let is_selected = spec.env.contains_key(SELECTED_VARIABLE);
        Some(Self { task: spec.env.get(TASK_VARIABLE)?.parse().ok()?, digest, is_selected })
    }

    pub fn add_to(self, spec: &mut TaskDocument) {
        spec.env.insert(TASK_VARIABLE.to_owned(), self.task.to_string());
        spec.env.extend(self.digest.map(|digest| (DIGEST_VARIABLE.to_owned(), digest.to_string())));
        if self.is_selected {
            spec.env.insert(SELECTED_VARIABLE.to_owned(), "1".to_owned());
        }
    }

    /// The document as a user could submit it.
    pub fn removed_from(spec: &TaskDocument) -> Cow<'_, TaskDocument> {
        let mut spec = Cow::Borrowed(spec);
        if spec.env.contains_key(TASK_VARIABLE) {
            let reserved = [TASK_VARIABLE, DIGEST_VARIABLE, SELECTED_VARIABLE];
            spec.to_mut().env.retain(|name, _| !reserved.contains(&name.as_str()));
        }
        spec
    }
}

impl TaskCheckpoints {
    /// Makes a checkpoint that this node keeps of `source` the first of `task`. Returns false if it is gone.
    pub(crate) async fn inherit(&self, task: TaskId, source: TaskId, digest: ContentDigest) -> Result<bool, String> {
        let _lock = self.records_lock.lock().await;
        let mut kept = self.kept(task)?.into_iter().chain(self.kept(source)?);
        let Some(found) = kept.find(|kept| kept.digest == digest) else { return Ok(false) };
        let store = self.fetcher.store().clone();
        let is_shared = self.record(task)?.latest.is_none() && store.is_pinned_by(PinOwner::Task(task), &digest);
        blocking(move || store.pin(PinOwner::Task(task), [digest], [])).await?;
        let first = Some(Checkpoint { fence: BEFORE_ANY_RUN, ..found });
        self.write(task, &CheckpointRecord { stored: first, latest: first, saved: first, is_shared }).await?;
        Ok(self.fetcher.store().has(&digest))
    }
}
