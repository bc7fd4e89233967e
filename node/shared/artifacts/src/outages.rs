//! Why a task's run waits for stored data, which its origin may ask for.

use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use cpi::ids::{MemberId, TaskId};
use node_mesh::{Endpoint, MeshHandle};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const OUTAGE: Endpoint<TaskId, Option<String>> = Endpoint::new("artifacts.outage").timeout(Duration::from_secs(1));
/// A read that has not failed again for this long is making progress.
const OVER_AFTER: Duration = Duration::from_secs(120);

#[derive(Debug)]
struct Outage {
    cause: String,
    failed_at: Instant,
    /// The members that may ask for it.
    readers: Vec<MemberId>,
}

#[derive(Debug, Default)]
pub(crate) struct Outages(Mutex<BTreeMap<TaskId, Outage>>);

impl ArtifactStore {
    /// Records that a read for a run of `task` has just failed, and will be repeated.
    pub fn note_outage(&self, task: TaskId, readers: Vec<MemberId>, cause: &str) {
        let mut outages = lock(&self.inner.outages.0);
        outages.retain(|_, outage| outage.failed_at.elapsed() < OVER_AFTER);
        outages.insert(task, Outage { cause: cause.to_owned(), failed_at: Instant::now(), readers });
    }

    /// Records that the run has its files.
    pub fn end_outage(&self, task: TaskId) {
        lock(&self.inner.outages.0).remove(&task);
    }

    /// Why the run of `task` at `provider` waits. `None` if it does not, or the provider does not respond.
    pub async fn outage_at(&self, mesh: &MeshHandle, provider: MemberId, task: TaskId) -> Option<String> {
        if provider == mesh.me() {
            return self.outage_for(provider, task);
        }
        mesh.call(OUTAGE, provider, &task).await.ok().flatten()
    }

    pub(crate) fn serve_outages(&self, mesh: &MeshHandle) {
        mesh.serve(OUTAGE, self.clone(), |store, from, task| async move { Ok(store.outage_for(from, task)) });
    }

    fn outage_for(&self, reader: MemberId, task: TaskId) -> Option<String> {
        let outages = lock(&self.inner.outages.0);
        let outage = outages.get(&task).filter(|outage| outage.readers.contains(&reader))?;
        (outage.failed_at.elapsed() < OVER_AFTER).then(|| outage.cause.clone())
    }
}

#[cfg(test)]
golden::calls!(OUTAGE);
