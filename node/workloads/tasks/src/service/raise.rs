//! Shows and raises the quote of a task, or of each element of an array.

use super::deferred::driver::stored_document;
use super::{TaskError, TaskService};
use crate::negotiation::TaskEntry;
use consensus_core::admission::Quote;
use consensus_core::negotiation::ceiling::{Ceiling, CeilingChange};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::spending::{SpendKind, amount_in_words};
use node_api::tasks::ReasonView;
use node_api::tasks::quote::{QuoteTotal, RaiseQuote, TaskQuoteView};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a raise may take to reach the task's holder, and this node's disk.
const RAISE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The largest amount that billing can hold, in millionths.
const TOTAL_MICRO_MAX: u64 = i64::MAX.unsigned_abs();

/// The quotes that one id stands for.
struct Quotes {
    /// That of the elements, or of the waiting task, that are yet to be released.
    unreleased: Option<Quote>,
    /// The ordinary task, or the array's open elements.
    released: Vec<(TaskEntry, Ceiling)>,
}

impl Quotes {
    fn all(&self) -> impl Iterator<Item = &Quote> {
        self.unreleased.iter().chain(self.released.iter().map(|(_, ceiling)| &ceiling.quote))
    }

    /// The highest total that an open task needs.
    fn needed(&self) -> Option<QuoteTotal> {
        let open = self.released.iter().filter(|(task, _)| task.custody.end.is_none());
        let needed = open.filter_map(|(_, ceiling)| {
            let shortfall = ceiling.shortfall.as_ref()?;
            Some(QuoteTotal { currency: shortfall.currency.clone(), total_micro: shortfall.needed_micro? })
        });
        needed.max_by_key(|total| total.total_micro)
    }

    fn view(&self) -> TaskQuoteView {
        let mut highest = BTreeMap::<&String, u64>::new();
        for (currency, micro) in self.all().flat_map(|quote| &quote.totals) {
            let known = highest.entry(currency).or_default();
            *known = (*known).max(*micro);
        }

        let totals = highest.into_iter().filter(|(_, micro)| *micro > 0);
        TaskQuoteView {
            enforced: self.all().next().is_some(),
            priced: self.all().any(|quote| quote.is_priced),
            totals: totals.map(|(code, total_micro)| QuoteTotal { currency: code.clone(), total_micro }).collect(),
            needed: self.needed(),
        }
    }
}

fn is_below(quote: &Quote, total: &QuoteTotal) -> bool {
    quote.total_micro(&total.currency) < Some(total.total_micro)
}

fn check_total(total: &QuoteTotal, quotes: &Quotes) -> Result<(), ApiError> {
    let invalid = |field: &str, why: String| Err(ApiError::field(FieldError::new(field, why)));
    let currency = &total.currency;
    if currency.len() != 3 || !currency.bytes().all(|letter| letter.is_ascii_uppercase()) {
        return invalid("to.currency", "expected an ISO 4217 code, as in CNY".to_owned());
    }
    if total.total_micro > TOTAL_MICRO_MAX {
        return invalid("to.total_micro", format!("may be at most {TOTAL_MICRO_MAX}"));
    }

    let lowest = quotes.all().map(|quote| quote.total_micro(currency)).min().flatten();
    match lowest.filter(|lowest| *lowest > total.total_micro) {
        Some(lowest) => {
            let quote = amount_in_words(lowest, currency);
            invalid("to.total_micro", format!("the quote is already {quote}, and it cannot be lowered"))
        }
        None => Ok(()),
    }
}

impl TaskService {
    fn ceiling_of(&self, id: TaskId) -> Result<Option<(TaskEntry, Ceiling)>, TaskError> {
        let Some(task) = self.read_model().task(id)? else { return Ok(None) };
        let facts = self.read_model().records().task_facts(id)?;
        Ok(Ceiling::of(id, &task.record.admission, &facts).map(|ceiling| (task, ceiling)))
    }

    /// Names the raise as the next step of a task that waits for a higher quote, or will be stopped by its quote.
    pub(super) fn with_quote_advice(&self, id: TaskId, mut reason: ReasonView) -> ReasonView {
        if reason.code != ReasonCode::BudgetExceeded.code() {
            return reason;
        }
        let Ok(Some((task, ceiling))) = self.ceiling_of(id) else { return reason };

        let is_too_low = ceiling.shortfall.as_ref().is_some_and(|shortfall| shortfall.needed_micro.is_some());
        if is_too_low && task.custody.end.is_none() {
            reason.sentence = "The task's quote does not cover the cost.".to_owned();
            reason.next_step =
                format!("Raise the quote with `causeway task raise {}`, or cancel the task.", ceiling.named);
        }
        reason
    }

    fn quotes_of(&self, id: TaskId) -> Result<Quotes, TaskError> {
        let elements = self.deferred().read(id, |task| {
            let open: Vec<TaskId> = task.schedule.live().map(|position| task.element_id(position)).collect();
            (!task.is_released()).then_some(open)
        });
        let Some(elements) = elements.flatten() else {
            self.find(id)?;
            return Ok(Quotes { unreleased: None, released: self.ceiling_of(id)?.into_iter().collect() });
        };

        let released = elements.into_iter().filter_map(|element| self.ceiling_of(element).transpose());
        Ok(Quotes {
            unreleased: self.deferred_admission(id)?.and_then(|admission| admission.quote),
            released: released.collect::<Result<_, _>>()?,
        })
    }

    /// The most that a task, or each element of an array, is charged.
    pub fn quote_view(&self, id: TaskId) -> Result<TaskQuoteView, TaskError> {
        Ok(self.quotes_of(id)?.view())
    }

    /// Raises the quote of a task for `user`. It is on disk when this returns, and repeating it changes nothing.
    pub(crate) async fn raise(&self, user: &str, id: TaskId, request: RaiseQuote) -> Result<TaskQuoteView, ApiError> {
        let task = self.get(id)?;
        let quotes = self.quotes_of(id)?;

        let conflict = |why: String| ApiError::new(Code::Conflict, why);
        if self.read_model().is_kept(id) {
            return Err(conflict(format!("task {id} was submitted to {}: raise its quote there", task.origin)));
        }
        if task.ended_at.is_some() {
            let hint = format!("`causeway task retry {}` continues a stopped task, with a new quote.", task.short_id);
            return Err(conflict(format!("task {id} has ended")).hint(hint));
        }
        if quotes.all().next().is_none() {
            return Err(conflict(format!("task {id} has no quote, so only budgets limit what it costs")));
        }

        let Some(total) = request.to.or_else(|| quotes.needed()) else { return Ok(quotes.view()) };
        check_total(&total, &quotes)?;
        if !quotes.all().any(|quote| is_below(quote, &total)) {
            return Ok(quotes.view());
        }

        // An approval is for the whole new total, or small raises would add up to any sum.
        let (kind, count) = match &task.array {
            Some(array) => (SpendKind::Array, u64::from(array.total)),
            None => (SpendKind::Task, 1),
        };
        let approved = Quote { totals: [(total.currency.clone(), total.total_micro)].into(), is_priced: true };
        let mut spec = stored_document(&self.document(id)?)?;

        // The approval of a booking does not cover more egress.
        spec.job.booking = None;
        let owner = Owner { user, project: &task.project };
        let mut approval = self.approve(&owner, kind, &spec, &approved, count).await?;

        if let Some(mut quote) = quotes.unreleased.filter(|quote| is_below(quote, &total)) {
            quote.totals.extend(approved.totals);
            quote.is_priced = true;
            self.requote_deferred(id, quote).await?;
        }
        let raised = self.raise_released(user, id, &total).await?;

        approval.confirm();
        Ok(raised.view())
    }

    /// Raises the ordinary tasks that `id` stands for, also those that are released meanwhile with the old quote.
    async fn raise_released(&self, user: &str, id: TaskId, total: &QuoteTotal) -> Result<Quotes, ApiError> {
        let deadline = Instant::now() + RAISE_TIMEOUT;
        loop {
            let quotes = self.quotes_of(id)?;
            let open = quotes.released.iter().filter(|(task, _)| task.custody.end.is_none());
            let lower = open.filter(|(_, ceiling)| is_below(&ceiling.quote, total));
            let lower: Vec<_> = lower.map(|(task, _)| (task.record.task, task.custody.holder())).collect();

            let Some(&(_, holder)) = lower.first() else { return Ok(quotes) };
            if Instant::now() >= deadline {
                let holder = self.parts.members.region(holder);
                let why = format!("{holder} manages the task, and has not confirmed the raise");
                return Err(ApiError::new(Code::Unavailable, why).hint("Try again."));
            }

            let QuoteTotal { currency, total_micro } = total.clone();
            let change = CeilingChange::Raise { currency, total_micro, user: user.to_owned() };
            let sent = self.parts.negotiation.update(move |machine, now| {
                for (task, holder) in lower {
                    machine.change_ceiling(now, task, holder, change.clone());
                }
            });
            sent.await.map_err(TaskError::from)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
