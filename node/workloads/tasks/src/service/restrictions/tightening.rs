//! Applies a changed policy to the open tasks and the stored data of its project.
//!
//! A task's places are fixed at its submission, and its custodians may place it by them. So a cascade cancels each task
//! that could reach an excluded region, and its retry continues under the new policy. The cascade is stored, and goes on
//! until those tasks have ended and the removal of every holding outside the policy has been ordered.

use crate::negotiation::TaskEntry;
use crate::places::{Policy, failed};
use crate::records::holdings::CASCADES;
use crate::service::TaskService;
use crate::service::deferred::driver::stored_document;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::TaskState;
use cpi::ids::{MemberId, TaskId};
use cpi::task::TaskDocument;
use futures::StreamExt as _;
use node_alerts::{Alerts, NewAlert};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_dependencies::{Dependencies, Holding};
use node_storage::gate;
use node_storage::gate::Action;

/// The most tasks that a message names.
const NAMED_MAX: usize = 10;
const CANCELS_AT_ONCE: usize = 64;
const WITHDRAWALS_AT_ONCE: usize = 16;

/// An open task that has, or may get, a provider or a custodian that the policy does not allow.
pub(super) struct OutsideTask {
    pub id: TaskId,
    is_cancelled: bool,
    has_unsaved_work: bool,
}

fn describe(tasks: &[OutsideTask]) -> String {
    let mut names: Vec<String> = tasks.iter().take(NAMED_MAX).map(|task| task.id.to_string()).collect();
    if tasks.len() > NAMED_MAX {
        names.push(format!("and {} more", tasks.len() - NAMED_MAX));
    }
    names.join(", ")
}

/// Whether a cancellation would lose work. A service replaces its replicas.
fn has_unsaved_work(task: &TaskEntry, kind: &TaskKind, spec: &TaskDocument) -> bool {
    let is_replica = matches!(kind, TaskKind::Replica { .. });
    match task.summary.state {
        TaskState::Running => !is_replica && spec.job.checkpoint.is_none(),
        TaskState::Finishing => !is_replica,
        _ => false,
    }
}

impl TaskService {
    pub(super) fn tasks_outside(&self, project: &str, policy: &Policy) -> Result<Vec<OutsideTask>, ApiError> {
        let mut outside = Vec::new();
        for task in self.read_model().tasks_before(|state| !state.is_ended(), None, usize::MAX).map_err(failed)? {
            if task.custody.origin != self.parts.mesh.me() || Owner::parse(&task.record.principal).project != project {
                continue;
            }

            let spec = stored_document(&task.record.document)?;
            if self.may_run_outside(&task, &spec, policy) || self.may_be_stored_outside(&task, policy)? {
                outside.push(OutsideTask {
                    id: task.record.task,
                    is_cancelled: task.custody.cancel.is_some(),
                    has_unsaved_work: has_unsaved_work(&task, &task.record.admission.kind, &spec),
                });
            }
        }
        Ok(outside)
    }

    fn admitted_members(&self, residency: &[String]) -> Vec<MemberId> {
        self.parts.members.load().keys().copied().filter(|member| self.is_admitted(residency, *member)).collect()
    }

    fn may_run_outside(&self, task: &TaskEntry, spec: &TaskDocument, policy: &Policy) -> bool {
        let chosen = self.chosen_members(spec);
        let mut providers = self.admitted_members(&task.record.need.residency);
        providers.retain(|member| chosen.is_empty() || chosen.contains(member));
        providers.into_iter().any(|member| !policy.allows_provider(member))
    }

    /// Any member that the task admits may replace one of its custodians.
    fn may_be_stored_outside(&self, task: &TaskEntry, policy: &Policy) -> Result<bool, ApiError> {
        let me = self.parts.mesh.me();
        if task.custody.seats().all(|member| member == me) {
            return Ok(false);
        }

        let residency = &task.record.admission.restrictions.custody_residency;
        let custodians = self.admitted_members(residency.as_deref().unwrap_or(&task.record.need.residency));
        Ok(custodians.into_iter().any(|member| member != me && !policy.allows_custodian(member)))
    }

    /// Refuses a policy that would cancel a run which cannot continue afterwards.
    pub(super) fn check_no_work_is_lost(&self, project: &str, policy: &Policy) -> Result<(), ApiError> {
        let mut tasks = self.tasks_outside(project, policy)?;
        tasks.retain(|task| task.has_unsaved_work && !task.is_cancelled);
        if tasks.is_empty() {
            return Ok(());
        }

        let detail = format!("the policy would stop these tasks, which cannot save their work: {}", describe(&tasks));
        Err(ApiError::new(Code::Conflict, detail)
            .hint("Wait for them, cancel them, or set the policy without --cascade."))
    }

    /// Takes the next steps of the stored cascades.
    pub(crate) async fn continue_cascades(&self, record: &Dependencies) -> Result<(), ApiError> {
        let records = self.store_of_records();
        let cascades: Vec<(String, u64)> = CASCADES.rows(records).collect::<Result<_, _>>().map_err(failed)?;
        if !gate::allows(Action::DeleteChunks) {
            return Ok(());
        }

        let mut result = Ok(());
        for (project, requested_ms) in cascades {
            match self.withdraw_outside(&project, requested_ms, record).await {
                Ok(true) if self.is_cascading(&project, requested_ms) => {
                    CASCADES.remove(records, &project).await.map_err(failed)?;
                }
                Ok(_) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Whether no later change of the policy has ended or replaced this cascade.
    fn is_cascading(&self, project: &str, requested_ms: u64) -> bool {
        CASCADES.get(self.store_of_records(), project).is_ok_and(|stored| stored == Some(requested_ms))
    }

    /// Returns whether nothing was left to do.
    async fn withdraw_outside(
        &self,
        project: &str,
        requested_ms: u64,
        record: &Dependencies,
    ) -> Result<bool, ApiError> {
        let policy = Policy::of(self.store_of_records(), &self.parts.members, project)?;
        if !self.is_cascading(project, requested_ms) {
            return Ok(false);
        }

        // Read before the holdings, so that a task that ends in between is in one of the two.
        let has_open_tasks = !self.tasks_outside(project, &policy)?.is_empty();
        let mut holdings = self.holdings_outside(project, &policy, record).await?;
        holdings.retain(Holding::needs_withdrawal);

        let steps: Vec<_> = holdings.iter().map(|holding| record.withdraw(holding)).collect();
        let results: Vec<_> = futures::stream::iter(steps).buffer_unordered(WITHDRAWALS_AT_ONCE).collect().await;
        for result in results {
            result?;
        }
        Ok(!has_open_tasks && holdings.is_empty())
    }

    /// Cancels the tasks outside the stored policy on behalf of `user`. After a failure, a repetition cancels the rest.
    pub(crate) async fn enforce_policy(
        &self,
        project: &str,
        user: &str,
        alerts: Option<&Alerts>,
    ) -> Result<(), ApiError> {
        let policy = Policy::of(self.store_of_records(), &self.parts.members, project)?;
        let mut tasks = self.tasks_outside(project, &policy)?;
        tasks.retain(|task| !task.is_cancelled);
        let Some(first) = tasks.first() else { return Ok(()) };

        if let Some(alerts) = alerts {
            let alert = NewAlert {
                kind: "dependency_removed",
                subject: format!("policy {}", first.id),
                summary: format!(
                    "{user} changed the policy of project {project}, which stops these tasks: {}",
                    describe(&tasks)
                ),
                next_step: "`causeway task retry` continues each in the regions that are still allowed.".to_owned(),
                ..NewAlert::default()
            };
            alerts.raise_for(project, alert);
        }

        let principal = format!("{user}, with a new project policy");
        let cancels: Vec<_> = tasks.iter().map(|task| self.cancel(&principal, task.id)).collect();
        let results: Vec<_> = futures::stream::iter(cancels).buffer_unordered(CANCELS_AT_ONCE).collect().await;
        for result in results {
            result?;
        }
        Ok(())
    }
}
