//! Billing in fault scenarios: each region runs the node's billing state machine on what its negotiator stores.
//!
//! The exchange is subject to the scenario's partitions, loss and duplication. It has its own random number generator,
//! so placement is the same with and without it.

use crate::charges::{BillingBug, Histories, SKEW_MS};
use crate::queue::Event;
use crate::world::World;
use consensus_base::time::Timestamp;
use consensus_billing::charging::{Fact, invoiced_excess};
use consensus_billing::ledger::{Account, Balance};
use consensus_billing::memory::MemoryStore;
use consensus_billing::observation::TaskFacts;
use consensus_billing::period::Calendar;
use consensus_billing::receipt::{Ground, Message, SignedReceipt};
use consensus_billing::run::{Run, Side};
use consensus_billing::{Billing, Config, DAY_MS, Identity, Observation, SettlementConfig, store};
use consensus_core::negotiation::{Attempt, CheckpointMark, Record, RunNotice};
use cpi::ids::{MemberId, TaskId};
use ed25519_dalek::SigningKey;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

/// Interval between commits, and the delay of a message, in ms. A crash loses the observations of one interval.
pub(crate) const TICK_MS: u64 = 500;
/// Time allowed for the exchange to finish after the last lease is settled, in ms.
const TIMEOUT_MS: u64 = 100_000;
/// Time allowed for the statements of two months, in ms.
const CLOSE_MS: u64 = 8_000;
/// The least time for which the tariff still has nights after the last submission, in ms.
pub(crate) const LATE_NIGHTS_MS: u64 = 300_000;
const PROJECT: &str = "default";
const NO_FAILURE: &str = "a store in memory does not fail";

struct Region {
    disk: MemoryStore,
    machine: Billing<MemoryStore>,
    /// Messages that arrive at the next tick, with their senders.
    arriving: Vec<(MemberId, Message)>,
}

/// The billing of all regions.
pub(crate) struct BillingState {
    regions: Vec<Region>,
    keys: Vec<SigningKey>,
    config: Config,
    rng: ChaCha8Rng,
    pub histories: Histories,
}

fn open(index: usize, key: &SigningKey, config: &Config, disk: MemoryStore) -> Region {
    let identity = Identity { me: MemberId(index as u64 + 1), federation: [0; 32], key: key.clone() };
    let machine = Billing::open(identity, config.clone(), disk.clone()).expect(NO_FAILURE);
    Region { disk, machine, arriving: Vec::new() }
}

/// Keeps what the node's read model would return for a task.
fn remember(disk: &MemoryStore, record: &Record) {
    if let Record::Custody(custody) = record {
        let mut known = disk.charged_runs();
        for mut charged in custody.facts.charged_runs.iter().cloned() {
            let run = Attempt { task: custody.task, fence: charged.binding.fence };
            known.get(&run).and_then(|known| known.checkpoint).into_iter().for_each(|own| charged.note_checkpoint(own));
            known.insert(run, charged);
        }
    }
    let tasks = &mut disk.lock().tasks;
    match record {
        Record::Custody(custody) => {
            let replaced = tasks.remove(&custody.task).map_or_else(Vec::new, |facts| facts.replaced);
            let (origin, progress) = (custody.origin, (&**custody).into());
            let facts = TaskFacts { origin, project: PROJECT.into(), max_runtime_ms: 3_600_000, progress, replaced };
            tasks.insert(custody.task, facts);
        }
        Record::EndedRun(run) => {
            if let Some(facts) = tasks.get_mut(&run.task) {
                facts.replaced.push((run.fence, (&**run).into()));
            }
        }
        Record::Unseated(custody) => drop(tasks.remove(&custody.task)),
        _ => {}
    }
}

impl World {
    /// Turns billing on. Call it before the first submission.
    ///
    /// The tariff has nights for `nights_ms`. Each is listed in every offer and every record of a run, and encoding
    /// the longest possible list would take most of a simulation's time.
    pub(crate) fn start_billing(&mut self, seed: u64, bug: Option<BillingBug>, nights_ms: u64) {
        let config = Config {
            interim_every_ms: 15_000,
            tolerance_ms: SKEW_MS,
            answer_within_ms: 86_400_000,
            lease_margin_ms: Config::lease_margin_ms(self.config.lease_ttl_ms, self.config.renew_every_ms),
            default_project: PROJECT.into(),
            settlement: SettlementConfig { grace_ms: 10_000, ..SettlementConfig::default() },
        };
        let keys: Vec<_> = (0..self.nodes.len()).map(|index| SigningKey::from_bytes(&[index as u8; 32])).collect();
        let regions = keys.iter().enumerate().map(|(index, key)| open(index, key, &config, MemoryStore::default()));
        let regions = regions.collect();
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let now = self.nodes[0].clock.now(self.now_us).wall;
        let histories = Histories::new(bug, Timestamp(now.0.saturating_add(nights_ms)));
        self.billing = Some(BillingState { regions, keys, config, rng, histories });
        (0..self.nodes.len()).for_each(|index| self.set_tariff(index));
        self.after_ms(TICK_MS, Event::Billing);
    }

    pub(crate) fn restart_billing(&mut self, index: usize) {
        let Some(billing) = &mut self.billing else { return };
        let (node, region) = (&self.nodes[index], &mut billing.regions[index]);
        *region = open(index, &billing.keys[index], &billing.config, region.disk.clone());
        let at = node.clock.now(self.now_us).wall;
        let restored = node.disk.restored(false);
        Fact::of_restart(&restored).for_each(|fact| region.machine.note(fact));
        Observation::of_restart(node.member, &restored, |seen| region.machine.observe(at, seen).expect(NO_FAILURE));
    }

    pub(crate) fn bill_records(&mut self, index: usize, records: &[Record]) {
        let Some(billing) = &mut self.billing else { return };
        let (node, region) = (&self.nodes[index], &mut billing.regions[index]);
        records.iter().for_each(|record| remember(&region.disk, record));
        Fact::of_records(records).for_each(|fact| region.machine.note(fact));
        let at = node.clock.now(self.now_us).wall;
        Observation::of_records(node.member, records, |seen| region.machine.observe(at, seen).expect(NO_FAILURE));
    }

    pub(crate) fn bill_notice(&mut self, index: usize, run: Attempt, notice: &RunNotice) {
        let node = &self.nodes[index];
        if let (Some(billing), Some(_), Some(seen)) =
            (&mut self.billing, &node.machine, Observation::of_notice(run, notice))
        {
            billing.histories.note_report(index, run, *notice == RunNotice::Frozen);
            billing.regions[index].machine.observe(node.clock.now(self.now_us).wall, seen).expect(NO_FAILURE);
        }
    }

    pub(crate) fn bill_fact(&mut self, index: usize, fact: Fact) {
        if let (Some(billing), Some(_)) = (&mut self.billing, &self.nodes[index].machine) {
            billing.regions[index].machine.note(fact);
        }
    }

    /// Adds a checkpoint to a custodian's own durable record.
    pub(crate) fn store_checkpoint(&mut self, index: usize, run: Attempt, checkpoint: CheckpointMark) {
        let Some(billing) = &self.billing else { return };
        billing.regions[index].disk.charged_runs().entry(run).and_modify(|it| it.note_checkpoint(checkpoint));
    }

    pub(crate) fn tick_billing(&mut self) {
        self.sample_runs();
        let Some(BillingState { regions, keys, rng, .. }) = &mut self.billing else { return };
        let owns = |member: MemberId, key: &[u8; 32]| keys[member.0 as usize - 1].verifying_key().as_bytes() == key;
        let mut sent = Vec::new();
        for (index, (node, region)) in self.nodes.iter().zip(regions.iter_mut()).enumerate() {
            let arriving = std::mem::take(&mut region.arriving);
            if node.machine.is_none() {
                continue;
            }
            let now = node.clock.now(self.now_us).wall;
            for (from, message) in arriving {
                region.machine.receive(now, from, message, owns).expect("simulated regions send valid messages");
            }
            region.machine.handle_timeout(now).expect(NO_FAILURE);
            let commit = region.machine.commit(now);
            region.disk.apply(commit.writes);
            sent.extend(commit.messages.into_iter().map(|(to, message)| (index, to.0 as usize - 1, message)));
        }
        for (from, to, message) in sent {
            if from == to || self.wan.is_open(from, to) && rng.random_range(0..1000) >= self.wan.loss_permille {
                let copies = 1 + usize::from(rng.random_range(0..1000) < self.wan.double_permille);
                regions[to].arriving.extend(std::iter::repeat_n((self.nodes[from].member, message), copies));
            }
        }
        self.after_ms(TICK_MS, Event::Billing);
    }

    /// Lets the exchange finish after all faults are healed, closes the months, and returns the violations of
    /// `ledgers_agree` and `charges_follow_rule`.
    pub(crate) fn audit_billing(&mut self) -> Vec<String> {
        // An injected bug may leave leases unsettled, which other invariants report.
        if self.bug.is_some() {
            return Vec::new();
        }
        let until = self.now_ms + TIMEOUT_MS;
        // A task that was not acknowledged before the faults were healed may still be running.
        let is_settled = |world: &Self| {
            let mut nodes = world.nodes.iter().enumerate();
            nodes.all(|(index, node)| world.lost.contains(&index) || node.disk.leases().next().is_none())
        };
        loop {
            let was_settled = is_settled(self);
            self.run_until(self.now_ms + 4 * TICK_MS);
            let Some(billing) = &self.billing else { return Vec::new() };
            let is_quiet = billing.regions.iter().all(|region| region.machine.counts().unconfirmed == 0);
            if was_settled && is_settled(self) && is_quiet || self.now_ms >= until {
                break;
            }
        }
        let Some(billing) = &mut self.billing else { return Vec::new() };
        for (node, region) in self.nodes.iter().zip(&mut billing.regions) {
            // A clock that was set back may show the month before.
            let now = Timestamp(node.clock.now(self.now_us).wall.0 + DAY_MS);
            region.machine.close(now, Calendar::default().period_of(now)).expect("the current month has begun");
        }
        self.run_until(self.now_ms + CLOSE_MS);
        let Some(billing) = &self.billing else { return Vec::new() };
        let up = (0..self.nodes.len()).filter(|index| !self.lost.contains(index));
        let charges = up.clone().flat_map(|index| self.audit_charges(billing, index));
        let problems =
            up.flat_map(|index| [self.audit_region(billing, index), self.audit_months(billing, index)].concat());
        problems.map(|problem| format!("ledgers_agree: {problem}")).chain(charges).collect()
    }

    /// Checks that each sale to a surviving buyer is confirmed without a person, for the amount that the rule gives.
    fn audit_charges(&self, billing: &BillingState, index: usize) -> Vec<String> {
        let last = store::keys_of(TaskId([u8::MAX; 16])).1;
        let rows = store::runs(&billing.regions[index].disk, last, usize::MAX).expect(NO_FAILURE);
        let problem = |((run, _), row): (store::Key, Run)| {
            let Run::Sale(sale) = row else { return None };
            // A buyer whose clock went back cannot confirm the time, so a person approves the receipt.
            let is_about_clocks =
                |open: &&SignedReceipt| billing.histories.have_clocks_differed && open.ground() == Some(Ground::Time);
            let disputed = sale.receipts.open.as_ref().filter(is_about_clocks).map(|open| &open.receipt);
            let problem = match disputed.or(sale.receipts.agreed()).filter(|receipt| receipt.is_closing()) {
                _ if self.lost.contains(&self.index(sale.buyer)) => return None,
                Some(receipt) => {
                    let credit = invoiced_excess(&billing.regions[index].disk, run).expect(NO_FAILURE);
                    // The buyer asks for the credit note only if the receipt itself shows an excess.
                    let credit = credit.filter(|_| receipt.invoiced_excess().is_some());
                    self.audit_charge(&billing.histories, receipt, credit.map_or(0, |it| it.micro())).err()?
                }
                None => {
                    format!("it is not confirmed: {:?}", sale.receipts.open.map(|it| (it.receipt.usage, it.objection)))
                }
            };
            Some(format!("charges_follow_rule: {} {} at {}: {problem}", run.task, run.fence, self.nodes[index].member))
        };
        rows.into_iter().filter_map(problem).collect()
    }

    /// Checks that each month with a surviving partner is closed by a statement that equals this region's receipts.
    fn audit_months(&self, billing: &BillingState, index: usize) -> Vec<String> {
        let me = self.nodes[index].member;
        let mut months = store::months(&billing.regions[index].disk).expect(NO_FAILURE);
        months.retain(|key, month| {
            let is_closed = month.agreed().is_some_and(|statement| statement.summary.matches(&month.summary()));
            !is_closed && !self.lost.contains(&self.index(key.partner))
        });
        months.keys().map(|key| format!("{} with {} is not closed at {me}", key.period, key.partner)).collect()
    }

    fn audit_region(&self, billing: &BillingState, index: usize) -> Vec<String> {
        let (disk, me) = (&billing.regions[index].disk, self.nodes[index].member);
        let (mut problems, mut owed) = (Vec::new(), BTreeMap::<MemberId, i128>::new());
        for ((run, side), row) in
            store::runs(disk, store::keys_of(TaskId([u8::MAX; 16])).1, usize::MAX).expect(NO_FAILURE)
        {
            let amount = row.receipts().agreed().map_or(0, |receipt| i128::from(receipt.amount.micro()));
            let (partner, other_side) = match &row {
                Run::Sale(sale) => (sale.buyer, Side::Buyer),
                Run::Purchase(purchase) => (purchase.provider, Side::Provider),
            };
            *owed.entry(partner).or_default() += if side == Side::Provider { amount } else { -amount };
            if !self.lost.contains(&self.index(partner)) {
                let other =
                    store::run(&billing.regions[self.index(partner)].disk, (run, other_side)).expect(NO_FAILURE);
                let problem = audit_run(&row, other.as_ref()).err();
                problems.extend(problem.map(|what| format!("{} {} at {me}: {what}", run.task, run.fence)));
            }
        }
        let balances = store::balances(disk).expect(NO_FAILURE);
        if balances.values().map(Balance::net).sum::<i128>() != 0 {
            problems.push(format!("debits and credits differ at {me}"));
        }
        for ((account, _), balance) in &balances {
            let expected = match account {
                Account::Partner(partner) => owed.get(partner).copied().unwrap_or(0),
                Account::Reserved(_) => 0,
                _ => continue,
            };
            if balance.net() != expected {
                problems.push(format!("{account:?} at {me} holds {}, but its receipts give {expected}", balance.net()));
            }
        }
        problems
    }
}

/// Checks one party's row of a run against the other's.
fn audit_run(row: &Run, other: Option<&Run>) -> Result<(), &'static str> {
    let (own, theirs) = (row.receipts(), other.map(Run::receipts));
    if own.is_disputed() {
        return theirs.filter(|theirs| theirs.is_disputed()).map(drop).ok_or("a one-sided dispute");
    }
    if own.agreed() != theirs.and_then(|theirs| theirs.agreed()) {
        return Err("the parties hold different receipts");
    }
    Ok(())
}
