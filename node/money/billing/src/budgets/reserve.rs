//! Answers the call through which features spend. It admits a commitment only if every hard limit of its payer covers it,
//! beside all that is spent, committed, claimed by open runs, granted to tasks that are out of reach, or held for other
//! requests.

use super::prepaid::Key;
use super::snapshot::Snapshot;
use super::{Budgets, StoredBudgets};
use crate::inbox::now;
use crate::service::internal;
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_billing::allocation;
use consensus_billing::budget::Budget;
use consensus_billing::commitment::{Commitment, total};
use consensus_billing::money::Currency;
use consensus_billing::prepaid::Holder;
use consensus_billing::run::Side;
use consensus_billing::spending::Spending;
use consensus_billing::store;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use node_api::problem::ApiError;
use node_api::spending::{EstimateView, SpendKind, amount_in_words};
use node_tasks::spending::{Payer, Reservation, Spend, SpendingGate};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The commitments of a request that is not on disk yet. They keep others from being admitted, but stop no run, because
/// for a moment they count twice.
pub(super) struct Hold {
    holder: Holder,
    commitments: Vec<Commitment>,
    reservation: Weak<()>,
}

impl Hold {
    pub fn is_alive(&self) -> bool {
        self.reservation.strong_count() > 0
    }
}

fn holder_of(spend: &Spend) -> Holder {
    match &spend.payer {
        Payer::Project(project) => Holder::Project(project.clone()),
        Payer::Partner(member) => Holder::Region(*member),
    }
}

fn unchecked(error: ApiError) -> Reason {
    Reason::new(ReasonCode::Busy, format!("the hard limits cannot be checked: {}", error.detail))
}

/// Why a hard budget does not cover `more`, in any month in which that is charged.
fn budget_refusal(budget: &Budget, claimed: &Spending, more: &[Commitment], snapshot: &Snapshot) -> Option<String> {
    let mut needed = BTreeMap::<_, u64>::new();
    for (month, micro) in more.iter().flat_map(|commitment| commitment.by_month(&snapshot.committed.calendar)) {
        let sum = needed.entry(budget.is_monthly.then_some(month)).or_default();
        *sum = sum.saturating_add(micro);
    }

    let currency = budget.limit.currency();
    needed.into_iter().find_map(|(month, micro)| {
        let left = budget.limit.micro().saturating_sub(claimed.of(&budget.project, currency, month));
        let span = month.map_or_else(|| "in total".to_owned(), |month| format!("for {month}"));
        let amounts = [left, micro].map(|micro| amount_in_words(micro, currency.as_str()));

        (left < micro).then(|| {
            let [left, needed] = amounts;
            format!("the budget of project {} leaves {left} {span}, and this needs {needed}", budget.project)
        })
    })
}

impl StoredBudgets {
    /// The held commitments of one holder in one currency.
    pub(super) fn held(&self, (holder, currency): &Key) -> Vec<Commitment> {
        let own = self.holds.iter().filter(|hold| hold.holder == *holder).flat_map(|hold| &hold.commitments);
        own.filter(|commitment| commitment.currency == *currency).cloned().collect()
    }

    /// The figure of `snapshot`, with the projects' holds.
    pub(super) fn with_holds(&self, snapshot: &Snapshot) -> Spending {
        let mut figure = snapshot.committed.figure.clone();
        for hold in &self.holds {
            let Holder::Project(project) = &hold.holder else { continue };
            hold.commitments.iter().for_each(|it| figure.add(project, it, &snapshot.committed.calendar));
        }
        figure
    }

    /// Like [`Self::with_holds`], with what open runs claim: all that new work cannot use.
    pub(super) fn claimed(&self, snapshot: &Snapshot) -> Spending {
        let mut figure = self.with_holds(snapshot);
        for (run, task) in self.runs(snapshot) {
            figure.commit(&run.project, &run.currency, task.claim_micro(run, snapshot.at));
        }
        figure
    }

    fn budgets_of<'a>(&'a self, holder: &'a Holder) -> impl Iterator<Item = &'a Budget> {
        self.budgets.values().filter(move |budget| matches!(holder, Holder::Project(name) if *name == budget.project))
    }

    fn is_limited(&self, holder: &Holder) -> bool {
        self.budgets_of(holder).any(|budget| budget.is_hard) || self.prepaid.limited().any(|key| key.0 == *holder)
    }

    /// What the open runs of an account's holder claim.
    fn claims(&self, key: &Key, snapshot: &Snapshot) -> u64 {
        let Holder::Project(project) = &key.0 else { return self.prepaid.guest_claims(key, snapshot) };
        let own = self.runs(snapshot).filter(|(run, _)| run.project == *project && run.currency == key.1);
        own.map(|(run, task)| task.claim_micro(run, snapshot.at)).fold(0, u64::saturating_add)
    }

    /// Why the hard limits of a holder do not cover `more`, which is in the currency of `key`.
    fn refusal(&self, key: &Key, more: &[Commitment], snapshot: &Snapshot) -> Option<String> {
        let (holder, currency) = key;
        let budgets: Vec<&Budget> = self.budgets_of(holder).filter(|it| it.limit.currency() == currency).collect();
        let has_balance = self.prepaid.limited().any(|limited| limited == key);

        if let (Holder::Project(project), true, false) = (holder, budgets.is_empty(), has_balance) {
            let currency = currency.as_str().escape_debug();
            return Some(format!("project {project} has a hard limit, and no budget in {currency}, which this costs"));
        }

        let mut claimed = self.claimed(snapshot);
        let mut claims_micro = self.claims(key, snapshot);
        if let Holder::Project(project) = holder
            && let Some(fixed_micro) = snapshot.fixed_grants.get(&(project.clone(), currency.to_string()))
        {
            claimed.commit(project, currency, *fixed_micro);
            claims_micro = claims_micro.saturating_add(*fixed_micro);
        }

        let mut hard = budgets.into_iter().filter(|budget| budget.is_hard);
        hard.find_map(|budget| budget_refusal(budget, &claimed, more, snapshot)).or_else(|| {
            let existing = [snapshot.committed.of(key), &self.held(key)].concat();
            let missing = self.prepaid.shortfall(key, (&existing, claims_micro), more, snapshot.at);
            let [missing_words, needed] = [missing, total(more)].map(|micro| amount_in_words(micro, currency.as_str()));

            (missing > 0).then(|| {
                format!(
                    "the prepaid balance and credit limit lack {missing_words} of the {needed} that this needs; vouchers \
                    count only until they expire (see `causeway balance list`)"
                )
            })
        })
    }

    /// The commitments of `spend` as they are charged, if the limits cover them.
    fn admit(&self, spend: &Spend, snapshot: &Snapshot) -> Result<Vec<Commitment>, Reason> {
        let holder = holder_of(spend);
        let mut by_currency = BTreeMap::<Currency, Vec<Commitment>>::new();
        for commitment in &spend.commitments {
            let charged = snapshot.committed.as_charged(&holder, commitment.clone());
            by_currency.entry(charged.currency.clone()).or_default().push(charged);
        }

        for (currency, more) in &by_currency {
            if let Some(why) = self.refusal(&(holder.clone(), currency.clone()), more, snapshot) {
                return Err(Reason::new(ReasonCode::BudgetExceeded, why));
            }
        }
        Ok(by_currency.into_values().flatten().collect())
    }
}

impl Budgets {
    /// A used-up budget excludes every pool that charges, so a run has no price. Approvals would refuse it for that,
    /// without naming the budget.
    async fn check_unpriced(&self, spend: &Spend) -> Result<(), Reason> {
        let Payer::Project(project) = &spend.payer else { return Ok(()) };
        if spend.is_priced || spend.user.is_none() || !self.approvals.has_threshold(project) {
            return Ok(());
        }

        // At a price of 0, only a project that has no money left in any currency is refused.
        let project = project.to_string();
        let refusal = self.negotiation.inspect(move |machine| machine.budget_refusal(&project, "", 0)).await;
        refusal.ok().flatten().map_or(Ok(()), Err)
    }

    /// Checks the payer's hard limits. With `keeps`, holds the commitments for as long as the result lives.
    async fn hold(&self, spend: &Spend, keeps: bool) -> Result<Option<Arc<()>>, Reason> {
        // A run is checked again as it starts, but nothing checks a copy once its provider has named a price.
        let lacks_price = !spend.is_priced && spend.kind == SpendKind::Dataset && spend.user.is_some();
        if spend.commitments.is_empty() && !lacks_price {
            self.check_unpriced(spend).await?;
            return Ok(None);
        }

        let holder = holder_of(spend);
        let mut stored = self.stored.lock().await;
        if !stored.is_limited(&holder) {
            return Ok(None);
        }
        if lacks_price {
            let detail = "the project has a hard limit, and a region that charges for this names no price now";
            return Err(Reason::new(ReasonCode::PeerUnreachable, detail));
        }

        let mut snapshot = self.next_snapshot(&mut stored).await.map_err(unchecked)?;
        self.update(&mut stored, &mut snapshot).await.map_err(unchecked)?;
        let commitments = stored.admit(spend, &snapshot)?;
        if !keeps {
            return Ok(None);
        }

        let reservation = Arc::new(());
        stored.holds.push(Hold { holder, commitments, reservation: Arc::downgrade(&reservation) });
        self.act(&mut stored, &snapshot).await.map_err(unchecked)?;
        Ok(Some(reservation))
    }
}

#[async_trait]
impl SpendingGate for Budgets {
    fn requires_approvals(&self, project: &str) -> bool {
        self.approvals.has_threshold(project)
    }

    async fn estimate(&self, spend: &Spend) -> EstimateView {
        let refusal = self.hold(spend, false).await.err().map(|reason| reason.detail);
        EstimateView { refusal, needs_approval: self.approvals.is_lacking(spend).await, ..spend.view() }
    }

    async fn reserve(&self, spend: &Spend) -> Result<Reservation, Reason> {
        // Nobody is asked to approve what the limits refuse.
        let hold = self.hold(spend, true).await?;

        let mut reservation = self.approvals.claim(spend).await?;
        reservation.hold = hold;
        Ok(reservation)
    }

    async fn reserve_growth(&self, machine: TaskId, need: Option<Quantity>) -> Result<Reservation, Reason> {
        let found = allocation::find(&self.accounts.store, machine).map_err(internal).map_err(unchecked)?;
        let Some(allocation) = found else { return Ok(Reservation::default()) };

        let mut spend = Spend::new(Payer::Project(allocation.order.project.to_string()), SpendKind::Machine, "");
        spend.commit(allocation.growth(need, now()));
        self.reserve(&spend).await
    }

    fn billed_end(&self, task: TaskId) -> Result<Option<Timestamp>, ApiError> {
        // A run of this region for itself has two rows, and the purchase is the later.
        let (_, last_key) = store::keys_of(task);
        let latest = store::runs(&self.accounts.store, last_key, 1).map_err(internal)?.pop();
        let Some((_, run)) = latest.filter(|((run, side), _)| run.task == task && *side == Side::Buyer) else {
            return Ok(None);
        };

        let receipt = run.receipts().latest().map(|signed| &signed.receipt);
        Ok(receipt.filter(|receipt| receipt.is_closing()).map(|receipt| receipt.until))
    }
}
