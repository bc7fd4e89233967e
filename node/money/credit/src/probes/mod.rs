//! Verification probes: judges those that have ended, and keeps the disputes of identifiers in line with them.
//!
//! A probe is judged only against what it leased. A task may run in a virtual machine or a container of exactly that size,
//! so what it sees says nothing about the rest of the server.

mod script;
mod start;

use crate::store::Rows;
use crate::{Credit, internal};
use adapter_contract::contract::LogStream;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Pin, TaskState};
use consensus_credit::probe::{Resources, Verdict, judge};
use consensus_credit::{Citation, Subject};
use cpi::ids::{MemberId, StableKey, TaskId};
use cpi::resource::Quantity;
use node_api::credit::{ProbeResources, ProbeState, ProbeView};
use node_api::disputes::DisputeKind;
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_http::caller::Caller;
use node_intake::disputes::NewDispute;
use node_tasks::negotiation::TaskEntry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(500);
/// The most output that is read. The script prints a few KiB.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
const CITED_AS: &str = "probe";

/// A stored probe.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub view: ProbeView,
    pub at: Timestamp,
    subject: Subject,
    task: TaskId,
    member: MemberId,
    /// What the class claimed for one server.
    per_server: Quantity,
    /// The identifiers that a shortfall disputes.
    identifiers: Vec<StableKey>,
    price_hour_micro: u64,
    /// What the script prints last.
    last_line: String,
}

fn resources(view: &ProbeResources) -> Resources {
    let ProbeResources { cpu_milli, memory_bytes, chips, chip_model } = view.clone();
    Resources { cpu_milli, memory_bytes, chips, chip_model }
}

/// A probe passes only if it measured everything that it leased. Otherwise hiding the chips would earn credit.
fn verdict(claimed: &ProbeResources, measured: &ProbeResources) -> Result<Verdict, String> {
    let pairs = [
        ("cores", claimed.cpu_milli, measured.cpu_milli),
        ("memory", claimed.memory_bytes, measured.memory_bytes),
        ("chips", claimed.chips, measured.chips),
    ];
    let unmeasured = pairs.iter().filter(|(_, claimed, measured)| claimed.is_some() && measured.is_none());
    let unmeasured: Vec<&str> = unmeasured.map(|(name, ..)| *name).collect();
    match judge(&resources(claimed), &resources(measured)) {
        short @ Verdict::Short(_) => Ok(short),
        verdict if unmeasured.is_empty() => Ok(verdict),
        _ => Err(format!("the task could not see the machine's {}", unmeasured.join(", "))),
    }
}

fn withdraw(probe: &mut Arc<Probe>) {
    Arc::make_mut(probe).view.disputed.clear();
}

/// Ends the disputes of the probes that `citations` name.
pub(crate) fn withdraw_cited(probes: &mut Rows<Probe>, citations: &[Citation]) {
    for citation in citations {
        if let Citation::Record { kind, id } = citation
            && let Some(probe) = probes.get_mut(id).filter(|_| kind == CITED_AS)
        {
            withdraw(probe);
        }
    }
}

impl Probe {
    fn pin(&self) -> Pin {
        Pin { member: self.member, pool: self.view.pool.as_str().into(), class: self.view.class.as_str().into() }
    }

    fn is_running(&self) -> bool {
        self.view.state == ProbeState::Running
    }

    /// Whether this probe, having passed, leased as much as `earlier`, or all that the class now claims.
    fn supersedes(&self, earlier: &Self) -> bool {
        let (new, old, server) = (&self.view.claimed, &earlier.view.claimed, self.per_server);
        let covers = |new: Option<u64>, old: Option<u64>, all: u64| new.unwrap_or(0) >= old.unwrap_or(0).min(all);
        self.pin() == earlier.pin()
            && covers(new.cpu_milli, old.cpu_milli, server.cpu_milli)
            && covers(new.memory_bytes, old.memory_bytes, server.memory_bytes)
            && covers(new.chips, old.chips, server.chip_milli / 1000)
    }
}

impl Credit {
    /// The probes that the caller may read. A running probe is hidden from the partner that it checks.
    pub(crate) fn probes(&self, caller: &Caller) -> Vec<ProbeView> {
        let (state, employer) = (self.state(), self.employer(caller));
        let is_secret = |probe: &Probe| probe.is_running() && employer.as_ref() == Some(&probe.subject);
        let visible =
            state.probes.values().filter(|probe| self.may_inspect(caller, &probe.subject) && !is_secret(probe));
        visible.map(|probe| probe.view.clone()).collect()
    }

    pub(crate) async fn follow_probes(&self) {
        let (mut changes, mut applied) = (self.changes(), BTreeMap::new());
        loop {
            let state = Arc::clone(&changes.borrow_and_update());
            let running: Vec<_> = state.probes.values().filter(|probe| probe.is_running()).collect();
            for probe in &running {
                Self::warn_on("judge a probe", self.poll_probe(Probe::clone(probe)).await);
            }
            let result = self.apply_disputes(&state.probes, &mut applied).await;
            if running.is_empty() && result.is_ok() {
                let _ = changes.changed().await;
            } else {
                Self::warn_on("dispute an identifier", result);
                node_telemetry::background::pause(POLL_EVERY).await;
            }
        }
    }

    /// The task's output, or why it has none that can be judged.
    async fn output(&self, probe: &Probe, task: Option<TaskEntry>) -> Result<String, String> {
        let task = task.ok_or("its task was removed")?;
        if task.summary.state != TaskState::Succeeded {
            return Err(task.summary.reason.map_or_else(|| "its task failed".to_owned(), |reason| reason.to_string()));
        }
        let place = task
            .custody
            .binding
            .as_ref()
            .map(|run| (run.provider, run.target.pool.as_str(), run.target.class.as_str()));
        if place != Some((probe.member, probe.view.pool.as_str(), probe.view.class.as_str())) {
            return Err("its task ran elsewhere".to_owned());
        }
        let log = self.parts.tasks.logs(probe.task, None, LogStream::Stdout, 0, OUTPUT_BYTES_MAX).await;
        let output = String::from_utf8_lossy(&log.map_err(|error| error.to_string())?.bytes).into_owned();
        if output.lines().last() != Some(probe.last_line.as_str()) {
            return Err("the output is incomplete, or the backend did not run the command".to_owned());
        }
        Ok(output)
    }

    /// Judges a probe if its task has ended, and stores the result together with its evidence.
    async fn poll_probe(&self, mut probe: Probe) -> Result<(), ApiError> {
        let task = self.parts.negotiation.read_model().task(probe.task).map_err(internal)?;
        if task.as_ref().is_some_and(|task| !task.summary.state.is_ended()) {
            return Ok(());
        }
        let wall_ms = task.as_ref().and_then(|task| Some(task.custody.end.as_ref()?.outcome.as_ref()?.wall_ms));
        let cost_micro = probe.price_hour_micro.saturating_mul(wall_ms.unwrap_or(0)).div_ceil(3_600_000);
        let (output, at) = (self.output(&probe, task).await, crate::now());
        let view = &mut probe.view;
        (view.cost_micro, view.ended_at) = (cost_micro.min(view.cost_micro), Some(rfc3339(at)));
        let judged = output.and_then(|output| {
            view.measured = script::measure(&output, &view.claimed, &self.parts.dictionary.current());
            verdict(&view.claimed, &view.measured)
        });
        let citation = Citation::Record { kind: CITED_AS.into(), id: view.id.clone() };
        let evidence = judged.as_ref().ok().and_then(|verdict| verdict.evidence(probe.subject.clone(), at, citation));
        (view.state, view.detail) = match judged {
            Ok(Verdict::Passed) => (ProbeState::Passed, None),
            Ok(Verdict::Short(_)) => (ProbeState::Shortfall, evidence.as_ref().map(|it| it.detail.clone())),
            other => (ProbeState::Inconclusive, other.err()),
        };
        let state = view.state;
        if state == ProbeState::Shortfall {
            view.disputed = probe.identifiers.iter().map(ToString::to_string).collect();
            let summary = format!(
                "A probe found less than {} claims: {}.",
                view.subject,
                view.detail.as_deref().unwrap_or_default()
            );
            let next_step =
                format!("See `causeway credit probes {}`. The provider can correct its claim or appeal.", view.id);
            self.alert("probe_shortfall", format!("{}/{}/{}", probe.member, view.pool, view.class), summary, next_step);
        }
        self.change(move |this, draft| {
            let disputing = draft.state.probes.values_mut().filter(|earlier| !earlier.view.disputed.is_empty());
            disputing.filter(|earlier| state == ProbeState::Passed && probe.supersedes(earlier)).for_each(withdraw);
            draft.state.probes.insert(probe.view.id.clone(), Arc::new(probe));
            this.count(draft, evidence.into_iter().collect())
        })
        .await?;
        self.metrics.count_probe(state);
        Ok(())
    }

    /// Raises the disputes that probes hold, and clears those that they have withdrawn. `applied` records the changes
    /// already made.
    async fn apply_disputes(
        &self,
        probes: &Rows<Probe>,
        applied: &mut BTreeMap<StableKey, bool>,
    ) -> Result<(), ApiError> {
        let mut wanted: BTreeMap<StableKey, Option<&Probe>> = BTreeMap::new();
        for probe in probes.values().filter(|probe| probe.view.state == ProbeState::Shortfall) {
            for key in &probe.identifiers {
                let by = wanted.entry(*key).or_default();
                *by = (!probe.view.disputed.is_empty()).then_some(&**probe).or(*by);
            }
        }
        for (key, by) in wanted {
            if applied.get(&key) == Some(&by.is_some()) {
                continue;
            }
            let result = match by {
                None => self.parts.disputes.clear(key, DisputeKind::ProbeFailed).await,
                Some(Probe { view, subject, .. }) => {
                    let reason = format!("probe {}: {}", view.id, view.detail.as_deref().unwrap_or_default());
                    let partner = if let Subject::Partner(name) = subject { Some(name.to_string()) } else { None };
                    let (kind, pool) = (DisputeKind::ProbeFailed, Some(view.pool.clone()));
                    self.parts.disputes.raise(NewDispute { key, kind, reason, pool, partner }).await
                }
            };
            match result {
                // An identifier that has been retired needs no dispute.
                Err(error) if error.code != Code::NotFound => return Err(error),
                _ => applied.insert(key, by.is_some()),
            };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unseen_chips_are_inconclusive_but_do_not_hide_another_shortfall() {
        let amounts =
            |cpu_milli, chips| ProbeResources { cpu_milli, memory_bytes: Some(1 << 30), chips, chip_model: None };
        let claimed = amounts(Some(8000), Some(2));
        assert_eq!(verdict(&claimed, &claimed), Ok(Verdict::Passed));
        assert!(verdict(&claimed, &amounts(Some(8000), None)).unwrap_err().ends_with("chips"));
        assert!(verdict(&claimed, &ProbeResources::default()).unwrap_err().ends_with("cores, memory, chips"));
        assert!(matches!(verdict(&claimed, &amounts(Some(2000), None)), Ok(Verdict::Short(_))));
    }
}
