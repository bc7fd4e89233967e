//! Sends each machine's order to its provider: at once after a change, and otherwise to renew its lease.

use super::{Machines, Owned};
use crate::REMEMBERED_MS;
use crate::due::Job;
use crate::protocol::{Action, MANAGE, Report, Status};
use consensus_billing::rental::Rental;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use futures::FutureExt as _;
use futures::future::join_all;
use node_api::access::Owner;
use node_api::machines::MachineState;
use node_api::time::now;
use node_mesh::CallError;
use node_storage::{gate, restore};
use node_telemetry::background;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const RENEW_EVERY: Duration = Duration::from_secs(15);
/// The interval while a change is in progress.
const FOLLOW_EVERY: Duration = Duration::from_secs(2);
const SYNCS_AT_ONCE: usize = 32;
/// A reader gets a report of at most this age, or waits this long for a newer one.
const FRESH_FOR: Duration = Duration::from_millis(500);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// After this long without a response, a view says that its state may be outdated.
const SLOW_AFTER: Duration = Duration::from_millis(2_500);
/// How long a user waits for the provider's response to a change.
const SEND_TIMEOUT: Duration = Duration::from_secs(8);

impl Owned {
    fn is_older_than(&self, age: Duration) -> bool {
        self.progress.synced_at.is_none_or(|at| at.elapsed() >= age)
    }

    pub(super) fn is_awaiting_response(&self) -> bool {
        self.progress.sent_at.is_some_and(|at| at.elapsed() >= SLOW_AFTER)
    }

    fn is_expired(&self) -> bool {
        let is_old = self.ended_at.is_some_and(|at| now().0.saturating_sub(at.0) >= REMEMBERED_MS);
        self.request.is_none() && is_old && gate::allows(gate::Action::ExpireRecords)
    }
}

impl Machines {
    pub(super) fn spawn_sync(&self, stop: &CancellationToken) {
        let job = Job::<Self> {
            name: "machine_renewals",
            concurrency: SYNCS_AT_ONCE,
            due: |this| this.owned.select(|owned| this.is_due(owned).then_some(owned.id)),
            work: |this, id| this.sync(id, Duration::ZERO).boxed(),
        };
        job.spawn(self.clone(), stop);
    }

    fn is_due(&self, owned: &Owned) -> bool {
        let is_here = owned.member == self.parts.mesh.me();
        if is_here && self.hosting.machines.get(owned.id).is_some_and(|hosted| hosted.status() != owned.status) {
            return true;
        }

        // A work order takes days.
        let is_waiting = owned.state().is_changing() && (owned.lead_time_s.is_none() || owned.request.is_some());
        owned.is_older_than(if is_waiting || owned.rent.is_due() { FOLLOW_EVERY } else { RENEW_EVERY })
    }

    /// Sends a machine's stored request, and returns the machine after the response or a short wait. `None` if it is gone.
    pub(super) async fn send(&self, id: TaskId) -> Option<Owned> {
        let this = self.clone();
        let sync = async move {
            // A failure to store the response is logged when the renewal meets it again.
            let _ = this.sync(id, Duration::ZERO).await;
        };

        let _ = tokio::time::timeout(SEND_TIMEOUT, background::spawn_finite("machine_request", sync)).await;
        let _turn = self.owned.turn(id).await;
        self.owned.get(id)
    }

    /// Asks the providers of some machines for their state. Does not wait for one that is slow or known to be silent.
    pub(crate) async fn refresh(&self, is_wanted: impl Fn(&Owned) -> bool) {
        let is_old = |owned: &Owned| {
            let is_reachable = owned.unreachable_since.is_none() || self.parts.mesh.is_connected(owned.member);
            is_reachable && owned.is_older_than(FRESH_FOR)
        };
        let ids = self.owned.select(|owned| (is_wanted(owned) && is_old(owned)).then_some(owned.id));
        if ids.is_empty() {
            return;
        }

        // The rest of a long list is at most one renewal old.
        let this = self.clone();
        let syncs = async move {
            join_all(ids.into_iter().take(SYNCS_AT_ONCE).map(|id| this.sync(id, FRESH_FOR))).await;
        };
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, background::spawn_finite("machine_refresh", syncs)).await;
    }

    pub(crate) fn no_response(&self, member: MemberId, error: &CallError) -> Reason {
        let region = self.parts.members.region(member);
        Reason::new(ReasonCode::PeerUnreachable, format!("{region} does not respond ({error})"))
    }

    /// Stores a machine, and then passes its periods to billing. One that is deleted is forgotten after that.
    pub(crate) async fn save(&self, owned: &mut Owned) -> Result<(), Reason> {
        self.owned.save(owned.id, owned).await?;
        self.count().await?;

        let rental = Rental::From(owned.member, owned.project.clone());
        owned.rent.meter(self.parts.accounts.as_ref(), owned.id, &owned.status.place, rental).await;
        if !owned.state().is_changing() || owned.state() == MachineState::Deleting {
            owned.progress.hold = None;
        }

        if (owned.is_finished() || owned.is_expired()) && !owned.rent.is_due() {
            return self.owned.remove(owned.id).await;
        }
        self.owned.save(owned.id, owned).await
    }

    /// Sends a machine's order and stores the response, unless the last one is younger than `fresh_for`.
    ///
    /// It holds no turn during the call, so that a user can delete a machine whose region is stalled.
    async fn sync(&self, id: TaskId, fresh_for: Duration) -> Result<(), Reason> {
        let _call = self.calls.take(id).await;
        let turn = self.owned.turn(id).await;
        let Some(mut before) = self.owned.get(id).filter(|owned| owned.is_older_than(fresh_for)) else { return Ok(()) };
        before.progress.sent_at = Some(Instant::now());
        self.owned.save(id, &before).await?;
        drop(turn);

        let asked_at = now();
        let pseudonym = self.pseudonym_of(Owner { user: &before.created_by, project: &before.project })?;
        let order = before.order(pseudonym, asked_at);
        let response = if before.was_refused() || before.is_finished() {
            None
        } else if before.has_lost_provider {
            Some(Ok(Ok(without_provider(&before))))
        } else {
            Some(self.parts.mesh.call(MANAGE, before.member, &order).await)
        };

        let _turn = self.owned.turn(id).await;
        let Some(mut owned) = self.owned.get(id) else { return Ok(()) };
        match response {
            Some(Ok(Ok(report))) => {
                owned.confirm(&order, report, self.may_have_missed_resize(&before), asked_at, now())
            }
            Some(Ok(Err(reason))) => owned.refuse(&order, reason, now()),
            Some(Err(error)) => {
                owned.unreachable_since.get_or_insert(asked_at);
                owned.progress.failure = Some(self.no_response(owned.member, &error));
            }
            None => {}
        }

        owned.progress.sent_at = None;
        owned.progress.synced_at = Some(Instant::now());
        self.save(&mut owned).await
    }

    /// `resource modify` resizes a machine at its provider alone, and a restore forgets what users have agreed to.
    fn may_have_missed_resize(&self, owned: &Owned) -> bool {
        let last = restore::last(&self.parts.records).ok().flatten();
        owned.member == self.parts.mesh.me() || last.is_some_and(|it| owned.confirmed.get().0 <= it.restored_at_ms)
    }

    /// Ends the rent of the machines in regions that have left the federation.
    pub(crate) async fn forget_providers(&self, gone: &[MemberId]) -> Result<(), Reason> {
        let is_new = |owned: &Owned| gone.contains(&owned.member) && !owned.has_lost_provider;
        for id in self.owned.select(|owned| is_new(owned).then_some(owned.id)) {
            let _turn = self.owned.turn(id).await;
            let Some(mut owned) = self.owned.get(id) else { continue };

            owned.has_lost_provider = true;
            owned.progress.synced_at = None;
            self.save(&mut owned).await?;
        }
        Ok(())
    }
}

/// What stands for the report of a region that has left the federation.
fn without_provider(owned: &Owned) -> Report {
    let is_deletion = owned.request.as_ref().is_some_and(|request| request.action == Action::Delete);
    let is_deleted = is_deletion || matches!(owned.status.state, MachineState::Deleting | MachineState::Deleted);
    let left = Reason::new(ReasonCode::RunLost, "its region has left the federation; ask its operator for the data");

    let status = Status {
        state: if is_deleted { MachineState::Deleted } else { MachineState::Lost },
        reason: (!is_deleted).then_some(left),
        addresses: Vec::new(),
        notice: None,
        ..owned.status.clone()
    };
    Report { status, periods: Vec::new() }
}
