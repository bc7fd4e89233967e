//! The progress of the fetches for a task, which its origin may ask for.

use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_api::artifacts::TransferView;
use node_mesh::{Endpoint, MeshHandle};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// The rate is the mean over about this many seconds.
const SAMPLES_MAX: usize = 15;

const PROGRESS: Endpoint<TaskId, Option<TransferView>> =
    Endpoint::new("artifacts.progress").timeout(Duration::from_secs(2));

#[derive(Debug, Default)]
struct State {
    expected_bytes: u64,
    /// The size of each file, and how much of it is here.
    files: BTreeMap<ContentDigest, (u64, u64)>,
    reused_bytes: u64,
    /// Received or copied since this was created, and its value about once a second.
    moved_bytes: u64,
    samples: VecDeque<(Instant, u64)>,
    /// The members that may ask for it.
    readers: Vec<MemberId>,
}

impl State {
    fn sample(&mut self) {
        if self.samples.back().is_none_or(|(at, _)| at.elapsed() >= Duration::from_secs(1)) {
            self.samples.push_back((Instant::now(), self.moved_bytes));
            if self.samples.len() > SAMPLES_MAX {
                self.samples.pop_front();
            }
        }
    }
}

/// Every [`Progress`] that somebody holds.
#[derive(Debug, Default)]
pub(crate) struct Registry(Mutex<BTreeMap<TaskId, Weak<Mutex<State>>>>);

impl Registry {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Weak<Mutex<State>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts the fetches for one task, as long as any clone exists.
#[derive(Debug, Clone)]
pub struct Progress(Arc<Mutex<State>>);

impl Progress {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds to the total, before the fetches begin.
    pub fn expect(&self, bytes: u64) {
        let mut state = self.state();
        state.expected_bytes = state.expected_bytes.saturating_add(bytes);
    }

    /// Lets these members ask for it. Only the first call counts, because anyone can take a lease under a task's id.
    pub fn show_to(&self, members: Vec<MemberId>) {
        let mut state = self.state();
        if state.readers.is_empty() {
            state.readers = members;
        }
    }

    /// Sets how much is here of something that is downloaded in another way than as an artifact.
    pub fn set(&self, key: ContentDigest, size_bytes: u64, done_bytes: u64) {
        let mut state = self.state();
        state.sample();
        let before = state.files.insert(key, (size_bytes, done_bytes)).map_or(done_bytes, |(_, before)| before);
        state.moved_bytes += done_bytes.saturating_sub(before);
    }

    /// The current figures.
    pub fn view(&self) -> TransferView {
        let (mut state, mut view) = (self.state(), TransferView::default());
        state.sample();
        for (size_bytes, done_bytes) in state.files.values() {
            view.total_bytes = view.total_bytes.saturating_add(*size_bytes);
            view.done_bytes = view.done_bytes.saturating_add(*done_bytes.min(size_bytes));
        }
        (view.total_bytes, view.reused_bytes) = (view.total_bytes.max(state.expected_bytes), state.reused_bytes);
        if let Some((at, before)) = state.samples.front() {
            view.bytes_per_second = ((state.moved_bytes - before) as f64 / at.elapsed().as_secs_f64().max(0.1)) as u64;
        }
        view.seconds_left = (view.total_bytes - view.done_bytes).checked_div(view.bytes_per_second);
        view
    }

    pub(crate) fn of_file(&self, digest: ContentDigest) -> FileProgress {
        FileProgress { all: self.clone(), digest }
    }
}

/// Counts the fetch of one artifact.
#[derive(Debug, Clone)]
pub(crate) struct FileProgress {
    all: Progress,
    digest: ContentDigest,
}

impl FileProgress {
    /// Begins or resumes it.
    pub fn begin(&self, size_bytes: u64, done_bytes: u64) {
        let mut state = self.all.state();
        state.sample();
        state.files.insert(self.digest, (size_bytes, done_bytes));
    }

    pub fn add(&self, bytes: u64) {
        let mut state = self.all.state();
        state.sample();
        state.moved_bytes += bytes;
        state.files.entry(self.digest).or_default().1 += bytes;
    }

    /// Takes back bytes that arrived, and were of no use.
    pub fn retract(&self, bytes: u64) {
        let mut state = self.all.state();
        let (_, done_bytes) = state.files.entry(self.digest).or_default();
        *done_bytes = done_bytes.saturating_sub(bytes);
    }

    /// Counts bytes that were copied from an artifact of the same project.
    pub fn reuse(&self, bytes: u64) {
        self.add(bytes);
        self.all.state().reused_bytes += bytes;
    }
}

impl ArtifactStore {
    /// The progress into which every fetch for `task` counts.
    pub fn progress(&self, task: TaskId) -> Progress {
        let mut all = self.inner.progress.lock();
        if let Some(state) = all.get(&task).and_then(Weak::upgrade) {
            return Progress(state);
        }
        all.retain(|_, state| state.strong_count() > 0);
        let progress = Progress(Arc::default());
        all.insert(task, Arc::downgrade(&progress.0));
        progress
    }

    /// The progress of what this node is fetching for `task`, if anything.
    pub fn current_progress(&self, task: TaskId) -> Option<Progress> {
        self.inner.progress.lock().get(&task).and_then(Weak::upgrade).map(Progress)
    }

    /// Responds to [`ask_progress`].
    pub fn serve_progress(&self, mesh: &MeshHandle) {
        self.serve_outages(mesh);
        mesh.serve(PROGRESS, self.clone(), |store, from, task| async move {
            let progress = store.current_progress(task).filter(|progress| progress.state().readers.contains(&from));
            Ok(progress.map(|progress| progress.view()))
        });
    }
}

/// The progress of what `member` is fetching for `task`. `None` if it fetches nothing, or does not respond.
pub async fn ask_progress(mesh: &MeshHandle, member: MemberId, task: TaskId) -> Option<TransferView> {
    mesh.call(PROGRESS, member, &task).await.ok().flatten()
}

#[cfg(test)]
golden::calls!(PROGRESS);
