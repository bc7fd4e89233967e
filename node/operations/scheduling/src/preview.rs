//! Compares a proposed policy with the current one, on recent placement decisions and other regions' recent runs.

use crate::service::{Scheduling, internal};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Answer, Decision, LeasePhase, LeaseRecord, Policy, Ranked};
use consensus_core::negotiation::{input_bytes, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::resource::RegionPlace;
use cpi::task::TaskSpec;
use node_api::access::{Owner, Permission, Rights};
use node_api::problem::{ApiError, FieldError};
use node_api::scheduling::{
    ChangedDecision, PreviewSchedulingPolicy, RefusedGuest, RescoredCandidate, SchedulingPreview,
};
use node_api::time::rfc3339;
use node_billing::Accounts;
use node_http::caller::Caller;
use node_tasks::service::plans::terms_view;
use std::collections::BTreeMap;
use std::sync::Arc;

const LIMIT_DEFAULT: u32 = 200;
const LIMIT_MAX: u32 = 1_000;
/// The most tasks that are read in search of decisions that the caller may view.
const TASKS_SCANNED_MAX: usize = 10_000;

/// What is known about another region's task that ran here.
struct Guest {
    origin: MemberId,
    is_running: bool,
    /// Its time limit or, once its document is gone, the time for which it ran, which is no longer.
    runtime_ms: u64,
    /// 0 once its document is gone.
    input_bytes: u64,
}

impl Guest {
    fn of_lease(lease: &LeaseRecord) -> Option<Self> {
        let spec = read_document(&lease.document).ok()?;
        Some(Self {
            origin: lease.origin,
            is_running: lease.phase != LeasePhase::Ended,
            runtime_ms: spec.max_runtime.ms,
            input_bytes: input_bytes(&spec),
        })
    }

    /// The first rule that refuses it, and how. `place` is unknown for a former member.
    fn broken_rule(&self, policy: &Policy, place: Option<&RegionPlace>) -> Option<(&'static str, String)> {
        if let Some(RegionPlace { region, country, .. }) = place {
            if policy.refuse_regions.contains(region) {
                return Some(("refuse_regions", format!("{region} is refused")));
            }
            if !policy.serve_regions.is_empty() && !policy.serve_regions.contains(region) {
                return Some(("serve_regions", format!("{region} is not among the served regions")));
            }
            if !policy.accept_countries.is_empty() && !policy.accept_countries.contains(country) {
                return Some(("accept_countries", format!("{region} is in {country}, which is not accepted")));
            }
        }
        let limits = [
            ("runtime_ms_max", self.runtime_ms, policy.runtime_ms_max, "ms"),
            ("input_bytes_max", self.input_bytes, policy.input_bytes_max, "bytes"),
        ];
        let (rule, needed, limit, unit) = limits.into_iter().find(|(_, needed, limit, _)| needed > limit)?;
        Some((rule, format!("it needs {needed} {unit}, and the limit is {limit}")))
    }
}

/// A task's id begins with its submission time.
fn submitted(task: TaskId) -> Timestamp {
    Timestamp(task.0[..6].iter().fold(0, |ms, byte| ms << 8 | u64::from(*byte)))
}

impl Scheduling {
    /// `accounts` knows the runs that have ended.
    pub(crate) async fn preview(
        self,
        caller: Caller,
        accounts: Accounts,
        request: PreviewSchedulingPolicy,
    ) -> Result<SchedulingPreview, ApiError> {
        let limit = request.limit.unwrap_or(LIMIT_DEFAULT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(ApiError::field(FieldError::new("limit", format!("expected 1 to {LIMIT_MAX}"))));
        }
        let (current, proposed) = {
            let stored = self.stored.lock().await;
            (stored.for_negotiator(), stored.revised(&request.policy, caller.user())?.for_negotiator())
        };
        let leases = self.parts.negotiation.inspect(move |machine| {
            let records = machine.provider().leases().map(|lease| &lease.record);
            records.filter(|lease| lease.origin != machine.me()).take(limit as usize).cloned().collect::<Vec<_>>()
        });
        let leases = leases.await?;
        let compare = move || {
            let (decisions_examined, changed) = self.changed_decisions(caller.rights(), &current, &proposed, limit)?;
            let (guests_examined, refused) = self.refused_guests(&accounts, &leases, &proposed, limit as usize)?;
            Ok::<_, ApiError>(SchedulingPreview { decisions_examined, changed, guests_examined, refused })
        };
        tokio::task::spawn_blocking(compare).await.map_err(internal)?
    }

    /// Returns the number of decisions examined, and those whose first choice changes. Blocking.
    fn changed_decisions(
        &self,
        rights: &Rights,
        current: &Policy,
        proposed: &Policy,
        limit: u32,
    ) -> Result<(u32, Vec<ChangedDecision>), ApiError> {
        let (tasks, mut examined, mut changed) = (self.parts.negotiation.read_model(), 0, Vec::new());
        for id in tasks.ids_before(|_| true, None, TASKS_SCANNED_MAX) {
            let Some(task) = tasks.records().task(id).map_err(internal)? else { continue };
            if !rights.in_project(Owner::parse(&task.principal).project).has(Permission::View) {
                continue;
            }
            let decision = tasks.decisions(id, 1).map_err(internal)?.pop().filter(|one| !one.candidates.is_empty());
            let Some((decision, spec)) = decision.zip(read_document(&task.document).ok()) else { continue };
            changed.extend(self.rank_again(&decision, spec.spec, current, proposed));
            examined += 1;
            if examined == limit {
                break;
            }
        }
        Ok((examined, changed))
    }

    /// Returns `None` if both policies have the same first choice.
    fn rank_again(
        &self,
        decision: &Decision,
        spec: TaskSpec,
        current: &Policy,
        proposed: &Policy,
    ) -> Option<ChangedDecision> {
        let is_willing = |candidate: &&Ranked| !matches!(candidate.answer, Answer::Declined(_) | Answer::TimedOut);
        let mut candidates: Vec<&Ranked> = decision.candidates.iter().filter(is_willing).collect();
        let objective = spec.objective;
        let score = |policy: &Policy, candidate: &Ranked| policy.score(objective, &candidate.terms);
        // Of equal scores the first wins, which keeps the order in which the regions were asked.
        let first = |policy| {
            let scored = candidates.iter().filter_map(|candidate| Some((score(policy, candidate)?, candidate.member)));
            scored.min_by_key(|(score, _)| *score).map(|(_, member)| member)
        };
        let (before, after) = (first(current), first(proposed));
        if before == after {
            return None;
        }
        candidates.sort_by_key(|candidate| score(proposed, candidate).unwrap_or(u32::MAX));
        let region = |member| self.parts.members.region(member);
        let rescored = candidates.iter().map(|candidate| RescoredCandidate {
            region: region(candidate.member),
            score_before: score(current, candidate),
            score_after: score(proposed, candidate),
            terms: terms_view(&candidate.terms),
        });
        Some(ChangedDecision {
            task: decision.task.to_string(),
            name: spec.name,
            at: rfc3339(decision.at),
            placed: candidates.iter().find(|one| one.answer == Answer::Chosen).map(|one| region(one.member)),
            before: before.map(region),
            after: after.map(region),
            candidates: rescored.collect(),
        })
    }

    /// Returns the number of other regions' tasks examined, and those that `policy` refuses. Blocking.
    fn refused_guests(
        &self,
        accounts: &Accounts,
        leases: &[Arc<LeaseRecord>],
        policy: &Policy,
        limit: usize,
    ) -> Result<(u32, Vec<RefusedGuest>), ApiError> {
        let mut guests: BTreeMap<TaskId, Guest> =
            leases.iter().filter_map(|lease| Some((lease.attempt.task, Guest::of_lease(lease)?))).collect();
        for (task, origin, runtime_ms) in accounts.recent_sales(limit)? {
            if guests.len() < limit {
                guests.entry(task).or_insert(Guest { origin, is_running: false, runtime_ms, input_bytes: 0 });
            }
        }
        let members = self.parts.members.load();
        let refused = guests.iter().rev().filter_map(|(task, guest)| {
            let (rule, detail) = guest.broken_rule(policy, members.get(&guest.origin).map(|member| &member.place))?;
            Some(RefusedGuest {
                task: task.to_string(),
                origin: self.parts.members.region(guest.origin),
                at: rfc3339(submitted(*task)),
                running: guest.is_running,
                rule: rule.to_owned(),
                detail,
            })
        });
        Ok((guests.len() as u32, refused.collect()))
    }
}
