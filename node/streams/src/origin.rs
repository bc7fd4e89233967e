//! The origin's side: finds a task's run, and opens a stream to it.

use crate::activity::{Activity, Counts, weight};
use crate::watched::Counted;
use crate::{Provider, Request};
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_stream::Carriers;
use cpi::ids::{MemberId, TaskId};
use node_membership::known::KnownMembers;
use node_mesh::{CallError, MeshHandle};
use node_tasks::negotiation::TaskReadModel;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

/// Opens streams into the runs of this region's tasks. Clones share their connections.
#[derive(Clone)]
pub struct Streams {
    mesh: MeshHandle,
    members: KnownMembers,
    tasks: Arc<TaskReadModel>,
    provider: Provider,
    carriers: Arc<Mutex<BTreeMap<MemberId, Arc<Carriers>>>>,
    activities: Arc<Mutex<BTreeMap<TaskId, Weak<Mutex<Counts>>>>>,
}

impl Streams {
    /// `provider` serves the tasks that run in this region.
    pub fn new(mesh: MeshHandle, members: KnownMembers, tasks: Arc<TaskReadModel>, provider: Provider) -> Self {
        Self { mesh, members, tasks, provider, carriers: Arc::default(), activities: Arc::default() }
    }

    /// Opens a stream into one rank of a task's current run, in one round trip. The caller has checked that `user` may.
    pub async fn open(&self, task: TaskId, rank: u32, target: Target, user: &str) -> Result<RunStream, AttachError> {
        let (member, run) = self.run_of(task)?;
        let request = Request { run, rank, target, user: user.to_owned() };
        if member == self.mesh.me() {
            return self.provider.clone().open(member, request).await;
        }
        let carriers = Arc::clone(lock(&self.carriers).entry(member).or_default());
        carriers.open(&request, self.dial(member)).await
    }

    /// The input into a task through all its streams, also those that are open already.
    pub fn activity(&self, task: TaskId) -> Activity {
        let mut all = lock(&self.activities);
        if let Some(counts) = all.get(&task).and_then(Weak::upgrade) {
            return Activity(counts);
        }
        all.retain(|_, counts| counts.strong_count() > 0);
        let activity = Activity::default();
        all.insert(task, Arc::downgrade(&activity.0));
        activity
    }

    /// Like [`Self::open`], for a client whose input counts towards [`Self::activity`].
    pub(crate) async fn enter(
        &self,
        task: TaskId,
        rank: u32,
        target: Target,
        user: &str,
    ) -> Result<RunStream, AttachError> {
        let (activity, weight) = (self.activity(task), weight(&target));
        let count = move |bytes: usize| activity.add(weight.saturating_mul(bytes as u64), Instant::now());
        Ok(Box::new(Counted(self.open(task, rank, target, user).await?, Box::new(count))))
    }

    fn run_of(&self, id: TaskId) -> Result<(MemberId, RunKey), AttachError> {
        let task = self.tasks.task(id).map_err(|error| Refusal::Unavailable.because(error.to_string()))?;
        let task = task.ok_or_else(|| Refusal::NotRunning.because(format!("task {id} has no run at this node")))?;
        if task.custody.origin != self.mesh.me() {
            let origin = self.members.region(task.custody.origin);
            return Err(Refusal::Denied.because(format!("task {id} can be entered only at its origin, {origin}")));
        }
        match &task.custody.binding {
            _ if task.custody.end.is_some() => Err(Refusal::NotRunning.because(format!("task {id} has ended"))),
            Some(binding) => Ok((binding.provider, RunKey { task: id, fence: binding.fence })),
            None => Err(Refusal::NotRunning.because(format!("task {id} has not been placed yet"))),
        }
    }

    async fn dial(&self, member: MemberId) -> Result<RunStream, AttachError> {
        let region = self.members.region(member);
        match self.mesh.open_tunnel(member).await {
            Ok(tunnel) => Ok(Box::new(tunnel)),
            Err(CallError::Unsupported { .. }) => {
                Err(Refusal::Unsupported
                    .because(format!("the node of {region} is starting, or is a release without exec")))
            }
            Err(error) => Err(Refusal::Unavailable.because(format!("the task runs in {region}: {error}"))),
        }
    }
}
