//! Stops the hosted machines that may not go on: after a long silence, at a drain's deadline, without money, or banned.
//!
//! A lapsed lease alone changes nothing. The machine runs, and its owner pays.

use super::{Hosted, Hosting};
use crate::protocol::{Action, Charging};
use consensus_base::time::Timestamp;
use consensus_billing::prepaid::Holder;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use node_alerts::Fault;
use node_api::machines::MachineState;
use node_api::problem::ApiError;
use node_api::time::{now, rfc3339};
use node_telemetry::background;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const REVIEW_EVERY: Duration = Duration::from_secs(2);
/// The silence after which the operator gets an alert. This process must have witnessed it, because its own outage or a
/// step of its clock is no silence of the owner.
const ALERT_AFTER: Duration = Duration::from_secs(3_600);
/// The silence after which a machine is stopped. A job of two weeks can end before it.
const STOP_AFTER: Duration = Duration::from_secs(15 * 86_400);
/// The pause before another attempt to stop a machine.
const STOP_AGAIN_AFTER: Duration = Duration::from_secs(600);

impl Hosted {
    fn silence(&self) -> Duration {
        Duration::from_millis(now().0.saturating_sub(self.renewed.get().0))
    }

    fn can_be_stopped(&self) -> bool {
        self.state() == MachineState::Ready
            && self.progress.stopped_at.is_none_or(|at| at.elapsed() >= STOP_AGAIN_AFTER || !self.last_change_failed)
    }
}

fn drain_notice(pool: &str, left_ms: Option<u64>) -> String {
    let Some(left_ms) = left_ms else {
        return format!(
            "pool {pool} is being drained, and its operator waits for this machine to be stopped or deleted"
        );
    };

    // To the minute, so that the notice stays the same.
    let deadline = Timestamp(now().0.saturating_add(left_ms) / 60_000 * 60_000);
    format!("pool {pool} is being drained, and this machine will be stopped at {}", rfc3339(deadline))
}

impl Hosting {
    pub(super) fn watch_leases(self: &Arc<Self>, stop: &CancellationToken) {
        let state = (Arc::clone(self), Arc::new(tokio::sync::Mutex::new(Silences::default())));
        background::every("machine_leases", REVIEW_EVERY, stop, state, |(this, silences)| async move {
            if let Err(error) = this.review(&mut *silences.lock().await).await {
                tracing::warn!(error = error.detail, "failed to review the leases of machines; will retry");
            }
        });
    }

    async fn review(&self, silences: &mut Silences) -> Result<(), ApiError> {
        let machines = self.machines.select(|hosted| hosted.state().exists().then(|| hosted.clone()));
        silences.update(&machines);

        let mut faults = Vec::new();
        let exhausted = if machines.is_empty() { BTreeSet::new() } else { self.parts.budgets.exhausted().await };
        for hosted in &machines {
            let drains = self.parts.hosts.drains_of(&hosted.place.pool)?;
            let left_ms = drains.iter().flatten().min().copied();
            let notice = (!drains.is_empty()).then(|| drain_notice(&hosted.place.pool, left_ms));
            self.announce(hosted, notice).await?;

            let is_silent = silences.is_confirmed(hosted.id);
            let account = (Holder::Region(hosted.owner), hosted.price.currency.clone());
            let is_charged = hosted.charging == Charging::Rent && hosted.price.running_micro > 0;
            let ban = self.parts.guests.ban_of(hosted.guest()).filter(|ban| ban.stop).map(|ban| ban.refusal().detail);
            let causes = [
                (ban.is_some(), ban.as_deref().unwrap_or_default()),
                (hosted.is_abandoned, "its owner has left the federation"),
                (left_ms == Some(0), "its pool was drained"),
                (is_charged && exhausted.contains(&account), "its region's prepaid balance is spent"),
                (silences.calls_for_stop(hosted), "its owner was silent for 15 days"),
            ];

            let why = causes.into_iter().find_map(|(applies, why)| applies.then_some(why));
            if let Some(why) = why.filter(|_| hosted.can_be_stopped()) {
                self.impose(hosted.id, Action::Stop, why).await?;
            }
            if is_silent || hosted.is_abandoned {
                faults.push(self.unrenewed(hosted));
            }
        }

        self.parts.alerts.observe("machine_unrenewed", (Duration::ZERO, Duration::ZERO), REVIEW_EVERY, faults);
        Ok(())
    }

    async fn announce(&self, hosted: &Hosted, notice: Option<String>) -> Result<(), Reason> {
        if hosted.progress.drain_notice == notice {
            return Ok(());
        }

        let _turn = self.machines.turn(hosted.id).await;
        let Some(mut hosted) = self.machines.get(hosted.id) else { return Ok(()) };
        hosted.progress.drain_notice = notice;
        self.machines.save(hosted.id, &hosted).await
    }

    fn unrenewed(&self, hosted: &Hosted) -> Fault {
        let Hosted { id, place, .. } = hosted;
        let region = self.owner_region(hosted);

        let summary = match hosted.is_abandoned {
            true => format!("machine {id} in pool {} belongs to {region}, which has left the federation", place.pool),
            false => format!(
                "{region} has not renewed its machine {id} in pool {} since {}",
                place.pool,
                rfc3339(hosted.renewed.get())
            ),
        };
        let next_step = "It holds a tenant's data, so only you can delete it. Ask that region first; \
            see `causeway machine list --hosted`.";
        Fault::new(&id.to_string(), summary, next_step, Vec::new())
    }

    /// Ends the charge for the machines of members that have left. The next review stops them.
    pub async fn abandon(&self, gone: &[MemberId]) -> Result<(), Reason> {
        let is_new = |hosted: &Hosted| gone.contains(&hosted.owner) && !hosted.is_abandoned;
        for id in self.machines.select(|hosted| is_new(hosted).then_some(hosted.id)) {
            let _turn = self.machines.turn(id).await;
            let Some(mut hosted) = self.machines.get(id) else { continue };

            hosted.is_abandoned = true;
            hosted.recharge(now());
            self.save(&mut hosted).await?;
        }
        Ok(())
    }
}

/// For each machine whose renewal is overdue, since when this process has seen that.
#[derive(Default)]
struct Silences(BTreeMap<TaskId, Instant>);

impl Silences {
    /// Owners renew every 15 s.
    const OVERDUE: Duration = Duration::from_secs(60);

    fn update(&mut self, machines: &[Hosted]) {
        let overdue = machines.iter().filter(|hosted| hosted.silence() >= Self::OVERDUE);
        let since = |id: TaskId| self.0.get(&id).copied().unwrap_or_else(Instant::now);
        self.0 = overdue.map(|hosted| (hosted.id, since(hosted.id))).collect();
    }

    fn is_confirmed(&self, id: TaskId) -> bool {
        self.0.get(&id).is_some_and(|since| since.elapsed() >= ALERT_AFTER)
    }

    fn calls_for_stop(&self, hosted: &Hosted) -> bool {
        self.is_confirmed(hosted.id) && hosted.silence() >= STOP_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent_for(number: u8, days: u64) -> Hosted {
        let renewed_at = Timestamp(now().0 - days * 86_400_000);
        Hosted { condition: MachineState::Ready, ..Hosted::new(TaskId([number; 16]), MemberId(2), renewed_at) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_is_stopped_after_15_silent_days_of_which_this_process_has_seen_an_hour() {
        let mut machines = [silent_for(1, 14), silent_for(2, 16)];
        let mut silences = Silences::default();
        silences.update(&machines);
        assert!(!silences.calls_for_stop(&machines[1]), "this node may have been down itself");

        tokio::time::advance(ALERT_AFTER).await;
        silences.update(&machines);
        assert!(silences.is_confirmed(machines[0].id));
        assert!(!silences.calls_for_stop(&machines[0]));
        assert!(silences.calls_for_stop(&machines[1]));
        assert!(machines[1].can_be_stopped());

        machines[1].renewed.set(now());
        silences.update(&machines);
        assert!(!silences.is_confirmed(machines[1].id));
    }
}
