//! The origin's side: finds a task's run, and opens a stream to it.

use crate::activity::{Activity, Counts, weight};
use crate::watched::{Counted, REPORT_BYTES, Report, Watched};
use crate::{Provider, Request};
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_stream::Carriers;
use cpi::ids::{MemberId, TaskId};
use futures::FutureExt as _;
use node_membership::known::KnownMembers;
use node_mesh::{CallError, MeshError, MeshHandle};
use node_tasks::negotiation::TaskReadModel;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

/// What a provider may have sent beyond the origin's count: a step of that count, a window, and buffers.
const AHEAD_BYTES: u64 = REPORT_BYTES + (8 << 20);

/// By member, and by whether they have TCP connections of their own.
type AllCarriers = BTreeMap<(MemberId, bool), Arc<Carriers>>;

/// Opens streams into the runs of this region's tasks. Clones share their connections.
#[derive(Clone)]
pub struct Streams {
    pub(crate) mesh: MeshHandle,
    members: KnownMembers,
    pub(crate) tasks: Arc<TaskReadModel>,
    pub(crate) provider: Provider,
    pub(crate) allows_direct: bool,
    carriers: Arc<Mutex<AllCarriers>>,
    activities: Arc<Mutex<BTreeMap<TaskId, Weak<Mutex<Counts>>>>>,
}

impl Streams {
    /// `provider` serves the tasks that run in this region.
    pub fn new(mesh: MeshHandle, members: KnownMembers, tasks: Arc<TaskReadModel>, provider: Provider) -> Self {
        Self {
            mesh,
            members,
            tasks,
            provider,
            allows_direct: true,
            carriers: Arc::default(),
            activities: Arc::default(),
        }
    }

    /// Whether SSH, ports and files may use TCP connections of their own, as they do by default.
    #[must_use]
    pub fn with_direct(self, allows_direct: bool) -> Self {
        Self { allows_direct, ..self }
    }

    /// Opens a stream into one rank of a task's current run, in one round trip. The caller has checked that `user` may.
    pub async fn open(&self, task: TaskId, rank: u32, target: Target, user: &str) -> Result<RunStream, AttachError> {
        // A terminal stays on the mesh's connection, which is open already and then carries no copy.
        let is_direct = self.allows_direct && matches!(target, Target::Ssh | Target::Port { .. } | Target::File { .. });
        let (member, run) = self.run_of(task)?;
        self.open_at(member, Request { run, rank, target, user: user.to_owned() }, is_direct, true).await
    }

    /// Opens a stream to a port of rank 0 over the mesh's connection, so that it never waits for a blocked TCP port.
    /// Unless it `waits` for the run, that takes no round trip, and another region's refusal is the error of the first read.
    pub async fn open_port(&self, task: TaskId, port: u16, user: &str, waits: bool) -> Result<RunStream, AttachError> {
        let (member, run) = self.run_of(task)?;
        let request = Request { run, rank: 0, target: Target::Port { port }, user: user.to_owned() };
        self.open_at(member, request, false, waits).await
    }

    async fn open_at(
        &self,
        member: MemberId,
        request: Request,
        is_direct: bool,
        waits: bool,
    ) -> Result<RunStream, AttachError> {
        if member == self.mesh.me() {
            return self.provider.clone().open(member, request).await;
        }

        // Another region learns no user's name. This region's audit log has it.
        let request = Request { user: "user".to_owned(), ..request };
        let carriers = self.carriers_to(member, is_direct);
        let (accounts, run) = (self.provider.accounts().clone(), request.run);
        accounts.note_requested(run, AHEAD_BYTES);
        // Boxed, because a dial is rare and its future is large.
        let dial = async { Box::pin(self.dial(member, is_direct, "task")).await };
        let stream =
            if waits { carriers.open(&request, dial).await? } else { carriers.open_at_once(&request, dial).await? };
        let received: Report = Box::new(move |bytes| accounts.note_received(run, bytes));
        Ok(Box::new(Watched::new(stream, std::future::pending().boxed(), received)))
    }

    pub(crate) fn carriers_to(&self, member: MemberId, is_direct: bool) -> Arc<Carriers> {
        Arc::clone(lock(&self.carriers).entry((member, is_direct)).or_default())
    }

    /// The region of a task's current run.
    pub fn provider_of(&self, task: TaskId) -> Option<MemberId> {
        self.run_of(task).ok().map(|(member, _)| member)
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

    pub(crate) fn run_of(&self, id: TaskId) -> Result<(MemberId, RunKey), AttachError> {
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

    /// `subject` names what runs at `member`, for the errors.
    pub(crate) async fn dial(
        &self,
        member: MemberId,
        is_direct: bool,
        subject: &str,
    ) -> Result<RunStream, AttachError> {
        let region = self.members.region(member);
        let opened =
            if is_direct { self.mesh.open_direct_tunnel(member).await } else { self.mesh.open_tunnel(member).await };
        match opened {
            Ok(tunnel) => Ok(Box::new(tunnel)),
            Err(CallError::Mesh(MeshError::Unreachable { .. })) => {
                Err(Refusal::Unavailable
                    .because(format!("the {subject} runs in {region}, whose node cannot be reached")))
            }
            Err(error) => Err(Refusal::Unavailable.because(format!("the {subject} runs in {region}: {error}"))),
        }
    }
}
