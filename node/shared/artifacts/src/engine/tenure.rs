//! Who owns one store: a lease in the store itself, without conditional writes. Sans-IO.
//!
//! The owner rewrites one [`Record`] at each probe, with a counter that only grows. Every node that uses the store reads
//! the record first, and compares it with the newest one that its data folder has seen:
//!
//! | the store has | meaning |
//! |---|---|
//! | this process's record | This node is the owner, and may delete. |
//! | a record of this folder's previous process | A restart, unless it still changes: then this folder is a copy. |
//! | another record | Someone else is the owner, until an operator decides or the record has not changed for a week. |
//! | a lower counter, or none | The store was rolled back. |
//!
//! Two writers may overwrite each other's record. A claim has a higher epoch, so its writer repeats it, and the other
//! gives up once it has read it. Neither deletes before it has read its own record back.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An owner that is alive changes its record within this time.
const QUIET: Duration = Duration::from_secs(15);
/// An owner that has been silent for this long is replaced without a command.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// At most this much of the time between two reads counts as silence. The owner could not write in an outage either.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The number of writes that a crash may have kept the data folder from noting.
const UNNOTED_MAX: u64 = 12;

/// The object in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Grows with each claim.
    pub epoch: u64,
    /// Grows with each write.
    pub counter: u64,
    pub writer: Writer,
}

/// One process of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writer {
    /// Random.
    pub token: String,
    /// Only for people.
    pub host: String,
}

/// What a data folder knows of one store. It is mirrored to the standby, and is not in backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    pub is_owner: bool,
    /// The newest record that was read or written.
    pub seen: Option<Record>,
    /// The token of a claim that may have been written.
    pub claim: Option<String>,
    /// For how long the node has watched `seen` stay the same.
    pub silent_ms: u64,
    /// Whether the store may have lost objects since they were last listed.
    pub needs_check: bool,
}

/// The result of one read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    pub was_rolled_back: bool,
    /// Whether the store is still this node's, so that it may delete.
    pub is_confirmed: bool,
    /// The record to write. Store [`Tenure::stored`] first, and call [`Tenure::written`] afterwards.
    pub write: Option<Record>,
}

pub(super) struct Tenure {
    pub stored: Stored,
    me: Writer,
    /// For how long this process has seen the record unchanged. `None` before its first read.
    quiet: Option<Duration>,
    /// Whether the pair has decided that this node replaces the previous one, which may still be writing.
    pub is_taking_over: bool,
    /// Whether an operator wants this node to be the owner.
    pub is_claimed: bool,
    /// Whether this process has found out if its folder is a copy.
    pub is_settled: bool,
}

impl Tenure {
    pub fn new(stored: Stored, me: Writer) -> Self {
        Self { stored, me, quiet: None, is_taking_over: false, is_claimed: false, is_settled: false }
    }

    /// Applies a read of the record, `elapsed` after the previous one.
    pub fn read(&mut self, found: Option<Record>, elapsed: Duration) -> Verdict {
        let counter_of = |record: &Option<Record>| record.as_ref().map_or(0, |record| record.counter);
        let was_rolled_back = counter_of(&found) < counter_of(&self.stored.seen);
        let is_watched_change = self.quiet.is_some() && found != self.stored.seen;
        self.count_silence(&found, elapsed);

        let is_mine = found.as_ref().is_some_and(|record| record.writer == self.me);
        let is_quiet = self.quiet.is_some_and(|quiet| quiet >= QUIET);
        let mut is_confirmed = false;

        let is_writing = if !self.stored.is_owner {
            let is_abandoned = Duration::from_millis(self.stored.silent_ms) >= SILENCE_MAX;
            is_quiet && (self.is_claimed || is_abandoned)
        } else if is_mine {
            is_confirmed = true;
            true
        } else if found.is_none() || was_rolled_back || self.is_taking_over || self.is_superseded(&found) {
            true
        } else if self.is_predecessor(&found) && !is_watched_change {
            // A full store may refuse the write, and only deletions can make room for it.
            is_confirmed = is_quiet;
            is_quiet
        } else {
            self.stored.is_owner = false;
            false
        };

        let write = is_writing.then(|| self.next_record(found.as_ref(), is_mine));
        if write.is_some() {
            self.stored.is_owner = true;
            self.stored.claim = Some(self.me.token.clone());
        }
        self.is_settled |= write.is_some() || !self.stored.is_owner;
        self.stored.needs_check |= was_rolled_back;
        self.stored.seen = found;
        Verdict { was_rolled_back, is_confirmed, write }
    }

    /// The store has acknowledged the record of the last verdict.
    pub fn written(&mut self, record: Record) {
        self.stored.seen = Some(record);
        self.stored.silent_ms = 0;
        self.is_taking_over = false;
        self.is_claimed = false;
    }

    fn count_silence(&mut self, found: &Option<Record>, elapsed: Duration) {
        let is_unchanged = *found == self.stored.seen;
        match self.quiet.as_mut().filter(|_| is_unchanged) {
            Some(quiet) => {
                let elapsed = elapsed.min(INTERVAL_MAX);
                *quiet += elapsed;
                self.stored.silent_ms += elapsed.as_millis() as u64;
            }
            None => self.quiet = Some(Duration::ZERO),
        }

        if !is_unchanged {
            self.stored.silent_ms = 0;
        }
    }

    /// Whether an earlier owner has overwritten this node's claim.
    fn is_superseded(&self, found: &Option<Record>) -> bool {
        let (Some(found), Some(seen)) = (found, &self.stored.seen) else { return false };
        seen.writer == self.me && found.epoch < seen.epoch
    }

    /// Whether an earlier process of this data folder wrote the record, and little else after this folder's last note.
    fn is_predecessor(&self, found: &Option<Record>) -> bool {
        let Some(found) = found else { return false };
        let seen = self.stored.seen.as_ref();

        let is_known = seen.is_some_and(|seen| seen.writer == found.writer)
            || self.stored.claim.as_ref() == Some(&found.writer.token);
        is_known && found.counter <= seen.map_or(0, |seen| seen.counter) + UNNOTED_MAX
    }

    fn next_record(&self, found: Option<&Record>, is_mine: bool) -> Record {
        let known = || found.into_iter().chain(&self.stored.seen);
        let epoch = known().map(|record| record.epoch).max().unwrap_or(0);
        let counter = known().map(|record| record.counter).max().unwrap_or(0);

        Record { epoch: epoch + u64::from(!is_mine), counter: counter + 1, writer: self.me.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PERIOD: Duration = Duration::from_secs(5);

    fn node(token: &str, stored: Stored) -> Tenure {
        Tenure::new(stored, Writer { token: token.to_owned(), host: "host".to_owned() })
    }

    fn probe(tenure: &mut Tenure, store: &mut Option<Record>) -> Verdict {
        let verdict = tenure.read(store.clone(), PERIOD);
        if let Some(record) = &verdict.write {
            *store = Some(record.clone());
            tenure.written(record.clone());
        }
        verdict
    }

    /// A store with an owner that has run for a minute.
    fn owned() -> (Tenure, Option<Record>) {
        let mut store = None;
        let mut owner = node("first", Stored { is_owner: true, ..Stored::default() });
        for _ in 0..12 {
            probe(&mut owner, &mut store);
        }
        (owner, store)
    }

    /// The number of probes before the first that lets the node delete.
    fn probes_until_confirmed(tenure: &mut Tenure, store: &mut Option<Record>) -> Option<usize> {
        (0..200_000).find(|_| probe(tenure, store).is_confirmed)
    }

    #[test]
    fn a_restart_keeps_the_store_and_a_copy_of_the_folder_does_not_get_it() {
        let (mut owner, mut store) = owned();
        let outdated = owner.stored.clone();

        let mut copy = node("copy", owner.stored.clone());
        for _ in 0..20 {
            assert_eq!(probe(&mut copy, &mut store), Verdict::default());
            assert!(probe(&mut owner, &mut store).is_confirmed);
        }
        assert!(!copy.stored.is_owner);

        let mut snapshot = node("snapshot", outdated);
        probe(&mut snapshot, &mut store);
        assert!(!snapshot.stored.is_owner);

        assert_eq!(probes_until_confirmed(&mut node("restarted", owner.stored), &mut store), Some(3));
    }

    #[test]
    fn a_restored_node_needs_a_claim_and_a_quiet_owner() {
        let (mut owner, mut store) = owned();
        let mut restored = node("restored", Stored::default());
        restored.is_claimed = true;
        for _ in 0..20 {
            probe(&mut owner, &mut store);
            assert_eq!(probe(&mut restored, &mut store), Verdict::default());
        }

        assert_eq!(probes_until_confirmed(&mut restored, &mut store), Some(3));
        assert_eq!(probe(&mut owner, &mut store), Verdict::default());
        assert!(!owner.stored.is_owner);
    }

    #[test]
    fn a_week_of_silence_counts_across_restarts() {
        let (_, mut store) = owned();
        let mut restored = node("restored", Stored::default());
        for _ in 0..=1000 {
            probe(&mut restored, &mut store);
        }

        let week = (SILENCE_MAX.as_secs() / PERIOD.as_secs()) as usize;
        let left = probes_until_confirmed(&mut node("restarted", restored.stored), &mut store);
        assert_eq!(left, Some(week - 1000 + 1));
    }

    #[test]
    fn a_takeover_wins_against_a_node_that_still_writes() {
        let (mut former, mut store) = owned();
        let mut standby = node("standby", former.stored.clone());
        standby.is_taking_over = true;

        // The former owner has read before the claim, and writes after it.
        let late = former.read(store.clone(), PERIOD).write.unwrap();
        probe(&mut standby, &mut store);
        store = Some(late.clone());
        former.written(late);

        assert!(!probe(&mut standby, &mut store).was_rolled_back);
        assert_eq!(probe(&mut former, &mut store), Verdict::default());
        assert!(probe(&mut standby, &mut store).is_confirmed);
    }

    #[test]
    fn a_rollback_is_reported_once_even_if_it_happened_during_a_restart() {
        let (mut owner, mut store) = owned();
        let snapshot = store.clone();
        probe(&mut owner, &mut store);

        for mut store in [snapshot, None] {
            let mut restarted = node("restarted", owner.stored.clone());
            assert!(probe(&mut restarted, &mut store).was_rolled_back && restarted.stored.needs_check);

            let verdict = probe(&mut restarted, &mut store);
            assert!(verdict.is_confirmed && !verdict.was_rolled_back);
        }
    }

    proptest! {
        /// Copies of one folder read and write in any order. Once they take turns, exactly one may delete.
        #[test]
        fn copies_of_a_folder_end_with_one_owner(steps in proptest::collection::vec(0..3_usize, 0..60)) {
            let (owner, mut store) = owned();
            let mut nodes = ["a", "b", "c"].map(|token| node(token, owner.stored.clone()));
            let mut writes: [Option<Record>; 3] = Default::default();

            for at in steps.into_iter().chain((0..3).cycle().take(60)) {
                match writes[at].take() {
                    Some(record) => {
                        store = Some(record.clone());
                        nodes[at].written(record);
                    }
                    None => writes[at] = nodes[at].read(store.clone(), PERIOD).write,
                }
            }

            let mut owners = 0;
            for _ in 0..10 {
                owners = nodes.iter_mut().map(|node| probe(node, &mut store)).filter(|it| it.is_confirmed).count();
            }
            prop_assert_eq!(owners, 1);
        }
    }
}
