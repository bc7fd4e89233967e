//! Group commit for identifier changes: concurrent changes share one signature, one log entry and one sync.
//!
//! The first change is sent immediately. Changes that arrive meanwhile form the next batch. That batch is sent when the
//! previous one returns (after a short wait for its callers' next changes), when it is large enough, or when the
//! previous one is slow. Each caller gets the outcome of its own change.

use crate::interface::{Outcome, RegistryError};
use consensus_raft::Gather;
use consensus_registry::command::REGISTRATIONS_MAX;
use consensus_registry::{Command, IdentifierChange, Response};
use std::future::Future;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Queue capacity; further changes are refused.
const WAITING_MAX: usize = 8_192;
/// While fewer batches than this are in flight, a batch of any size is sent.
const EAGER_BATCHES: usize = 1;
/// A batch with this many identifiers is sent without waiting for those in flight.
const FULL_BATCH_ITEMS: usize = 250;
/// Maximum wait for callers of the previous batch to submit again.
const LINGER_MAX: Duration = Duration::from_millis(10);
/// Maximum batches in flight; far below the registry's sequence window.
const IN_FLIGHT_MAX: usize = 16;
/// A batch that takes longer than this does not hold up the next one.
const SLOW_BATCH: Duration = Duration::from_millis(50);
/// Maximum bytes of identifier text per batch; a command holds 256 KiB.
const TEXT_BYTES_MAX: usize = 192 << 10;

type ReplySender = oneshot::Sender<Result<Outcome, RegistryError>>;

/// The handle for submitting changes.
pub(crate) struct Batches(mpsc::Sender<(IdentifierChange, ReplySender)>);

/// The receiving end, run as a background task.
pub(crate) struct Queue(mpsc::Receiver<(IdentifierChange, ReplySender)>);

impl Batches {
    pub fn new() -> (Self, Queue) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (Self(sender), Queue(receiver))
    }

    /// Commits a change, batched with concurrent ones.
    pub async fn submit(&self, change: IdentifierChange) -> Result<Outcome, RegistryError> {
        let (reply, reply_rx) = oneshot::channel();
        self.0.try_send((change, reply)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => RegistryError::Busy,
            mpsc::error::TrySendError::Closed(_) => RegistryError::NoQuorum,
        })?;
        reply_rx.await.unwrap_or(Err(RegistryError::NoQuorum))
    }
}

impl Queue {
    /// Runs until the handle is dropped. `commit` sends one command to the leader.
    pub async fn run<F>(mut self, commit: impl Fn(Command) -> F)
    where
        F: Future<Output = Result<Outcome, RegistryError>> + Send + 'static,
    {
        let mut waiting: Vec<(IdentifierChange, ReplySender)> = Vec::new();
        let mut in_flight = JoinSet::new();
        let (mut last, mut gather) = (Instant::now(), Gather::new(LINGER_MAX));
        loop {
            let remaining = WAITING_MAX.saturating_sub(waiting.len());
            let next = match in_flight.len() {
                many if many >= IN_FLIGHT_MAX => None,
                few if few < EAGER_BATCHES => Some(gather.until(Instant::now(), waiting.len()).unwrap_or(last)),
                _ => Some(last + SLOW_BATCH),
            };
            tokio::select! {
                biased;
                came = self.0.recv_many(&mut waiting, remaining), if remaining > 0 => if came == 0 { break },
                Some(back) = in_flight.join_next() => if let Ok((count, sent)) = back {
                    let now = Instant::now();
                    gather.back(now, count, waiting.len(), now - sent);
                },
                () = tokio::time::sleep_until(next.unwrap_or(last)), if !waiting.is_empty() && next.is_some() => {}
            }
            while !waiting.is_empty() && in_flight.len() < IN_FLIGHT_MAX {
                let items: usize = waiting.iter().map(|(change, _)| change.items()).sum();
                let now = Instant::now();
                let may = items >= FULL_BATCH_ITEMS
                    || if in_flight.len() < EAGER_BATCHES {
                        gather.until(now, waiting.len()).is_none()
                    } else {
                        now - last >= SLOW_BATCH
                    };
                if !may {
                    break;
                }
                let (changes, replies): (Vec<_>, Vec<_>) = waiting.drain(..fitting(&waiting)).unzip();
                last = now;
                let committed = commit(together(changes));
                in_flight.spawn(async move {
                    let count = replies.len();
                    send_outcomes(committed.await, replies);
                    (count, now)
                });
            }
        }
        while in_flight.join_next().await.is_some() {}
    }
}

/// How many changes from the front of the queue fit in one command; at least one.
fn fitting(waiting: &[(IdentifierChange, ReplySender)]) -> usize {
    let (mut items, mut bytes) = (0, 0);
    let fits = |(change, _): &&(IdentifierChange, ReplySender)| {
        items += change.items();
        bytes += match change {
            IdentifierChange::Register { items, .. } => items.iter().map(|item| item.text.len() + 8).sum(),
            IdentifierChange::Revise { text, .. } => text.len() + 64,
            IdentifierChange::Retire { .. } => 96,
        };
        items <= REGISTRATIONS_MAX && bytes <= TEXT_BYTES_MAX
    };
    waiting.iter().take_while(fits).count().max(1)
}

fn together(mut changes: Vec<IdentifierChange>) -> Command {
    match changes.pop() {
        Some(only) if changes.is_empty() => only.into(),
        last => {
            changes.extend(last);
            Command::Batch(changes)
        }
    }
}

fn send_outcomes(outcome: Result<Outcome, RegistryError>, replies: Vec<ReplySender>) {
    match outcome {
        Ok(Outcome::Committed { index, response: Response::Batch(outcomes) }) => {
            for (reply, outcome) in replies.into_iter().zip(outcomes) {
                let _ = reply.send(Ok(Outcome::Committed { index, response: outcome.into() }));
            }
        }
        same => {
            for reply in replies {
                let _ = reply.send(same.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_registry::{ChangeOutcome, ItemOutcome, Registration};
    use cpi::ids::StableKey;
    use std::sync::{Arc, Mutex};
    use tokio::sync::Semaphore;

    fn register(number: u64) -> IdentifierChange {
        IdentifierChange::Register { items: vec![Registration { text: number.to_string() }], release: 1 }
    }

    fn key(text: &str) -> StableKey {
        let mut key = StableKey([0; 16]);
        key.0[..text.len()].copy_from_slice(text.as_bytes());
        key
    }

    fn outcome(change: &IdentifierChange) -> ChangeOutcome {
        let IdentifierChange::Register { items, .. } = change else { panic!("only registrations are sent") };
        ChangeOutcome::Registered(vec![ItemOutcome::Registered { key: key(&items[0].text), revision: 1 }])
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_changes_are_batched_and_each_gets_its_own_outcome() {
        let (batches, queue) = Batches::new();
        let batches = Arc::new(batches);
        let (sizes, gate) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Semaphore::new(0)));
        let (seen, wait) = (Arc::clone(&sizes), Arc::clone(&gate));
        tokio::spawn(queue.run(move |command| {
            let changes = match command {
                Command::Batch(changes) => changes,
                other => vec![IdentifierChange::try_from(other).expect("a change")],
            };
            seen.lock().unwrap().push(changes.len());
            let wait = Arc::clone(&wait);
            async move {
                wait.acquire().await.expect("open").forget();
                let mut outcomes: Vec<ChangeOutcome> = changes.iter().map(outcome).collect();
                let response = match outcomes.len() {
                    1 => outcomes.remove(0).into(),
                    _ => Response::Batch(outcomes),
                };
                Ok(Outcome::Committed { index: 7, response })
            }
        }));
        let mut callers = JoinSet::new();
        let call = |number| {
            let batches = Arc::clone(&batches);
            async move { (number, batches.submit(register(number)).await) }
        };
        for number in 21..21 + EAGER_BATCHES as u64 {
            callers.spawn(call(number));
            while sizes.lock().unwrap().len() as u64 + 20 < number {
                tokio::task::yield_now().await;
            }
        }
        for number in 1..=20 {
            callers.spawn(call(number));
        }
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(*sizes.lock().unwrap(), [1; EAGER_BATCHES], "a small batch waits for the batches in flight");
        gate.add_permits(EAGER_BATCHES + 1);
        while let Some(done) = callers.join_next().await {
            let (number, outcome) = done.expect("it ran");
            let items = vec![ItemOutcome::Registered { key: key(&number.to_string()), revision: 1 }];
            assert_eq!(outcome, Ok(Outcome::Committed { index: 7, response: Response::Registered(items) }));
        }
        assert_eq!(sizes.lock().unwrap()[EAGER_BATCHES..], [20]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_that_takes_long_does_not_hold_up_the_next_and_none_grows_too_large() {
        let (batches, queue) = Batches::new();
        let batches = Arc::new(batches);
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&sizes);
        tokio::spawn(queue.run(move |command| {
            seen.lock().unwrap().push(if let Command::Batch(changes) = command { changes.len() } else { 1 });
            std::future::pending()
        }));
        let mut callers = JoinSet::new();
        for number in 0..=1100 {
            let batches = Arc::clone(&batches);
            callers.spawn(async move { batches.submit(register(number)).await });
        }
        let end = Instant::now() + SLOW_BATCH * 8;
        while sizes.lock().unwrap().iter().sum::<usize>() < 1101 {
            assert!(Instant::now() < end, "{sizes:?}");
            tokio::time::sleep(SLOW_BATCH / 4).await;
        }
        assert!(sizes.lock().unwrap().iter().all(|size| *size <= REGISTRATIONS_MAX), "{sizes:?}");
    }
}
