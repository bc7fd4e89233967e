//! Closes months: the provider proposes a statement and repeats it until the buyer has countersigned.
//!
//! The buyer's signature is the commit point. It signs only totals that equal its own, and from then on accepts no
//! receipt that changes the month. The provider moves what was still open to a later month.

use crate::book::Book;
use crate::machine::{Identity, ReceiveError, SettleError};
use crate::month::{Month, MonthKey};
use crate::period::{Calendar, Period};
use crate::proof::Role;
use crate::receipt::Message;
use crate::run::Side;
use crate::statement::{Party, Refusal, Response, SignedStatement, Statement};
use crate::store::Store;
use crate::tariff::Tariffs;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;

/// One day in milliseconds.
pub const DAY_MS: u64 = 86_400_000;
/// How far a partner's calendar may differ from this node's, through its time zone and its clock.
pub(crate) const CALENDAR_SKEW_MS: u64 = 2 * DAY_MS;
/// How much earlier than at its buyer a month may end at its provider, and still be closed at once.
const CLOCK_SKEW_MS: u64 = 3_600_000;
/// Initial and maximum interval between repeats of unanswered statements and payments.
const RETRY_MS: (u64, u64) = (2_000, 30_000);

/// Settings of settlement.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SettlementConfig {
    /// The months of this region's sales.
    pub calendar: Calendar,
    /// How long after its end a month stays open for late receipts.
    pub grace_ms: u64,
    /// Time from a statement to its due date.
    pub payment_ms: u64,
    /// The tax on sales to other regions, in parts per million.
    pub tax_ppm: u32,
    /// The highest rate that this region accepts as a buyer without an operator's approval.
    pub tax_ppm_max: u32,
    /// This region's details.
    pub party: Party,
}

pub(crate) struct Settlement {
    config: SettlementConfig,
    pub tariffs: Tariffs,
    /// Whether months must stay open for now.
    pub is_paused: bool,
    /// Verified proposals. They are answered at the commit, when the totals include all earlier inputs.
    proposals: Vec<SignedStatement>,
    retry_at: Timestamp,
    pause_ms: u64,
}

impl Settlement {
    pub fn new(config: SettlementConfig) -> Self {
        Self {
            config,
            tariffs: Tariffs::default(),
            is_paused: false,
            proposals: Vec::new(),
            retry_at: Timestamp(0),
            pause_ms: RETRY_MS.0,
        }
    }

    /// Sends what is outstanding at `at`, and restarts the backoff.
    pub fn send_at(&mut self, at: Timestamp) {
        (self.retry_at, self.pause_ms) = (at, RETRY_MS.0);
    }

    /// Ends the grace period of all months up to `period`. If that is the current month, later usage counts in the next.
    pub fn close(&mut self, book: &mut Book<impl Store>, now: Timestamp, period: Period) -> Result<(), SettleError> {
        let current = self.config.calendar.period_of(now);
        if period > current {
            return Err(SettleError::FuturePeriod(current));
        }
        book.state.ended = book.state.ended.max(Some(period));
        // Leave time for the receipts that are in flight.
        self.send_at(Timestamp(now.0 + RETRY_MS.0));
        Ok(())
    }

    /// The next month to close with each buyer, and when its grace period ends.
    fn next_months(&self, book: &Book<impl Store>) -> Vec<(MonthKey, Timestamp)> {
        let mut next: Vec<(MonthKey, Timestamp)> = Vec::new();
        for key in &book.open_sales {
            let is_first = next.last().is_none_or(|(last, _)| last.partner != key.partner);
            if is_first && book.closed(Side::Provider, key.partner) < Some(key.period) {
                let is_ended = Some(key.period) <= book.state.ended;
                let at = if is_ended { 0 } else { self.config.calendar.end(key.period).0 + self.config.grace_ms };
                next.push((*key, Timestamp(at)));
            }
        }
        next
    }

    pub fn poll_timeout(&self, book: &Book<impl Store>) -> Option<Timestamp> {
        let payments = book.open_payments.first().map(|_| Timestamp(0));
        let due = self.next_months(book).into_iter().map(|(_, at)| at).chain(payments).min();
        due.map(|at| at.max(self.retry_at))
    }

    /// Answers the queued proposals, and sends this region's own if they are due. The book must be staged.
    pub fn step(
        &mut self,
        book: &mut Book<impl Store>,
        me: &Identity,
        now: Timestamp,
        out: &mut Vec<(MemberId, Message)>,
    ) {
        // Their providers repeat them.
        if self.is_paused {
            self.proposals.clear();
        }
        for proposal in std::mem::take(&mut self.proposals) {
            out.extend(self.answer(book, me, now, proposal));
        }
        // A timer that is further away than its longest interval means that the clock was set back.
        if now < self.retry_at && self.retry_at.0 <= now.0 + RETRY_MS.1 {
            return;
        }
        for (key, _) in self.next_months(book).into_iter().filter(|(_, at)| *at <= now && !self.is_paused) {
            // The buyer may already have countersigned more than these totals include.
            match book.awaits_receipts(key) {
                Ok(true) => {}
                Ok(false) => out.extend(self.propose(book, me, now, key)),
                Err(error) => tracing::error!(%error, "failed to draft a statement; will retry"),
            }
        }
        let payments = book.open_payments.iter().filter_map(|key| book.payments.get(key));
        out.extend(payments.map(|payment| payment.clone().sign(me)));
        self.retry_at = now;
        if self.poll_timeout(book).is_some_and(|at| at <= now) {
            self.retry_at = Timestamp(now.0 + self.pause_ms);
            self.pause_ms = (self.pause_ms * 2).min(RETRY_MS.1);
        }
    }

    fn draft(&self, me: MemberId, key: MonthKey, month: &Month, issued_at: Timestamp) -> Statement {
        let config = &self.config;
        let (span, mut summary) = (config.calendar.start(key.period)..config.calendar.end(key.period), month.summary());
        if key.partner != me {
            self.tariffs.grant_rebates(&mut summary.lines, &span);
        }
        Statement {
            provider: me,
            buyer: key.partner,
            period: key.period,
            time_zone: config.calendar.0.iana_name().unwrap_or("UTC").into(),
            from: span.start,
            until: span.end,
            summary,
            tax_ppm: if key.partner == me { 0 } else { config.tax_ppm },
            issuer: config.party.clone(),
            issued_at,
            due_at: Timestamp(issued_at.0 + config.payment_ms),
        }
    }

    /// Repeats the month's statement, or replaces it if the totals or the settings have changed.
    fn propose(
        &self,
        book: &mut Book<impl Store>,
        me: &Identity,
        now: Timestamp,
        key: MonthKey,
    ) -> Option<(MemberId, Message)> {
        let month = book.months.get(&key)?;
        let last = month.statement.as_ref().map(|signed| &signed.statement);
        let same = last.filter(|last| self.draft(me.me, key, month, last.issued_at) == **last).cloned();
        let is_new = same.is_none();
        let issued_at = last.map_or(now, |last| now.max(Timestamp(last.issued_at.0 + 1)));
        let statement = same.unwrap_or_else(|| self.draft(me.me, key, month, issued_at));
        if !statement.is_bounded() {
            tracing::error!(buyer = %key.partner, period = %key.period, "a statement exceeds the largest amount");
            return None;
        }
        let provider = me.sign_hash(Role::StatementProvider, &statement.hash());
        let signed = SignedStatement { statement, provider, response: None };
        if is_new {
            book.month_mut(key).statement = Some(signed.clone());
        }
        Some((key.partner, Message::Statement(Box::new(signed))))
    }

    /// Handles a proposal from its provider, or a response from its buyer.
    pub fn receive(
        &mut self,
        book: &mut Book<impl Store>,
        me: &Identity,
        now: Timestamp,
        (from, signed): (MemberId, SignedStatement),
        owns: impl Fn(MemberId, &[u8; 32]) -> bool,
    ) -> Result<(), ReceiveError> {
        let statement = &signed.statement;
        let (parties, sender_key) = match &signed.response {
            None => ((from, me.me), &signed.provider.key),
            Some((_, signature)) => ((me.me, from), &signature.key),
        };
        if (statement.provider, statement.buyer) != parties {
            return Err(ReceiveError::Parties);
        }
        if !owns(from, sender_key) || !signed.verify(&me.federation) {
            return Err(ReceiveError::Signature(from));
        }
        if signed.response.is_none() {
            self.proposals.push(signed);
            return Ok(());
        }
        let key = MonthKey { side: Side::Provider, partner: from, period: statement.period };
        let stored = book.months.get(&key).and_then(|month| month.statement.as_ref());
        let current = stored.filter(|stored| stored.statement == *statement);
        if current.is_none_or(|own| own.provider != signed.provider) && !owns(me.me, &signed.provider.key) {
            return Err(ReceiveError::Signature(me.me));
        }
        // An accepted statement is binding even if this node has since drafted another, or was restored from a backup.
        let is_news = signed.is_agreed() || current.is_some_and(|own| own.response != signed.response);
        if is_news && !stored.is_some_and(SignedStatement::is_agreed) {
            if signed.is_agreed() {
                self.send_at(now);
            }
            book.month_mut(key).statement = Some(signed);
        }
        Ok(())
    }

    fn answer(
        &self,
        book: &mut Book<impl Store>,
        me: &Identity,
        now: Timestamp,
        proposal: SignedStatement,
    ) -> Option<(MemberId, Message)> {
        let statement = &proposal.statement;
        let key = MonthKey { side: Side::Buyer, partner: statement.provider, period: statement.period };
        let month = book.months.get(&key);
        let stored = month.and_then(|month| month.statement.clone());
        if let Some(stored) = stored.as_ref().filter(|stored| stored.is_agreed()) {
            return countersign_again(me, if stored.statement == *statement { &proposal } else { stored }, stored);
        }
        // The provider was restored from a backup, and must first learn which months are closed.
        if book.closed(Side::Buyer, key.partner) >= Some(key.period) {
            return last_agreed(book, me, key.partner);
        }
        if stored.as_ref().is_some_and(|stored| stored.statement.issued_at > statement.issued_at) {
            return None;
        }
        let own = month.map(Month::summary).unwrap_or_default();
        let earlier = book.months.range(*MonthKey::all(Side::Buyer, key.partner).start()..key);
        let skips = earlier
            .map(|(_, month)| month)
            .rfind(|month| !month.is_empty())
            .is_some_and(|month| month.agreed().is_none());
        let has_begun = key.period <= self.config.calendar.period_of(Timestamp(now.0 + CALENDAR_SKEW_MS));
        // A month that an operator closes early has a statement from before its end. This one has ended only at the provider.
        let is_provider_ahead = now.0 + CLOCK_SKEW_MS < statement.until.0 && statement.until <= statement.issued_at;
        let response = if skips || !has_begun || is_provider_ahead {
            Response::Refuse(Refusal::Period, own)
        } else if !own.matches(&statement.summary) {
            Response::Refuse(Refusal::Totals, own)
        } else if statement.tax_ppm > self.config.tax_ppm_max {
            Response::Refuse(Refusal::Tax, own)
        } else {
            Response::Accept(self.config.party.clone())
        };
        let signed = respond(me, &proposal, response);
        if stored.as_ref() != Some(&signed) {
            book.month_mut(key).statement = Some(signed.clone());
        }
        Some((key.partner, Message::Statement(Box::new(signed))))
    }

    /// As the buyer, countersigns the disputed statement that was issued at `issued_at`.
    pub fn approve(
        &self,
        book: &mut Book<impl Store>,
        me: &Identity,
        key: MonthKey,
        issued_at: Timestamp,
    ) -> Result<Option<(MemberId, Message)>, SettleError> {
        let stored =
            book.months.get(&key).and_then(|month| month.statement.as_ref()).ok_or(SettleError::NoStatement)?;
        if stored.statement.issued_at != issued_at {
            return Err(SettleError::OtherStatement);
        }
        if stored.is_agreed() {
            return Ok(None);
        }
        let signed = respond(me, stored, Response::Accept(self.config.party.clone()));
        book.month_mut(key).statement = Some(signed.clone());
        Ok(Some((key.partner, Message::Statement(Box::new(signed)))))
    }
}

fn respond(me: &Identity, proposal: &SignedStatement, response: Response) -> SignedStatement {
    let signature = me.sign_hash(Role::StatementBuyer, &response.hash(&proposal.statement));
    SignedStatement { response: Some((response, signature)), ..proposal.clone() }
}

/// Repeats the response of `stored` to `proposal`, under the current key.
fn countersign_again(
    me: &Identity,
    proposal: &SignedStatement,
    stored: &SignedStatement,
) -> Option<(MemberId, Message)> {
    let (response, _) = stored.response.clone()?;
    Some((stored.statement.provider, Message::Statement(Box::new(respond(me, proposal, response)))))
}

/// The last statement that this region countersigned for `provider`, as a message to it.
pub(crate) fn last_agreed(book: &Book<impl Store>, me: &Identity, provider: MemberId) -> Option<(MemberId, Message)> {
    let key = MonthKey { side: Side::Buyer, partner: provider, period: book.closed(Side::Buyer, provider)? };
    let stored = book.months.get(&key)?.statement.as_ref()?;
    countersign_again(me, stored, stored)
}
