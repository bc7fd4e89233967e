//! The driver's bounded queue. Placement, the mesh and the routes append to it without waiting.

use crate::backlog::Entry;
use crate::products::SoldAs;
use crate::store::NodeStore;
use bytes::Bytes;
use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_billing::charging::Fact;
use consensus_billing::money::Money;
use consensus_billing::payment::{Payment, PaymentKey};
use consensus_billing::period::Period;
use consensus_billing::rental::{Rental, RentalPeriod};
use consensus_billing::tariff::Tariffs;
use consensus_billing::{Billing, Observation, SettleError};
use consensus_core::negotiation::{Attempt, CheckpointMark, LeaseRecord, Record, Restored, RunNotice};
use cpi::ids::MemberId;
pub(crate) use node_api::time::now;
use node_api::time::read;
use node_tasks::observer::RunObserver;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Maximum number of queued inputs: many seconds of placement at its highest rate.
const INPUTS_MAX: usize = 1 << 19;
/// Maximum queued messages and their total size. Providers repeat what is dropped.
const FRAMES_MAX: (usize, usize) = (4_096, 32 << 20);
const STEP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An operator's decision.
pub(crate) enum Decision {
    Correct(Attempt, Money, String),
    /// A correction that issues a credit note.
    Credit(Attempt, Money, String, consensus_billing::receipt::Credit),
    Approve(Attempt, Money),
    /// Ends the open period of a machine.
    EndPeriod(Attempt),
    /// The current periods of a lasting volume.
    Rent(cpi::ids::TaskId, Rental, Vec<RentalPeriod>),
    Close(Period),
    /// The provider, the month, and when the statement was issued.
    ApproveStatement(MemberId, Period, Timestamp),
    RecordPayment(Payment),
    /// The payment, and whether it was received.
    DecidePayment(PaymentKey, bool),
    /// Takes documents back from a partner.
    Recover(Recovery),
}

type Recovery = Box<dyn FnOnce(&mut Billing<NodeStore>) -> Result<(), SettleError> + Send>;

/// Reads the state after a commit, in which each run counts exactly once.
pub(crate) type Read = Box<dyn FnOnce(&mut Billing<NodeStore>) + Send>;

pub(crate) type Reply = oneshot::Sender<Result<(), SettleError>>;

pub(crate) enum Input {
    Observed(Timestamp, Observation),
    Noted(Timestamp, Fact),
    Sold(Attempt, SoldAs),
    Frame(MemberId, Bytes),
    Decided(Decision, Reply),
    Tariffs(Tariffs),
    Read(Read),
    /// The node's time has stepped by this many milliseconds. It precedes all inputs from after the step.
    Stepped(i64),
}

#[derive(Default)]
struct Queue {
    inputs: Vec<Input>,
    frames: usize,
    frame_bytes: usize,
    dropped: usize,
    is_closed: bool,
    /// The sum of the steps of the node's time that have been queued, or came before this inbox.
    steps_ms: i64,
}

impl Queue {
    fn follow_steps(&mut self, steps_ms: i64) {
        let step_ms = steps_ms - std::mem::replace(&mut self.steps_ms, steps_ms);
        if step_ms != 0 {
            self.inputs.push(Input::Stepped(step_ms));
        }
    }
}

/// The inputs of billing. It exists before placement starts, so that it misses no run.
pub struct Inbox {
    me: MemberId,
    queue: Shared<Mutex<Queue>>,
    /// Copies of the observations that were taken, in case the driver fails before it stores their effect.
    uncommitted: Shared<Mutex<Vec<Entry>>>,
    pub(crate) filled: Notify,
}

impl Inbox {
    /// An empty inbox of member `me`.
    pub fn new(me: MemberId) -> Arc<Self> {
        let queue = Queue { steps_ms: read().steps_ms, ..Queue::default() };
        Arc::new(Self {
            me,
            queue: Shared::new(Mutex::new(queue)),
            uncommitted: Shared::default(),
            filled: Notify::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends the inputs that `produce` passes to its argument.
    pub(crate) fn append(&self, produce: impl FnOnce(&mut dyn FnMut(Input))) {
        let mut queue = self.lock();
        if queue.is_closed {
            return;
        }
        let was_empty = queue.inputs.is_empty();
        queue.follow_steps(read().steps_ms);
        produce(&mut |input| {
            if queue.inputs.len() < INPUTS_MAX { queue.inputs.push(input) } else { queue.dropped += 1 }
        });
        if was_empty && !queue.inputs.is_empty() {
            self.filled.notify_one();
        }
    }

    /// Queues a step of the node's time although no input follows, so that the open runs are moved before a crash.
    pub(crate) async fn watch_steps(&self) {
        loop {
            node_telemetry::background::pause(STEP_POLL_INTERVAL).await;
            self.append(|_| {});
        }
    }

    pub(crate) fn note(&self, facts: impl Iterator<Item = Fact>) {
        self.append(|push| facts.for_each(|fact| push(Input::Noted(now(), fact))));
    }

    fn note_product(&self, lease: &LeaseRecord) {
        if let Some(sold_as) = SoldAs::of_lease(lease) {
            self.append(|push| push(Input::Sold(lease.attempt, sold_as)));
        }
    }

    /// Appends another member's message, unless too many are queued.
    pub(crate) fn receive(&self, from: MemberId, frame: Bytes) {
        {
            let mut queue = self.lock();
            if queue.is_closed || queue.frames >= FRAMES_MAX.0 || queue.frame_bytes + frame.len() > FRAMES_MAX.1 {
                return;
            }
            queue.frames += 1;
            queue.frame_bytes += frame.len();
        }
        self.append(|push| push(Input::Frame(from, frame)));
    }

    /// Removes all inputs, oldest first.
    pub(crate) fn take(&self) -> Vec<Input> {
        self.take_with_steps().0
    }

    /// Like [`Self::take`], and also returns the sum of the steps of the node's time up to the last of the inputs.
    pub(crate) fn take_with_steps(&self) -> (Vec<Input>, i64) {
        let Queue { inputs, dropped, steps_ms, .. } = {
            let mut queue = self.lock();
            queue.follow_steps(read().steps_ms);
            let empty = Queue { is_closed: queue.is_closed, steps_ms: queue.steps_ms, ..Queue::default() };
            std::mem::replace(&mut *queue, empty)
        };
        if dropped > 0 {
            tracing::error!(dropped, "billing fell behind and missed events of runs; restart the node to reconcile");
        }
        let observed = inputs.iter().filter_map(|input| match input {
            Input::Observed(at, seen) if !matches!(seen, Observation::Allocation(_)) => {
                Some(Entry::Observed(*at, Box::new(seen.clone())))
            }
            Input::Noted(at, fact) => Some(Entry::Noted(*at, fact.clone())),
            _ => None,
        });
        self.uncommitted.lock().unwrap_or_else(PoisonError::into_inner).extend(observed);
        (inputs, steps_ms)
    }

    /// Removes the observations of runs that [`Self::take`] has returned since the last call.
    pub(crate) fn take_uncommitted(&self) -> Vec<Entry> {
        std::mem::take(&mut self.uncommitted.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The newest tariffs in the queue.
    pub(crate) fn queued_tariffs(&self) -> Tariffs {
        let tariffs = |input: &Input| if let Input::Tariffs(tariffs) = input { Some(tariffs.clone()) } else { None };
        self.lock().inputs.iter().rev().find_map(tariffs).unwrap_or_default()
    }

    /// Discards all current and future inputs.
    pub(crate) fn close(&self) {
        *self.lock() = Queue { is_closed: true, ..Queue::default() };
    }
}

impl RunObserver for Inbox {
    fn restored(&self, restored: &Restored) {
        for lease in &restored.leases {
            self.note_product(lease);
        }

        self.note(Fact::of_restart(restored));
        let at = now();
        self.append(|push| Observation::of_restart(self.me, restored, |seen| push(Input::Observed(at, seen))));
    }

    fn stored(&self, records: &[Record]) {
        for record in records {
            if let Record::Lease(lease) = record {
                self.note_product(lease);
            }
        }

        self.note(Fact::of_records(records));

        let at = now();
        self.append(|push| {
            Observation::of_records(self.me, records, |seen| push(Input::Observed(at, seen)));
        });
    }

    fn saved(&self, run: Attempt, checkpoint: CheckpointMark) {
        self.note([Fact::Saved(run, checkpoint)].into_iter());
    }

    fn sold_copy(&self, run: Attempt, bytes: u64) {
        self.note([Fact::Copied(run, bytes)].into_iter());
    }

    fn bought_copy(&self, run: Attempt, bytes: u64) {
        self.note([Fact::Received(run, bytes)].into_iter());
    }

    fn sent(&self, run: Attempt, bytes: u64) {
        self.append(|push| push(Input::Observed(now(), Observation::Sent(run, bytes))));
    }

    fn reported(&self, run: Attempt, notice: &RunNotice) {
        if let Some(seen) = Observation::of_notice(run, notice) {
            self.append(|push| push(Input::Observed(now(), seen)));
        }
    }
}
