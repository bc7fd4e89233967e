//! The bytes that each project stores, and its limit. An artifact counts once for every project that uploaded it or has a
//! task with it. The counts are kept in memory, and rebuilt from the uploads' records and the tasks' pins.

use crate::ArtifactStore;
use crate::layout::Form;
use crate::pins::PinOwner;
use bytes::Bytes;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::ByteSize;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use node_api::problem::ApiError;
use node_api::quotas;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long the body of a refused upload is read and discarded. Closing the connection at once would reset it before the
/// client has read the refusal.
pub(crate) const LINGER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct Project {
    limit: Option<u64>,
    /// Each artifact's size, and the generation in which it was last added.
    artifacts: BTreeMap<ContentDigest, (u64, u64)>,
    stored: u64,
    /// Reserved by uploads in flight.
    reserved: u64,
    /// Why it may add nothing, while space is short and it stores the most.
    refusal: Option<Reason>,
}

impl Project {
    fn check(&self, name: &str, used: u64, more: u64) -> Result<(), Reason> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        let Some(limit) = self.limit.filter(|limit| used.saturating_add(more) > *limit) else { return Ok(()) };
        let needed = if more > 0 { format!("; the upload needs at least {}", ByteSize(more)) } else { String::new() };
        let (limit, used) = (ByteSize(limit), ByteSize(used));
        let advice = "`causeway result list` shows what to delete";
        let detail =
            format!("the quota of project {name} on stored bytes is {limit}, with {used} in use{needed}; {advice}");
        Err(Reason::new(ReasonCode::QuotaExceeded, detail))
    }
}

#[derive(Debug, Default)]
struct Counts {
    projects: BTreeMap<String, Project>,
    generation: u64,
}

impl Counts {
    fn project(&mut self, name: &str) -> &mut Project {
        self.projects.entry(name.to_owned()).or_default()
    }
}

/// Stored bytes by project. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct ProjectBytes(Arc<Mutex<Counts>>);

impl ProjectBytes {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets or removes a project's limit. Nothing is deleted.
    pub fn set_limit(&self, project: &str, limit: Option<u64>) {
        self.counts().project(project).limit = limit;
    }

    /// The bytes that a project stores.
    pub fn used(&self, project: &str) -> u64 {
        self.counts().projects.get(project).map_or(0, |project| project.stored)
    }

    /// The bytes of all projects.
    pub fn all(&self) -> Vec<(String, u64)> {
        self.counts().projects.iter().map(|(name, project)| (name.clone(), project.stored)).collect()
    }

    /// Refuses the new work and uploads of this project, and of no other.
    pub fn set_refused(&self, refused: Option<(&str, Reason)>) {
        let mut counts = self.counts();
        counts.projects.values_mut().for_each(|project| project.refusal = None);
        if let Some((project, reason)) = refused {
            counts.project(project).refusal = Some(reason);
        }
    }

    /// Stops counting a deleted artifact.
    pub(crate) fn forget(&self, digest: &ContentDigest) {
        for project in self.counts().projects.values_mut() {
            let (size_bytes, _) = project.artifacts.remove(digest).unwrap_or_default();
            project.stored = project.stored.saturating_sub(size_bytes);
        }
    }

    /// Fails if a project stores more than its limit, which results can cause, or is refused for lack of space.
    pub fn check(&self, project: &str) -> Result<(), Reason> {
        self.counts().projects.get(project).map_or(Ok(()), |found| found.check(project, found.stored, 0))
    }

    /// Counts a stored artifact for a project, whatever its limit.
    pub fn add(&self, project: &str, digest: ContentDigest, size_bytes: u64) {
        let mut counts = self.counts();
        let (generation, project) = (counts.generation, counts.project(project));
        let (before, _) = project.artifacts.insert(digest, (size_bytes, generation)).unwrap_or_default();
        project.stored = project.stored.saturating_sub(before).saturating_add(size_bytes);
    }

    /// Stops counting an artifact for a project.
    pub fn remove(&self, project: &str, digest: &ContentDigest) {
        let mut counts = self.counts();
        let project = counts.project(project);
        let (size_bytes, _) = project.artifacts.remove(digest).unwrap_or_default();
        project.stored = project.stored.saturating_sub(size_bytes);
    }

    /// Runs `add_all`, and then forgets the artifacts that neither it nor anyone else has added meanwhile.
    pub fn recount<E>(&self, add_all: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let generation = {
            let mut counts = self.counts();
            counts.generation += 1;
            counts.generation
        };
        add_all()?;
        for project in self.counts().projects.values_mut() {
            project.artifacts.retain(|_, (_, added)| *added >= generation);
            project.stored = project.artifacts.values().map(|(size, _)| *size).fold(0, u64::saturating_add);
        }
        Ok(())
    }

    /// Reserves `bytes` of the project's limit.
    pub(crate) fn reserve(&self, project: &str, bytes: u64) -> Result<Reservation, ApiError> {
        let mut reservation = Reservation { all: self.clone(), project: project.to_owned(), bytes: 0, refusal: None };
        reservation.grow_to(bytes).map_err(quotas::refusal)?;
        Ok(reservation)
    }

    /// Runs an upload within the project's limit. The declared `length` is reserved before anything is read, and further
    /// bytes as they arrive, so that concurrent uploads cannot exceed the limit together.
    pub(crate) async fn upload<F: Future<Output = Result<(ContentDigest, u64), ApiError>>>(
        &self,
        project: &str,
        length: u64,
        content: BoxStream<'static, io::Result<Bytes>>,
        put: impl FnOnce(BoxStream<'static, io::Result<Bytes>>) -> F,
    ) -> Result<(ContentDigest, u64), ApiError> {
        let mut reservation = Reservation { all: self.clone(), project: project.to_owned(), bytes: 0, refusal: None };
        if let Err(refusal) = reservation.grow_to(length) {
            let discard = content.try_for_each(|_| std::future::ready(Ok(())));
            spawn_task(tokio::time::timeout(LINGER, discard));
            return Err(quotas::refusal(refusal));
        }
        let reservation = Arc::new(Mutex::new(reservation));
        let (shared, mut received) = (Arc::clone(&reservation), 0);
        let counted = content.and_then(move |piece| {
            received += piece.len() as u64;
            let grown = shared.lock().unwrap_or_else(PoisonError::into_inner).grow_to(received);
            std::future::ready(grown.map(|()| piece).map_err(|_| io::ErrorKind::QuotaExceeded.into()))
        });
        let stored = put(counted.boxed()).await;
        if let Some(refusal) = reservation.lock().unwrap_or_else(PoisonError::into_inner).refusal.take() {
            return Err(quotas::refusal(refusal));
        }
        stored.inspect(|(digest, size_bytes)| self.add(project, *digest, *size_bytes))
    }
}

/// The bytes of an upload in flight. Dropping it releases them.
pub(crate) struct Reservation {
    all: ProjectBytes,
    project: String,
    bytes: u64,
    refusal: Option<Reason>,
}

impl Reservation {
    fn grow_to(&mut self, bytes: u64) -> Result<(), Reason> {
        if bytes <= self.bytes {
            return Ok(());
        }
        let mut counts = self.all.counts();
        let project = counts.project(&self.project);
        if let Some(refusal) = &project.refusal {
            self.refusal = Some(refusal.clone());
            return Err(refusal.clone());
        }

        // Without a limit, a declared length is unchecked and must not be summed.
        if project.limit.is_some() {
            let others = project.reserved - self.bytes;
            let checked = project.check(&self.project, project.stored.saturating_add(others), bytes);
            checked.inspect_err(|refusal| self.refusal = Some(refusal.clone()))?;
            project.reserved = others.saturating_add(bytes);
            self.bytes = project.reserved - others;
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.all.counts().project(&self.project).reserved -= self.bytes;
    }
}

impl ArtifactStore {
    /// The bytes that each project stores here.
    pub fn project_bytes(&self) -> &ProjectBytes {
        &self.inner.project_bytes
    }

    /// Counts a task's pinned inputs and results for `project`. Blocking.
    pub fn count_task(&self, task: TaskId, project: &str) {
        let digests = self.pins().get(&PinOwner::Task(task)).map(|pin| &pin.digests - &pin.expendable);
        digests.into_iter().flatten().for_each(|digest| self.count_for(project, digest));
    }

    /// Counts an artifact for `project`, if it is stored.
    pub fn count_for(&self, project: &str, digest: ContentDigest) {
        if let Some(size_bytes) = self.counted_size(&digest) {
            self.project_bytes().add(project, digest, size_bytes);
        }
    }

    /// What an artifact adds to a project's stored bytes. For a folder in chunks that is what it stores, so holes and
    /// further names of a file add next to nothing.
    pub fn counted_size(&self, digest: &ContentDigest) -> Option<u64> {
        let size_bytes = self.size(digest)?;
        let Some(folder) = self.catalog().get(digest).filter(|summary| summary.form != Form::File) else {
            return Some(size_bytes);
        };

        let layout_bytes = self.layout_path(digest).metadata().map_or(0, |file| file.len());
        Some(size_bytes.min(folder.chunk_bytes + layout_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    /// Stores whatever arrives under the digest `[n; 32]`.
    async fn put(n: u8, content: BoxStream<'static, io::Result<Bytes>>) -> Result<(ContentDigest, u64), ApiError> {
        let pieces: Vec<Bytes> = content.try_collect().await.map_err(crate::PutError::Source)?;
        Ok((ContentDigest([n; 32]), pieces.iter().map(|piece| piece.len() as u64).sum()))
    }

    fn pieces(count: usize) -> BoxStream<'static, io::Result<Bytes>> {
        stream::repeat_with(|| Ok(Bytes::from_static(&[0; 10]))).take(count).boxed()
    }

    #[tokio::test]
    async fn uploads_in_flight_count_and_an_endless_one_is_cut_off() {
        let all = ProjectBytes::default();
        all.set_limit("a", Some(100));
        let mut stalled = Box::pin(all.upload("a", 60, stream::pending().boxed(), |content| put(1, content)));
        assert!(futures::poll!(&mut stalled).is_pending());
        let refused = all.upload("a", 50, stream::pending().boxed(), |content| put(2, content)).await;
        assert!(refused.expect_err("refused unread").detail.contains("is 100 B, with 60 B in use"));
        drop(stalled);
        let endless = all.upload("a", 0, pieces(usize::MAX), |content| put(3, content)).await;
        assert!(endless.expect_err("cut off").detail.contains("needs at least 110 B"));
        all.upload("a", 100, pieces(10), |content| put(4, content)).await.expect("fits exactly");
        assert_eq!((all.used("a"), all.check("a")), (100, Ok(())));
    }

    #[test]
    fn a_recount_forgets_what_is_gone_unless_it_fails() {
        let all = ProjectBytes::default();
        [1, 2, 2].into_iter().for_each(|n| all.add("a", ContentDigest([n; 32]), 10));
        assert_eq!((all.recount(|| Err(())), all.used("a")), (Err(()), 20));
        let found = all.recount(|| {
            all.add("a", ContentDigest([2; 32]), 10);
            Ok::<_, ()>(())
        });
        assert_eq!((found, all.used("a")), (Ok(()), 10));
    }
}
