//! Counts the queued evidence, admits new subjects, and removes old records.

use crate::store::Draft;
use crate::{Credit, internal, now};
use consensus_credit::{Evidence, Subject};
use node_api::partners::PartnerState;
use node_api::problem::ApiError;
use node_billing::evidence::QUEUE;
use node_storage::gate::{self, Action};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const COLLECT_EVERY: Duration = Duration::from_secs(1);
const PRUNE_EVERY: Duration = Duration::from_secs(3600);
/// A longer gap between two ticks means that this process was suspended, in ms.
const STALL_MS: u64 = 10_000;
/// Rows of the queue that are counted in one write.
const QUEUE_ROWS: usize = 2048;

impl Credit {
    pub(crate) async fn collect(&self) {
        let (mut last_tick, mut pruned) = (now(), None::<Instant>);
        loop {
            let (at, mut peers) = (now(), self.active_members());
            peers.remove(&self.parts.me);
            let connected = peers.iter().filter(|peer| self.parts.mesh.is_connected(**peer)).count();
            self.parts.queue.observer().connectivity(at, connected, peers.len());
            if at.0.saturating_sub(last_tick.0) > STALL_MS {
                self.parts.queue.observer().outage(at);
            }
            last_tick = at;
            if pruned.is_none_or(|pruned| pruned.elapsed() >= PRUNE_EVERY) && gate::allows(Action::ExpireRecords) {
                Self::warn_on("remove old records", self.change(|_, draft| draft.prune()).await);
                pruned = Some(Instant::now());
            }
            match self.change(Self::drain).await {
                Ok(true) => continue,
                result => Self::warn_on("count evidence", result.map(drop)),
            }
            node_telemetry::background::pause(COLLECT_EVERY).await;
        }
    }

    /// Counts a page of the queue. Returns whether more rows wait.
    fn drain(&self, draft: &mut Draft<'_>) -> Result<bool, ApiError> {
        let rows = QUEUE.rows(draft.records).page(QUEUE_ROWS).map_err(internal)?;
        let (mut queued, is_full) = (Vec::new(), rows.len() == QUEUE_ROWS);
        for (key, evidence) in rows {
            queued.extend(evidence.into_iter().filter_map(|one| self.with_order(one)));
            QUEUE.delete(&mut draft.batch, &key);
        }
        // Facts of one kind become neighbours, and so share entries.
        queued.sort_by_key(|evidence| evidence.kind);
        self.count(draft, queued)?;
        Ok(is_full)
    }

    /// Admits new members and partners, so that none escapes probation, and then counts `evidence`.
    ///
    /// A suspended or expired partner counts as departed. Otherwise one with a low score could let its documents expire and
    /// start again under a new name.
    pub(crate) fn count(&self, draft: &mut Draft<'_>, evidence: Vec<Evidence>) -> Result<(), ApiError> {
        let (me, partners) = (Subject::Member(self.parts.me), self.parts.intake.partner_states());
        let approved = partners.into_iter().filter(|(_, state)| *state == PartnerState::Approved);
        let members = self.active_members().into_iter().map(Subject::Member);
        let active: BTreeSet<_> = members.chain(approved.map(|(name, _)| Subject::Partner(name.into()))).collect();
        active.iter().filter(|subject| **subject != me).try_for_each(|subject| draft.admit(subject, &active))?;
        evidence.into_iter().filter(|one| one.subject != me).try_for_each(|one| draft.record(one))
    }
}
