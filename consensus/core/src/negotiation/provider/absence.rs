//! The provider's side of outages: extends leases through planned stops, and bounds how long it keeps an expired run.

use super::Provider;
use super::lease::Lease;
use crate::negotiation::action::RunOrder;
use crate::negotiation::directory::Directory;
use crate::negotiation::document::read_document;
use crate::negotiation::message::Attempt;
use crate::negotiation::notice::Notice;
use crate::negotiation::outage::{PlannedStop, outage_wait_ms};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::planned_stop::StopNoted;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::MemberId;
use cpi::task::OnPartition;
use std::collections::{BTreeMap, BTreeSet};

/// The shortest time for which a frozen run is kept, unless `frozen_ms_max` is lower.
pub(crate) const FROZEN_MS_MIN: u64 = 3_600_000;

/// This node's own planned stop.
#[derive(Debug)]
struct OwnStop {
    announced: Monotonic,
    /// The members that were notified and have not responded.
    awaited: BTreeSet<MemberId>,
    responded: BTreeSet<MemberId>,
}

/// The planned stops that this node knows of.
#[derive(Debug, Default)]
pub(crate) struct Absences {
    own: Option<OwnStop>,
    /// For each stopping member: its incarnation, and when it is due back.
    others: BTreeMap<MemberId, (u64, Monotonic)>,
}

impl Absences {
    pub(crate) fn members(&self) -> Vec<MemberId> {
        self.others.keys().copied().collect()
    }

    /// Forgets the members that are back or overdue.
    pub(crate) fn expire(&mut self, now: Monotonic, directory: &Directory) {
        self.others.retain(|member, (incarnation, until)| {
            let digest = directory.get(*member).and_then(|region| region.digest.as_ref());
            now < *until && digest.is_none_or(|digest| digest.incarnation <= *incarnation)
        });
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.own.is_some()
    }

    /// Whether the leases of `origin` keep their extensions. A stopping node still renews for a moment.
    pub(super) fn covers(&self, origin: MemberId) -> bool {
        self.is_stopping() || self.others.contains_key(&origin)
    }
}

impl Lease {
    /// Whether its task must never run twice at once.
    pub(super) fn must_stop(&self) -> bool {
        read_document(&self.record.document).is_ok_and(|task| task.spec.on_partition == OnPartition::MustStop)
    }

    /// When its run is frozen unless it is renewed.
    pub(super) fn expiry(&self) -> Monotonic {
        self.until.max(self.extended_until)
    }

    /// How long its run is kept after the expiry. One that is not frozen may overlap with the next attempt, so it is
    /// kept only for as long as an origin would wait.
    pub(super) fn kept_ms(&self, freezes: bool, lease_ttl_ms: u64, frozen_ms_max: u64) -> u64 {
        let age_ms = if self.is_restored { u64::MAX } else { self.expiry().since_ms(self.granted) };
        let wait_ms = outage_wait_ms(age_ms.saturating_sub(lease_ttl_ms), frozen_ms_max);
        if freezes { wait_ms.max(FROZEN_MS_MIN.min(frozen_ms_max)) } else { wait_ms }
    }
}

impl Provider {
    pub(crate) fn announce_stop(&mut self, now: Now, for_ms: u64, members: BTreeSet<MemberId>, out: &mut Outbox) {
        let stop = self.absences.own.get_or_insert_with(|| OwnStop {
            announced: now.mono,
            awaited: BTreeSet::new(),
            responded: BTreeSet::new(),
        });
        stop.awaited.extend(members.difference(&stop.responded));

        for member in &stop.awaited {
            out.notify(*member, Notice::Stopping(PlannedStop { incarnation: self.incarnation, for_ms }));
        }
    }

    pub(crate) fn is_stop_noted(&self) -> bool {
        self.absences.own.as_ref().is_some_and(|stop| stop.awaited.is_empty())
    }

    /// The members that hold a lease in this region.
    pub(crate) fn lease_holders(&self) -> impl Iterator<Item = MemberId> {
        self.accounts.iter().filter(|(_, account)| !account.leases.is_empty()).map(|(origin, _)| *origin)
    }

    /// Extends the leases that `origin` cannot renew during its stop.
    pub(crate) fn origin_stops(&mut self, now: Now, origin: MemberId, stop: PlannedStop, out: &mut Outbox) {
        if origin == self.me {
            return;
        }
        let until = now.mono.plus_ms(stop.for_ms);
        self.absences.others.insert(origin, (stop.incarnation, until));
        let runs = self.accounts.get(&origin).into_iter().flat_map(|account| &account.leases).copied();
        // An expired run may have been replaced.
        let runs = runs.filter(|run| self.leases.get(run).is_some_and(|lease| lease.expiry() > now.mono)).collect();
        self.extend(now, origin, runs, until, out);
    }

    /// Extends the leases of the runs that their holder waits for during this node's stop.
    pub(crate) fn stop_noted(&mut self, now: Now, holder: MemberId, noted: StopNoted, out: &mut Outbox) {
        let own = self.absences.own.as_mut().filter(|_| noted.stop.incarnation == self.incarnation);
        let Some(stop) = own else { return };
        stop.awaited.remove(&holder);
        stop.responded.insert(holder);

        let until = stop.announced.plus_ms(noted.stop.for_ms.min(self.config.provider.frozen_ms_max));
        self.extend(now, holder, noted.runs, until, out);
    }

    fn extend(&mut self, now: Now, holder: MemberId, mut runs: Vec<Attempt>, until: Monotonic, out: &mut Outbox) {
        runs.retain(|run| {
            let Some(lease) = self.leases.get_mut(run).filter(|lease| lease.record.origin == holder) else {
                return false;
            };
            let is_live = lease.record.phase == LeasePhase::Started && !lease.superseded;
            let extends = is_live && until > lease.expiry().max(now.mono) && !lease.must_stop();
            if extends {
                (lease.extended_until, lease.frozen) = (until, false);
            }
            extends
        });
        if !runs.is_empty() {
            out.run(RunOrder::Renew { runs, until });
        }
    }

    /// Extends the leases that have a `late` custodian. Even one may have adopted the task without this node learning it, and
    /// the others then leave the task to it.
    pub(crate) fn extend_for_late(&mut self, now: Now, late: &BTreeSet<MemberId>, out: &mut Outbox) {
        let mut by_holder: BTreeMap<MemberId, Vec<Attempt>> = BTreeMap::new();
        for (run, lease) in &self.leases {
            let record = &lease.record;
            if late.contains(&record.origin) || record.custodians.iter().any(|member| late.contains(member)) {
                by_holder.entry(record.origin).or_default().push(*run);
            }
        }

        let until = now.mono.plus_ms(self.config.provider.frozen_ms_max);
        for (holder, runs) in by_holder {
            self.extend(now, holder, runs, until, out);
        }
    }

    /// The runs whose renewal `holder` is asked for.
    pub(crate) fn renewable_runs(&self, holder: MemberId) -> Vec<Attempt> {
        let leased = self.accounts.get(&holder).into_iter().flat_map(|account| &account.leases);
        leased.copied().filter(|run| !self.hosts.is_unreachable(run)).collect()
    }

    /// The runs whose leases are extended through a planned stop, each with the end of its lease.
    pub fn extended_runs(&self, now: Now) -> Vec<(Attempt, Timestamp)> {
        let extended = self.leases.iter().filter(|(_, lease)| lease.extended_until > now.mono);
        extended.map(|(run, lease)| (*run, Timestamp(now.wall.0 + lease.extended_until.since_ms(now.mono)))).collect()
    }
}
