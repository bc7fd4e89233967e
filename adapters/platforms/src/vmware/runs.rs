//! Derives run states from machines, broadcasts changes and polls active runs.

use super::adapter::{VmwareAdapter, now_ms};
use super::machine::{CUSTOMIZATION, LIMIT, MADE, Machine, STOP};
use super::vim::extra;
use crate::southbound::tag_of;
use adapter_contract::attach::{AttachError, Refusal};
use adapter_contract::contract::{Adapter as _, AdapterError, RunEvent, RunKey, RunState, RunStatus, without_program};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Grace period after the time limit before the adapter powers the machine off.
const LIMIT_GRACE_MS: u64 = 60_000;
/// Number of polls to skip in a row while change notifications are working.
const POLLS_SKIPPED: u32 = 10;
/// How long after a machine starts to keep checking for a failed guest customisation.
const CUSTOMISED_WITHIN_MS: u64 = 1_800_000;
/// How long to keep the result of a run without a machine. Its removal may be sent to another replica.
const DELETED_TTL: Duration = Duration::from_secs(600);

fn lost(why: String) -> RunState {
    RunState::Ended(without_program(Reason::new(ReasonCode::RunLost, why)))
}

impl VmwareAdapter {
    pub(super) async fn stop(&self, machine: &Machine, code: ReasonCode) -> Result<(), AdapterError> {
        if !machine.extra.contains_key(STOP) {
            self.reconfigure(&machine.id, &extra([(STOP, code.code())]), self.deadline()).await?;
        }
        self.power_off(machine).await
    }

    /// Raises the limit after which a run's machine is switched off. Idempotent.
    pub(super) async fn raise_limit(&self, key: RunKey, limit_ms: u64) -> Result<(), AttachError> {
        let tag = tag_of(key);
        let _guard = self.lock_tag(&tag).await;
        let machine = self.find(&tag).await?.filter(|machine| machine.on && !machine.extra.contains_key(STOP));
        let machine = machine.ok_or_else(|| Refusal::NotRunning.because("the run has ended"))?;

        if limit_ms > machine.mark(LIMIT) {
            let limit = limit_ms.to_string();
            self.reconfigure(&machine.id, &extra([(LIMIT, limit.as_str())]), self.deadline()).await?;
        }
        Ok(())
    }

    /// Why a machine must be stopped: its time limit has passed, or customisation failed and left the runner without a
    /// network.
    async fn must_stop(&self, machine: &Machine) -> Option<ReasonCode> {
        if !machine.on {
            return None;
        }
        let (limit, age_ms) = (machine.mark(LIMIT), now_ms().saturating_sub(machine.mark(MADE)));
        if limit > 0 && age_ms > limit.saturating_add(LIMIT_GRACE_MS) {
            return Some(ReasonCode::TimeLimit);
        }
        let may_fail = machine.extra.contains_key(CUSTOMIZATION) && age_ms < CUSTOMISED_WITHIN_MS;
        (may_fail && self.soap.is_not_customised(&machine.id).await).then_some(ReasonCode::RunLost)
    }

    /// The state of a machine's run. A lost run gets an explanation from the vCenter's events.
    async fn explained(&self, key: RunKey, machine: &Machine) -> RunState {
        let state = machine.state();
        let RunState::Ended(end) = &state else { return state };
        if machine.failed.is_some() || end.reason.as_ref().is_none_or(|reason| reason.code != ReasonCode::RunLost) {
            return state;
        }
        // An event may be written after the change is visible, so keep querying until an explanation has been reported.
        let previous = self.reported().get(&key).cloned();
        match previous {
            Some(previous @ RunState::Ended(_)) if previous != state => previous,
            _ => self.soap.why_off(&machine.id).await.map_or(state, lost),
        }
    }

    /// The status of a run without a machine. The run is lost if another user is known to have deleted the machine, and
    /// is otherwise forgotten. If it had already ended, the earlier result is reported instead of the loss.
    pub(super) async fn without_machine(&self, key: RunKey) -> Option<RunStatus> {
        let was_known = self.reported().contains_key(&key);
        let why = if was_known { self.soap.why_gone(&tag_of(key)).await } else { None };
        let mut deleted = self.deleted();
        let previous = self.reported().remove(&key);
        match (previous, why.map(lost)) {
            (Some(first @ RunState::Ended(_)), Some(_)) => {
                deleted.insert(key, (Instant::now(), first));
            }
            (Some(_), Some(state)) => {
                deleted.insert(key, (Instant::now(), state.clone()));
                let _ = self.events.send(RunEvent { key, state });
            }
            _ => {}
        }
        deleted.get(&key).map(|(_, state)| RunStatus { key, state: state.clone() })
    }

    pub(super) fn deleted(&self) -> MutexGuard<'_, BTreeMap<RunKey, (Instant, RunState)>> {
        let mut deleted = self.deleted.lock().unwrap_or_else(PoisonError::into_inner);
        deleted.retain(|_, (seen, _)| seen.elapsed() < DELETED_TTL);
        deleted
    }

    /// Returns a run's status, first stopping its machine if the run must end and the runner has not ended it.
    pub(super) async fn settle(&self, key: RunKey, machine: &Machine) -> Result<RunStatus, AdapterError> {
        let state = if let Some(code) = self.must_stop(machine).await {
            self.stop(machine, code).await?;
            match self.find(machine.tag()).await? {
                Some(now) => self.explained(key, &now).await,
                None => RunState::Running,
            }
        } else if !machine.on && self.provisioning().contains_key(machine.tag()) {
            // The machine has not been powered on yet.
            RunState::Starting
        } else {
            self.explained(key, machine).await
        };
        let mut reported = self.reported();
        if reported.insert(key, state.clone()).as_ref() != Some(&state) {
            let _ = self.events.send(RunEvent { key, state: state.clone() });
        }
        Ok(RunStatus { key, state })
    }

    pub(super) fn reported(&self) -> MutexGuard<'_, BTreeMap<RunKey, RunState>> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last reported status of a run whose machine cannot be seen now.
    pub(super) fn last_status(&self, key: RunKey) -> RunStatus {
        RunStatus { key, state: self.reported().entry(key).or_insert(RunState::Running).clone() }
    }

    pub(super) fn has_active_runs(&self) -> bool {
        self.reported().values().any(|state| !matches!(state, RunState::Ended(_)))
    }

    pub(super) fn is_active(&self, key: &RunKey) -> bool {
        self.reported().get(key).is_some_and(|state| !matches!(state, RunState::Ended(_)))
    }

    /// Polls all runs while any are active. Polls less often while change notifications work, since only time limits
    /// and unfinished clones then need polling.
    pub(super) async fn poll(self: Arc<Self>) {
        let mut skipped = 0;
        loop {
            tokio::time::sleep(Duration::from_millis(self.config.poll_ms)).await;
            if !self.has_active_runs() {
                continue;
            }
            let can_skip = self.notifications_work.load(Ordering::Relaxed) && self.provisioning().is_empty();
            if can_skip && skipped < POLLS_SKIPPED {
                skipped += 1;
                continue;
            }
            skipped = 0;
            if let Err(error) = self.list().await {
                tracing::warn!(%error, "failed to list machines; will retry");
            }
        }
    }
}
