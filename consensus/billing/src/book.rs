//! A write-back cache of sales and purchases. At a commit it derives ledger entries and indexes from each row's change.
//!
//! Memory holds the open runs, the runs touched since the last commit, the balances, the months and the payments.

use crate::change::Change;
use crate::ledger::{self, Account, Balance, BalanceKey, Entry, Source, Transfer};
use crate::machine::Dispute;
use crate::month::{Month, MonthKey};
use crate::payment::{PaymentKey, SignedPayment};
use crate::period::{Calendar, Period};
use crate::receipt::{BATCH_MAX, Receipt, SignedReceipt};
use crate::run::{Purchase, Run, Sale, Side};
use crate::spending::{Shares, Spending, Totals};
use crate::statement::Item;
use crate::store::{self, Key, ReadError, Store, Table, Write};
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of entries in one row of the journal.
const CHUNK_ENTRIES: usize = 128;

/// The row of [`Table::State`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// The number of the last ledger entry.
    pub entries: u64,
    /// The last time at which the node is known to have watched its runs. It checkpoints all meters at once.
    pub alive_at: Timestamp,
    /// The number of open disputes.
    pub disputes: u64,
    /// The number of receipts in the outbox, for each buyer that has any.
    pub awaited: BTreeMap<MemberId, u64>,
    /// Members that have taken part in the exchange, and so are able to sign.
    pub signers: BTreeSet<MemberId>,
    /// The last month that an operator has ended without waiting for its grace period.
    pub ended: Option<Period>,
}

/// What the ledger and the indexes hold for a run.
#[derive(Default)]
struct Derived {
    exists: bool,
    is_live: bool,
    is_disputed: bool,
    awaits: Option<MemberId>,
    position: Vec<Transfer>,
    agreed: Option<Receipt>,
    spent: Shares,
}

impl Derived {
    fn of(run: &Run, spent: &Totals) -> Self {
        let is_disputed = run.receipts().is_disputed();
        Self {
            exists: true,
            is_live: run.is_live(),
            is_disputed,
            awaits: run.awaits(),
            position: run.position(),
            agreed: run.receipts().agreed().cloned(),
            spent: spent.shares(run),
        }
    }
}

pub(crate) struct Book<S> {
    me: MemberId,
    pub store: S,
    pub state: State,
    stored_state: State,
    runs: BTreeMap<Key, Run>,
    /// Rows that changed since the last commit, with what was derived from them then.
    changed: BTreeMap<Key, Derived>,
    /// Rows that were read since the last commit.
    loaded: Vec<Key>,
    balances: BTreeMap<BalanceKey, Balance>,
    spent: Totals,
    pub months: BTreeMap<MonthKey, Month>,
    /// Months that changed since the last commit, with their position then.
    changed_months: BTreeMap<MonthKey, Vec<Transfer>>,
    /// The months of sales that need a statement, as of the last commit.
    pub open_sales: BTreeSet<MonthKey>,
    pub payments: BTreeMap<PaymentKey, SignedPayment>,
    /// The payments that wait for the other party's signature.
    pub open_payments: BTreeSet<PaymentKey>,
    /// The agreed receipts that were staged since the last commit.
    pub changes: Vec<Change>,
    /// The objections that were raised since the last commit.
    pub disputes: Vec<Dispute>,
    /// Staged for the next commit.
    writes: Vec<Write>,
    /// Staged likewise, each with the time that it belongs to if that is not the commit's.
    transfers: Vec<(Source, Option<Timestamp>, Transfer)>,
}

impl<S: Store> Book<S> {
    pub fn open(me: MemberId, store: S, calendar: Calendar) -> Result<Self, ReadError> {
        let state: State = store::get(&store, Table::State, &[])?.unwrap_or_default();
        let mut runs = BTreeMap::new();
        for (key, _) in store.scan(Table::Live, &[], usize::MAX)? {
            let key = store::parse_key(&key)?;
            runs.extend(store::run(&store, key)?.map(|run| (key, run)));
        }
        let (months, payments) = (store::months(&store)?, store::payments(&store)?);
        let partners: BTreeSet<MemberId> = months.keys().map(|key| key.partner).collect();
        let awaited = payments.iter().filter(|(_, payment)| payment.is_awaited_by(me));
        let mut book = Self {
            me,
            stored_state: state.clone(),
            state,
            runs,
            changed: BTreeMap::new(),
            loaded: Vec::new(),
            changes: Vec::new(),
            disputes: Vec::new(),
            balances: store::balances(&store)?,
            spent: Totals::open(&store, calendar)?,
            months,
            changed_months: BTreeMap::new(),
            open_sales: BTreeSet::new(),
            open_payments: awaited.map(|(key, _)| key.clone()).collect(),
            payments,
            writes: Vec::new(),
            transfers: Vec::new(),
            store,
        };
        partners.into_iter().for_each(|partner| book.index_sales(partner));
        Ok(book)
    }

    /// Brings a row into memory until the next commit, if it exists.
    pub fn load(&mut self, key: Key) -> Result<(), ReadError> {
        if !self.runs.contains_key(&key)
            && let Some(run) = store::run(&self.store, key)?
        {
            self.runs.insert(key, run);
            self.loaded.push(key);
        }
        Ok(())
    }

    /// Adds a row that [`Self::load`] did not find.
    pub fn insert(&mut self, key: Key, run: Run) {
        self.changed.entry(key).or_default();
        self.runs.insert(key, run);
    }

    /// A sale in memory.
    pub fn sale(&self, run: RunId) -> Option<&Sale> {
        match self.runs.get(&(run, Side::Provider))? {
            Run::Sale(sale) => Some(sale),
            Run::Purchase(_) => None,
        }
    }

    /// A purchase in memory.
    pub fn purchase(&self, run: RunId) -> Option<&Purchase> {
        match self.runs.get(&(run, Side::Buyer))? {
            Run::Purchase(purchase) => Some(purchase),
            Run::Sale(_) => None,
        }
    }

    fn edit(&mut self, key: Key) -> Option<&mut Run> {
        let run = self.runs.get_mut(&key)?;
        self.changed.entry(key).or_insert_with(|| Derived::of(run, &self.spent));
        Some(run)
    }

    /// A sale in memory, which the next commit will write.
    pub fn sale_mut(&mut self, run: RunId) -> Option<&mut Sale> {
        match self.edit((run, Side::Provider))? {
            Run::Sale(sale) => Some(sale),
            Run::Purchase(_) => None,
        }
    }

    /// A purchase in memory, which the next commit will write.
    pub fn purchase_mut(&mut self, run: RunId) -> Option<&mut Purchase> {
        match self.edit((run, Side::Buyer))? {
            Run::Purchase(purchase) => Some(purchase),
            Run::Sale(_) => None,
        }
    }

    /// The open runs on one side.
    pub fn live(&self, side: Side) -> impl Iterator<Item = RunId> {
        self.runs.iter().filter(move |(key, run)| key.1 == side && run.is_live()).map(|(key, _)| key.0)
    }

    /// The open purchases of a task.
    pub fn live_purchases(&self, task: TaskId) -> Vec<RunId> {
        let (first, last) = store::keys_of(task);
        let live = self.runs.range(first..=last).filter(|(key, run)| key.1 == Side::Buyer && run.is_live());
        live.map(|(key, _)| key.0).collect()
    }

    /// What the projects have spent, including the changes since the last commit.
    pub fn spending(&mut self, now: Timestamp) -> Spending {
        self.stage();
        self.spent.with_open(self.live(Side::Buyer).filter_map(|run| Some((run, self.purchase(run)?))), now)
    }

    /// The last month that is closed with a partner. All earlier ones are closed too.
    pub fn closed(&self, side: Side, partner: MemberId) -> Option<Period> {
        let mut months = self.months.range(MonthKey::all(side, partner));
        months.rfind(|(_, month)| month.agreed().is_some()).map(|(key, _)| key.period)
    }

    /// Whether the buyer has yet to answer a receipt that changes the month or an earlier one. Disputed receipts do not
    /// count. Only the oldest of a long outbox are read.
    pub fn awaits_receipts(&mut self, month: MonthKey) -> Result<bool, ReadError> {
        // A scan of an empty outbox would still step over the tombstones of its rows.
        if !self.state.awaited.contains_key(&month.partner) {
            return Ok(false);
        }
        let prefix = month.partner.0.to_be_bytes();
        let outbox = self.store.scan(Table::Outbox, &prefix, BATCH_MAX)?;
        for (key, _) in outbox.iter().take_while(|(key, _)| key.starts_with(&prefix)) {
            self.load(store::parse_key(key)?)?;
        }
        Ok(self.runs.values().filter(|run| run.awaits() == Some(month.partner)).map(Run::receipts).any(|receipts| {
            let changes = |open: &SignedReceipt| !open.receipt.preserves(Some(month.period), receipts.agreed());
            !receipts.is_disputed() && receipts.open.as_ref().is_some_and(changes)
        }))
    }

    /// A month, which the next commit will write.
    pub fn month_mut(&mut self, key: MonthKey) -> &mut Month {
        let month = self.months.entry(key).or_default();
        self.changed_months.entry(key).or_insert_with(|| month.position(key));
        month
    }

    /// Adds or replaces a payment.
    pub fn set_payment(&mut self, signed: SignedPayment) {
        let key = signed.payment.key.clone();
        let before = self.payments.get(&key).map(|known| known.position(self.me)).unwrap_or_default();
        for transfer in ledger::difference(&before, &signed.position(self.me)) {
            self.transfers.push((Source::Payment(key.clone()), Some(signed.payment.paid_at), transfer));
        }
        let value = Some(store::encode(&signed));
        self.writes.push(Write { table: Table::Payments, key: store::encode(&key), value });
        if signed.is_awaited_by(self.me) {
            self.open_payments.insert(key.clone());
        } else {
            self.open_payments.remove(&key);
        }
        self.payments.insert(key, signed);
    }

    /// Posts `transfers` with the next commit, together with the row that they follow from.
    pub fn stage_transfers(&mut self, transfers: Vec<(Source, Transfer)>, row: Write) {
        self.transfers.extend(transfers.into_iter().map(|(source, transfer)| (source, None, transfer)));
        self.writes.push(row);
    }

    /// Derives the rows, transfers and monthly totals from the runs that have changed.
    pub fn stage(&mut self) {
        for (key, before) in std::mem::take(&mut self.changed) {
            let Some(run) = self.runs.get(&key) else { continue };
            let after = Derived::of(run, &self.spent);
            self.spent.replace(&before.spent, &after.spent);
            let value = Some(store::encode(run));
            self.writes.push(Write { table: Table::Runs, key: store::key_bytes(&[], key), value });
            self.writes.extend(crate::charging::write(key, run));
            self.writes.extend(crate::charging::streams::write(key, run));
            index(&mut self.state, key, run, (&before, &after), &mut self.writes);
            for transfer in ledger::difference(&before.position, &after.position) {
                let is_commitment = [&transfer.debit, &transfer.credit].contains(&&Account::Commitments);
                let receipt = run.receipts().agreed().filter(|_| !is_commitment);
                let source = Source::Run(key.0, receipt.map(|receipt| receipt.sequence));
                match receipt {
                    Some(receipt) => {
                        let parts = crate::accrual::by_month(transfer, before.agreed.as_ref(), receipt);
                        self.transfers.extend(parts.into_iter().map(|(at, part)| (source.clone(), Some(at), part)));
                    }
                    None => self.transfers.push((source, None, transfer)),
                }
            }
            self.changes.extend(Change::of(before.agreed.as_ref(), run));
            if let (false, Run::Purchase(purchase)) = (before.is_disputed, run)
                && let Some(objection) = purchase.receipts.open.as_ref().and_then(|open| open.objection.as_ref())
            {
                self.disputes.push(Dispute { run: key.0, provider: purchase.provider, ground: objection.ground });
            }
            if before.agreed != after.agreed {
                self.count(key, before.agreed.as_ref(), after.agreed.as_ref());
            }
            self.loaded.push(key);
        }
    }

    /// Replaces a run's charges in the monthly totals and their index.
    fn count(&mut self, key: Key, before: Option<&Receipt>, after: Option<&Receipt>) {
        let (run, side) = key;
        let mut listed: BTreeMap<Period, i128> = BTreeMap::new();
        for (receipt, factor) in before.map(|it| (it, -1)).into_iter().chain(after.map(|it| (it, 1))) {
            let (terms, currency) = (&receipt.terms, receipt.amount.currency().clone());
            let item = Item { currency, pool: terms.pool.clone(), class: terms.class.clone() };
            let partner = if side == Side::Provider { receipt.buyer } else { receipt.provider };
            let other = if factor < 0 { after } else { before };
            for charge in receipt.charges() {
                *listed.entry(charge.period).or_default() += factor;
                let is_same = |other: &Receipt| other.terms == *terms && other.charges().any(|it| it == charge);
                if !other.is_some_and(is_same) {
                    let month = MonthKey { side, partner, period: charge.period };
                    self.month_mut(month).count(run, &item, &charge.sums, factor);
                }
            }
        }
        for (period, change) in listed.into_iter().filter(|(_, change)| *change != 0) {
            let (key, value) = (store::key_bytes(&period.to_bytes(), key), (change > 0).then(Vec::new));
            self.writes.push(Write { table: Table::Charges, key, value });
        }
    }

    /// Lists the months after the last closed one in `open_sales`.
    fn index_sales(&mut self, buyer: MemberId) {
        self.open_sales.retain(|key| key.partner != buyer);
        let months = self.months.range(MonthKey::all(Side::Provider, buyer)).rev();
        let open = months.take_while(|(_, month)| month.agreed().is_none()).filter(|(_, month)| !month.is_empty());
        self.open_sales.extend(open.map(|(key, _)| *key));
    }

    /// Returns all changes since the last commit. They must be written atomically.
    pub fn commit(&mut self, now: Timestamp) -> Vec<Write> {
        self.stage();
        for (key, before) in std::mem::take(&mut self.changed_months) {
            let Some(month) = self.months.get(&key) else { continue };
            let at = month.agreed().map(|statement| statement.issued_at);
            let transfers = ledger::difference(&before, &month.position(key));
            self.transfers.extend(transfers.into_iter().map(|transfer| (Source::Statement(key), at, transfer)));
            let value = (!month.is_empty()).then(|| store::encode(month));
            self.writes.push(Write { table: Table::Months, key: store::encode(&key), value });
            if key.side == Side::Provider {
                self.index_sales(key.partner);
            }
        }
        let mut writes = std::mem::take(&mut self.writes);
        writes.extend(self.spent.take_writes());
        let mut entries = Vec::new();
        for (source, at, transfer) in self.transfers.drain(..) {
            self.state.entries += 1;
            let (number, effective_at) = (self.state.entries, at.unwrap_or(now));
            entries.push(Entry { number, written_at: now, effective_at, source, transfer });
        }
        for key in self.loaded.drain(..) {
            if self.runs.get(&key).is_some_and(|run| !run.is_live()) {
                self.runs.remove(&key);
            }
        }
        self.post(&entries, &mut writes);
        // Without open sales there is no meter to checkpoint.
        if writes.is_empty() && self.live(Side::Provider).next().is_none() {
            self.stored_state.alive_at = self.state.alive_at;
        }
        if !writes.is_empty() || self.state != self.stored_state {
            self.stored_state = self.state.clone();
            writes.push(Write { table: Table::State, key: Vec::new(), value: Some(store::encode(&self.state)) });
        }
        writes
    }

    fn post(&mut self, entries: &[Entry], writes: &mut Vec<Write>) {
        let mut touched = BTreeSet::new();
        for Transfer { debit, credit, amount } in entries.iter().map(|entry| &entry.transfer) {
            let [debit, credit] = [debit, credit].map(|account| (account.clone(), amount.currency().clone()));
            self.balances.entry(debit.clone()).or_default().debits += i128::from(amount.micro());
            self.balances.entry(credit.clone()).or_default().credits += i128::from(amount.micro());
            touched.extend([debit, credit]);
        }
        for key in touched {
            let value = Some(store::encode(&self.balances[&key]));
            writes.push(Write { table: Table::Balances, key: store::encode(&key), value });
        }
        for chunk in entries.chunks(CHUNK_ENTRIES) {
            let key = chunk[chunk.len() - 1].number.to_be_bytes().to_vec();
            writes.push(Write { table: Table::Journal, key, value: Some(store::encode(&chunk)) });
        }
    }
}

/// Updates the indexes and counters for one changed row.
fn index(state: &mut State, key: Key, run: &Run, (before, after): (&Derived, &Derived), writes: &mut Vec<Write>) {
    let mut set = |table, prefix: &[u8], is_listed: bool| {
        writes.push(Write { table, key: store::key_bytes(prefix, key), value: is_listed.then(Vec::new) });
    };
    if let (false, Run::Purchase(purchase)) = (before.exists, run) {
        set(Table::Projects, &store::project_prefix(&purchase.project), true);
    }
    if before.is_live != after.is_live {
        set(Table::Live, &[], after.is_live);
    }
    if before.awaits != after.awaits {
        if let Some(buyer) = before.awaits {
            set(Table::Outbox, &buyer.0.to_be_bytes(), false);
            if let Some(left) = state.awaited.remove(&buyer).filter(|count| *count > 1) {
                state.awaited.insert(buyer, left - 1);
            }
        }
        if let Some(buyer) = after.awaits {
            set(Table::Outbox, &buyer.0.to_be_bytes(), true);
            *state.awaited.entry(buyer).or_default() += 1;
        }
    }
    state.disputes = (state.disputes + u64::from(after.is_disputed)).saturating_sub(before.is_disputed.into());
}

#[cfg(test)]
mod tests {
    #[test]
    fn golden_state() {
        golden::binary::<super::State>("billing/state", 1);
    }
}
