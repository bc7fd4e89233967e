//! Chooses when a holder's writes go to each custodian. A step commits on two disks, so only the custodian that has
//! been answering faster gets it at once. The other gets the newest state of each task in batches, as both do for a
//! closed task. To the protocol this is the delay or loss of messages. Sans-IO: callers pass the time.

use consensus_core::custody::{CUSTODIANS, CustodyRecord, Message};
use cpi::ids::{MemberId, TaskId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The longest that a write waits. It is also what a step loses if the faster custodian has just failed.
const BATCH_EVERY: Duration = Duration::from_millis(200);
/// A timed write that stays unanswered for this long counts as lost, and another is timed.
const TIMED_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Replica {
    /// The newest unsent write of each task. It has all that the earlier ones had.
    waiting: BTreeMap<TaskId, Message>,
    due: Option<Instant>,
    /// The write whose response is being timed: its task, its revision, and when it was sent.
    timed: Option<(TaskId, u64, Instant)>,
    /// The moving average of those times.
    response: Option<Duration>,
}

impl Replica {
    fn slowness(&self, now: Instant) -> Duration {
        let unanswered = self.timed.map(|(.., sent)| now.saturating_duration_since(sent));
        self.response.max(unanswered).unwrap_or_default()
    }

    fn stop_timing(&mut self, now: Instant) {
        let Some((.., sent)) = self.timed.take() else { return };
        let sample = now.saturating_duration_since(sent).min(TIMED_MAX);
        self.response = Some(self.response.map_or(sample, |average| (average * 3 + sample) / 4));
    }

    fn take(&mut self, now: Instant) -> Vec<Message> {
        let writes: Vec<_> = std::mem::take(&mut self.waiting).into_values().collect();
        self.due = None;
        if self.timed.is_some_and(|(.., sent)| sent + TIMED_MAX <= now) {
            self.stop_timing(now);
        }
        // A custodian does not hurry to store the close of a task that it knows.
        let to_time = writes.iter().find_map(|message| match message {
            Message::Write(write) if !write.record.closed || write.task.is_some() => {
                Some((write.record.task, write.record.revision, now))
            }
            _ => None,
        });
        self.timed = self.timed.or(to_time);
        writes
    }
}

/// The unsent writes of the tasks that this node holds.
#[derive(Default)]
pub(super) struct Replicas(BTreeMap<MemberId, Replica>);

impl Replicas {
    /// Queues a write, and returns any other message. Use the same `now` for all recipients of a step.
    pub fn push(&mut self, now: Instant, to: MemberId, message: Message) -> Option<Message> {
        let Message::Write(write) = &message else { return Some(message) };
        let (task, due) =
            (write.record.task, if self.may_wait(now, to, &write.record) { now + BATCH_EVERY } else { now });
        let replica = self.0.entry(to).or_default();
        replica.waiting.insert(task, message);
        replica.due = Some(replica.due.map_or(due, |earlier| earlier.min(due)));
        None
    }

    fn may_wait(&self, now: Instant, to: MemberId, record: &CustodyRecord) -> bool {
        // After a failover or during a change of custodians, one of them is probably missing.
        if record.written.counter > 1 || record.former.is_some() || record.custodians.len() != CUSTODIANS {
            return false;
        }
        let rank = |member: MemberId| {
            let slowness = self.0.get(&member).map(|replica| replica.slowness(now)).unwrap_or_default();
            (slowness, record.custodians.iter().position(|custodian| *custodian == member))
        };
        record.closed || record.seats().any(|other| other != record.written.member && rank(other) < rank(to))
    }

    /// Notes a custodian's message, which may be the response to a timed write.
    pub fn received(&mut self, now: Instant, from: MemberId, message: &Message) {
        if let Message::Written { task, revision, .. } = message
            && let Some(replica) = self.0.get_mut(&from)
            && replica.timed.is_some_and(|(timed, least, _)| timed == *task && least <= *revision)
        {
            replica.stop_timing(now);
        }
    }

    /// When to call [`Self::take_due`].
    pub fn due(&self) -> Option<Instant> {
        self.0.values().filter_map(|replica| replica.due).min()
    }

    /// Takes all writes to each custodian for which one is due.
    pub fn take_due(&mut self, now: Instant) -> impl Iterator<Item = (MemberId, Vec<Message>)> {
        let due = self.0.iter_mut().filter(move |(_, replica)| replica.due.is_some_and(|due| due <= now));
        due.map(move |(to, replica)| (*to, replica.take(now)))
    }

    /// Makes all writes due.
    pub fn hurry(&mut self, now: Instant) {
        for replica in self.0.values_mut() {
            replica.due = replica.due.map(|_| now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::custody::Write;

    const MS: Duration = Duration::from_millis(1);

    fn record(revision: u64) -> CustodyRecord {
        let mut record = CustodyRecord::submitted(TaskId([1; 16]), (1..=3).map(MemberId).collect(), MemberId(1));
        record.revision = revision;
        record
    }

    /// The recipient and revision of each write that is due.
    fn sent(replicas: &mut Replicas, now: Instant) -> Vec<(u64, u64)> {
        let revision = |message: Message| match message {
            Message::Write(write) => write.record.revision,
            other => panic!("{other:?}"),
        };
        let each = replicas.take_due(now);
        each.flat_map(|(to, writes)| writes.into_iter().map(move |write| (to.0, revision(write)))).collect()
    }

    fn step(replicas: &mut Replicas, now: Instant, record: &CustodyRecord) -> Vec<(u64, u64)> {
        for to in [2, 3] {
            let write = Write { boot: 1, record: record.clone(), task: None, events: Vec::new() };
            assert!(replicas.push(now, MemberId(to), Message::Write(Box::new(write))).is_none());
        }
        sent(replicas, now)
    }

    fn answer(replicas: &mut Replicas, now: Instant, from: u64, revision: u64) {
        let CustodyRecord { task, written, .. } = record(revision);
        replicas.received(now, MemberId(from), &Message::Written { task, written, revision, events: 0 });
    }

    #[test]
    fn the_faster_custodian_gets_each_step_at_once_until_it_falls_silent() {
        let (mut replicas, start) = (Replicas::default(), Instant::now());
        assert_eq!(step(&mut replicas, start, &record(1)), [(2, 1)]);
        answer(&mut replicas, start + 30 * MS, 2, 1);
        assert_eq!(step(&mut replicas, start + 30 * MS, &record(2)), [(3, 2)], "the other has not been timed yet");
        answer(&mut replicas, start + 40 * MS, 3, 2);
        assert_eq!(step(&mut replicas, start + 40 * MS, &record(3)), [(3, 3)]);
        let due = start + 30 * MS + BATCH_EVERY;
        assert_eq!(replicas.due(), Some(due));
        assert_eq!(sent(&mut replicas, due), [(2, 3)], "only the newest state");
        answer(&mut replicas, due + 30 * MS, 2, 3);
        assert_eq!(step(&mut replicas, due + 30 * MS, &record(4)), [(2, 4)]);
    }

    #[test]
    fn a_close_waits_for_both_and_an_adopted_task_for_neither() {
        let (mut replicas, now) = (Replicas::default(), Instant::now());
        assert!(step(&mut replicas, now, &CustodyRecord { closed: true, ..record(1) }).is_empty());
        replicas.hurry(now);
        assert_eq!(sent(&mut replicas, now), [(2, 1), (3, 1)]);
        let mut adopted = record(2);
        adopted.written.counter = 2;
        assert_eq!(step(&mut replicas, now, &adopted), [(2, 2), (3, 2)]);
        assert_eq!(replicas.due(), None);
    }
}
