//! The quota service: stores the limits and weights of projects and partner regions, and reports their use.
//!
//! The negotiator enforces the limits on tasks, cores and chips, and the artifact store a project's limit on bytes.

mod stored;

use crate::negotiation::{HandleError, NegotiationHandle};
use crate::records::TaskRecordsError;
use crate::records::quotas::Subject;
use crate::service::TaskError;
use consensus_base::shared::Shared;
use consensus_core::negotiation::{Quota, Usage};
use cpi::ids::MemberId;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotas::{LimitView, QuotaChange, QuotaView};
use node_artifacts::ArtifactStore;
use node_artifacts::projects::ProjectArtifacts;
use node_http::authenticate::Authority;
use node_membership::known::KnownMembers;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stored::Counter;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

const WEIGHT_MAX: u32 = 10_000;
/// Interval at which the quotas of removed projects are checked for tasks that still need them.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// The region's quotas. Cheap to clone.
#[derive(Clone)]
pub struct Quotas(Shared<Inner>);

struct Inner {
    /// Locked during a change, so that the disk and the negotiator see changes in the same order.
    all: Mutex<BTreeMap<Subject, Quota>>,
    negotiation: NegotiationHandle,
    members: KnownMembers,
    authority: Arc<dyn Authority>,
    store: ArtifactStore,
    counter: Counter,
}

impl Quotas {
    /// Loads the quotas. If one limits a project's bytes, returns only when they are counted.
    pub async fn open(
        negotiation: NegotiationHandle,
        members: KnownMembers,
        authority: Arc<dyn Authority>,
        store: ArtifactStore,
        uploads: ProjectArtifacts,
    ) -> Result<Self, TaskRecordsError> {
        let all = negotiation.read_model().records().quotas()?;
        let counter = Counter::new(Arc::clone(negotiation.read_model()), store.clone(), uploads);
        for (subject, quota) in &all {
            if let (Subject::Project(name), Some(limit)) = (subject, quota.stored_bytes) {
                store.project_bytes().set_limit(name, Some(limit));
                counter.count_once().await;
            }
        }
        Ok(Self(Shared::new(Inner { all: Mutex::new(all), negotiation, members, authority, store, counter })))
    }

    /// Keeps the stored bytes counted and deletes the quotas of removed projects, until `stop` is cancelled.
    pub async fn maintain(self, stop: CancellationToken) {
        let sweep = async {
            let mut changes = self.0.authority.changes();
            loop {
                if let Err(error) = self.sweep().await {
                    tracing::warn!(error = error.detail, "failed to delete the quota of a removed project");
                }
                let _ = tokio::time::timeout(SWEEP_EVERY, changes.changed()).await;
            }
        };
        stop.run_until_cancelled(futures::future::join(sweep, self.0.counter.follow())).await;
    }

    /// A removed project's tasks continue, so its quota stays until they have ended.
    async fn sweep(&self) -> Result<(), ApiError> {
        let mut all = self.0.all.lock().await;
        let is_removed =
            |subject: &&Subject| matches!(subject, Subject::Project(name) if !self.0.authority.has_project(name));
        for subject in all.keys().filter(is_removed).cloned().collect::<Vec<_>>() {
            if self.usage(vec![subject.clone()]).await?.iter().all(|usage| usage.open_tasks == 0) {
                self.apply(&mut all, subject, Quota::default()).await?;
            }
        }
        Ok(())
    }

    /// Finds a project that exists or still has a quota.
    pub(crate) async fn project(&self, name: &str) -> Result<Subject, ApiError> {
        let subject = Subject::Project(name.to_owned());
        let is_known = self.0.authority.has_project(name) || self.0.all.lock().await.contains_key(&subject);
        is_known.then_some(subject).ok_or_else(|| absent("project", name))
    }

    /// Finds a member by region or id. A member that has left is found by id while it has a quota.
    pub(crate) async fn partner(&self, name: &str) -> Result<Subject, ApiError> {
        let (all, members) = (self.0.all.lock().await, self.0.members.load());
        let by_region = members.iter().find(|(_, known)| known.place.region.as_str() == name).map(|(id, _)| *id);
        let is_known = |id: &MemberId| members.contains_key(id) || all.contains_key(&Subject::Partner(*id));
        let member = by_region.or_else(|| name.parse().ok().filter(is_known));
        member.map(Subject::Partner).ok_or_else(|| absent("region", name))
    }

    /// The projects and partners that have a quota.
    pub(crate) async fn subjects(&self) -> Vec<Subject> {
        self.0.all.lock().await.keys().cloned().collect()
    }

    async fn usage(&self, subjects: Vec<Subject>) -> Result<Vec<Usage>, HandleError> {
        let bytes = self.0.store.project_bytes().clone();
        let read = self.0.negotiation.inspect(move |machine| {
            let usage = |subject: &Subject| match subject {
                Subject::Project(name) => Usage { stored_bytes: bytes.used(name), ..machine.project_usage(name) },
                Subject::Partner(member) => machine.provider().usage_of(*member),
            };
            subjects.iter().map(usage).collect()
        });
        read.await
    }

    /// The limits and use of each subject.
    pub(crate) async fn views(&self, subjects: Vec<Subject>) -> Result<Vec<QuotaView>, ApiError> {
        self.0.counter.count_once().await;
        let usage = self.usage(subjects.clone()).await?;
        let all = self.0.all.lock().await;
        let view = |(subject, used): (Subject, Usage)| {
            let quota = all.get(&subject).copied().unwrap_or_default();
            let open_tasks = LimitView { used: used.open_tasks, limit: quota.open_tasks };
            let (kind, name, open_tasks) = match subject {
                Subject::Project(name) => ("project", name, Some(open_tasks)),
                Subject::Partner(member) => ("partner", self.0.members.region(member), None),
            };
            QuotaView {
                kind: kind.to_owned(),
                name,
                weight: quota.weight.unwrap_or(1),
                open_tasks,
                running_tasks: LimitView { used: used.running_tasks, limit: quota.running_tasks },
                cpu_milli: LimitView { used: used.cpu_milli, limit: quota.cpu_milli },
                chip_milli: LimitView { used: used.chip_milli, limit: quota.chip_milli },
                stored_bytes: LimitView { used: used.stored_bytes, limit: quota.stored_bytes },
            }
        };
        Ok(subjects.into_iter().zip(usage).map(view).collect())
    }

    /// Changes some of a subject's limits. They are on disk and enforced when this returns.
    pub(crate) async fn change(&self, subject: Subject, change: QuotaChange) -> Result<(), ApiError> {
        let invalid = |field, message: String| Err(ApiError::field(FieldError::new(field, message)));
        if let Some(weight) = change.weight.flatten().filter(|weight| !(1..=WEIGHT_MAX).contains(weight)) {
            return invalid("weight", format!("expected 1 to {WEIGHT_MAX}, found {weight}"));
        }
        if matches!(subject, Subject::Partner(_)) && change.open_tasks.flatten().is_some() {
            return invalid("open_tasks", "a partner's tasks wait at their origin: limit its running tasks".to_owned());
        }
        let changed = self.update(subject, move |old| Quota {
            weight: change.weight.unwrap_or(old.weight),
            open_tasks: change.open_tasks.unwrap_or(old.open_tasks),
            running_tasks: change.running_tasks.unwrap_or(old.running_tasks),
            cpu_milli: change.cpu_milli.unwrap_or(old.cpu_milli),
            chip_milli: change.chip_milli.unwrap_or(old.chip_milli),
            stored_bytes: change.stored_bytes.unwrap_or(old.stored_bytes),
        });
        changed.await
    }

    /// Removes all limits of a subject, and resets its weight.
    pub(crate) async fn remove(&self, subject: Subject) -> Result<(), ApiError> {
        self.update(subject, |_| Quota::default()).await
    }

    async fn update(
        &self,
        subject: Subject,
        change: impl FnOnce(Quota) -> Quota + Send + 'static,
    ) -> Result<(), ApiError> {
        let quotas = self.clone();
        // Spawn, so that a disconnecting caller cannot leave a quota stored but not enforced.
        let applied = spawn_task(async move {
            let mut all = quotas.0.all.lock().await;
            let quota = change(all.get(&subject).copied().unwrap_or_default());
            quotas.apply(&mut all, subject, quota).await
        });
        applied.await.map_err(|error| TaskError::Disk(error.into()))?
    }

    async fn apply(&self, all: &mut BTreeMap<Subject, Quota>, subject: Subject, quota: Quota) -> Result<(), ApiError> {
        let stored = self.0.negotiation.read_model().records().put_quota(&subject, quota).await;
        stored.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the quota: {error}")))?;
        if quota == Quota::default() {
            all.remove(&subject);
        } else {
            all.insert(subject.clone(), quota);
        }
        if let Subject::Project(name) = &subject {
            self.0.store.project_bytes().set_limit(name, quota.stored_bytes);
        }
        loop {
            match self.0.negotiation.feed(subject.clone().input(quota)).await {
                Err(HandleError::Busy) => {}
                fed => return Ok(fed?),
            }
        }
    }
}

/// The error for a project or region that does not exist, or that the caller may not see.
pub(crate) fn absent(kind: &str, name: &str) -> ApiError {
    let list = if kind == "project" { "project" } else { "member" };
    let name: String = name.chars().take(128).collect();
    ApiError::not_found(format!("{kind} {name:?}")).hint(format!("`causeway {list} list` shows the names."))
}
