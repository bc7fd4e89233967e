//! Closes a month of many receipts between two regions, each with its own RocksDB, and prints the figures as JSON.
//!
//! The month's runs go through the whole exchange first. Then both regions restart and close it. Last, the buyer reads
//! every charge of the month, as an export does, and checks their sum against the statement.

use consensus_base::time::Timestamp;
use consensus_billing::money::Currency;
use consensus_billing::month::MonthKey;
use consensus_billing::observation::{Award, Ending, Outcome, TaskFacts, TaskProgress};
use consensus_billing::period::{Calendar, Period};
use consensus_billing::rating::Terms;
use consensus_billing::receipt::Message;
use consensus_billing::run::Side;
use consensus_billing::store::{self, ReadError, Row, Store, Table};
use consensus_billing::{Billing, Config, DAY_MS, Identity, Observation, SettlementConfig};
use consensus_store::{RecordBatch, Records};
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::Quantity;
use cpi::run::RunId;
use ed25519_dalek::SigningKey;
use std::error::Error;
use std::time::Instant;

const BUYER: usize = 0;
const PROVIDER: usize = 1;
const RUNS_AT_ONCE: u64 = 1_000;
const RUN_MS: u64 = 1_000;

type Fallible<T> = Result<T, Box<dyn Error>>;

#[derive(Clone)]
struct Disk(Records);

fn id_of(table: Table) -> consensus_store::Table {
    consensus_store::Table(b'A' + table as u8)
}

fn failed(error: impl ToString) -> ReadError {
    ReadError(error.to_string())
}

impl Store for Disk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.get(id_of(table), key).map_err(failed)
    }

    fn scan(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError> {
        self.0.scan(id_of(table), from, None, limit).map_err(failed)
    }

    fn scan_back(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError> {
        self.0.scan_back(id_of(table), from, limit).map_err(failed)
    }

    fn task(&self, _: TaskId) -> Result<Option<TaskFacts>, ReadError> {
        Ok(None)
    }
}

fn open(disks: &[Disk; 2]) -> Fallible<[Billing<Disk>; 2]> {
    let open = |region: usize| {
        let key = SigningKey::from_bytes(&[region as u8; 32]);
        let config = Config {
            interim_every_ms: 300_000,
            tolerance_ms: 5_000,
            answer_within_ms: DAY_MS,
            lease_margin_ms: 20_000,
            default_project: "default".into(),
            settlement: SettlementConfig::default(),
        };
        Billing::open(Identity { me: MemberId(region as u64), federation: [0; 32], key }, config, disks[region].clone())
    };
    Ok([open(BUYER)?, open(PROVIDER)?])
}

/// Commits and delivers until no message is left.
fn exchange(regions: &mut [Billing<Disk>; 2], disks: &[Disk; 2], now: Timestamp) -> Fallible<()> {
    loop {
        let mut is_quiet = true;
        for from in [BUYER, PROVIDER] {
            let (commit, mut batch) = (regions[from].commit(now), RecordBatch::default());
            for write in &commit.writes {
                match &write.value {
                    Some(value) => batch.put(id_of(write.table), &write.key, value),
                    None => batch.delete(id_of(write.table), &write.key),
                }
            }
            disks[from].0.write_blocking(batch)?;
            for (to, message) in commit.messages {
                let message = Message::from_bytes(&message.to_bytes())?;
                regions[to.0 as usize].receive(now, MemberId(from as u64), message, |_, _| true)?;
                is_quiet = false;
            }
        }
        if is_quiet {
            return Ok(());
        }
    }
}

fn run(regions: &mut [Billing<Disk>; 2], number: u64, at: Timestamp) -> Fallible<()> {
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(BUYER as u64) }, attempt: 1 };
    let run = RunId { task: TaskId(u128::from(number).to_be_bytes()), fence };
    let terms = Terms {
        lease: LeaseId(run.task.0),
        pool: format!("pool-{}", number % 4).into(),
        class: format!("class-{}", number % 5).into(),
        price_hour_micro: 1_000_000 + number % 977,
        currency: Currency::new("CNY"),
    };
    let (quantity, end) = (Quantity { cpu_milli: 1000, ..Quantity::default() }, Timestamp(at.0 + RUN_MS));
    let award = Award { provider: MemberId(PROVIDER as u64), terms: terms.clone(), quantity: Some(quantity), at };
    let ending = Some(Ending { at: end, wall_ms: Some(RUN_MS), is_lost: false });
    let task = TaskProgress { task: run.task, bound: Some((fence, award)), is_running: false, ending, is_ended: true };
    regions[BUYER].observe(end, Observation::Task(task))?;
    let provider = &mut regions[PROVIDER];
    provider.observe(at, Observation::Leased { run, terms, quantity, freezes: false })?;
    provider.observe(end, Observation::Ended(run, Outcome { wall_ms: Some(RUN_MS), ..Outcome::default() }))?;
    Ok(provider.observe(end, Observation::Settled(run))?)
}

fn main() -> Fallible<()> {
    let receipts: u64 = std::env::args().skip(1).find(|it| it != "--bench").map_or(Ok(1_000_000), |it| it.parse())?;
    let (folder, period) = (tempfile::tempdir()?, "2026-01".parse::<Period>()?);
    let open_disks = || -> Fallible<[Disk; 2]> {
        let disk = |name| Records::open(&folder.path().join(name)).map(Disk);
        Ok([disk("buyer")?, disk("provider")?])
    };

    let began = Instant::now();
    let disks = open_disks()?;
    let (mut regions, mut now) = (open(&disks)?, Calendar::default().start(period));
    for first in (0..receipts).step_by(RUNS_AT_ONCE as usize) {
        (first..receipts.min(first + RUNS_AT_ONCE)).try_for_each(|number| run(&mut regions, number, now))?;
        now.0 += RUN_MS;
        exchange(&mut regions, &disks, now)?;
    }
    drop((regions, disks));
    let exchange_s = began.elapsed().as_secs_f64();

    let began = Instant::now();
    let disks = open_disks()?;
    let mut regions = open(&disks)?;
    let (restart_s, began) = (began.elapsed().as_secs_f64(), Instant::now());
    exchange(&mut regions, &disks, Calendar::default().end(period))?;
    let close_s = began.elapsed().as_secs_f64();
    let month = store::month(&disks[PROVIDER], MonthKey { side: Side::Provider, partner: MemberId(0), period })?;
    let statement = month.as_ref().and_then(|month| month.agreed()).ok_or("the month is not closed")?;

    let began = Instant::now();
    let (mut after, mut runs, mut total) = (None, 0, 0);
    while let page @ [.., (last, _)] = &store::charged_runs(&disks[BUYER], period, after, 1_000)?[..] {
        let charges = page.iter().filter_map(|(_, run)| run.receipts().agreed()).flat_map(|receipt| receipt.charges());
        total += charges.map(|charge| charge.sums.amount_micro).sum::<i128>();
        (after, runs) = (Some(*last), runs + page.len() as u64);
    }
    let read_s = began.elapsed().as_secs_f64();
    assert_eq!((runs, total), (receipts, statement.invoices()[0].total_micro));

    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
    let peak_mib = peak.trim().trim_end_matches(" kB").parse::<u64>()? / 1024;
    println!(
        "{{\"receipts\": {receipts}, \"exchange_s\": {exchange_s:.1}, \"restart_s\": {restart_s:.3}, \
         \"close_s\": {close_s:.3}, \"read_all_s\": {read_s:.2}, \"peak_mib\": {peak_mib}}}"
    );
    Ok(())
}
