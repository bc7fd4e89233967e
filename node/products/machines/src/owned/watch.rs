//! Stops the machines of projects whose money is spent, and alerts projects to what has happened to their machines.

use super::{Machines, Owned};
use crate::protocol::Action;
use crate::words;
use consensus_billing::prepaid::Holder;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use node_alerts::Fault;
use node_api::machines::MachineState;
use node_api::time::{now, rfc3339};
use node_telemetry::background;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_secs(2);
/// A region that is silent for longer than a reboot takes is reported.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(900);
/// The pause before another attempt to stop a machine.
const STOP_AGAIN_AFTER: Duration = Duration::from_secs(600);

impl Owned {
    fn would_save_by_stopping(&self) -> bool {
        let price = &self.status.price;
        let has_failed = self.status.last_change_failed || self.refusal.is_some();
        let may_retry = self.progress.stopped_at.is_none_or(|at| at.elapsed() >= STOP_AGAIN_AFTER || !has_failed);

        self.is_rented()
            && self.state() == MachineState::Ready
            && price.running_micro > price.stopped_micro
            && may_retry
    }

    fn fault(&self, what: &str, next_step: &str) -> Fault {
        let summary = format!("machine {} of project {} {what:.400}", self.name, self.project);
        let fault = Fault::new(&format!("{}/{}", self.project, self.name), summary, next_step, Vec::new());
        fault.owned_by(&self.project, Some(&self.created_by))
    }

    fn loss(&self) -> Option<Fault> {
        let reason = self.status.reason.as_ref().or(self.refusal.as_ref()).filter(|_| !self.state().exists())?;
        let next_step = "It is not charged. Ask its region's operator whether it can return, or remove its record \
            with `causeway machine delete`.";
        Some(self.fault(&format!("is {}: {}", self.state().name(), words(reason)), next_step))
    }

    fn silence(&self) -> Option<Fault> {
        let since = self.unreachable_since.filter(|_| self.state().exists())?;
        let next_step = "It keeps running, and is charged unless you delete it. `causeway doctor` checks the link.";
        Some(self.fault(&format!("is in a region that has not responded since {}", rfc3339(since)), next_step))
    }

    fn notice(&self) -> Option<Fault> {
        let notice = self.stopped_because.as_ref().or(self.status.notice.as_ref()).filter(|_| self.state().exists())?;
        let next_step = "Its disk is kept. See `causeway machine status`.";
        Some(self.fault(&format!("has a notice: {notice}"), next_step))
    }
}

impl Machines {
    pub(super) fn spawn_watch(&self, stop: &CancellationToken) {
        background::every("machine_watch", PERIOD, stop, self.clone(), |this| async move {
            this.raise_alerts();
            if let Err(reason) = this.enforce_budgets().await {
                tracing::warn!(%reason, "failed to stop the machines of a spent budget; will retry");
            }
        });
    }

    fn raise_alerts(&self) {
        let at_once = (Duration::ZERO, Duration::ZERO);
        let alerts = &self.parts.alerts;

        alerts.observe("machine_lost", at_once, PERIOD, self.owned.select(Owned::loss));
        alerts.observe("machine_notice", at_once, PERIOD, self.owned.select(Owned::notice));
        let delays = (UNREACHABLE_AFTER, Duration::ZERO);
        alerts.observe("machine_unreachable", delays, PERIOD, self.owned.select(Owned::silence));
    }

    async fn enforce_budgets(&self) -> Result<(), Reason> {
        let running = self.owned.select(|owned| {
            let account = (Holder::Project(owned.project.clone()), owned.status.price.currency.clone());
            owned.would_save_by_stopping().then_some((owned.id, account))
        });
        if running.is_empty() {
            return Ok(());
        }

        let exhausted = self.parts.budgets.exhausted().await;
        for (id, _) in running.into_iter().filter(|(_, account)| exhausted.contains(account)) {
            self.stop_unpaid(id).await?;
        }
        Ok(())
    }

    /// The next renewal sends the request.
    async fn stop_unpaid(&self, id: TaskId) -> Result<(), Reason> {
        let _turn = self.owned.turn(id).await;
        let Some(mut owned) = self.owned.get(id).filter(Owned::would_save_by_stopping) else { return Ok(()) };
        tracing::info!(machine = %id, project = owned.project, "stopping a machine whose budget is spent");

        owned.ask(Action::Stop, now());
        owned.stopped_because = Some("its project's hard budget or balance was spent, which stops it".into());
        owned.progress.stopped_at = Some(Instant::now());
        self.save(&mut owned).await
    }
}
