//! The invariant `charges_follow_rule`, and the checkpoints and the tariff that give it something to check.
//!
//! The simulation samples what each run really does. What a run may cost is computed from those samples alone, never from
//! a meter or a region's records of checkpoints.

use crate::billing::TICK_MS;
use crate::executor::RunPhase;
use crate::world::World;
use consensus_base::time::Timestamp;
use consensus_billing::charging::Fact;
use consensus_billing::receipt::Receipt;
use consensus_core::negotiation::{Attempt, CheckpointMark, Input, PriceSchedule, QuoteRequest, RunNotice};
use cpi::ids::MemberId;
use cpi::reason::Fault;
use cpi::resource::PriceList;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Running time between the checkpoints of a run. Every third task has none.
const CHECKPOINT_EVERY_MS: u64 = 4_000;
/// The length of a simulated day, and of a night.
const DAY_MS: u64 = 10_000;
/// The price at night is that of the day divided by this.
const NIGHT_DIVISOR: u64 = 4;
/// The difference between clocks that billing tolerates.
pub(crate) const SKEW_MS: u64 = 5_000;
const HOUR_MS: u128 = 3_600_000;

/// An error to plant in billing, to show that the invariant detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BillingBug {
    /// Neither party learns of checkpoints, so an interrupted run is refunded in full.
    ForgetCheckpoints,
    /// Both parties count checkpoints that never left the provider.
    CountUndelivered,
    /// The provider is not told that a run is frozen.
    HideFreezes,
    /// The provider's terms have the day's rate at night too.
    NoNightRate,
}

/// A pool's declared price by day, and less at night. It lists the declared price, so that placement is unaffected.
#[derive(Debug)]
struct DayAndNight {
    night_divisor: u64,
    nights_until: Timestamp,
}

fn is_night(at: Timestamp, nights_until: Timestamp) -> bool {
    at.0 / DAY_MS < nights_until.0 / DAY_MS && !(at.0 / DAY_MS).is_multiple_of(2)
}

impl PriceSchedule for DayAndNight {
    fn currency(&self) -> &str {
        "CNY"
    }

    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp) {
        if at >= self.nights_until {
            return (None, Timestamp(u64::MAX));
        }
        (None, Timestamp((at.0 / DAY_MS + 1) * DAY_MS))
    }

    fn next_gap(&self, _at: Timestamp) -> Option<Timestamp> {
        None
    }

    fn quote(&self, request: &QuoteRequest<'_>) -> u64 {
        let is_all_night =
            is_night(request.from, self.nights_until) && request.from.0 % DAY_MS + request.duration_ms <= DAY_MS;
        request.declared.hour_micro(request.quantity) / if is_all_night { self.night_divisor } else { 1 }
    }
}

/// Running time by day and by night.
#[derive(Debug, Clone, Copy, Default)]
struct Work {
    day_ms: u64,
    night_ms: u64,
    /// The part of it while its provider's node was down, which the provider may leave uncharged.
    unwatched_ms: u64,
}

impl Work {
    fn ms(self) -> u64 {
        self.day_ms + self.night_ms
    }

    /// The time at the day's rate that costs as much.
    fn weighted_ms(self) -> u64 {
        self.day_ms + self.night_ms / NIGHT_DIVISOR
    }
}

/// What one run really did.
#[derive(Debug, Clone, Default)]
struct History {
    work: Work,
    /// The work in its last checkpoint that reached any custodian, and in the last that was saved and reached its origin.
    stored: Work,
    delivered: Work,
    checkpoints: u64,
    frozen_ms: u64,
    /// How often it started or was thawed. Each time adds the error of one sample.
    starts: u64,
    is_active: bool,
    is_reported_frozen: bool,
    /// The provider's clock at the last sample, and how far it has jumped in all.
    clock: Option<(Timestamp, u64)>,
    /// Its origin or holder was down or cut off from all others at some time.
    has_buyer_outage: bool,
    has_provider_outage: bool,
    /// It was stopped while its origin, which held it, was down.
    is_ended_in_buyer_outage: bool,
    /// The time from its task's cancellation until it was stopped, which may be free.
    stop_delay_ms: u64,
}

impl History {
    fn read_clock(&mut self, now: Timestamp) {
        let jumped_ms = self.clock.map_or(0, |(last, jumped_ms)| jumped_ms + now.0.abs_diff(last.0 + TICK_MS));
        self.clock = Some((now, jumped_ms));
    }
}

/// The simulation's record of all runs, by provider.
#[derive(Debug, Default)]
pub(crate) struct Histories {
    runs: BTreeMap<(usize, Attempt), History>,
    bug: Option<BillingBug>,
    /// When the tariff's last night is over.
    nights_until: Timestamp,
    /// Whether the regions' wall clocks have ever been more than [`SKEW_MS`] apart.
    pub have_clocks_differed: bool,
}

impl Histories {
    pub fn new(bug: Option<BillingBug>, nights_until: Timestamp) -> Self {
        Self { bug, nights_until, ..Self::default() }
    }

    /// How long a run has been frozen. A backend includes that in the elapsed time.
    pub fn frozen_ms(&self, provider: usize, run: Attempt) -> u64 {
        self.runs.get(&(provider, run)).map_or(0, |history| history.frozen_ms)
    }

    /// Notes what a provider's node was last told about a run.
    pub fn note_report(&mut self, provider: usize, run: Attempt, is_frozen: bool) {
        if let Some(history) = self.runs.get_mut(&(provider, run)) {
            history.is_reported_frozen = is_frozen;
        }
    }
}

impl World {
    /// Gives a region's pools the simulated tariff, if billing is on.
    pub(crate) fn set_tariff(&mut self, index: usize) {
        let Some(billing) = &self.billing else { return };
        let night_divisor = if billing.histories.bug == Some(BillingBug::NoNightRate) { 1 } else { NIGHT_DIVISOR };
        let nights_until = billing.histories.nights_until;
        for pool in self.nodes[index].pools.iter().map(|pool| pool.spec.name.clone()).collect::<Vec<_>>() {
            self.feed(index, Input::PriceSchedule(pool, Some(Arc::new(DayAndNight { night_divisor, nights_until }))));
        }
    }

    fn is_up(&self, index: usize) -> bool {
        self.nodes[index].machine.is_some()
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        self.is_up(from) && self.is_up(to) && (from == to || self.wan.is_open(from, to) && self.wan.is_open(to, from))
    }

    fn is_cut_off(&self, index: usize) -> bool {
        (0..self.nodes.len()).all(|other| other == index || !self.can_reach(index, other))
    }

    /// Samples every run, reports those that froze or thawed, and saves the checkpoints that are due.
    pub(crate) fn sample_runs(&mut self) {
        let Some(mut histories) = self.billing.as_mut().map(|billing| std::mem::take(&mut billing.histories)) else {
            return;
        };
        let mut times = self.nodes.iter().map(|node| node.clock.now(self.now_us).wall.0);
        let earliest = times.clone().min().unwrap_or(0);
        histories.have_clocks_differed |= times.any(|time| time > earliest + SKEW_MS);
        let nodes = self.nodes.iter().enumerate();
        let runs: Vec<_> = nodes.flat_map(|(index, node)| node.runs.keys().map(move |run| (index, *run))).collect();
        for (index, run) in runs {
            self.sample_run(
                index,
                run,
                histories.runs.entry((index, run)).or_default(),
                histories.bug,
                histories.nights_until,
            );
        }
        // A power cut takes the runs with it, and the clock may have jumped just before a run ended.
        for ((index, run), history) in histories.runs.iter_mut().filter(|(_, history)| history.is_active) {
            history.has_provider_outage |= !self.is_up(*index);
            if !self.nodes[*index].runs.contains_key(run) {
                history.read_clock(self.nodes[*index].clock.now(self.now_us).wall);
                history.is_active = false;
            }
        }
        if let Some(billing) = &mut self.billing {
            billing.histories = histories;
        }
    }

    fn sample_run(
        &mut self,
        index: usize,
        run: Attempt,
        history: &mut History,
        bug: Option<BillingBug>,
        nights_until: Timestamp,
    ) {
        let node = &self.nodes[index];
        let Some(state) = node.runs.get(&run) else { return };
        let (now, phase, is_active) = (node.clock.now(self.now_us).wall, state.phase, state.is_active(self.now_ms));
        let lease = node.disk.leases().find(|lease| lease.attempt == run);
        let holder = self.index(lease.map_or(run.fence.epoch.member, |lease| lease.origin));
        let custodians: Vec<MemberId> = lease.map(|lease| lease.custodians.clone()).unwrap_or_default();
        let origin = custodians.first().map_or(holder, |origin| self.index(*origin));
        history.has_buyer_outage |= self.is_cut_off(origin) || self.is_cut_off(holder);
        history.has_provider_outage |= !self.is_up(index);
        history.read_clock(now);
        history.starts += u64::from(is_active && !history.is_active);
        history.is_active = is_active;
        if phase != RunPhase::Running {
            return;
        }
        if self.is_up(index) && history.is_reported_frozen == is_active && bug != Some(BillingBug::HideFreezes) {
            history.is_reported_frozen = !is_active;
            self.bill_notice(index, run, if is_active { &RunNotice::Started } else { &RunNotice::Frozen });
        }
        if !is_active {
            history.frozen_ms += TICK_MS;
            return;
        }
        let is_night = is_night(now, nights_until);
        *(if is_night { &mut history.work.night_ms } else { &mut history.work.day_ms }) += TICK_MS;
        history.work.unwatched_ms += if self.is_up(index) { 0 } else { TICK_MS };
        if history.work.ms().is_multiple_of(CHECKPOINT_EVERY_MS) && !crate::trace::number(run.task).is_multiple_of(3) {
            history.checkpoints += 1;
            let custodians = if custodians.is_empty() { vec![self.nodes[holder].member] } else { custodians };
            self.save_checkpoint(
                (index, run),
                CheckpointMark::new(history.checkpoints, now),
                &custodians,
                history,
                bug,
            );
        }
    }

    /// Copies a checkpoint to the reachable custodians that know the run as bound. A majority of them saves it.
    fn save_checkpoint(
        &mut self,
        (index, run): (usize, Attempt),
        checkpoint: CheckpointMark,
        custodians: &[MemberId],
        history: &mut History,
        bug: Option<BillingBug>,
    ) {
        let all: Vec<usize> = custodians.iter().map(|member| self.index(*member)).collect();
        let stores = |custodian: &usize| {
            let custody = self.nodes[*custodian].disk.custody(run.task).filter(|custody| custody.end.is_none());
            let binding = custody.and_then(|custody| custody.binding.as_ref());
            self.can_reach(index, *custodian) && binding.is_some_and(|binding| binding.fence == run.fence)
        };
        let reached: Vec<usize> = all.iter().copied().filter(stores).collect();
        let is_saved = reached.len() > all.len() / 2;
        if !reached.is_empty() {
            history.stored = history.work;
        }
        if is_saved && reached.contains(&all[0]) {
            history.delivered = history.work;
        }
        let (reached, is_saved) = match bug {
            Some(BillingBug::ForgetCheckpoints) => return,
            Some(BillingBug::CountUndelivered) => (all, true),
            _ => (reached, is_saved),
        };
        for custodian in reached {
            self.store_checkpoint(custodian, run, checkpoint);
            self.update(custodian, |machine, now| machine.note_stored_checkpoint(now, run, checkpoint));
        }
        if is_saved {
            self.bill_fact(index, Fact::Saved(run, checkpoint));
        }
    }

    /// Notes that a provider's node stops a run.
    pub(crate) fn note_cancel(&mut self, index: usize, run: Attempt) {
        let lease = self.nodes[index].disk.leases().find(|lease| lease.attempt == run);
        let is_local = |custodians: &[MemberId]| custodians.len() < 2;
        let is_down = lease.is_some_and(|lease| is_local(&lease.custodians) && !self.is_up(self.index(lease.origin)));

        let holder = lease.map(|lease| &self.nodes[self.index(lease.origin)]);
        let delay_ms = holder.and_then(|holder| {
            let cancelled_at = holder.disk.custody(run.task)?.cancel.as_ref()?.at;
            Some(holder.clock.now(self.now_ms * 1000).wall.0.saturating_sub(cancelled_at.0))
        });

        if let Some(history) = self.billing.as_mut().and_then(|billing| billing.histories.runs.get_mut(&(index, run))) {
            history.is_ended_in_buyer_outage |= is_down;
            history.stop_delay_ms = delay_ms.unwrap_or(0);
        }
    }

    /// Compares a final receipt that both have signed with the rule: the buyer pays for work that it keeps or that it
    /// caused to be lost, each period at its rate. If both sides had a fault, either may have caused the loss.
    /// `credit_micro` is what a closed month has invoiced beyond that, which waits for a person to approve its credit note.
    pub(crate) fn audit_charge(
        &self,
        histories: &Histories,
        receipt: &Receipt,
        credit_micro: u64,
    ) -> Result<(), String> {
        let Receipt { run, provider, buyer, .. } = *receipt;
        let history = histories.runs.get(&(self.index(provider), run)).cloned().unwrap_or_default();
        let custody = self.nodes[self.index(buyer)].disk.custody(run.task);
        let end = custody.and_then(|custody| custody.end.as_ref()).filter(|end| end.fence == Some(run.fence));
        let outcome = end.and_then(|end| end.outcome.as_ref());
        let fault = outcome.map(|outcome| outcome.reason.as_ref().map(|reason| reason.code.fault()));
        let is_cancelled = custody.is_some_and(|custody| custody.cancel.is_some());
        let (least, most) = match fault {
            Some(Some(Fault::Provider)) => (history.delivered, history.stored),
            Some(_) => (history.work, history.work),
            None if history.is_ended_in_buyer_outage && !history.has_provider_outage => (history.work, history.work),
            None if history.has_buyer_outage || is_cancelled => (history.delivered, history.work),
            None => (history.delivered, history.stored),
        };
        let jumped_ms = history.clock.map_or(0, |(_, jumped_ms)| jumped_ms);
        let error_ms = (history.starts + 1 + history.work.ms() / DAY_MS / 2) * TICK_MS + jumped_ms;
        // A crash also loses what the meter had not stored.
        let lost_ms =
            least.unwatched_ms + history.stop_delay_ms + if history.has_provider_outage { 2 * TICK_MS } else { 0 };
        let price = u128::from(receipt.terms.price_hour_micro.max(1));
        let paid_ms =
            u64::try_from(u128::from(receipt.amount.micro() - credit_micro) * HOUR_MS / price).unwrap_or(u64::MAX);
        // An amount is rounded up to a millionth.
        let rounding_ms = u64::try_from(HOUR_MS.div_ceil(price)).unwrap_or(u64::MAX);
        for (what, charged, least, most) in [
            ("running time", receipt.usage.billed_ms(), least.ms(), most.ms()),
            ("time at the day's rate", paid_ms, least.weighted_ms(), most.weighted_ms() + rounding_ms),
        ] {
            if !(least.saturating_sub(error_ms + lost_ms)..=most.saturating_add(error_ms)).contains(&charged) {
                return Err(format!(
                    "{charged} ms of {what} are charged, but the rule gives {least} to {most}; {history:?}"
                ));
            }
        }
        Ok(())
    }
}
