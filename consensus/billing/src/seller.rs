//! The provider's side: meters runs, issues receipts, and repeats each until it is countersigned.

use crate::allocation::Subject;
use crate::book::Book;
use crate::charging::{Fact, SaleCharging};
use crate::machine::{Config, Identity, SettleError};
use crate::meter::{Meter, Phase};
use crate::money::Money;
use crate::observation::Observation;
use crate::period::{Mark, Period};
use crate::proof::{Role, Tree};
use crate::rating::Usage;
use crate::receipt::{
    BATCH_MAX, Batch, CREDITS_MAX, Credit, Ground, Kind, Message, NOTE_BYTES_MAX, Receipt, SignedReceipt, Verdict,
};
use crate::run::{Receipts, Run, Sale, Side};
use crate::store::{self, ReadError, Store, Table};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::ChargingTerms;
use cpi::ids::MemberId;
use cpi::run::RunId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Interval between checkpoints of the meters.
const CHECKPOINT_MS: u64 = 1_000;
/// Initial and maximum interval between passes over a buyer's unconfirmed receipts.
const RETRY_MS: (u64, u64) = (2_000, 30_000);
/// An end that stays unacknowledged for longer may have reached the buyer after it gave the run up.
const LATE_ACK_MS: u64 = 2_000;
/// How long final receipts wait for others to the same buyer, while runs end faster than `PROMPT_BATCHES` allows. They
/// are signed and stored at once, and sent by the next pass.
const GATHER_MS: u64 = 5_000;
/// Small batches of final receipts that are sent at once: this many in a burst, and then one in this many ms.
const PROMPT_BATCHES: (u64, u64) = (16, 1_000);
/// A batch with this many receipts is not small.
const GATHERED_ENOUGH: usize = 16;

/// The retransmission state for one buyer. A pass reads its outbox one batch at a time.
struct Retry {
    at: Timestamp,
    pause_ms: u64,
    /// The key at which the current pass continues.
    cursor: Option<Vec<u8>>,
    /// Whether new receipts wait for the next pass.
    is_gathering: bool,
}

impl Retry {
    fn first(at: Timestamp) -> Self {
        Self { at, pause_ms: RETRY_MS.0, cursor: None, is_gathering: false }
    }
}

pub(crate) struct Seller {
    pub me: MemberId,
    config: Config,
    /// Receipts to sign and send at the next commit.
    unsigned: BTreeMap<RunId, Receipt>,
    retries: BTreeMap<MemberId, Retry>,
    /// The buyers for which a pass has queued receipts since the last commit.
    repeating: BTreeSet<MemberId>,
    /// When the allowance of prompt batches is full again (leaky bucket).
    prompt_refilled_at: Timestamp,
    checkpoint_at: Timestamp,
    /// The month that the running meters were last moved to.
    period: Option<Period>,
    /// The leases that were extended through the node's last stop, until that stop is metered.
    pub extended: BTreeMap<RunId, Timestamp>,
    /// The terms of leases whose observation comes next.
    terms: BTreeMap<RunId, ChargingTerms>,
    /// When this node started, and the runs whose backends have not reported on them since.
    unreported: (Timestamp, BTreeSet<RunId>),
    /// The leases that this node found at its start.
    restored: BTreeSet<RunId>,
    /// For leases whose end is observed next, the time from their task's cancellation until that arrived here.
    stop_delays: BTreeMap<RunId, Range<Timestamp>>,
    /// The runs that get a receipt as soon as they are known to run, because their buyer could not follow them.
    early: BTreeSet<RunId>,
}

impl Seller {
    pub fn new(me: MemberId, config: Config) -> Self {
        Self {
            me,
            config,
            unsigned: BTreeMap::new(),
            retries: BTreeMap::new(),
            repeating: BTreeSet::new(),
            prompt_refilled_at: Timestamp(0),
            checkpoint_at: Timestamp(0),
            period: None,
            extended: BTreeMap::new(),
            terms: BTreeMap::new(),
            unreported: Default::default(),
            restored: BTreeSet::new(),
            stop_delays: BTreeMap::new(),
            early: BTreeSet::new(),
        }
    }

    /// The month that usage at `now` is charged in.
    fn current(&self, book: &Book<impl Store>, now: Timestamp) -> Period {
        let period = self.config.settlement.calendar.period_of(now);
        book.state.ended.map_or(period, |ended| period.max(ended.next()))
    }

    /// If a month has ended, reads the running meters at its end and issues a receipt for each.
    fn end_month(&mut self, book: &mut Book<impl Store>, now: Timestamp, certain_until: Timestamp) {
        let current = self.current(book, now);
        if self.period.replace(current) == Some(current) {
            return;
        }
        for run in book.live(Side::Provider).collect::<Vec<_>>() {
            let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_ended()) else { continue };
            let certain_until = self.extended.get(&run).map_or(certain_until, |until| certain_until.max(*until));
            // The clock may have been set back.
            sale.marks.retain(|mark| mark.period < current);
            let (mut period, marked) = (std::mem::replace(&mut sale.period, current), sale.marks.len());
            if period < current {
                sale.charge_streams();
            }
            while period < current {
                let (until, mut meter) = (self.config.settlement.calendar.end(period).min(now), sale.meter);
                if sale.freezes && until > certain_until {
                    meter.skip(certain_until, until);
                }
                let usage = meter.reading(until);
                if let (1.., Ok(amount)) = (usage.running_ms, sale.rate(&usage)) {
                    sale.marks.push(Mark { period, until, usage, amount_micro: amount.micro() });
                }
                period = period.next();
            }
            if sale.marks.len() > marked {
                if sale.freezes && now > certain_until {
                    sale.skip(certain_until, now);
                }
                self.issue(run, sale, Kind::Interim, now);
            }
        }
    }

    /// Notes that the node is running at `now`. After an outage, a run that freezes without its lease is charged only
    /// for as long as the lease was certain to last.
    pub fn watch(&mut self, book: &mut Book<impl Store>, now: Timestamp) {
        let certain_until = Timestamp(book.state.alive_at.0 + CHECKPOINT_MS + self.config.lease_margin_ms);
        book.state.alive_at = book.state.alive_at.max(now);
        self.freeze_unreported(book, now);
        self.end_month(book, now, certain_until);
        let extended = std::mem::take(&mut self.extended);
        if now <= certain_until {
            return;
        }
        for run in book.live(Side::Provider).collect::<Vec<_>>() {
            let certain_until = extended.get(&run).map_or(certain_until, |until| certain_until.max(*until));
            if let Some(sale) = book.sale_mut(run).filter(|sale| sale.freezes && now > certain_until) {
                sale.skip(certain_until, now);
            }
        }
    }

    /// Moves the times that are kept in memory by a step of the node's time.
    pub fn step_timers(&mut self, step_ms: i64) {
        let retries = self.retries.values_mut().map(|retry| &mut retry.at);
        let others = [&mut self.checkpoint_at, &mut self.unreported.0];
        for at in retries.chain(self.extended.values_mut()).chain(others) {
            crate::step::shift(at, step_ms);
        }
    }

    /// Expects a report on each run that freezes without its lease, since this node has just started.
    pub fn await_reports(&mut self, book: &Book<impl Store>, now: Timestamp) {
        let is_expected = |run: &RunId| {
            Subject::of(*run) == Subject::Task
                && book.sale(*run).is_some_and(|sale| sale.freezes && sale.meter.phase == Phase::Running)
        };
        self.unreported = (now, book.live(Side::Provider).filter(is_expected).collect());
    }

    /// See [`crate::Billing::note_outage`].
    pub fn note_outage(&mut self, book: &Book<impl Store>, buyer: Option<MemberId>) {
        let is_affected = |run: &RunId| {
            Subject::of(*run) == Subject::Task
                && book.sale(*run).is_some_and(|sale| buyer.is_none_or(|buyer| buyer == sale.buyer))
        };
        self.early.extend(book.live(Side::Provider).filter(is_affected));
    }

    /// A backend that has not reported on a run since this node started has not renewed its lease either.
    fn freeze_unreported(&mut self, book: &mut Book<impl Store>, now: Timestamp) {
        let (started_at, runs) = &mut self.unreported;
        if now.0 > started_at.0 + self.config.lease_margin_ms {
            for run in std::mem::take(runs) {
                if let Some(sale) = book.sale_mut(run) {
                    sale.enter(*started_at, Phase::Frozen);
                }
            }
        }
    }

    pub fn note(&mut self, book: &mut Book<impl Store>, fact: Fact) {
        match fact {
            Fact::Terms(run, terms) => {
                if book.sale(run).is_none_or(|sale| sale.charging.is_none()) {
                    self.terms.insert(run, terms);
                }
            }
            Fact::Saved(run, checkpoint) => {
                if let Some(charging) = book.sale_mut(run).and_then(|sale| sale.charging.as_mut()) {
                    charging.note_saved(checkpoint);
                }
            }
            Fact::StoppedLate(run, cancelled_at, arrived_at) => {
                self.stop_delays.insert(run, cancelled_at..arrived_at);
            }
            Fact::Streamed(run, bytes) => crate::charging::streams::note_sent(book, self.me, run, bytes),
            Fact::Copied(run, bytes) => crate::charging::streams::note_copied(book, run, bytes),
            Fact::Requested(run, bytes) => crate::charging::streams::note_received(book, run, 0, bytes),
            Fact::Received(run, bytes) => crate::charging::streams::note_received(book, run, bytes, 0),
        }
    }

    /// Notes the leases that outlasted a stop, and closes at their last checkpoint the meters of those that ended just
    /// before a crash.
    pub fn close_orphans(&mut self, book: &mut Book<impl Store>, leases: &BTreeSet<RunId>) {
        self.restored.clone_from(leases);

        let at = book.state.alive_at;
        let is_orphan = |run: &RunId| Subject::of(*run) == Subject::Task && !leases.contains(run);
        for run in book.live(Side::Provider).filter(is_orphan).collect::<Vec<_>>() {
            let Some(sale) = book.sale_mut(run) else { continue };
            sale.missed_outcome = !sale.is_ended();
            if sale.missed_outcome {
                sale.forget_results();
            }
            sale.meter.enter(at, Phase::Stopped);
            sale.settle();
            sale.may_be_lost = true;
            self.issue(run, sale, Kind::Final, at);
        }
    }

    pub fn observe(&mut self, book: &mut Book<impl Store>, at: Timestamp, seen: Observation) -> Result<(), ReadError> {
        match seen {
            Observation::Leased { run, terms, quantity, freezes } => {
                book.load((run, Side::Provider))?;
                if book.sale(run).is_none() {
                    let sale = Sale {
                        // The member that awarded the run. Adoption moves the lease, but not the debt.
                        buyer: run.fence.epoch.member,
                        basis: book.store.basis(&terms.pool, &terms.class).map(Into::into),
                        terms,
                        quantity,
                        receipts: Receipts::default(),
                        meter: Meter::start(at),
                        freezes,
                        is_settled: false,
                        may_be_lost: false,
                        missed_outcome: false,
                        issued_at: at,
                        period: self.current(book, at),
                        marks: Vec::new(),
                        charging: None,
                        streamed: Default::default(),
                    };
                    // A meter that starts in a month which has ended must be moved too.
                    self.period.take_if(|period| *period != sale.period);
                    book.insert((run, Side::Provider), Run::Sale(Box::new(sale)));
                }
                if let Some(terms) = self.terms.remove(&run)
                    && let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_settled)
                {
                    sale.apply_terms(terms);
                }
            }
            Observation::Running(run) | Observation::Frozen(run) => {
                let phase = if seen == Observation::Running(run) { Phase::Running } else { Phase::Frozen };
                self.unreported.1.remove(&run);
                if let Some(sale) = book.sale_mut(run) {
                    // Only a receipt shows the buyer how long the run worked before it froze.
                    if sale.meter.phase == Phase::Frozen && phase == Phase::Running {
                        self.early.insert(run);
                    }
                    sale.enter(at, phase);
                }
            }
            Observation::Volumes(run, bytes) => {
                if let Some(sale) = book.sale_mut(run) {
                    sale.meter.usage.volume_bytes = bytes;
                }
            }
            Observation::Sent(run, bytes) => {
                if let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_settled && sale.buyer != self.me) {
                    sale.meter.usage.egress_bytes = sale.meter.usage.egress_bytes.saturating_add(bytes);
                }
            }
            Observation::Ended(run, outcome) => {
                let stop_delay = self.stop_delays.remove(&run);
                if let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_ended()) {
                    sale.finish(at, &outcome);
                    if let Some(delay) = stop_delay {
                        sale.waive(delay);
                    }
                }
            }
            // The final receipt waits for this, because by now the buyer has recorded the end.
            Observation::Settled(run) => {
                if let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_settled) {
                    if !sale.is_ended() {
                        sale.supersede(at);
                    }
                    sale.settle();
                    sale.may_be_lost = self.may_be_lost(run, sale, at);
                    self.issue(run, sale, Kind::Final, at);
                }
            }
            Observation::Restarted { .. }
            | Observation::Task(_)
            | Observation::Replaced(..)
            | Observation::Allocation(_) => {}
        }
        Ok(())
    }

    /// Whether the buyer may have given up a run before it acknowledged the run's end.
    fn may_be_lost(&self, run: RunId, sale: &Sale, acknowledged_at: Timestamp) -> bool {
        // The meter does not show every outage: a crash may have lost it, or each of several stops may have been brief.
        let had_outage = sale.meter.was_interrupted() || self.restored.contains(&run);
        let is_late = acknowledged_at.0 > sale.meter.read_at.0 + LATE_ACK_MS;
        // After a partition, this is the only sign if the backend cannot freeze a run.
        let is_uncollected = sale.meter.usage.result_bytes > 0 && sale.meter.usage.egress_bytes == 0;

        // A region has no reason to doubt its own record as the buyer.
        sale.buyer == self.me || had_outage || is_late || is_uncollected
    }

    /// Rates the meter's reading and queues it as the run's next receipt.
    pub fn issue(&mut self, run: RunId, sale: &Sale, kind: Kind, now: Timestamp) {
        if sale.receipts.is_closed() {
            return;
        }
        let until = if sale.is_ended() { sale.meter.read_at } else { sale.meter.covered(now) };
        match sale.rate(&sale.usage(until)) {
            Ok(amount) => self.queue(run, sale, kind, amount, until),
            Err(error) => tracing::warn!(task_id = %run.task, fence = %run.fence, %error, "failed to rate a run"),
        }
    }

    fn queue(&mut self, run: RunId, sale: &Sale, kind: Kind, amount: Money, until: Timestamp) {
        let sequence = sale.receipts.latest().map_or(0, |latest| latest.receipt.sequence) + 1;
        let (provider, buyer, terms, usage) = (self.me, sale.buyer, sale.terms.clone(), sale.usage(until));
        let basis = sale.basis.clone();
        // The months are allocated when the receipt is signed.
        let (quantity, period, earlier) = (sale.quantity, sale.period, Vec::new());
        let receipt = Receipt {
            run,
            sequence,
            kind,
            provider,
            buyer,
            terms,
            quantity,
            basis,
            usage,
            amount,
            until,
            period,
            earlier,
        };
        self.unsigned.insert(run, receipt);
    }

    pub fn correct(
        &mut self,
        book: &mut Book<impl Store>,
        now: Timestamp,
        run: RunId,
        amount: Money,
        note: &str,
        credit: Option<Credit>,
    ) -> Result<(), SettleError> {
        if !(1..=NOTE_BYTES_MAX).contains(&note.len()) {
            return Err(SettleError::Note);
        }
        book.load((run, Side::Provider))?;
        let sale = book.sale(run).ok_or(SettleError::NoSale)?;
        if !sale.is_settled {
            return Err(SettleError::NotFinal);
        }
        let amount = Money::zero(sale.terms.currency.clone()).checked_add(&amount)?;

        let mut credits = sale.receipts.latest().map_or(Vec::new(), |latest| latest.receipt.kind.credits().to_vec());
        if credit.is_some_and(|credit| credits.iter().any(|issued| issued.number == credit.number)) {
            return Ok(());
        }
        credits.extend(credit);
        credits.drain(..credits.len().saturating_sub(CREDITS_MAX));

        let note = note.to_owned();
        let kind = if credits.is_empty() { Kind::Correction(note) } else { Kind::Credited(note, credits) };
        if !sale.receipts.latest().is_some_and(|latest| latest.receipt.kind == kind && latest.receipt.amount == amount)
        {
            self.queue(run, sale, kind, amount, now);
        }
        Ok(())
    }

    /// Applies the buyer's verified verdict on a receipt that this node signed.
    pub fn verdict(
        &mut self,
        book: &mut Book<impl Store>,
        signed: SignedReceipt,
        verdict: Verdict,
    ) -> Result<(), ReadError> {
        let run = signed.receipt.run;
        book.load((run, Side::Provider))?;
        let Some(sale) = book.sale(run).filter(|sale| sale.buyer == signed.receipt.buyer) else { return Ok(()) };
        let open = sale.receipts.open.as_ref().filter(|open| open.receipt == signed.receipt);
        // A verdict on a receipt that is about to be replaced must not displace the replacement.
        let open = open.filter(|_| !self.unsigned.contains_key(&run));
        match verdict {
            Verdict::Accept => self.agree(book, signed),
            Verdict::Outdated(agreed) if agreed.receipt.run == run => self.agree(book, *agreed),
            Verdict::Object(objection) if open.is_some_and(|open| open.ground() != Some(objection.ground)) => {
                let Some(sale) = book.sale_mut(run) else { return Ok(()) };
                if objection.ground == Ground::RunLost && sale.concede(objection.ending) {
                    self.issue(run, sale, Kind::Final, signed.receipt.until);
                }
                let is_lost = objection.ending.is_some_and(|ending| ending.is_lost);
                if objection.ground == Ground::Amount && is_lost && sale.may_be_lost && sale.concede_results() {
                    self.issue(run, sale, Kind::Final, signed.receipt.until);
                }

                // After a restore, a region's own run may be metered past its end, and no partner has its receipt.
                let trusts_buyer = sale.missed_outcome || sale.buyer == self.me;
                if let Some(wall_ms) = objection.ending.and_then(|ending| ending.wall_ms)
                    && objection.ground == Ground::Time
                    && signed.receipt.kind == Kind::Final
                    && trusts_buyer
                    && let Some(excess_ms @ 1..) = sale.meter.usage.running_ms.checked_sub(wall_ms)
                {
                    sale.meter.usage.running_ms = wall_ms;
                    sale.meter.usage.staging_ms += excess_ms;
                    self.issue(run, sale, Kind::Final, signed.receipt.until);
                }
                sale.receipts.open = Some(SignedReceipt { objection: Some(objection), ..signed });
            }
            Verdict::Redirect(origin)
                if open.is_some() && sale.receipts.agreed.is_none() && sale.buyer == run.fence.epoch.member =>
            {
                let Some(sale) = book.sale_mut(run).filter(|sale| sale.buyer != origin) else { return Ok(()) };
                sale.buyer = origin;
                let Receipt { kind, amount, until, .. } = signed.receipt;
                self.queue(run, sale, kind, amount, until);
            }
            _ => {}
        }
        Ok(())
    }

    fn agree(&mut self, book: &mut Book<impl Store>, signed: SignedReceipt) {
        let (run, agreed) = (signed.receipt.run, signed.receipt.clone());
        let Some(sale) = book.sale_mut(run).filter(|sale| sale.receipts.may_advance_to(&agreed)) else { return };
        let displaced = sale.receipts.agree(signed);
        // After a restore from a backup, the next receipt may have a number that is already taken.
        if let Some(next) = self.unsigned.remove(&run).or(displaced)
            && next != agreed
            && (next.is_correction() || next.is_closing() && !agreed.is_closing())
        {
            self.queue(run, sale, next.kind, next.amount, next.until);
        }
    }

    /// Takes back a verified receipt that this node signed and then lost. Returns whether it was new.
    pub fn recover(&mut self, book: &mut Book<impl Store>, now: Timestamp, signed: SignedReceipt) -> bool {
        let receipt = signed.receipt.clone();
        let (run, stopped) =
            (receipt.run, Meter { phase: Phase::Stopped, read_at: receipt.until, usage: receipt.usage, limit: None });
        if book.sale(run).is_none() {
            let mut sale = Sale {
                buyer: receipt.buyer,
                terms: receipt.terms.clone(),
                quantity: receipt.quantity,
                basis: receipt.basis.clone(),
                receipts: Receipts::default(),
                meter: stopped,
                freezes: false,
                is_settled: true,
                may_be_lost: true,
                missed_outcome: true,
                issued_at: now,
                period: receipt.period,
                marks: receipt.earlier.clone(),
                // Its terms are lost with the lease. The meter has stopped, so the receipt's amount is all that is needed.
                charging: Some(SaleCharging::new(ChargingTerms::default())),
                streamed: Default::default(),
            };
            sale.continue_from(&receipt);
            book.insert((run, Side::Provider), Run::Sale(Box::new(sale)));
        }
        let is_new =
            |sale: &&mut Sale| sale.receipts.may_advance_to(&receipt) && sale.receipts.open.as_ref() != Some(&signed);
        let Some(sale) = book.sale_mut(run).filter(is_new) else { return false };
        sale.buyer = receipt.buyer;
        // The meter continues from the receipt. Nothing shows whether the run was frozen since, so that time is free.
        let is_behind = sale.usage(now).running_ms < receipt.usage.running_ms;
        if is_behind {
            let waived = sale.meter.usage.waived.filter(|_| !receipt.is_closing()).or(receipt.usage.waived);
            sale.meter = Meter { phase: sale.meter.phase, ..stopped };
            sale.meter.usage.waived = waived;
            sale.continue_from(&receipt);
            sale.skip(receipt.until, now);
            sale.period = sale.period.max(receipt.period);
            sale.marks = receipt.marks().filter(|mark| mark.period < sale.period).collect();
        }
        if signed.is_agreed() {
            self.agree(book, signed);
        } else {
            self.unsigned.remove(&run);
            sale.receipts.open = Some(signed);
        }
        if let Some(sale) = book.sale(run).filter(|sale| sale.is_settled && !receipt.is_closing()) {
            self.issue(run, sale, Kind::Final, now);
        }
        true
    }

    /// Continues a pass over the buyer's outbox at once, since the buyer keeps up.
    pub fn answered(&mut self, now: Timestamp, buyer: MemberId) {
        if let Some(retry) = self.retries.get_mut(&buyer).filter(|retry| retry.cursor.is_some()) {
            retry.at = now;
        }
    }

    pub fn poll_timeout(&self, book: &Book<impl Store>) -> Option<Timestamp> {
        let checkpoint = book.live(Side::Provider).next().map(|_| self.checkpoint_at);
        self.retries.values().map(|retry| retry.at).chain(checkpoint).min()
    }

    pub fn handle_timeout(&mut self, book: &mut Book<impl Store>, now: Timestamp) -> Result<(), ReadError> {
        // A timer that is further away than its longest interval means that the clock was set back.
        let is_due = |at: Timestamp, interval_ms| at <= now || at.0 > now.0 + interval_ms;
        if is_due(self.checkpoint_at, CHECKPOINT_MS) {
            self.checkpoint_at = Timestamp(now.0 + CHECKPOINT_MS);
            self.watch(book, now);

            let early = std::mem::take(&mut self.early);
            for run in book.live(Side::Provider) {
                let Some(sale) = book.sale(run).filter(|sale| !sale.is_ended()) else { continue };
                // The buyer of a booking learns only from receipts that its time is free.
                let is_booking = Subject::of(run) == Subject::Reservation && sale.freezes;
                let elapsed_ms = |usage: Usage| if is_booking { usage.total_ms() } else { usage.running_ms };
                let covered_ms = sale.receipts.latest().map_or(0, |latest| elapsed_ms(latest.receipt.usage));
                // A custodian names the region that pays in its response to the first receipt.
                let is_adopted = Subject::of(run) == Subject::Task && run.fence.epoch.counter > 1;
                let is_early = early.contains(&run) && sale.terms.price_hour_micro > 0;
                let is_running = sale.meter.phase == Phase::Running && !self.unreported.1.contains(&run);
                let is_urgent = (is_adopted && covered_ms == 0) || (is_early && is_running);

                let every_ms = if is_urgent { 1 } else { self.config.interim_every_ms };
                if elapsed_ms(sale.usage(now)) >= covered_ms.saturating_add(every_ms) {
                    self.issue(run, sale, Kind::Interim, now);
                } else if is_early {
                    self.early.insert(run);
                }
            }
        }
        let due = self.retries.iter().filter(|(_, retry)| is_due(retry.at, RETRY_MS.1));
        let due: Vec<MemberId> = due.map(|(buyer, _)| *buyer).collect();
        due.into_iter().try_for_each(|buyer| self.repeat(book, now, buyer))
    }

    /// Queues the next batch of the buyer's outbox again.
    fn repeat(&mut self, book: &mut Book<impl Store>, now: Timestamp, buyer: MemberId) -> Result<(), ReadError> {
        let Some(retry) = self.retries.get_mut(&buyer) else { return Ok(()) };
        retry.pause_ms = (retry.pause_ms * 2).min(RETRY_MS.1);
        retry.at = Timestamp(now.0 + retry.pause_ms);
        retry.is_gathering = false;
        self.repeating.insert(buyer);
        let prefix = buyer.0.to_be_bytes();
        let from = retry.cursor.take().unwrap_or_else(|| prefix.to_vec());
        let rows = book.store.scan(Table::Outbox, &from, BATCH_MAX + 1)?;
        let mut keys = rows.into_iter().map(|(key, _)| key).take_while(|key| key.starts_with(&prefix));
        let batch: Vec<Vec<u8>> = keys.by_ref().take(BATCH_MAX).collect();
        retry.cursor = keys.next();
        let can_sign = book.state.signers.contains(&buyer);
        for key in batch {
            let key = store::parse_key(&key)?;
            book.load(key)?;
            let Some(sale) = book.sale(key.0) else { continue };
            let Some(open) = &sale.receipts.open else { continue };
            self.unsigned.entry(key.0).or_insert_with(|| open.receipt.clone());
            let is_late = now.0 > sale.issued_at.0.saturating_add(self.config.answer_within_ms);
            if can_sign
                && is_late
                && !sale.receipts.is_disputed()
                && let Some(sale) = book.sale_mut(key.0)
            {
                sale.receipts.is_overdue = true;
            }
        }
        Ok(())
    }

    /// Keeps a retransmission timer for exactly the buyers that have an outbox.
    pub fn arm_retries(&mut self, book: &Book<impl Store>, now: Timestamp) {
        self.retries.retain(|buyer, _| book.state.awaited.contains_key(buyer));
        for buyer in book.state.awaited.keys() {
            self.retries.entry(*buyer).or_insert(Retry::first(Timestamp(now.0 + RETRY_MS.0)));
        }
    }

    /// Decides whether new receipts are left to the buyer's next pass, and if so schedules that.
    fn gather(&mut self, now: Timestamp, buyer: MemberId, receipts: &[Receipt]) -> bool {
        if receipts.len() >= GATHERED_ENOUGH || receipts.iter().any(|receipt| receipt.kind != Kind::Final) {
            return false;
        }
        let (burst, every_ms) = PROMPT_BATCHES;
        let empty_at = now.0 + burst * every_ms;
        // The clock may have been set back.
        self.prompt_refilled_at.0 = self.prompt_refilled_at.0.clamp(now.0, empty_at);
        let is_gathering = self.retries.get(&buyer).is_some_and(|retry| retry.is_gathering);
        if !is_gathering && self.prompt_refilled_at.0 + every_ms <= empty_at {
            self.prompt_refilled_at.0 += every_ms;
            return false;
        }

        // The allowance refills only once runs end more slowly. Otherwise single receipts would follow every pass.
        self.prompt_refilled_at = Timestamp(empty_at);

        let at = Timestamp(now.0 + GATHER_MS);
        let retry = self.retries.entry(buyer).or_insert(Retry::first(at));
        (retry.at, retry.is_gathering) = (retry.at.min(at), true);
        true
    }

    /// Signs the queued receipts in batches, with the current key, and records the new ones as open.
    pub fn sign(
        &mut self,
        book: &mut Book<impl Store>,
        me: &Identity,
        now: Timestamp,
        out: &mut Vec<(MemberId, Message)>,
    ) {
        let mut by_buyer: BTreeMap<MemberId, Vec<Receipt>> = BTreeMap::new();
        let current = self.current(book, now);
        for mut receipt in std::mem::take(&mut self.unsigned).into_values() {
            let Some(sale) = book.sale(receipt.run) else { continue };
            let closed = book.closed(Side::Provider, receipt.buyer);
            let is_repeat = sale.receipts.open.as_ref().is_some_and(|open| open.receipt == receipt);
            // A receipt that was still open when its month closed is issued again for a later one.
            if !is_repeat || !receipt.preserves(closed, sale.receipts.agreed()) {
                receipt.sequence += u64::from(is_repeat);
                sale.allocate(&mut receipt, closed, current);
            }
            by_buyer.entry(receipt.buyer).or_default().push(receipt);
        }
        let repeating = std::mem::take(&mut self.repeating);
        for (buyer, receipts) in by_buyer {
            let is_gathered = !repeating.contains(&buyer) && self.gather(now, buyer, &receipts);
            // Receipts of runs that have lasted for years are larger.
            let marks = receipts.iter().map(|receipt| receipt.earlier.len()).max().unwrap_or(0);
            for receipts in receipts.chunks((BATCH_MAX / (1 + marks / 8)).max(1)) {
                let tree = Tree::new(receipts.iter().map(Receipt::hash).collect());
                let signature = me.sign(Role::Provider, &tree);
                for (index, receipt) in receipts.iter().enumerate() {
                    let open = book.sale(receipt.run).and_then(|sale| sale.receipts.open.as_ref());
                    if open.is_none_or(|open| open.receipt != *receipt)
                        && let Some(sale) = book.sale_mut(receipt.run)
                    {
                        let provider = tree.proof(index, signature);
                        let signed = SignedReceipt { receipt: receipt.clone(), provider, buyer: None, objection: None };
                        (sale.receipts.open, sale.receipts.is_overdue, sale.issued_at) = (Some(signed), false, now);
                    }
                }
                if !is_gathered {
                    out.push((buyer, Message::Receipts(Batch { receipts: receipts.to_vec(), signature })));
                }
            }
        }
    }
}
