//! Submits, cancels and reports Causeway's jobs by tag, and broadcasts changes between polls.

use super::accounts::Accounts;
use super::answers::{Handle, Job};
use super::convert::{Converter, JobStatus};
use super::known::Known;
use super::listing::COMMENT_PREFIX;
use super::poller::Poller;
use super::table::{authoritative_job, is_cancellable, is_live};
use super::transport::{SubmitOutcome, final_unless_transient};
use adapter_contract::contract::{AdapterError, RunEvent, RunKey, RunState};
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::broadcast;

/// Number of events by which a slow subscriber may lag.
const EVENTS_CAPACITY: usize = 16_384;
/// Number of cancellations remembered, so that a job that reappears is cancelled again.
const CANCELS_MAX: usize = 10_000;
/// Number of submissions with an unknown outcome that are remembered.
const UNANSWERED_MAX: usize = 10_000;

pub(super) struct Jobs {
    accounts: Arc<Accounts>,
    converter: Arc<Converter>,
    comment: String,
    pub poller: Poller,
    cancelled: Mutex<BTreeMap<String, Instant>>,
    /// Per-name submission locks. A second caller waits and then finds the job.
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// Names with a submission that Slurm may have accepted, or may still accept.
    unanswered: Mutex<BTreeSet<String>>,
    reported: Mutex<BTreeMap<RunKey, RunState>>,
    known: Mutex<Known>,
    pub events: broadcast::Sender<RunEvent>,
}

impl Jobs {
    /// Tracks the jobs of `owner`. Jobs of the default owner `before` are found by name but not listed.
    pub fn new(accounts: Arc<Accounts>, converter: Arc<Converter>, owner: &str, before: Option<&str>) -> Self {
        let comment = |owner: &str| format!("{COMMENT_PREFIX}{owner}");
        Self {
            poller: Poller::new(Arc::clone(&accounts), std::iter::once(owner).chain(before).map(comment).collect()),
            accounts,
            converter,
            comment: comment(owner),
            cancelled: Mutex::default(),
            turns: Mutex::default(),
            unanswered: Mutex::default(),
            reported: Mutex::default(),
            known: Mutex::default(),
            events: broadcast::channel(EVENTS_CAPACITY).0,
        }
    }

    /// The jobs of one name, from a poll that started at most `age` ago.
    pub async fn named(&self, name: &str, age: Duration) -> Result<BTreeMap<i64, Job>, AdapterError> {
        self.poller.refresh_named(name, age).await?;
        Ok(self.poller.table().named(name))
    }

    /// The status of the run whose tag is `name`.
    pub async fn run_status(&self, name: &str, age: Duration) -> Result<Option<JobStatus>, AdapterError> {
        let jobs = self.named(name, age).await?;
        authoritative_job(&jobs).map_or(Ok(None), |job| self.converter.job(job))
    }

    fn turn(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = lock(&self.turns);
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(name).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(name.to_owned(), Arc::downgrade(&turn));
        turn
    }

    /// Submits a job by awaiting `send`, unless a live job with this name exists. If the response is lost, looks for
    /// the job. On a large cluster only a later list finds it; if a retry has made a duplicate by then, it is cancelled.
    pub async fn submit(
        &self,
        name: &str,
        user: Option<&str>,
        signal_seconds: u64,
        send: impl Future<Output = SubmitOutcome>,
        age: Duration,
    ) -> Result<(), AdapterError> {
        let asked = Instant::now();
        let turn = self.turn(name);
        let _turn = turn.lock().await;
        // After an unanswered submission, the job may have appeared since the last poll.
        let age = if lock(&self.unanswered).contains(name) { Duration::ZERO } else { age };
        if self.named(name, age).await?.values().any(is_live) {
            return Ok(());
        }
        // A cancellation that arrived during this call applies to the new job too.
        lock(&self.cancelled).retain(|cancelled, at| cancelled != name || *at > asked);
        {
            // Record this before sending, because the caller may be cancelled before the response.
            let mut unanswered = lock(&self.unanswered);
            if unanswered.len() >= UNANSWERED_MAX {
                unanswered.pop_first();
            }
            unanswered.insert(name.to_owned());
        }
        match send.await {
            Ok(Ok(Handle { number, element })) => {
                let job = Job {
                    job_id: number,
                    array_job_id: element.map_or(0, |_| number),
                    array_task_id: element,
                    name: name.to_owned(),
                    comment: self.comment.clone(),
                    user_name: self.accounts.of(user).user(),
                    job_state: "PENDING".to_owned(),
                    signal_seconds: i64::try_from(signal_seconds).unwrap_or(0),
                    ..Job::default()
                };
                self.poller.table().accept(job);
                lock(&self.unanswered).remove(name);
                Ok(())
            }
            Ok(Err(refused)) => {
                lock(&self.unanswered).remove(name);
                Err(final_unless_transient(refused))
            }
            Err(unknown) => match self.named(name, Duration::ZERO).await {
                Ok(jobs) if jobs.values().any(is_live) => Ok(()),
                // The job may still appear, so the next attempt polls first.
                _ => {
                    self.poller.list_soon();
                    Err(unknown)
                }
            },
        }
    }

    /// Cancels all jobs with this name.
    pub async fn cancel(&self, name: &str) -> Result<(), AdapterError> {
        {
            let mut cancelled = lock(&self.cancelled);
            if cancelled.len() >= CANCELS_MAX
                && let Some(oldest) = cancelled.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone())
            {
                cancelled.remove(&oldest);
            }
            cancelled.insert(name.to_owned(), Instant::now());
        }
        for job in self.named(name, Duration::ZERO).await?.values().filter(|job| is_live(job)) {
            self.delete(job).await?;
        }
        Ok(())
    }

    async fn delete(&self, job: &Job) -> Result<(), AdapterError> {
        self.accounts.delete(job).await?;
        // Otherwise each poll would cancel the job again until its turn comes.
        if self.poller.polls_by_id() { self.poller.fetch(job.handle().number).await } else { Ok(()) }
    }

    /// Hides the jobs of a removed run, which Slurm still lists for a while. Later polls cancel those that stay alive.
    pub async fn forget(&self, name: &str) -> Result<(), AdapterError> {
        if !self.poller.has_listed() {
            self.poller.refresh(Duration::ZERO).await?;
        }
        self.poller.table().remove(name);
        lock(&self.unanswered).remove(name);
        Ok(())
    }

    /// The status of every run known to belong to this node. Jobs that the rules cannot convert are logged and skipped.
    pub async fn list(&self, age: Duration) -> Result<Vec<JobStatus>, AdapterError> {
        self.poller.refresh(age).await?;
        let jobs = self.poller.table().all();
        let own = jobs.values().filter_map(authoritative_job).filter(|job| job.comment == self.comment);
        Ok(self.read_all(own))
    }

    fn read_all<'a>(&self, jobs: impl Iterator<Item = &'a Job>) -> Vec<JobStatus> {
        lock(&self.known).take(self.converter.rules(""), jobs, |job| self.read(job))
    }

    fn read(&self, job: &Job) -> Option<JobStatus> {
        self.converter.job(job).unwrap_or_else(|error| {
            eprintln!("job {}: {error}", job.job_id);
            None
        })
    }

    /// Polls once and broadcasts changes. Also cancels jobs that reappeared after a cancellation, jobs of runs that have
    /// ended or were removed, and all but the first of several jobs with one name.
    pub async fn poll(&self, age: Duration) -> Result<(), AdapterError> {
        self.poller.refresh(age).await?;
        let jobs = self.poller.table().all();
        let mut surplus = self.poller.table().leftovers();
        {
            let cancelled = lock(&self.cancelled);
            for (name, of_name) in jobs.iter() {
                let kept = usize::from(!cancelled.contains_key(name));
                let own = of_name.values().filter(|job| kept == 0 || job.comment == self.comment);
                let live = own.filter(|job| is_cancellable(job)).enumerate();
                let unwanted = live.filter(|(index, job)| *index >= kept || job.verdict.is_some());
                surplus.extend(unwanted.map(|(_, job)| job.clone()));
            }
        }
        for job in surplus {
            eprintln!("cancelling job {}: it is a duplicate, or its run is over", job.handle());
            if let Err(error) = self.delete(&job).await
                && error.reason.code == ReasonCode::AdapterDown
                // The lost login of one origin's user must not hide the others' changes.
                && self.accounts.of(Some(job.user_name.as_str())).outage().is_none()
            {
                return Err(error);
            }
        }
        let read = self.read_all(jobs.values().filter_map(authoritative_job));
        let now: BTreeMap<RunKey, RunState> = read.into_iter().map(|status| (status.key, status.state)).collect();
        let mut reported = lock(&self.reported);
        for (key, state) in &now {
            if reported.get(key) != Some(state) {
                // Sending fails only if there are no subscribers.
                let _ = self.events.send(RunEvent { key: *key, state: state.clone() });
            }
        }
        *reported = now;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::{MOCK_JOB_NAME, MockBehaviour, StandIn};

    #[tokio::test]
    async fn other_nodes_jobs_are_hidden_and_default_owner_jobs_are_found_by_name() {
        // The simulated job's owner is `test`. Vary this node's owner and the default owner.
        for (owner, before, listed, found) in
            [("test", None, 1, true), ("me", None, 0, false), ("me", Some("test"), 0, true)]
        {
            let (server, accounts, converter) = StandIn::open().await;
            let jobs = Jobs::new(accounts, converter, owner, before);
            let (list, ()) = tokio::join!(jobs.list(Duration::ZERO), server.answer(1, &[MockBehaviour::Answers]));
            assert_eq!(list.unwrap().len(), listed, "{owner} {before:?}");
            assert_eq!(
                jobs.run_status(MOCK_JOB_NAME, Duration::MAX).await.unwrap().is_some(),
                found,
                "{owner} {before:?}"
            );
        }
    }

    #[tokio::test]
    async fn unanswered_submission_is_looked_up_before_resubmitting() {
        let (server, accounts, converter) = StandIn::open().await;
        let jobs = Jobs::new(accounts, converter, "test", None);
        let document = serde_json::json!({});
        for asked in [3, 6] {
            // Three requests: a poll, the submission and a poll for its outcome. The retry polls despite
            // `Duration::MAX`.
            let submitted = jobs.submit("lost", None, 0, jobs.accounts.main.submit(&document), Duration::MAX);
            let behaviours = [MockBehaviour::Answers, MockBehaviour::Refuses, MockBehaviour::Answers];
            let (submitted, ()) = tokio::join!(submitted, server.answer(0, &behaviours));
            assert_eq!(submitted.unwrap_err().reason.code, ReasonCode::AdapterDown);
            assert_eq!(server.asked(), asked);
        }
    }
}
