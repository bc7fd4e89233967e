//! Members of other releases. The negotiator learns each member's release, and waits for those that have yet to be
//! upgraded from 0.5.0, which an alert names. See `node_migrate::boundary`.

use crate::app::App;
use crate::app::placement::Placement;
use consensus_core::negotiation::{Input, NOT_UPGRADED, duration_in_words};
use consensus_raft::RegistryHandle;
use consensus_registry::command::RING_VERSION_BASELINE;
use cpi::ids::MemberId;
use node_alerts::{Alerts, Fault};
use node_mesh::MeshHandle;
use node_migrate::boundary::{Boundary, incarnation, orders};
use node_telemetry::background;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;

/// The least time that the notices of one round get.
const NOTICE_TIME_MIN: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct UpgradeWait {
    boundary: Boundary,
    placement: Arc<Placement>,
    registry: RegistryHandle,
    alerts: Alerts,
    period: Duration,
    /// The members that have restarted with 0.5.0 since this node started.
    restarted: watch::Receiver<BTreeSet<MemberId>>,
}

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let follow = follow_releases(app.mesh.clone(), app.placement()?);
    background::spawn("member_releases", app.stop.clone().run_until_cancelled_owned(follow));

    let Some(boundary) = Boundary::open(&app.records, &app.mesh)? else { return Ok(()) };
    let period = Duration::from_millis(app.config.negotiation.lease_renew_ms);
    let (restarts, restarted) = watch::channel(BTreeSet::new());
    let read = read_late_frames(app.mesh.clone(), app.placement()?, restarts);
    background::spawn("late_frames", app.stop.clone().run_until_cancelled_owned(read));

    let registry = app.registry.clone();
    let wait = UpgradeWait { boundary, placement: app.placement()?, registry, alerts: app.get()?, period, restarted };
    background::every("upgrade_wait", period, &app.stop, wait, UpgradeWait::round);
    Ok(())
}

async fn follow_releases(mesh: MeshHandle, placement: Arc<Placement>) {
    let mut greeted = mesh.watch_greeted();
    loop {
        let releases = greeted.borrow_and_update().clone();
        let update = placement.negotiation.update(move |machine, _| {
            for (member, release) in releases {
                machine.set_release(member, release);
            }
        });

        // Either fails only when the node stops.
        if update.await.is_err() || greeted.changed().await.is_err() {
            return;
        }
    }
}

/// Notes the restarts of late members, and passes on their orders. The negotiator checks who holds the task.
async fn read_late_frames(mesh: MeshHandle, placement: Arc<Placement>, restarts: watch::Sender<BTreeSet<MemberId>>) {
    let mut frames = mesh.retired_frames();
    let mut first_incarnations = BTreeMap::new();
    loop {
        let (from, frame) = match frames.recv().await {
            Ok(received) => received,
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };

        if incarnation(&frame).is_some_and(|current| *first_incarnations.entry(from).or_insert(current) != current) {
            restarts.send_if_modified(|members| members.insert(from));
        }

        for message in orders(&frame) {
            let input = Input::Message { from, message };
            if placement.negotiation.update(move |machine, now| machine.handle(now, input)).await.is_err() {
                return;
            }
        }
    }
}

impl UpgradeWait {
    async fn round(self) -> anyhow::Result<()> {
        let late = self.late_members().await?;
        let left_ms = self.boundary.deadline.0.saturating_sub(node_api::time::now().0);
        self.report(&late, left_ms);
        if late.is_empty() || left_ms == 0 {
            return Ok(());
        }

        let restarted = self.restarted.borrow().clone();
        let runs =
            self.placement.negotiation.update(move |machine, now| machine.wait_for_members(now, &late, &restarted));
        let runs = runs.await?;

        // A member that does not respond must not delay the next round, on which the leases of the others depend.
        let notices = runs.iter().map(|(member, runs)| self.boundary.notify(*member, runs));
        let results = tokio::time::timeout(self.period.max(NOTICE_TIME_MIN), futures::future::join_all(notices)).await;
        for error in results.into_iter().flatten().filter_map(Result::err) {
            tracing::debug!(%error, "failed to notify a member that has yet to be upgraded; will retry");
        }
        Ok(())
    }

    async fn late_members(&self) -> anyhow::Result<BTreeSet<MemberId>> {
        // The next ring version is raised when all counted members have been upgraded, and halts 0.5.0.
        if self.registry.ring_version() > RING_VERSION_BASELINE {
            return Ok(BTreeSet::new());
        }

        let members = self.placement.members.load().keys().copied().collect();
        Ok(self.boundary.late_members(members).await?)
    }

    fn report(&self, late: &BTreeSet<MemberId>, left_ms: u64) {
        let consequence = match left_ms {
            0 => "the wait has ended, and it counts as lost".to_owned(),
            // In whole hours, so that the alert is not rewritten in every round.
            _ => format!("this region waits for another {}", duration_in_words(left_ms.next_multiple_of(3_600_000))),
        };
        let next_step = "Ask the region's operator to upgrade. Until then runs continue, but no new task, result or \
                         checkpoint passes between the two regions.";

        let faults = late.iter().map(|member| {
            let region = self.placement.members.region(*member);
            Fault::new(&region, format!("region {region} {NOT_UPGRADED}; {consequence}"), next_step, Vec::new())
        });
        self.alerts.observe("region_not_upgraded", (3 * self.period, Duration::ZERO), self.period, faults.collect());
    }
}
