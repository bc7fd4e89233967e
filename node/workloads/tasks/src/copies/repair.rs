//! The repair loop: checks each subject at its owner's interval and on request, and retries with exponential backoff.
//!
//! Nothing is stored for this. A check compares an owner's rows with what the regions have.

use crate::records::TaskRecordsError;
use crate::service::TaskError;
use adapter_contract::sync::lock;
use async_trait::async_trait;
use consensus_store::StoreError;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use node_alerts::Fault;
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The repairs of one owner that run at once. One that has lasted [`LONG_AFTER`] counts only towards the second limit, so
/// that a few large transfers do not hold up all others.
const SHORT_MAX: usize = 8;
const RUNNING_MAX: usize = 64;
const LONG_AFTER: Duration = Duration::from_secs(10);
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Files that are checked together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A task's inputs, results and latest checkpoint.
    Task(TaskId),
    /// The inputs of a task or an array, if no custodian has them.
    SealedInputs(TaskId),
    /// The copies that a region stores of this home's datasets and snapshots.
    DatasetsIn(MemberId),
    /// The copies of one version of a dataset, from its creation until the next scan.
    NewDataset(TaskId),
}

/// What a check found.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Whether a copy is still missing that a later attempt may make.
    pub is_pending: bool,
    /// What owners must know, by the kind of its alert. It replaces the subject's earlier faults.
    pub faults: Vec<(&'static str, Fault)>,
}

/// Why a check or a repair failed. It is tried again.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    #[error(transparent)]
    Rows(#[from] StoreError),
    #[error(transparent)]
    Records(#[from] TaskRecordsError),
    #[error(transparent)]
    Task(#[from] TaskError),
    #[error(transparent)]
    Disk(#[from] std::io::Error),
    #[error(transparent)]
    Thread(#[from] tokio::task::JoinError),
    #[error("{0}")]
    Copy(Reason),
}

impl From<Reason> for RepairError {
    fn from(reason: Reason) -> Self {
        Self::Copy(reason)
    }
}

/// An owner of files.
#[async_trait]
pub trait Repairer: Send + Sync {
    /// Whether it is responsible for `subject`.
    fn owns(&self, subject: Subject) -> bool;

    /// The time between two calls of [`Self::subjects`].
    fn interval(&self) -> Duration;

    /// Those that may lack a copy. Blocking.
    fn subjects(&self) -> Result<Vec<Subject>, RepairError>;

    /// Checks a subject, and makes or orders its missing copies. One subject is never repaired twice at once.
    async fn repair(&self, subject: Subject) -> Result<Outcome, RepairError>;
}

/// The handle of the loop. Clones share it.
#[derive(Clone, Default)]
pub struct Repairs(Arc<State>);

#[derive(Default)]
struct State {
    requested: watch::Sender<BTreeSet<Subject>>,
    scans: watch::Sender<()>,
    scrub: Notify,
    faults: Mutex<BTreeMap<Subject, Vec<(&'static str, Fault)>>>,
}

impl Repairs {
    /// Checks `subject` as soon as possible.
    pub fn request(&self, subject: Subject) {
        self.0.requested.send_if_modified(|subjects| subjects.insert(subject));
    }

    /// Checks all subjects as soon as possible.
    pub(crate) fn request_all(&self) {
        self.0.scans.send_replace(());
    }

    /// Checks the subjects with a loss, which a repair or a deletion may have ended.
    pub(super) fn request_lost(&self) {
        let all = lock(&self.0.faults);
        for (subject, faults) in all.iter() {
            if faults.iter().any(|(kind, _)| super::alerts::LOSSES.contains(kind)) {
                self.request(*subject);
            }
        }
    }

    /// Whether the last check of `subject` found a fault of this kind.
    pub(super) fn has_fault(&self, subject: Subject, kind: &str) -> bool {
        lock(&self.0.faults).get(&subject).is_some_and(|faults| faults.iter().any(|(of, _)| *of == kind))
    }

    /// Notified to verify the whole store now.
    pub(crate) fn scrub(&self) -> &Notify {
        &self.0.scrub
    }

    /// The current faults of one kind. Those with the same subject are merged.
    pub fn faults(&self, kind: &str) -> Vec<Fault> {
        let mut merged = BTreeMap::<String, Fault>::new();
        for (_, fault) in lock(&self.0.faults).values().flatten().filter(|(of, _)| *of == kind) {
            let entry = merged.entry(fault.subject.clone());
            entry.and_modify(|first| first.tasks.extend_from_slice(&fault.tasks)).or_insert_with(|| fault.clone());
        }
        merged.into_values().collect()
    }

    /// Runs until it is dropped.
    pub async fn run(self, owners: Vec<Arc<dyn Repairer>>) {
        let mut running = Vec::new();
        for owner in &owners {
            running.push(futures::future::join(self.scan(Arc::clone(owner)), self.work(Arc::clone(owner))));
        }
        futures::future::join_all(running).await;
    }

    async fn scan(&self, owner: Arc<dyn Repairer>) {
        let mut scans = self.0.scans.subscribe();
        loop {
            let scanner = Arc::clone(&owner);
            match spawn_blocking(move || scanner.subjects()).await.unwrap_or_else(|error| Err(error.into())) {
                Ok(mut subjects) => {
                    // Their faults may be over.
                    subjects.extend(lock(&self.0.faults).keys().filter(|subject| owner.owns(**subject)));
                    self.0.requested.send_modify(|requested| requested.extend(subjects));
                }
                Err(error) => tracing::warn!(%error, "failed to scan for missing copies"),
            }
            let _ = tokio::time::timeout(owner.interval(), scans.changed()).await;
        }
    }

    async fn work(&self, owner: Arc<dyn Repairer>) {
        let mut requests = self.0.requested.subscribe();
        let mut schedule = Schedule::default();
        let mut running = FuturesUnordered::new();
        loop {
            let now = Instant::now();
            self.0.requested.send_if_modified(|requested| {
                requested
                    .iter()
                    .filter(|subject| owner.owns(**subject))
                    .for_each(|subject| schedule.add(*subject, now));
                requested.retain(|subject| !owner.owns(*subject));
                false
            });
            while let Some(subject) = schedule.start_next(now) {
                running.push(self.repair(Arc::clone(&owner), subject));
            }

            tokio::select! {
                Some((subject, is_pending)) = running.next() => schedule.finish(subject, is_pending, Instant::now()),
                _ = requests.changed() => {}
                () = tokio::time::sleep_until(schedule.wake_at(now)) => {}
            }
        }
    }

    /// Also returns whether to try again.
    async fn repair(&self, owner: Arc<dyn Repairer>, subject: Subject) -> (Subject, bool) {
        match owner.repair(subject).await {
            Ok(Outcome { is_pending, faults }) => {
                let mut all = lock(&self.0.faults);
                all.remove(&subject);
                all.extend((!faults.is_empty()).then_some((subject, faults)));
                (subject, is_pending)
            }
            Err(error) => {
                tracing::debug!(?subject, %error, "failed to repair copies; will retry");
                (subject, true)
            }
        }
    }
}

/// When each subject is checked next. Sans-IO.
#[derive(Default)]
struct Schedule {
    queue: BTreeSet<(Instant, Subject)>,
    due: BTreeMap<Subject, Instant>,
    /// When each running repair began.
    running: BTreeMap<Subject, Instant>,
    delays: BTreeMap<Subject, Duration>,
}

impl Schedule {
    fn add(&mut self, subject: Subject, at: Instant) {
        let due = self.due.entry(subject).or_insert(at);
        self.queue.remove(&(*due, subject));
        *due = at.min(*due);
        self.queue.insert((*due, subject));
    }

    fn first(&self) -> Option<(Instant, Subject)> {
        self.queue.iter().copied().find(|(_, subject)| !self.running.contains_key(subject))
    }

    fn start_next(&mut self, now: Instant) -> Option<Subject> {
        let short = self.running.values().filter(|began| now < **began + LONG_AFTER).count();
        let (due, subject) = self.first()?;
        if due > now || short >= SHORT_MAX || self.running.len() >= RUNNING_MAX {
            return None;
        }

        self.queue.remove(&(due, subject));
        self.due.remove(&subject);
        self.running.insert(subject, now);
        Some(subject)
    }

    fn finish(&mut self, subject: Subject, is_pending: bool, now: Instant) {
        self.running.remove(&subject);
        let last = self.delays.remove(&subject);
        if is_pending {
            let delay = last.map_or(RETRY_MIN, |last| RETRY_MAX.min(last * 2));
            self.delays.insert(subject, delay);
            self.add(subject, now + delay);
        }
    }

    fn wake_at(&self, now: Instant) -> Instant {
        match self.first() {
            Some((due, _)) if due > now => due,
            Some(_) => now + LONG_AFTER,
            None => now + RETRY_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(number: usize) -> Subject {
        Subject::DatasetsIn(MemberId(number as u64))
    }

    #[test]
    fn long_transfers_do_not_hold_up_other_repairs() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        (0..=SHORT_MAX).for_each(|number| schedule.add(subject(number), now));

        assert_eq!(std::iter::from_fn(|| schedule.start_next(now)).count(), SHORT_MAX);
        assert_eq!(schedule.start_next(schedule.wake_at(now)), Some(subject(SHORT_MAX)));
    }

    #[test]
    fn a_request_during_a_repair_is_served_after_it_and_failures_back_off() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        schedule.add(subject(1), now);
        assert_eq!(schedule.start_next(now), Some(subject(1)));
        schedule.add(subject(1), now);
        assert_eq!(schedule.start_next(now), None);

        schedule.finish(subject(1), true, now);
        assert_eq!(schedule.start_next(now), Some(subject(1)));
        schedule.finish(subject(1), true, now);
        assert_eq!(schedule.wake_at(now), now + 2 * RETRY_MIN);
    }
}
