//! Drives [`Attendance`]: measures who is away, stores that, and submits this member's attestations.

use super::Governance;
use crate::service::LEADER_CONTACT_MAX;
use adapter_contract::sync::lock;
use consensus_registry::governance::{Action, Attendance, Contact};
use consensus_store::{Records, StoreError};
use node_storage::{Table, tables};
use node_telemetry::background::Ticks;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Without the row, notice periods begin again.
const ATTENDANCE: Table<(), Attendance> = Table::versioned::<1>(tables::ATTENDANCE).skipping_damaged();

const STEP: Duration = Duration::from_secs(2);
/// The most time that one step counts. This node saw nothing while it was stalled or suspended.
const STEP_MAX: Duration = Duration::from_secs(10);
/// A crash loses this much of the measured time.
const STORE_EVERY: Duration = Duration::from_secs(60);

pub(super) fn load(records: &Records) -> Result<Attendance, StoreError> {
    Ok(ATTENDANCE.get(records, &())?.unwrap_or_default())
}

impl Governance {
    /// Runs until `stop` is cancelled. Run it once per node.
    pub async fn attend(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = Ticks::delayed(STEP, &stop);
        let mut stepped_at = Instant::now();
        let mut stored = lock(&self.attendance).clone();
        let mut stored_at = Instant::now();

        while ticks.next().await {
            let elapsed = std::mem::replace(&mut stepped_at, Instant::now()).elapsed();
            let contact = self.contact(elapsed.min(STEP_MAX));
            let action = lock(&self.attendance).advance(self.parts.me, &contact, &self.parts.registry.reader());

            // A return is stored at once, so that a restart does not continue the absence before it.
            let current = lock(&self.attendance).clone();
            let has_return = !stored.away().is_subset(&current.away());
            if has_return || (current != stored && stored_at.elapsed() >= STORE_EVERY) {
                drop(ATTENDANCE.store(&self.parts.records, &(), &current));
                stored = current;
                stored_at = Instant::now();
            }

            if let Some(action) = action {
                stop.run_until_cancelled(self.submit(action)).await;
            }
            if contact.has_quorum {
                stop.run_until_cancelled(self.parts.proposals.renew_stranded_votes()).await;
            }
        }
    }

    pub(super) fn has_quorum(&self) -> bool {
        let age_ms = self.parts.registry.freshness().age_ms;
        age_ms.is_some_and(|age_ms| Duration::from_millis(age_ms) < LEADER_CONTACT_MAX)
    }

    fn contact(&self, elapsed: Duration) -> Contact {
        let mesh = &self.parts.mesh;
        let members = mesh.roster().into_iter().map(|entry| entry.member);
        let reachability = mesh.watch_reachability().borrow().clone();

        Contact {
            elapsed_ms: elapsed.as_millis() as u64,
            has_quorum: self.has_quorum(),
            away: members.filter(|member| !mesh.is_connected(*member)).collect(),
            is_outbound_only: (!reachability.checked_by.is_empty()).then_some(!reachability.udp && !reachability.tcp),
        }
    }

    async fn submit(&self, action: Action) {
        match self.parts.governor.submit(action.clone()).await {
            Ok(_) => tracing::info!(?action, "recorded this member's attendance"),
            Err(error) => tracing::debug!(?action, ?error, "failed to record this member's attendance; will retry"),
        }
    }
}

node_storage::stored_tables!(json: ATTENDANCE);
