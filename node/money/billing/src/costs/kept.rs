//! The totals of each task's and each array's confirmed runs, which change in the same write as a receipt.
//!
//! A task's row has what each of its runs has contributed. A credit note, or a rebuild that meets a run again, therefore
//! replaces that contribution in the array's total.

use super::run_charges;
use consensus_billing::run::Purchase;
use consensus_billing::store::{self, Key};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{Fence, TaskId};
use cpi::run::RunId;
use node_api::billing::{CostView, ReceiptState};
use node_storage::{Table, tables};
use node_tasks::table::Charges;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

const TASK_TOTALS: Table<TaskId, TaskTotal> = Table::versioned::<1>(tables::RECEIPT_INDEX).under(b"t");
/// One sum for each currency.
const ARRAY_TOTALS: Table<TaskId, Vec<Settled>> = Table::versioned::<1>(tables::RECEIPT_INDEX).under(b"a");

/// What both parties have signed for one or more runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settled {
    pub currency: String,
    pub micro: u64,
    run_ms: u64,
    chip_ms: u64,
    chip_model: Option<String>,
}

impl Settled {
    /// The figures of a confirmed purchase.
    pub fn of(bought: &Purchase) -> Option<Self> {
        let receipt = bought.receipts.agreed()?;
        let charges = run_charges(bought, ReceiptState::Confirmed, receipt.until);
        Some(Self {
            currency: receipt.amount.currency().to_string(),
            micro: receipt.amount.micro(),
            run_ms: charges.run_ms.unwrap_or(0),
            chip_ms: charges.chip_ms.unwrap_or(0),
            chip_model: charges.chip_model,
        })
    }

    pub fn charges(self) -> Charges {
        let micro = i64::try_from(self.micro).unwrap_or(i64::MAX);
        let state = ReceiptState::Confirmed;
        Charges {
            cost: vec![CostView { amount_micro: micro, agreed_micro: micro, currency: self.currency, state }],
            run_ms: Some(self.run_ms),
            chip_ms: Some(self.chip_ms),
            chip_model: self.chip_model,
        }
    }

    /// Adds it to the sum of its currency, or takes it off, as `combine` does.
    fn apply(&self, sums: &mut Vec<Self>, combine: fn(u64, u64) -> u64) {
        if !sums.iter().any(|sum| sum.currency == self.currency) {
            sums.push(Self { currency: self.currency.clone(), ..Self::default() });
        }

        for sum in sums.iter_mut().filter(|sum| sum.currency == self.currency) {
            sum.micro = combine(sum.micro, self.micro);
            sum.run_ms = combine(sum.run_ms, self.run_ms);
            sum.chip_ms = combine(sum.chip_ms, self.chip_ms);
            sum.chip_model = sum.chip_model.take().or_else(|| self.chip_model.clone());
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct TaskTotal {
    runs: Vec<SettledRun>,
}

#[derive(Serialize, Deserialize)]
struct SettledRun {
    fence: Fence,
    /// The array whose total includes it.
    array: Option<TaskId>,
    figures: Settled,
}

/// The rows that one commit changes.
#[derive(Default)]
pub(crate) struct Changes {
    tasks: BTreeMap<TaskId, TaskTotal>,
    arrays: BTreeMap<TaskId, Vec<Settled>>,
}

impl Changes {
    /// Replaces what `run` contributes to its task and its array.
    pub fn set(
        &mut self,
        records: &Records,
        run: RunId,
        array: Option<TaskId>,
        figures: Option<Settled>,
    ) -> Result<(), StoreError> {
        let task = match self.tasks.entry(run.task) {
            Entry::Occupied(task) => task.into_mut(),
            Entry::Vacant(task) => task.insert(TASK_TOTALS.get(records, &run.task)?.unwrap_or_default()),
        };
        let position = task.runs.iter().position(|other| other.fence == run.fence);
        let before = position.map(|position| task.runs.remove(position));

        // The array may have expired since the run was first confirmed.
        let array = before.as_ref().and_then(|before| before.array).or(array);
        task.runs.extend(figures.clone().map(|figures| SettledRun { fence: run.fence, array, figures }));

        let Some(array) = array.filter(|_| before.is_some() || figures.is_some()) else { return Ok(()) };
        let sums = match self.arrays.entry(array) {
            Entry::Occupied(sums) => sums.into_mut(),
            Entry::Vacant(sums) => sums.insert(ARRAY_TOTALS.get(records, &array)?.unwrap_or_default()),
        };
        if let Some(before) = before.filter(|before| before.array.is_some()) {
            before.figures.apply(sums, u64::saturating_sub);
        }
        if let Some(figures) = figures {
            figures.apply(sums, u64::saturating_add);
        }
        Ok(())
    }

    pub fn write(self, batch: &mut RecordBatch) {
        for (id, task) in &self.tasks {
            TASK_TOTALS.set(batch, id, Some(task).filter(|task| !task.runs.is_empty()));
        }
        for (id, sums) in &self.arrays {
            ARRAY_TOTALS.put(batch, id, sums);
        }
    }
}

/// What is confirmed of a task or an array.
pub(crate) fn read(records: &Records, id: TaskId) -> Result<Vec<Settled>, StoreError> {
    match TASK_TOTALS.get(records, &id)? {
        Some(task) => Ok(task.runs.into_iter().map(|run| run.figures).collect()),
        None => Ok(ARRAY_TOTALS.get(records, &id)?.unwrap_or_default()),
    }
}

/// Includes the keys of the runs of a task, or of an array's elements. Their ids follow the array's, and share its time
/// and origin.
pub(crate) fn keys_near(id: TaskId) -> RangeInclusive<Key> {
    let mut last = id;
    last.0[10..].fill(u8::MAX);
    store::keys_of(id).0..=store::keys_of(last).1
}

node_storage::stored_tables!(json: TASK_TOTALS, ARRAY_TOTALS);
