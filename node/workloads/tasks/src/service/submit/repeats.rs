//! Recognises a repeated submission by its idempotency key. Its files may differ in their times, as after a fresh
//! checkout.

use crate::service::error::KEY_BYTES_MAX;
use crate::service::{TaskError, TaskService, document_of, now_ms};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DatasetPath, JobId, PathVariables, TaskDocument};

fn origin_of_key(key: &str) -> Option<&str> {
    Some(key.strip_prefix("origin:")?.split_once(':')?.0)
}

/// Whether `spec` is the document with this digest. Earlier releases stored it with its default amounts filled in.
fn is_same_document(spec: &TaskDocument, digest: ContentDigest) -> Result<bool, TaskError> {
    let mut filled = spec.clone();
    filled.fill_defaults();
    Ok(ContentDigest::of(&document_of(spec)?) == digest || ContentDigest::of(&document_of(&filled)?) == digest)
}

/// Undoes the pinning of the datasets of `earlier`, where `spec` could have led to it.
fn unpin_like(earlier: &mut TaskDocument, spec: &TaskDocument) {
    for (stored, written) in earlier.job.datasets.iter_mut().zip(&spec.job.datasets) {
        stored.pinned = None;
        if stored.from.split('@').next() == Some(written.from.trim_end_matches("@latest")) {
            stored.from.clone_from(&written.from);
        }
    }

    earlier.restore_dataset_paths();
    let parts = earlier.job.dataset_parts.iter_mut().map(|part| &mut part.from);
    let written_parts = spec.job.dataset_parts.iter().map(|part| &part.from);
    for (stored, written) in parts.zip(written_parts).chain(earlier.job.each.iter_mut().zip(&spec.job.each)) {
        let (Ok(pinned), Ok(mut named)) = (stored.parse::<DatasetPath>(), written.parse::<DatasetPath>()) else {
            continue;
        };
        named.dataset.version = named.dataset.version.or(pinned.dataset.version);
        if named == pinned {
            stored.clone_from(written);
        }
    }

    if !spec.job.dataset_outputs.is_empty() {
        earlier.placement.residency.retain(|_| !spec.placement.residency.is_empty());
        earlier.placement.classification.take_if(|_| spec.placement.classification.is_none());
    }
}

impl TaskService {
    /// Refuses a malformed key, and one that names another origin, because only that origin knows whether it was used.
    pub(super) fn check_key(&self, key: &str) -> Result<(), TaskError> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(TaskError::Key);
        }

        let Some(origin) = origin_of_key(key) else { return Ok(()) };
        let me = self.parts.mesh.me();
        let members = &self.parts.members;
        let is_here = origin.parse::<MemberId>().map_or_else(|_| origin == members.region(me), |member| member == me);
        if is_here {
            return Ok(());
        }

        let region = origin.parse().map_or_else(|_| origin.to_owned(), |member| members.region(member));
        let why = format!("the idempotency key belongs to {region}, and submissions are not forwarded");
        Err(TaskError::Refused(Reason::new(ReasonCode::OriginUnreachable, why)))
    }

    /// The task that was created with the key whose row is `row`. Fails if that had another document.
    pub(super) fn earlier_submission(
        &self,
        row: &[u8; 32],
        spec: &TaskDocument,
        job: Option<JobId>,
    ) -> Result<Option<TaskId>, TaskError> {
        let Some(before) = self.read_model().records().repeated(row)? else { return Ok(None) };
        if now_ms().saturating_sub(before.at.0) >= self.parts.idempotency_ttl_ms {
            return Ok(None);
        }

        let task = before.task;
        let mut stored = spec.clone();
        stored.expand_paths_in_job(&PathVariables::of(spec).with_task(task), job);

        let is_repeat = |form: &TaskDocument| {
            is_same_document(form, before.document).map(|is_same| is_same || self.repeats(task, form))
        };
        if !is_repeat(spec)? && !is_repeat(&stored)? {
            return Err(TaskError::KeyReused { task });
        }
        if !self.deferred().contains(task) && self.read_model().task(task)?.is_none() {
            return Err(TaskError::KeyOutlives { task });
        }
        Ok(Some(task))
    }

    /// Whether `spec` is the document of `task`, apart from their file indexes and what was pinned at submission.
    fn repeats(&self, task: TaskId, spec: &TaskDocument) -> bool {
        let without_index = |mut spec: TaskDocument| {
            spec.job.folders.pop_if(|folder| self.parts.store.is_file_index(folder));
            spec.job.notify = None;
            spec.job.unpin_models_and_volumes();
            serde_json::to_value(spec).ok()
        };
        let earlier = self.document(task).ok().and_then(|document| serde_json::from_slice(&document).ok());
        earlier.is_some_and(|mut earlier: TaskDocument| {
            crate::service::environments::attachment::detach(&mut earlier);
            unpin_like(&mut earlier, spec);
            without_index(earlier) == without_index(spec.clone())
        })
    }
}
