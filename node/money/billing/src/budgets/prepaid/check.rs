//! Checks the accounts: draws on vouchers, gives notice, and stops the runs of a buyer whose money is used up. A
//! project's runs are stopped like those of a hard budget.

use super::{ACCOUNTS, Figures, Key, Prepaid, row_key};
use crate::budgets::snapshot::{Snapshot, TaskTerms};
use crate::budgets::{Budgets, StoredBudgets};
use crate::inbox::Decision;
use crate::rows;
use consensus_base::time::Timestamp;
use consensus_billing::commitment::Commitment;
use consensus_billing::estimate::Activity;
use consensus_billing::money::{Currency, decimal};
use consensus_billing::prepaid::{Holder, Level, Load, Status};
use consensus_core::negotiation::{HostInput, RunTime, price_of, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::run::RunId;
use node_alerts::{Fault, TASKS_MAX};
use node_api::alerts::AffectedTask;
use node_api::problem::ApiError;
use node_api::time::rfc3339;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A notice may be lost, or its task adopted, so it is repeated.
const WARN_EVERY_MS: u64 = 60_000;
/// How often the draws are stored. After a crash, the rest is drawn again.
const STORE_EVERY_MS: u64 = 30_000;
/// An alert opens at once, and closes after this long.
const ALERT_DELAYS: (Duration, Duration) = (Duration::ZERO, Duration::from_secs(10));
const TOP_UP: &str = "Top the balance up or raise the credit limit; see `causeway balance list`.";

/// The runs that an account pays for.
type Runs = Vec<(RunId, Load)>;

impl Prepaid {
    /// The last figures of the accounts that have a limit.
    pub fn limits(&self) -> impl Iterator<Item = (&Key, &Status)> {
        self.limited().filter_map(|key| Some((key, &self.accounts.get(key)?.figures.as_ref()?.1.status)))
    }

    /// What a buyer's open runs need to work for a while and then stop.
    pub fn guest_claims(&self, key: &Key, snapshot: &Snapshot) -> u64 {
        let sales = snapshot.positions.get(key).into_iter().flat_map(|position| &position.runs);
        let claims =
            sales.filter_map(|sale| Some(price_of(sale.price_hour_micro, self.guests.get(&sale.run)?.start_ms())));
        claims.fold(0, u64::saturating_add)
    }

    /// What buyers with a limit have left for new runs, apart from what is `held` for them. Without a snapshot that is
    /// unknown, and so nothing.
    pub fn buyer_funds(
        &self,
        snapshot: Option<&Snapshot>,
        held: impl Fn(&Key) -> u64,
    ) -> BTreeMap<MemberId, BTreeMap<String, u64>> {
        let mut funds = BTreeMap::<_, BTreeMap<_, _>>::new();
        for key in self.limited() {
            let Holder::Region(buyer) = key.0 else { continue };
            let known = snapshot.filter(|it| it.positions.contains_key(key)).zip(self.accounts[key].figures.as_ref());
            let left = known.map_or(0, |(snapshot, (_, figures))| {
                let available = figures.status.available_micro.max(0).unsigned_abs();
                available.saturating_sub(self.guest_claims(key, snapshot)).saturating_sub(held(key))
            });
            funds.entry(buyer).or_default().insert(key.1.to_string(), left);
        }
        funds
    }

    /// What an account lacks for the commitments `more`, as of its last check.
    pub fn shortfall(&self, key: &Key, existing: (&[Commitment], u64), more: &[Commitment], now: Timestamp) -> u64 {
        let Some(entry) = self.accounts.get(key) else { return 0 };
        let balance = entry.figures.as_ref().map_or(0, |(_, figures)| figures.status.balance_micro);
        entry.account.shortfall(balance.into(), existing, more, now)
    }

    fn runs(&self, key: &Key, snapshot: &Snapshot, tasks: &BTreeMap<TaskId, TaskTerms>) -> Runs {
        let Holder::Project(project) = &key.0 else {
            let sales = snapshot.positions.get(key).into_iter().flat_map(|position| &position.runs);
            let load = sales.filter_map(|sale| {
                let time = self.guests.get(&sale.run)?;
                let left_ms = time.total_ms().saturating_sub(sale.running_ms);
                Some((sale.run, Load::new(sale.price_hour_micro, time.stop_ms, left_ms)))
            });
            return load.collect();
        };
        let own = snapshot.runs.iter().filter(|run| run.project == *project && run.currency == key.1);
        let load = own.filter(|run| run.activity == Activity::Running).filter_map(|run| {
            let stop_ms = tasks.get(&run.run.task)?.stop_ms(run, snapshot.at);
            Some((run.run, Load::new(run.price_hour_micro, stop_ms, run.left_ms)))
        });
        load.collect()
    }
}

impl Snapshot {
    /// The runs of an account that pay only for egress.
    fn free_runs(&self, key: &Key) -> BTreeSet<RunId> {
        match self.positions.get(key) {
            Some(position) => position.runs.iter().filter(|it| it.price_hour_micro == 0).map(|it| it.run).collect(),
            None => self.runs.iter().filter(|it| it.price_hour_micro == 0).map(|it| it.run).collect(),
        }
    }
}

/// `whose` follows "the prepaid balance of".
fn describe(whose: &str, currency: &Currency, status: &Status) -> String {
    let left = format!("{} {currency} left", decimal(status.available_micro.into()));
    match status.stop_at.filter(|_| status.level == Level::Low) {
        Some(at) => format!(
            "the prepaid balance of {whose} is running out, with {left}: its runs will be stopped at about {}",
            rfc3339(at)
        ),
        None => format!("the prepaid balance of {whose} is used up, with {left} including its credit limit"),
    }
}

impl Budgets {
    fn whose(&self, seller: MemberId, holder: &Holder) -> String {
        match holder {
            Holder::Project(project) => format!("project {project}"),
            Holder::Region(buyer) => {
                format!("{} at {}", self.accounts.members.region(*buyer), self.accounts.members.region(seller))
            }
        }
    }

    /// Reads how long the new runs of buyers with an account can be charged.
    async fn learn_guests(&self, prepaid: &mut Prepaid, snapshot: &Snapshot) -> Result<(), ApiError> {
        let mut open: BTreeSet<RunId> = snapshot.positions.values().flat_map(|it| &it.runs).map(|it| it.run).collect();
        prepaid.guests.retain(|run, _| open.remove(run));
        if open.is_empty() {
            return Ok(());
        }
        let documents = self.negotiation.inspect(move |machine| {
            let leases = machine.provider().leases().filter(|lease| open.contains(&lease.record.attempt));
            leases.map(|lease| (lease.record.attempt, lease.record.document.clone())).collect::<Vec<_>>()
        });
        for (run, document) in documents.await? {
            prepaid.guests.extend(read_document(&document).ok().map(|task| (run, RunTime::of(&task))));
        }
        Ok(())
    }

    /// Updates the figures of all accounts, and acts on them.
    pub(in crate::budgets) async fn check_accounts(
        &self,
        StoredBudgets { prepaid, tasks, .. }: &mut StoredBudgets,
        snapshot: &Snapshot,
    ) -> Result<(), ApiError> {
        self.learn_guests(prepaid, snapshot).await?;
        let (now, me) = (snapshot.at, self.accounts.me);
        let (mut warnings, mut stops, mut faults) = (BTreeMap::new(), Vec::new(), Vec::new());
        for key in prepaid.keys() {
            let (mut runs, loads): (Vec<RunId>, Vec<Load>) = prepaid.runs(&key, snapshot, tasks).into_iter().unzip();
            let free = snapshot.free_runs(&key);
            let Some(entry) = prepaid.accounts.get_mut(&key) else { continue };
            let (account, usage, position) = (&mut entry.account, snapshot.usage(&key), snapshot.positions.get(&key));
            if account.draw(usage, now) {
                entry.stored.0 = Default::default();
            }
            let balance = position.map_or_else(|| account.project_balance(usage), |it| account.region_balance(it, now));
            let before = entry.figures.as_ref().map(|it| &it.1.status);
            let status = account.status_after(balance, snapshot.committed.of(&key), &loads, before, now);

            // Stopping a run whose time is free, as on a booking, helps only if its egress has overdrawn the account.
            runs.retain(|run| status.available_micro < 0 || !free.contains(run));

            let text = describe(&self.whose(me, &key.0), &key.1, &status);
            if status.level == Level::UsedUp && position.is_some() {
                let detail = format!("{text}; top it up, then continue with `causeway task retry`");
                stops.extend(runs.iter().map(|run| (*run, Reason::new(ReasonCode::BudgetExceeded, detail.clone()))));
            }
            if status.level != Level::Ok {
                warnings.extend(runs.iter().map(|run| (*run, text.clone())));
                let named = runs.iter().take(TASKS_MAX).map(|run| AffectedTask::new(run.task, None)).collect();
                faults.push((status.level, Fault::new(&row_key(account), text, TOP_UP, named)));
            }
            let redeemed = position.into_iter().flat_map(|it| &it.redeemed).map(|(id, sum)| (id.clone(), sum.micro));
            entry.figures = Some((now, Figures { status, redeemed: redeemed.collect() }));
        }
        for ((seller, currency), copy) in prepaid.copies.iter().filter(|(_, it)| it.figures.status.level != Level::Ok) {
            let text = describe(&self.whose(*seller, &Holder::Region(me)), currency, &copy.figures.status);
            let fault = Fault::new(&format!("seller/{seller}/{currency}"), text, TOP_UP, Vec::new());
            faults.push((copy.figures.status.level, fault));
        }
        for (kind, level) in [("balance_low", Level::Low), ("balance_used_up", Level::UsedUp)] {
            let faults = faults.iter().filter(|it| it.0 == level).map(|it| it.1.clone()).collect();
            self.alerts.observe(kind, ALERT_DELAYS, crate::budgets::enforce::CHECK_EVERY, faults);
        }
        let over = prepaid.warned.keys().filter(|run| !warnings.contains_key(*run));
        let mut notices: Vec<(RunId, Option<String>)> = over.map(|run| (*run, None)).collect();
        prepaid.warned.retain(|run, _| warnings.contains_key(run));
        // A task shows no warning before its run has started.
        let sales = snapshot.positions.values().flat_map(|position| &position.runs);
        sales.filter(|sale| sale.running_ms == 0).for_each(|sale| drop(warnings.remove(&sale.run)));
        for (run, text) in warnings {
            if prepaid.warned.get(&run).is_none_or(|at| now.0.abs_diff(at.0) >= WARN_EVERY_MS) {
                prepaid.warned.insert(run, now);
                notices.push((run, Some(text)));
            }
        }
        if notices.is_empty() && stops.is_empty() {
            return Ok(());
        }
        let act = self.negotiation.update(move |machine, now| {
            notices.into_iter().for_each(|(run, text)| machine.warn_of_funds(now, run, text));
            stops.into_iter().for_each(|(run, reason)| machine.handle_host(now, HostInput::Displace(run, reason)));
        });
        Ok(act.await?)
    }

    /// Stores the accounts' draws, and records the payments that are due from vouchers.
    pub(in crate::budgets) async fn redeem_vouchers(
        &self,
        StoredBudgets { prepaid, records, .. }: &mut StoredBudgets,
        snapshot: &Snapshot,
    ) -> Result<(), ApiError> {
        let (now, mut payments) = (snapshot.at, Vec::new());
        for (key, entry) in prepaid.accounts.iter_mut().filter(|(_, entry)| !entry.account.vouchers.is_empty()) {
            let (account, usage) = (&entry.account, snapshot.usage(key));
            if usage != entry.stored.1 && now.0.abs_diff(entry.stored.0.0) >= STORE_EVERY_MS {
                ACCOUNTS.store(records, &row_key(account), account).await.map_err(rows::unstored)?;
                entry.stored = (now, usage);
            }
            let position = snapshot.positions.get(key);
            payments.extend(position.into_iter().flat_map(|it| account.redemptions(self.accounts.me, it, now)));
        }
        let recorded = payments.into_iter().map(|payment| self.accounts.decide(Decision::RecordPayment(payment)));
        futures::future::join_all(recorded).await.into_iter().collect()
    }
}
