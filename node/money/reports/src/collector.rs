//! Moves ended tasks and changed receipts from the queue into the rollups, and stores samples of capacity.

use crate::Error;
use crate::rollup::{Additions, Figure, Labels, Rollups, Series};
use crate::sites::Sites;
use consensus_billing::change::Change;
use consensus_billing::measure::Unit;
use consensus_billing::period::{self, Mark, Period};
use consensus_billing::receipt::Receipt;
use consensus_core::negotiation::TaskState;
use consensus_store::RecordBatch;
use cpi::dictionary::Dictionary;
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::products::Product;
use node_storage::gate::{self, Action};
use node_storage::{Key, Table, tables};
use node_tasks::negotiation::{TaskEntry, TaskReadModel};
use std::collections::BTreeMap;

/// Its key is below those of all series.
const SITES: Table<(), Sites> = Table::bincode::<1>(tables::ROLLUPS).under(&[0]);
/// The parts that follow [`SITES`], from 1 up to the first missing number.
const MORE_SITES: Table<u32, Sites> = Table::bincode::<1>(tables::ROLLUPS).under(&[0, 1]);
const TASKS: Table<TaskId, ()> = Table::plain(tables::REPORT_QUEUE).under(&[tables::QUEUED_TASK]).skipping_damaged();
const RECEIPTS: Table<Vec<u8>, Vec<Change>> =
    Table::custom(tables::REPORT_QUEUE, |row: &Vec<_>| Change::encode(row), |bytes| Ok(Change::decode(bytes)?))
        .under(&[tables::QUEUED_RECEIPTS])
        .skipping_damaged();
/// Rows of tasks, and of up to 256 receipts each, that are counted in one write.
const PAGE: (usize, usize) = (4_096, 64);
/// The most by which two time zones differ.
const ZONES_APART_MS: u64 = 26 * 3_600_000;

const MEASURES: [(Unit, Figure); 3] = [
    (Unit::NormalisedCoreHours, Figure::NormalisedCoreHours),
    (Unit::PflopsHoursFp16, Figure::PflopsHours),
    (Unit::TflopsHoursFp64, Figure::TflopsHours),
];

/// Returns the partner that owned one of this region's pools at a Unix time in milliseconds.
type OwnerLookup<'a> = dyn Fn(&str, u64) -> Option<String> + 'a;

/// The only writer of the rollups. Its methods block.
pub(crate) struct Collector {
    rollups: Rollups,
    pub sites: Sites,
}

impl Collector {
    pub fn open(rollups: Rollups) -> Result<Self, Error> {
        let (mut sites, mut number) = (SITES.get(&rollups.records, &())?.unwrap_or_default(), 1_u32);
        while let Some(part) = MORE_SITES.get(&rollups.records, &number)? {
            sites.join(part);
            number += 1;
        }
        Ok(Self { rollups, sites })
    }

    /// Counts the sites' state for the `ms` before `now_ms`, stores the sites, and removes expired rollups.
    pub fn sample(&self, now_ms: u64, ms: u64, dictionary: &Dictionary) -> Result<(), Error> {
        let (mut additions, mut batch) = (Additions::default(), RecordBatch::default());
        if ms > 0 {
            self.sites.sample(now_ms, ms, dictionary, &mut additions);
            let parts = self.sites.split();
            SITES.put(&mut batch, &(), &parts[0]);
            for number in 1..=parts.len() {
                MORE_SITES.set(&mut batch, &(number as u32), parts.get(number));
            }
        }
        if gate::allows(Action::ExpireRecords) {
            self.rollups.prune(now_ms / 1000, &mut batch)?;
        }
        self.rollups.add(additions, batch)
    }

    /// Passes each queued row of one kind to `count`, and deletes it in the same write if that returns true.
    fn drain<K: Key, V>(
        &self,
        (queue, page): (Table<K, V>, usize),
        mut count: impl FnMut(&K, V, &mut Additions) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut rows = queue.rows(&self.rollups.records).peekable();
        while rows.peek().is_some() {
            let (mut additions, mut batch) = (Additions::default(), RecordBatch::default());
            for row in rows.by_ref().take(page) {
                let (key, value) = row?;
                if count(&key, value, &mut additions)? {
                    queue.delete(&mut batch, &key);
                }
            }
            self.rollups.add(additions, batch)?;
        }
        Ok(())
    }

    /// A task is queued when it is submitted, and stays until it has ended.
    pub fn count_tasks(&self, tasks: &TaskReadModel) -> Result<(), Error> {
        self.drain((TASKS, PAGE.0), |&id, (), additions| {
            let Some(task) = tasks.task(id)? else { return Ok(tasks.records().task(id)?.is_none()) };
            let ended = task.summary.ended.filter(|_| task.custody.closed);
            Ok(ended.map(|at| self.count_task(&task, at.0, additions)).is_some())
        })
    }

    fn count_task(&self, task: &TaskEntry, ended_ms: u64, additions: &mut Additions) {
        let site = task
            .custody
            .binding
            .as_ref()
            .map(|run| self.sites.describe(run.provider, &run.target.pool, &run.target.class).0);
        let labels =
            Labels { project: Owner::parse(&task.record.principal).project.into(), ..site.unwrap_or_default() };
        let sums = additions.at(Series::Tasks, ended_ms, labels);
        let outcome = match task.custody.state {
            TaskState::Succeeded => Figure::Succeeded,
            TaskState::Cancelled => Figure::Cancelled,
            _ => Figure::Failed,
        };
        sums.add(outcome, 1);
        if let Some(started) = task.summary.started {
            let wait_ms = started.0.saturating_sub(task.summary.submitted.0).into();
            sums.add(Figure::Started, 1);
            sums.add(Figure::WaitMs, wait_ms);
            sums.add(Figure::WaitMaxMs, wait_ms);
        }
    }

    /// If the node `is_starting`, receipts of server classes that it does not know stay queued until their digest arrives.
    pub fn count_receipts(&self, is_starting: bool, owner_at: &OwnerLookup<'_>) -> Result<(), Error> {
        self.drain((RECEIPTS, PAGE.1), |_, changes, additions| {
            let is_unknown = |change: &Change| {
                change.after.as_ref().is_some_and(|it| !self.sites.knows(it.provider, &it.terms.pool, &it.terms.class))
            };
            if is_starting && changes.iter().any(is_unknown) {
                return Ok(false);
            }
            for change in &changes {
                let Some(receipt) = change.after.as_ref().or(change.before.as_ref()) else { continue };
                let records = &self.rollups.records;
                let user = if change.project.is_some() { node_billing::user_of(records, receipt)? } else { None };
                let product = node_billing::product_of(records, receipt)?;

                self.count_change(change, product, (owner_at, &user.unwrap_or_default()), additions);
            }
            Ok(true)
        })
    }

    /// Adds the difference between two receipts of a run. It is dated by the later one, but within the month that the
    /// receipt charges it in, so that a month's cost is that of its statements. If the provider's time zone is ahead, that
    /// date lies in the future. After an early close the month is further away, and the difference is dated now.
    fn count_change(
        &self,
        change: &Change,
        product: Product,
        (owner_at, user): (&OwnerLookup<'_>, &str),
        additions: &mut Additions,
    ) {
        let Change { project, metered_at, before, after } = change;
        let Some(latest) = after.as_ref().or(before.as_ref()) else { return };
        // For each figure: its known part, and the time for which it is missing.
        let mut differences: BTreeMap<(Period, Labels), BTreeMap<Figure, (i128, i128)>> = BTreeMap::new();
        for (receipt, sign) in [(before, -1), (after, 1)] {
            let Some(receipt) = receipt else { continue };
            let (mut labels, g_per_kwh) = self.describe(receipt);
            match project {
                Some(project) => (labels.project, labels.user) = (project.clone(), user.into()),
                None => labels.buyer = self.sites.region(receipt.buyer).region,
            }
            labels.partner = metered_at.and_then(|at| owner_at(&receipt.terms.pool, at.0)).unwrap_or_default().into();
            let mut previous = None;
            for mark in receipt.marks() {
                let figures = differences.entry((mark.period, labels.clone())).or_default();
                for (mark, sign) in previous.replace(mark).map(|mark| (mark, -sign)).into_iter().chain([(mark, sign)]) {
                    for (figure, value, ms) in totals(receipt, &mark, g_per_kwh).filter(|it| counts(product, it.0)) {
                        let (known, missing_ms) = figures.entry(figure).or_default();
                        match value {
                            Some(value) => *known = known.saturating_add(value.saturating_mul(sign)),
                            None => *missing_ms += i128::from(ms) * sign,
                        }
                    }
                }
            }
            if sign == 1
                && counts(product, Figure::Runs)
                && receipt.is_closing()
                && !before.as_ref().is_some_and(Receipt::is_closing)
            {
                differences.entry((receipt.period, labels)).or_default().insert(Figure::Runs, (1, 0));
            }
        }
        let series = if project.is_some() { Series::Bought } else { Series::Sold };
        let months = period::Calendar(self.rollups.calendar.0.clone());
        let now_ms = latest.until.0.max(crate::service::now_ms());
        for ((month, labels), mut figures) in differences {
            figures.retain(|_, difference| *difference != (0, 0));
            if figures.is_empty() {
                continue;
            }
            let start_ms = months.start(month).0;
            let may_have_begun = project.is_some() && start_ms <= now_ms.saturating_add(ZONES_APART_MS);
            let earliest_ms = if may_have_begun { start_ms } else { start_ms.min(now_ms) };
            let at_ms = latest.until.0.min(months.end(month).0.saturating_sub(1)).max(earliest_ms);
            let sums = additions.at(series, at_ms, labels);
            for (figure, (known, missing_ms)) in figures {
                sums.add(figure, known);
                if missing_ms != 0 {
                    sums.add_or_miss(figure, None);
                }
            }
        }
    }

    /// What the receipt states takes precedence over the provider's current digest.
    fn describe(&self, receipt: &Receipt) -> (Labels, Option<u32>) {
        let (mut labels, g_per_kwh) = self.sites.describe(receipt.provider, &receipt.terms.pool, &receipt.terms.class);
        labels.currency = receipt.amount.currency().as_str().into();
        if let Some(basis) = &receipt.basis {
            labels.class = basis.class.code().into();
            labels.chip = basis.chip.as_ref().map(|chip| chip.model.clone()).unwrap_or_default();
        }
        (labels, g_per_kwh)
    }
}

/// Whether a product adds to a figure. A booking's hours are those on the invoice, and its energy is that of its runs.
fn counts(product: Product, figure: Figure) -> bool {
    let is_of_work = matches!(figure, Figure::Runs | Figure::WattHours | Figure::Co2Grams);
    match product {
        _ if figure == Figure::Amount => true,
        Product::Booking => !is_of_work,
        Product::BookedRun => is_of_work,
        Product::Storage | Product::Egress | Product::CancellationFee => false,
        _ => true,
    }
}

/// A run's figures from its start to `mark`, each with the time that it covers.
fn totals(receipt: &Receipt, mark: &Mark, g_per_kwh: Option<u32>) -> impl Iterator<Item = (Figure, Option<i128>, u64)> {
    let (billed_ms, running_ms) = (mark.usage.billed_ms(), mark.usage.running_ms);
    let held = |milli: u64| Some(i128::from(milli).saturating_mul(billed_ms.into()));
    let energy =
        receipt.basis.as_ref().and_then(|basis| basis.energy_uwh(&receipt.quantity, running_ms)).map(i128::from);
    let measure = receipt.measure_of(billed_ms);
    // Without a basis, the run could belong to any class.
    let measures = MEASURES.into_iter().filter(move |(unit, _)| measure.is_none_or(|measure| measure.unit == *unit));
    [
        (Figure::Amount, Some(mark.amount_micro.into()), billed_ms),
        (Figure::Cores, held(receipt.quantity.cpu_milli), billed_ms),
        (Figure::Chips, held(receipt.quantity.chip_milli), billed_ms),
        (Figure::WattHours, energy, running_ms),
        (Figure::Co2Grams, energy.zip(g_per_kwh).map(|(uwh, grams)| uwh * i128::from(grams) / 1000), running_ms),
    ]
    .into_iter()
    .chain(measures.map(move |(_, figure)| (figure, measure.and_then(|of| of.micro).map(i128::from), billed_ms)))
}

node_storage::stored_tables!(binary: SITES, MORE_SITES, TASKS, RECEIPTS);
