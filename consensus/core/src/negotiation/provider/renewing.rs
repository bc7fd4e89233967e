//! Lease renewal: one request per origin and period. A renewal is measured from when the request was sent.
//!
//! A request without a reply is repeated after a fifth of the period, then with exponential backoff up to the period,
//! and at once when the origin connects again. So a run outlasts an outage of nearly its lease minus one period.

use super::{Due, Provider};
use crate::negotiation::action::RunOrder;
use crate::negotiation::message::{Attempt, Message, Progress, RENEW_ITEMS_MAX, Renew, Renewed};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// A late reply is accepted while it can extend a lease, and always if it is to one of this many latest requests.
const ROUNDS_KEPT: usize = 4;
/// The first retry follows its request after the period divided by this.
const RETRY_DIVISOR: u64 = 5;

impl Provider {
    /// Handles the origin's reply to a renewal request.
    pub fn renewed(&mut self, now: Now, from: MemberId, renewed: Renewed, out: &mut Outbox) {
        let Some(account) = self.accounts.get_mut(&from) else { return };
        let Some(position) = account.rounds.iter().position(|(round, ..)| *round == renewed.round) else { return };
        let Some((_, sent, runs)) = account.rounds.remove(position) else { return };

        // The latest request needs no retry.
        if renewed.round == account.round {
            account.unanswered = 0;
            self.timers.arm(Due::Renew(from), sent.plus_ms(self.config.renew_every_ms));
        }

        let superseded: BTreeSet<Attempt> = renewed.superseded.into_iter().collect();
        let unanswered: BTreeSet<Attempt> = renewed.unanswered.into_iter().collect();
        let funded: BTreeMap<Attempt, u64> = renewed.funded.into_iter().collect();
        let until = sent.plus_ms(self.config.lease_ttl_ms);
        let mut alive = Vec::new();
        for attempt in runs.into_iter().filter(|attempt| !unanswered.contains(attempt)) {
            let Some(lease) = self.leases.get_mut(&attempt) else { continue };
            if lease.record.origin != from {
                // Another custodian adopted the lease since the request, so this member may not renew or end it.
                continue;
            }
            if superseded.contains(&attempt) {
                lease.superseded = true;
                match lease.record.phase {
                    LeasePhase::Started => out.run(RunOrder::Cancel(attempt)),
                    _ => self.settle(now, attempt, out),
                }
                continue;
            }
            lease.until = lease.until.max(until);
            (lease.frozen, lease.is_confirmed) = (false, true);
            if !self.absences.covers(from) {
                lease.extended_until = Default::default();
            }
            if lease.record.phase == LeasePhase::Started && lease.extended_until < until {
                alive.push(attempt);
            }

            // The origin's budgets do not count a frozen run, so the report of its thaw must not stay lost.
            if let Some(began) = lease.began
                && lease.record.facts.frozen_locally == Some(false)
            {
                out.send(from, Message::Progress(attempt, Progress::Started { since_ms: now.mono.since_ms(began) }));
            }

            self.fund(now, from, attempt, funded.get(&attempt).copied(), out);
        }
        if !alive.is_empty() && until > now.mono {
            out.run(RunOrder::Renew { runs: alive, until });
        }
    }

    /// Restarts all renewals after a host suspension. Replies to earlier requests would renew leases that expired in
    /// the meantime.
    pub fn woke(&mut self, now: Now) {
        for (origin, account) in &mut self.accounts {
            account.rounds.clear();
            account.unanswered = 0;
            if !account.leases.is_empty() {
                self.timers.arm(Due::Renew(*origin), now.mono);
            }
        }
    }

    /// Renews the leases of an origin that has a new connection. The old one may have lost a request or its reply.
    pub(crate) fn reconnected(&mut self, now: Now, origin: MemberId, out: &mut Outbox) {
        if let Some(account) = self.accounts.get_mut(&origin) {
            account.unanswered = 0;
            self.ask_renewal(now, origin, out);
        }
    }

    /// Asks an origin to renew all its leases here.
    pub(super) fn ask_renewal(&mut self, now: Now, origin: MemberId, out: &mut Outbox) {
        let Some(account) = self.accounts.get_mut(&origin) else { return };
        if account.leases.is_empty() {
            account.rounds.clear();
            account.unanswered = 0;
            return;
        }
        let complete = account.leases.len() <= RENEW_ITEMS_MAX;
        let leases: Vec<Attempt> =
            account.leases.iter().copied().filter(|run| !self.hosts.is_unreachable(run)).collect();
        for runs in leases.chunks(RENEW_ITEMS_MAX) {
            account.round += 1;
            let round = account.round;
            account.rounds.push_back((round, now.mono, runs.to_vec()));
            let renew = Renew { round, incarnation: self.incarnation, runs: runs.to_vec(), complete };
            out.send(origin, Message::Renew(renew));
        }

        let kept = ROUNDS_KEPT * leases.len().div_ceil(RENEW_ITEMS_MAX);
        let is_expired = |sent: Monotonic| sent.plus_ms(self.config.lease_ttl_ms) <= now.mono;
        while account.rounds.len() > kept && account.rounds.front().is_some_and(|(_, sent, _)| is_expired(*sent)) {
            account.rounds.pop_front();
        }

        let period_ms = self.config.renew_every_ms;
        let mut delay_ms = period_ms;
        if !leases.is_empty() {
            let retry_ms = (period_ms / RETRY_DIVISOR).max(1).saturating_mul(1 << account.unanswered.min(3));
            delay_ms = retry_ms.min(period_ms);
            account.unanswered = account.unanswered.saturating_add(1);
        }
        self.timers.arm(Due::Renew(origin), now.mono.plus_ms(delay_ms));
    }
}
