//! The buyer's side: keeps its own record of each run, and checks receipts against it.

use crate::allocation::Subject;
use crate::book::Book;
use crate::check::{Finding, check, has_plausible_months, span_ms};
use crate::machine::{Config, SettleError};
use crate::money::Money;
use crate::observation::{Award, Ending, TaskFacts, TaskProgress};
use crate::receipt::{Ground, Objection, Receipt, SignedReceipt, Verdict};
use crate::run::{Purchase, Receipts, Run, Side};
use crate::store::{ReadError, Store};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::RunEnding;
use cpi::ids::MemberId;
use cpi::run::RunId;

pub(crate) struct Buyer {
    pub me: MemberId,
    pub config: Config,
}

impl Buyer {
    /// Follows a task: opens a purchase for its bound run, and ends those of its other runs.
    pub fn progress(&self, book: &mut Book<impl Store>, at: Timestamp, task: &TaskProgress) -> Result<(), ReadError> {
        let bound = task.bound.as_ref().map(|(fence, award)| (RunId { task: task.task, fence: *fence }, award));
        for run in book.live_purchases(task.task) {
            if bound.is_none_or(|(bound, _)| bound != run)
                && let Some(purchase) = book.purchase_mut(run)
            {
                // A custodian replaced the run. Its reason is not replicated, but is nearly always a loss.
                purchase.ending = Some(Ending { at, wall_ms: None, is_lost: true });
                Self::follow_charging(book, run)?;
            }
        }
        let Some((run, award)) = bound else { return Ok(()) };
        book.load((run, Side::Buyer))?;
        if book.purchase(run).is_none_or(|purchase| purchase.award.is_none()) {
            self.award(book, run, award)?;
        } else if task.is_running {
            Self::follow_time_limit(book, run)?;
        }
        // This also reopens a run that this node gave up while a custodian kept it.
        let starts = |purchase: &Purchase| task.is_running && purchase.started_at.is_none();
        // A run that has started and no longer runs costs nothing more while its results are fetched.
        let is_finishing =
            |purchase: &Purchase| !task.is_running && task.ending.is_none() && purchase.started_at.is_some();
        let changes = |purchase: &Purchase| {
            purchase.ending != task.ending || starts(purchase) || is_finishing(purchase) != purchase.limit.is_some()
        };
        if book.purchase(run).is_some_and(changes)
            && let Some(purchase) = book.purchase_mut(run)
        {
            purchase.started_at = purchase.started_at.or(task.is_running.then_some(at));
            purchase.limit = is_finishing(purchase).then(|| purchase.limit.unwrap_or(at));
            purchase.ending = task.ending;
            if task.ending.is_some() {
                Self::follow_charging(book, run)?;
            }
        }
        Ok(())
    }

    fn award(&self, book: &mut Book<impl Store>, run: RunId, award: &Award) -> Result<(), ReadError> {
        let facts = book.store.task(run.task)?;
        self.ensure(book, run, award.provider, facts.as_ref());
        let Some(purchase) = book.purchase_mut(run) else { return Ok(()) };
        if purchase.provider != award.provider {
            (purchase.provider, purchase.receipts) = (award.provider, Receipts::default());
        }
        purchase.award = Some(award.clone());
        purchase.max_runtime_ms = facts.map_or(0, |facts| facts.max_runtime_ms);
        Self::follow_charging(book, run)
    }

    /// Reserves and counts the time that was added to a run after its start.
    fn follow_time_limit(book: &mut Book<impl Store>, run: RunId) -> Result<(), ReadError> {
        let limit_ms = book.store.task(run.task)?.map_or(0, |facts| facts.max_runtime_ms);
        if book.purchase(run).is_some_and(|purchase| purchase.longest_ms() < limit_ms)
            && let Some(purchase) = book.purchase_mut(run)
        {
            purchase.max_runtime_ms = limit_ms;
        }
        Ok(())
    }

    /// Copies what placement knows of a loaded run's terms, checkpoints and end. The copy outlives the task.
    fn follow_charging(book: &mut Book<impl Store>, run: RunId) -> Result<(), ReadError> {
        let Some(purchase) = book.purchase(run).filter(|purchase| !purchase.receipts.is_closed()) else {
            return Ok(());
        };
        let stored = book.store.charged_run(run)?;
        let Some(mut charged) = stored.filter(|charged| charged.binding.provider == purchase.provider) else {
            return Ok(());
        };
        if let Some(known) = purchase.charging.as_ref().and_then(|known| known.checkpoint) {
            charged.note_checkpoint(known);
        }
        if purchase.charging.as_deref() != Some(&charged)
            && let Some(purchase) = book.purchase_mut(run)
        {
            purchase.charging = Some(Box::new(charged));
        }
        Ok(())
    }

    /// Records a run that a custodian both awarded and replaced while this node was away.
    fn recall(&self, book: &mut Book<impl Store>, run: RunId) -> Result<(), ReadError> {
        if book.purchase(run).is_none_or(|purchase| purchase.award.is_none())
            && let Some(charged) = book.store.charged_run(run)?
            && let Some((at, end)) = charged.end
        {
            self.award(book, run, &Award::from(&charged.binding))?;
            Self::replaced(
                book,
                run,
                Ending { at, wall_ms: None, is_lost: !matches!(end, RunEnding::Collected { .. }) },
            )?;
        }
        Ok(())
    }

    pub fn ensure(&self, book: &mut Book<impl Store>, run: RunId, provider: MemberId, facts: Option<&TaskFacts>) {
        if book.purchase(run).is_none() {
            let project = facts.map_or(&self.config.default_project, |facts| &facts.project).clone();
            book.insert((run, Side::Buyer), Run::Purchase(Box::new(Purchase::new(provider, project))));
        }
    }

    pub fn replaced(book: &mut Book<impl Store>, run: RunId, ending: Ending) -> Result<(), ReadError> {
        book.load((run, Side::Buyer))?;
        if book.purchase(run).is_some_and(|purchase| purchase.ending != Some(ending))
            && let Some(purchase) = book.purchase_mut(run)
        {
            purchase.ending = Some(ending);
        }
        Self::follow_charging(book, run)
    }

    /// Catches up with what placement has stored about a run's task, in case observations were lost in a crash.
    pub fn refresh(
        &self,
        book: &mut Book<impl Store>,
        now: Timestamp,
        run: RunId,
    ) -> Result<Option<TaskFacts>, ReadError> {
        let facts = book.store.task(run.task)?;
        match &facts {
            Some(facts) if facts.origin == self.me => {
                let bound = facts.progress.bound.as_ref().map(|(fence, _)| *fence);
                for (fence, ending) in facts.replaced.iter().filter(|(fence, _)| Some(*fence) != bound) {
                    Self::replaced(book, RunId { task: run.task, fence: *fence }, *ending)?;
                }
                self.progress(book, now, &facts.progress)?;
                book.load((run, Side::Buyer))?;
                self.recall(book, run)?;
            }
            Some(_) => {}
            // The task ended and was removed while billing was turned off.
            None => {
                if book.purchase(run).is_some_and(|purchase| purchase.award.is_some() && purchase.ending.is_none()) {
                    Self::replaced(book, run, Ending { at: now, wall_ms: None, is_lost: false })?;
                }
            }
        }
        Ok(facts)
    }

    /// Decides on a verified receipt. [`Self::record`] applies the decision once it is signed.
    pub fn judge(&self, book: &mut Book<impl Store>, now: Timestamp, receipt: &Receipt) -> Result<Verdict, ReadError> {
        let run = receipt.run;
        let unknown = || Verdict::Object(Box::new(Objection { ground: Ground::UnknownRun, award: None, ending: None }));
        let is_rental = crate::rental::is_rental(run);
        let is_booking = !is_rental && crate::booking::is_bought(run, self.me);
        if Subject::of(run) != Subject::Task && !is_rental && !is_booking && receipt.provider != self.me {
            return Ok(unknown());
        }
        book.load((run, Side::Buyer))?;
        if is_rental && book.purchase(run).is_none_or(|purchase| purchase.provider != receipt.provider) {
            // The provider's response, which begins the period here, may have been lost.
            return Ok(Verdict::Later);
        }
        let is_beyond_limit = |purchase: &Purchase| purchase.limit.is_some_and(|limit| receipt.until > limit);
        if (is_booking || is_rental)
            && receipt.provider != self.me
            && !receipt.is_closing()
            && book.purchase(run).is_some_and(is_beyond_limit)
        {
            // The provider has yet to learn of a cancellation or a deletion.
            return Ok(Verdict::Later);
        }

        let is_complete =
            |purchase: &Purchase| purchase.award.is_some() && (purchase.ending.is_some() || !receipt.is_closing());
        if !book.purchase(run).is_some_and(is_complete) {
            // A period that began after a cancellation, but before the provider learned of it.
            let is_empty = receipt.is_closing() && receipt.usage.total_ms() == 0 && book.purchase(run).is_none();
            if is_booking && !is_empty {
                // The provider's record of a booking may be ahead of this node's.
                return Ok(Verdict::Later);
            }
            match self.refresh(book, now, run)? {
                Some(facts) if facts.origin != self.me => return Ok(Verdict::Redirect(facts.origin)),
                // A custodian may have made an award that has not been replicated to this node yet.
                Some(facts) if !facts.progress.is_ended && book.purchase(run).is_none() => return Ok(Verdict::Later),
                facts => self.ensure(book, run, receipt.provider, facts.as_ref()),
            }
        }
        Self::follow_charging(book, run)?;
        let Some(purchase) = book.purchase(run).filter(|purchase| purchase.provider == receipt.provider) else {
            return Ok(unknown());
        };
        let Receipts { agreed, open, .. } = &purchase.receipts;
        if let Some(agreed) = agreed.as_ref().filter(|_| !purchase.receipts.may_advance_to(receipt)) {
            return Ok(if agreed.receipt == *receipt {
                Verdict::Accept
            } else {
                Verdict::Outdated(Box::new(agreed.clone()))
            });
        }
        let closed = book.closed(Side::Buyer, receipt.provider);
        if !receipt.preserves(closed, purchase.receipts.agreed()) {
            return Ok(agreed.clone().map_or(Verdict::Later, |agreed| Verdict::Outdated(Box::new(agreed))));
        }
        let approved = open.as_ref().filter(|_| purchase.is_approved).map(|open| &open.receipt);
        if approved == Some(receipt) {
            return Ok(Verdict::Accept);
        }
        let tolerance_ms = self.config.tolerance_ms;
        let span_ms = span_ms(purchase, now, tolerance_ms);
        let metered = purchase.without_invoiced(receipt, closed, span_ms);
        let finding = match has_plausible_months(purchase, receipt, closed, &self.config.settlement.calendar, now) {
            true => check(purchase, metered.as_ref().unwrap_or(receipt), now, tolerance_ms),
            false => Finding::Wrong(Ground::Period),
        };
        Ok(match finding {
            Finding::Correct => Verdict::Accept,
            Finding::TooEarly => Verdict::Later,
            // The provider issues an open claim again when it closes the claim's month.
            Finding::Wrong(ground)
                if ground != Ground::Period
                    && approved.is_some_and(|it| it.kind == receipt.kind && it.amount == receipt.amount) =>
            {
                Verdict::Accept
            }
            Finding::Wrong(Ground::RunLost) if Self::may_return(book, run)? => Verdict::Later,
            Finding::Wrong(ground) => {
                let kept = purchase.chargeable(span_ms, tolerance_ms);
                let ending = kept.filter(|_| ground == Ground::RunLost).or(purchase.ending);
                Verdict::Object(Box::new(Objection { ground, award: purchase.award.clone(), ending }))
            }
        })
    }

    /// Whether a run that this node gave up may still count. An origin that is cut off binds a replacement which never
    /// starts, while another custodian keeps the run. A replacement starts only once a quorum has stored it.
    fn may_return(book: &Book<impl Store>, run: RunId) -> Result<bool, ReadError> {
        Ok(book.store.task(run.task)?.is_some_and(|TaskFacts { progress, .. }| {
            let is_replacing = progress.bound.is_some_and(|(fence, _)| fence != run.fence);
            is_replacing && !progress.is_running && !progress.is_ended
        }))
    }

    /// Stores a receipt that this node has countersigned or objected to, unless it already has.
    pub fn record(book: &mut Book<impl Store>, signed: SignedReceipt) {
        let receipt = &signed.receipt;
        let is_news = |open: &SignedReceipt| {
            receipt.sequence >= open.receipt.sequence && (receipt != &open.receipt || signed.ground() != open.ground())
        };
        let applies = book.purchase(receipt.run).is_some_and(|purchase| {
            purchase.provider == receipt.provider
                && purchase.receipts.may_advance_to(receipt)
                && (signed.is_agreed() || purchase.receipts.open.as_ref().is_none_or(is_news))
        });
        if applies && let Some(purchase) = book.purchase_mut(receipt.run) {
            if signed.is_agreed() {
                purchase.receipts.agree(signed);
                purchase.is_approved &= purchase.receipts.open.is_some();
            } else {
                (purchase.receipts.open, purchase.is_approved) = (Some(signed), false);
            }
        }
    }

    pub fn approve(book: &mut Book<impl Store>, run: RunId, amount: &Money) -> Result<(), SettleError> {
        book.load((run, Side::Buyer))?;
        let receipts = &book.purchase(run).ok_or(SettleError::NoDispute)?.receipts;
        let claim = receipts.latest().map(|latest| &latest.receipt).filter(|receipt| receipt.is_closing());
        let claim = claim.ok_or(SettleError::NoDispute)?;
        if claim.amount != *amount {
            return Err(SettleError::OtherAmount(claim.amount.clone()));
        }
        if receipts.open.is_some()
            && let Some(purchase) = book.purchase_mut(run)
        {
            purchase.is_approved = true;
        }
        Ok(())
    }
}
