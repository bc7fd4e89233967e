//! An honest exchange between a buyer and a provider, recorded before each message: runs across the end of a month, a
//! wrong price, a disputed correction, a statement and a payment.

use consensus_base::time::Timestamp;
use consensus_billing::memory::{Contents, MemoryStore};
use consensus_billing::money::{Currency, Money};
use consensus_billing::observation::{Award, Ending, Observation, Outcome, TaskFacts, TaskProgress};
use consensus_billing::payment::{Payment, PaymentKey};
use consensus_billing::period::Calendar;
use consensus_billing::rating::Terms;
use consensus_billing::receipt::Message;
use consensus_billing::{Billing, Commit, Config, DAY_MS, Identity, ReceiveError, SettlementConfig};
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::Quantity;
use cpi::run::RunId;
use ed25519_dalek::SigningKey;
use std::sync::LazyLock;

pub const FEDERATION: [u8; 32] = [9; 32];
pub const TOLERANCE_MS: u64 = 2_000;
const BUYER: MemberId = MemberId(1);
const PROVIDER: MemberId = MemberId(2);
const PRICE: u64 = 3_600_000;
const QUANTITY: Quantity = Quantity { cpu_milli: 1000, memory_bytes: 1 << 30, storage_bytes: 0, chip_milli: 0 };

pub static HISTORY: LazyLock<Vec<Delivery>> = LazyLock::new(record);

/// A message, and its recipient's state before it arrived.
pub struct Delivery {
    pub from: MemberId,
    pub message: Message,
    to: MemberId,
    now: Timestamp,
    disk: MemoryStore,
}

impl Delivery {
    /// The recipient, started from a copy of its disk.
    pub fn recipient(&self) -> Node {
        Node::open(self.to, copy(&self.disk), self.now)
    }
}

fn copy(disk: &MemoryStore) -> MemoryStore {
    let (from, to) = (disk.lock(), MemoryStore::default());
    *to.lock() = Contents { rows: from.rows.clone(), tasks: from.tasks.clone() };
    to
}

pub fn key(member: MemberId) -> &'static SigningKey {
    static KEYS: LazyLock<[SigningKey; 2]> = LazyLock::new(|| [1, 2].map(|seed| SigningKey::from_bytes(&[seed; 32])));
    &KEYS[usize::from(member == PROVIDER)]
}

pub fn owns(member: MemberId, public: &[u8; 32]) -> bool {
    [BUYER, PROVIDER].contains(&member) && key(member).verifying_key().as_bytes() == public
}

pub fn cny(micro: i128) -> Money {
    Money::new(micro, Currency::new("CNY")).expect("in range")
}

/// Billing at one region.
pub struct Node {
    pub me: MemberId,
    pub now: Timestamp,
    pub disk: MemoryStore,
    pub billing: Billing<MemoryStore>,
}

impl Node {
    pub fn open(me: MemberId, disk: MemoryStore, now: Timestamp) -> Self {
        let config = Config {
            interim_every_ms: 10_000,
            tolerance_ms: TOLERANCE_MS,
            answer_within_ms: 600_000,
            lease_margin_ms: 20_000,
            default_project: "default".into(),
            settlement: SettlementConfig {
                grace_ms: 20_000,
                payment_ms: DAY_MS,
                tax_ppm: 60_000,
                tax_ppm_max: 100_000,
                ..SettlementConfig::default()
            },
        };
        let identity = Identity { me, federation: FEDERATION, key: key(me).clone() };
        Self { me, now, billing: Billing::open(identity, config, disk.clone()).expect("its own rows"), disk }
    }

    pub fn receive(&mut self, from: MemberId, message: Message) -> Result<(), ReceiveError> {
        self.billing.receive(self.now, from, message, owns)
    }

    pub fn wait(&mut self, ms: u64) {
        self.now.0 += ms;
        self.billing.handle_timeout(self.now).expect("its own rows");
    }

    pub fn commit(&mut self) -> Commit {
        let commit = self.billing.commit(self.now);
        self.disk.apply(commit.writes.clone());
        commit
    }

    fn observe(&mut self, observation: Observation) {
        self.billing.observe(self.now, observation).expect("its own rows");
    }
}

fn run(task: u8) -> RunId {
    RunId { task: TaskId([task; 16]), fence: Fence { epoch: Epoch { counter: 1, member: BUYER }, attempt: 1 } }
}

/// Starts a run that is awarded at [`PRICE`] and charged at `price`.
fn start([buyer, provider]: &mut [Node; 2], run: RunId, price: u64) {
    let terms = |price_hour_micro| {
        let currency = Currency::new("CNY");
        Terms { lease: LeaseId([1; 16]), pool: "main".into(), class: "std".into(), price_hour_micro, currency }
    };
    let award = Award { provider: PROVIDER, terms: terms(PRICE), quantity: Some(QUANTITY), at: buyer.now };
    let bound = Some((run.fence, award));
    let progress = TaskProgress { task: run.task, bound, is_running: true, ending: None, is_ended: false };
    let (project, replaced) = ("vision".into(), Vec::new());
    let facts = TaskFacts { origin: BUYER, project, max_runtime_ms: 600_000, progress: progress.clone(), replaced };
    buyer.disk.lock().tasks.insert(run.task, facts);
    buyer.observe(Observation::Task(progress));
    provider.observe(Observation::Leased { run, terms: terms(price), quantity: QUANTITY, freezes: true });
    provider.observe(Observation::Running(run));
}

fn finish([buyer, provider]: &mut [Node; 2], run: RunId, wall_ms: u64) {
    let ending = Ending { at: buyer.now, wall_ms: Some(wall_ms), is_lost: false };
    let progress = buyer.disk.lock().tasks.get_mut(&run.task).map(|facts| {
        (facts.progress.ending, facts.progress.is_ended) = (Some(ending), true);
        facts.progress.clone()
    });
    buyer.observe(Observation::Task(progress.expect("it was started")));
    provider.observe(Observation::Ended(run, Outcome { wall_ms: Some(wall_ms), ..Outcome::default() }));
    provider.observe(Observation::Settled(run));
}

fn record() -> Vec<Delivery> {
    let begin = Timestamp(Calendar::default().end("2026-01".parse().expect("a month")).0 - 15_000);
    let mut nodes = [BUYER, PROVIDER].map(|me| Node::open(me, MemoryStore::default(), begin));
    let key = PaymentKey { payer: BUYER, payee: PROVIDER, reference: "transfer 1".into() };
    let mut history: Vec<Delivery> = Vec::new();
    let mut in_flight: Vec<(MemberId, MemberId, Message)> = Vec::new();
    for second in 0..60 {
        let now = nodes[0].now;
        match second {
            0 => {
                for (task, price) in [(1, PRICE), (2, PRICE), (3, 2 * PRICE)] {
                    start(&mut nodes, run(task), price);
                }
            }
            5 => (2..=3).for_each(|task| finish(&mut nodes, run(task), 5_000)),
            22 => finish(&mut nodes, run(1), 22_000),
            26 => nodes[1].billing.correct(now, run(1), cny(90_000), "storage").expect("a final receipt"),
            45 => {
                let payment = Payment { key: key.clone(), amount: cny(20_000), paid_at: now };
                nodes[0].billing.record_payment(now, payment).expect("a valid payment");
            }
            50 => nodes[1].billing.decide_payment(now, &key, true).expect("a claim"),
            _ => {}
        }
        for node in &mut nodes {
            let (me, mut sent) = (node.me, node.commit().messages);
            for (from, to, message) in in_flight.extract_if(.., |(_, to, _)| *to == me) {
                if history.iter().all(|earlier| earlier.message != message) {
                    history.push(Delivery { from, message: message.clone(), to, now, disk: copy(&node.disk) });
                }
                node.receive(from, message).expect("an honest message");
                sent.extend(node.commit().messages);
            }
            in_flight.extend(sent.into_iter().map(|(to, message)| (me, to, message)));
            node.wait(1_000);
        }
    }
    history
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn the_history_has_every_kind_of_message() {
        let kinds: HashSet<_> = HISTORY.iter().map(|delivery| std::mem::discriminant(&delivery.message)).collect();
        assert_eq!(kinds.len(), 5);
    }
}
