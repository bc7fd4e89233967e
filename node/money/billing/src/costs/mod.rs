//! What money was spent on: the charges of a task or an array, and the list of costs.

pub(crate) mod kept;
mod routes;
mod spending;
#[cfg(test)]
mod tests;

pub(crate) use routes::router;

use crate::inbox::now;
use crate::index::{KeptTotal, state_of};
use crate::service::{Accounts, internal};
use consensus_base::time::Timestamp;
use consensus_billing::run::{Purchase, Run, Side};
use consensus_billing::store::{self, Key};
use consensus_core::negotiation::EventKind;
use cpi::ids::TaskId;
use cpi::run::RunId;
use node_api::billing::statement::saturate;
use node_api::billing::{CostView, ReceiptState};
use node_api::problem::ApiError;
use node_tasks::table::{Charges, array_of};

/// How many of a task's latest events are searched for its freeze. A frozen run causes few.
const EVENTS_SEARCHED: u32 = 16;

/// `run_ms` multiplied by the run's number of chips, if that is known.
fn chip_ms(bought: &Purchase, run_ms: u64) -> Option<u64> {
    let awarded = bought.award.as_ref().and_then(|award| award.quantity.as_ref());
    let quantity = bought.receipts.agreed().map(|receipt| &receipt.quantity).or(awarded)?;
    Some(run_ms.saturating_mul(quantity.chip_milli) / 1000)
}

/// What a run has cost up to `until`, in all months.
fn run_charges(bought: &Purchase, state: ReceiptState, until: Timestamp) -> Charges {
    let agreed = bought.receipts.agreed();

    // An interim receipt may include time that the reported end of the run shows to be free.
    let is_reported =
        !bought.receipts.is_closed() && bought.ending.is_some_and(|end| end.is_lost || end.wall_ms.is_some());
    let amount = if is_reported { bought.estimate(until) } else { bought.cost(until) };
    let cost = amount.map(|amount| CostView {
        amount_micro: saturate(amount.micro().into()),
        agreed_micro: saturate(agreed.map_or(0, |receipt| receipt.amount.micro()).into()),
        currency: amount.currency().to_string(),
        state,
    });

    // As in a month's costs. The buyer's own record of a lost run lacks time that both have signed for.
    let signed = agreed.into_iter().flat_map(|receipt| receipt.charges());
    let billed_ms = u64::try_from(signed.map(|charge| charge.sums.billed_ms).sum::<i128>()).unwrap_or(0);
    let is_final = state == ReceiptState::Confirmed && billed_ms > 0;
    let run_ms = if is_final { billed_ms } else { billed_ms.max(bought.estimated_ms(until)) };

    let with_chips = agreed.filter(|receipt| receipt.quantity.chip_milli > 0);
    Charges {
        cost: cost.into_iter().collect(),
        run_ms: Some(run_ms),
        chip_ms: chip_ms(bought, run_ms),
        chip_model: with_chips.and_then(|receipt| Some(receipt.basis.as_ref()?.chip.as_ref()?.model.to_string())),
    }
}

impl Accounts {
    /// The time up to which a run's cost is shown: the present, the start of its freeze, or the end of its time to stop.
    pub(crate) fn estimated_until(&self, task: TaskId, bought: &Purchase) -> Timestamp {
        if bought.ending.is_some() { now() } else { self.halted_at(task).unwrap_or_else(now) }
    }

    fn halted_at(&self, id: TaskId) -> Option<Timestamp> {
        let task = self.store.tasks.task(id).ok()??;
        if task.summary.reason.is_none() && task.custody.cancel.is_none() {
            return None;
        }

        let after = task.summary.events.saturating_sub(EVENTS_SEARCHED);
        let events = self.store.tasks.events(id, after, EVENTS_SEARCHED as usize).ok()?;
        let since_start =
            events.rsplit(|event| matches!(event.kind, EventKind::Started | EventKind::Resumed)).next()?;
        let frozen_at = since_start.iter().find(|event| event.kind == EventKind::Frozen).map(|event| event.at);

        let stopped_by = task.custody.cancel.as_ref().map(|cancel| {
            let time = task.record.admission.needs.run_time(&task.record.need);
            Timestamp(cancel.at.0.saturating_add(time.stop_ms)).min(now())
        });
        frozen_at.into_iter().chain(stopped_by).min()
    }

    /// What a task, or all elements of an array in every round, were charged.
    pub(crate) fn task_charges(&self, id: TaskId) -> Result<Charges, ApiError> {
        let total = self.kept_total(id)?;

        let mut charges = Charges::default();
        total.settled.into_iter().for_each(|settled| charges.add(settled.charges()));
        for key in total.unsettled {
            let Some(row) = store::run(&self.store, key).map_err(internal)? else { continue };
            if let (Run::Purchase(bought), Some(state)) = (&row, state_of(&row)) {
                charges.add(run_charges(bought, state, self.estimated_until(key.0.task, bought)));
            }
        }

        charges.cost.sort_by(|a, b| a.currency.cmp(&b.currency));
        Ok(charges)
    }

    /// What the elements of an array have cost in one currency, in millionths, apart from the unconfirmed runs that
    /// `is_left_out` accepts.
    pub(crate) fn array_cost_without(
        &self,
        array: TaskId,
        currency: &str,
        is_left_out: impl Fn(RunId) -> bool,
    ) -> Result<u64, ApiError> {
        let total = self.kept_total(array)?;
        let settled = total.settled.iter().filter(|settled| settled.currency == currency);
        let mut micro = settled.map(|settled| settled.micro).fold(0, u64::saturating_add);

        for key in total.unsettled.into_iter().filter(|key| !is_left_out(key.0)) {
            if let Some(Run::Purchase(bought)) = store::run(&self.store, key).map_err(internal)?
                && let Some(cost) = bought.cost(now()).filter(|cost| cost.currency().as_str() == currency)
            {
                micro = micro.saturating_add(cost.micro());
            }
        }
        Ok(micro)
    }

    fn kept_total(&self, id: TaskId) -> Result<KeptTotal, ApiError> {
        match self.store.index.total(&self.store.records, id).map_err(internal)? {
            Some(total) => Ok(total),
            None => Ok(KeptTotal { settled: Vec::new(), unsettled: self.purchases_of(id)? }),
        }
    }

    /// Finds the purchases of a task or an array without the index.
    fn purchases_of(&self, id: TaskId) -> Result<Vec<Key>, ApiError> {
        let near = kept::keys_near(id);
        let is_own = |task| task == id || array_of(&self.store.tasks, task) == Some(id);

        let mut limit = 4;
        loop {
            let rows = store::runs(&self.store, *near.end(), limit).map_err(internal)?;
            let keys: Vec<Key> = rows.into_iter().map(|(key, _)| key).filter(|key| near.contains(key)).collect();
            if keys.len() < limit {
                return Ok(keys.into_iter().filter(|key| key.1 == Side::Buyer && is_own(key.0.task)).collect());
            }
            limit *= 4;
        }
    }
}
