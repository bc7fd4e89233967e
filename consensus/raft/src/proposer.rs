//! The leader's write queue (group commit). Writes that arrive while an append is in flight are batched into one
//! message per replica and one sync.

use crate::gather::Gather;
use crate::state_machine::Raft;
use crate::types::{Outcome, Proposal};
use futures::StreamExt as _;
use openraft::errors::ClientWriteError;
use openraft::raft::WriteOption;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Capacity of the queue. Further callers wait (backpressure).
const WAITING_MAX: usize = 1_024;
/// Maximum number of proposals in one append.
const BATCH_MAX: usize = 64;
/// Number of appends in flight at which new proposals start to be batched.
const BATCHING_THRESHOLD: usize = 1;
/// Maximum time to wait for the next proposals of callers that just got a response.
const LINGER_MAX: Duration = Duration::from_millis(10);
/// An append that takes longer than this does not hold up the next one.
const SLOW_APPEND: Duration = Duration::from_millis(30);
/// Maximum number of appends in flight, for example while there is no quorum.
const IN_FLIGHT_MAX: usize = 64;

/// Why a write has no outcome.
#[derive(Debug)]
pub enum WriteError {
    /// This replica is not, or is no longer, the leader. Retry elsewhere.
    Elsewhere,
    /// Raft stopped.
    Stopped,
}

type Written = Result<(u64, Outcome), WriteError>;

/// The sending side of the queue. Cheap to clone; the task ends when the last clone is dropped.
#[derive(Clone)]
pub struct Proposer(mpsc::Sender<(Proposal, oneshot::Sender<Written>)>);

impl Proposer {
    /// Starts a queue in front of `raft`.
    pub fn start(raft: Raft) -> Self {
        let (sender, queue) = mpsc::channel(WAITING_MAX);
        tokio::spawn(run(raft, queue));
        Self(sender)
    }

    /// Commits and applies an entry. Returns its log index and outcome.
    pub async fn write(&self, proposal: Proposal) -> Written {
        let (reply, reply_rx) = oneshot::channel();
        self.0.send((proposal, reply)).await.map_err(|_| WriteError::Stopped)?;
        reply_rx.await.unwrap_or(Err(WriteError::Stopped))
    }
}

async fn run(raft: Raft, mut queue: mpsc::Receiver<(Proposal, oneshot::Sender<Written>)>) {
    let mut waiting = Vec::new();
    let mut in_flight = JoinSet::new();
    let (mut last, mut gather) = (Instant::now(), Gather::new(LINGER_MAX));
    loop {
        let remaining = BATCH_MAX - waiting.len();
        // The time at which to send the batch; more proposals may arrive until then.
        let next = match in_flight.len() {
            many if many >= IN_FLIGHT_MAX => None,
            few if few < BATCHING_THRESHOLD => Some(gather.until(Instant::now(), waiting.len()).unwrap_or(last)),
            _ => Some(last + SLOW_APPEND),
        };
        tokio::select! {
            biased;
            came = queue.recv_many(&mut waiting, remaining), if remaining > 0 => if came == 0 { break },
            Some(back) = in_flight.join_next() => if let Ok((count, sent)) = back {
                let now = Instant::now();
                gather.back(now, count, waiting.len(), now - sent);
            },
            () = tokio::time::sleep_until(next.unwrap_or(last)), if !waiting.is_empty() && next.is_some() => {}
        }
        let now = Instant::now();
        let may = match in_flight.len() {
            many if many >= IN_FLIGHT_MAX => false,
            few if few < BATCHING_THRESHOLD => gather.until(now, waiting.len()).is_none() || waiting.len() == BATCH_MAX,
            _ => now - last >= SLOW_APPEND,
        };
        if waiting.is_empty() || !may {
            continue;
        }
        last = now;
        let (proposals, replies): (Vec<Proposal>, Vec<_>) = waiting.drain(..).unzip();
        let raft = raft.clone();
        in_flight.spawn(async move {
            let count = proposals.len();
            if let Ok(written) = raft.client_write_many(proposals, WriteOption::default()).await {
                // The stream ends early if Raft stops, and panics if it is polled after its end.
                let mut written = written.fuse();
                for reply in replies {
                    let result = match written.next().await {
                        Some(Ok(Ok(written))) => Ok((written.log_id.index(), written.response)),
                        Some(Ok(Err(
                            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
                        ))) => Err(WriteError::Elsewhere),
                        _ => Err(WriteError::Stopped),
                    };
                    let _ = reply.send(result);
                }
            }
            (count, now)
        });
    }
    while in_flight.join_next().await.is_some() {}
}
