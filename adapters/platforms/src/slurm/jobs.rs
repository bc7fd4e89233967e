//! Tracks Causeway's jobs by tag. All callers share one poll, and changes between polls are broadcast.

use super::answers::{Handle, Job};
use super::array;
use super::convert::{Converter, JobStatus};
use super::known::Known;
use super::rest::{Rest, SubmitOutcome};
use adapter_contract::contract::{AdapterError, RunEvent, RunKey, RunState};
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::broadcast;

/// Number of events by which a slow subscriber may lag.
const EVENTS_CAPACITY: usize = 16_384;
/// Polling may use at most 1/N of the time, because Slurm returns every user's jobs, including recently finished ones.
const POLL_SHARE: u32 = 10;
/// Background polls get a smaller share, since they take CPU time from the Slurm controller. This share stretches the
/// interval up to [`BACKGROUND_INTERVAL_MAX`] at most.
const BACKGROUND_POLL_SHARE: u32 = 40;
const BACKGROUND_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Number of cancellations remembered, so that a job that reappears is cancelled again.
const CANCELS_MAX: usize = 10_000;
/// Number of submissions with an unknown outcome that are remembered.
const UNANSWERED_MAX: usize = 10_000;

/// Jobs by name, then by handle number.
type ByName = BTreeMap<String, BTreeMap<i64, Job>>;

#[derive(Default)]
struct LastPoll {
    /// When the last successful poll started.
    began: Option<Instant>,
    /// Duration of that poll.
    took: Duration,
    jobs: Arc<ByName>,
    /// When the last poll finished, and its outcome.
    ended: Option<(Instant, Result<(), AdapterError>)>,
}

pub(super) struct Jobs {
    rest: Arc<Rest>,
    converter: Arc<Converter>,
    comment: String,
    /// The default owner's comment, which other nodes may use too. Each node finds its own such jobs by name.
    shared: Option<String>,
    /// Held during a poll. Other callers that need fresh data wait for its result.
    poll_lock: tokio::sync::Mutex<()>,
    /// The last poll's result, readable while the next poll runs.
    last_poll: Mutex<LastPoll>,
    /// Jobs that Slurm has accepted since the last poll started.
    recent: Mutex<BTreeMap<String, (Instant, Job)>>,
    cancelled: Mutex<BTreeMap<String, Instant>>,
    /// Per-name submission locks. A second caller waits and then finds the job.
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// Names with a submission that Slurm may have accepted, or may still accept.
    unanswered: Mutex<BTreeSet<String>>,
    /// For each removed run, its last job ID while Slurm still lists it. A new run may reuse the name.
    removed: Mutex<BTreeMap<String, i64>>,
    reported: Mutex<BTreeMap<RunKey, RunState>>,
    known: Mutex<Known>,
    last_error: Mutex<Option<String>>,
    pub events: broadcast::Sender<RunEvent>,
}

/// Whether the job is running or may still run.
pub(super) fn is_live(job: &Job) -> bool {
    matches!(
        job.job_state.as_str(),
        "PENDING"
            | "CONFIGURING"
            | "RUNNING"
            | "SUSPENDED"
            | "COMPLETING"
            | "REQUEUED"
            | "RESIZING"
            | "SIGNALING"
            | "STAGE_OUT"
            | "STOPPED"
            | "REQUEUE_HOLD"
            | "SPECIAL_EXIT"
    )
}

/// The authoritative job among those with one name: the first live one, otherwise the newest.
fn authoritative_job(jobs: &BTreeMap<i64, Job>) -> Option<&Job> {
    jobs.values().find(|job| is_live(job)).or_else(|| jobs.values().next_back())
}

/// The interval between background polls if one poll takes `took`.
fn background_interval(poll: Duration, took: Duration) -> Duration {
    poll.max(took * POLL_SHARE).max((took * BACKGROUND_POLL_SHARE).min(BACKGROUND_INTERVAL_MAX))
}

impl Jobs {
    /// Tracks the jobs of `owner`. Jobs of the default owner `before` are found by name but not listed.
    pub fn new(rest: Arc<Rest>, converter: Arc<Converter>, owner: &str, before: Option<&str>) -> Self {
        Self {
            rest,
            converter,
            comment: format!("causeway:{owner}"),
            shared: before.map(|before| format!("causeway:{before}")),
            poll_lock: tokio::sync::Mutex::default(),
            last_poll: Mutex::default(),
            recent: Mutex::default(),
            cancelled: Mutex::default(),
            turns: Mutex::default(),
            unanswered: Mutex::default(),
            removed: Mutex::default(),
            reported: Mutex::default(),
            known: Mutex::default(),
            last_error: Mutex::default(),
            events: broadcast::channel(EVENTS_CAPACITY).0,
        }
    }

    /// The last poll's result, if it started at most `age` before `asked`.
    fn cached(&self, asked: Instant, age: Duration) -> Option<Arc<ByName>> {
        let last_poll = lock(&self.last_poll);
        let began = last_poll.began?;
        (asked.saturating_duration_since(began) <= age).then(|| Arc::clone(&last_poll.jobs))
    }

    /// The result of a poll that was in flight at `asked`. A success satisfies any non-zero `age`. A failure to reach
    /// Slurm is shared too, because another poll would take as long to fail.
    fn shared_poll_result(&self, asked: Instant, age: Duration) -> Option<Result<Arc<ByName>, AdapterError>> {
        let last_poll = lock(&self.last_poll);
        match last_poll.ended.as_ref().filter(|(ended, _)| *ended >= asked)? {
            (_, Ok(())) => (!age.is_zero()).then(|| Ok(Arc::clone(&last_poll.jobs))),
            (_, Err(error)) => (error.reason.code == ReasonCode::AdapterDown).then(|| Err(error.clone())),
        }
    }

    /// The polling interval: `poll`, or longer if polls are slow. This does not delay runs, whose runners report their
    /// own state.
    pub fn pace(&self, poll: Duration) -> Duration {
        poll.max(lock(&self.last_poll).took * POLL_SHARE)
    }

    /// The interval between background polls. While Slurm is failing, it is the same as for callers.
    pub fn unasked_pace(&self, poll: Duration) -> Duration {
        if self.last_error().is_some() {
            self.pace(poll)
        } else {
            background_interval(poll, lock(&self.last_poll).took)
        }
    }

    /// Causeway's jobs by name, from a poll that started at most `age` ago or, unless `age` is zero, one already in
    /// flight. Concurrent callers share one request.
    pub async fn all(&self, age: Duration) -> Result<Arc<ByName>, AdapterError> {
        let asked = Instant::now();
        let jobs = match self.cached(asked, age) {
            Some(jobs) => jobs,
            None => {
                let _guard = self.poll_lock.lock().await;
                // Another caller may have polled while this one waited.
                match self.cached(asked, age).map(Ok).or_else(|| self.shared_poll_result(asked, age)) {
                    Some(result) => result?,
                    None => self.ask().await?,
                }
            }
        };
        let recent = lock(&self.recent);
        if recent.is_empty() {
            return Ok(jobs);
        }
        let mut with_recent = (*jobs).clone();
        for (name, (_, job)) in recent.iter() {
            with_recent.entry(name.clone()).or_default().entry(job.handle().number).or_insert_with(|| job.clone());
        }
        Ok(Arc::new(with_recent))
    }

    /// Fetches the jobs from Slurm and updates the cache.
    async fn ask(&self) -> Result<Arc<ByName>, AdapterError> {
        let began = Instant::now();
        let jobs = match self.rest.jobs().await {
            Ok(jobs) => jobs,
            Err(error) => {
                *lock(&self.last_error) = Some(error.reason.to_string());
                lock(&self.last_poll).ended = Some((Instant::now(), Err(error.clone())));
                return Err(error);
            }
        };
        *lock(&self.last_error) = None;
        let mut by_name = ByName::new();
        let may_be_own = |job: &Job| job.comment == self.comment || self.shared.as_ref() == Some(&job.comment);
        for job in jobs.into_iter().flat_map(array::elements).filter(may_be_own) {
            by_name.entry(job.name.clone()).or_default().insert(job.handle().number, job);
        }
        let mut removed = lock(&self.removed);
        removed.retain(|name, _| by_name.contains_key(name));
        for (name, last) in removed.iter() {
            if let Some(jobs) = by_name.get_mut(name) {
                jobs.retain(|job_id, _| job_id > last);
            }
        }
        by_name.retain(|_, jobs| !jobs.is_empty());
        drop(removed);
        let jobs = Arc::new(by_name);
        // Store the result before pruning `recent`, so that every accepted job is always in one of them.
        *lock(&self.last_poll) = LastPoll {
            began: Some(began),
            took: began.elapsed(),
            jobs: Arc::clone(&jobs),
            ended: Some((Instant::now(), Ok(()))),
        };
        lock(&self.recent).retain(|_, (taken, _)| *taken >= began);
        Ok(jobs)
    }

    /// The jobs of one name.
    pub async fn named(&self, name: &str, age: Duration) -> Result<BTreeMap<i64, Job>, AdapterError> {
        // Read `recent` first, so that a newly accepted job is found either there or in the poll result.
        let recent = lock(&self.recent).get(name).map(|(_, job)| job.clone());
        let Some(cached) = self.cached(Instant::now(), age) else {
            return Ok(self.all(age).await?.get(name).cloned().unwrap_or_default());
        };
        let mut jobs = cached.get(name).cloned().unwrap_or_default();
        if let Some(job) = recent {
            jobs.entry(job.handle().number).or_insert(job);
        }
        let last = lock(&self.removed).get(name).copied().unwrap_or(0);
        jobs.retain(|job_id, _| *job_id > last);
        Ok(jobs)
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
    /// the job.
    pub async fn submit(
        &self,
        name: &str,
        send: impl Future<Output = SubmitOutcome>,
        age: Duration,
    ) -> Result<(), AdapterError> {
        let turn = self.turn(name);
        let _turn = turn.lock().await;
        // After an unanswered submission, the job may have appeared since the last poll.
        let age = if lock(&self.unanswered).contains(name) { Duration::ZERO } else { age };
        if self.named(name, age).await?.values().any(is_live) {
            return Ok(());
        }
        lock(&self.cancelled).remove(name);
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
                    job_state: "PENDING".to_owned(),
                    ..Job::default()
                };
                lock(&self.recent).insert(name.to_owned(), (Instant::now(), job));
                lock(&self.unanswered).remove(name);
                Ok(())
            }
            Ok(Err(refused)) => {
                lock(&self.unanswered).remove(name);
                Err(refused)
            }
            Err(unknown) => match self.named(name, Duration::ZERO).await {
                Ok(jobs) if jobs.values().any(is_live) => Ok(()),
                // The job may still appear, so the next attempt polls first.
                _ => Err(unknown),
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
            self.rest.delete(job.handle()).await?;
        }
        Ok(())
    }

    /// Hides the jobs of a removed run, which Slurm still lists for a while. A poll of any age suffices, because jobs
    /// accepted since then are remembered.
    pub async fn forget(&self, name: &str) -> Result<(), AdapterError> {
        let last = self.named(name, Duration::MAX).await?.keys().next_back().copied();
        if let Some(last) = last {
            lock(&self.removed).insert(name.to_owned(), last);
        }
        lock(&self.recent).remove(name);
        lock(&self.unanswered).remove(name);
        Ok(())
    }

    /// The error from the last poll, if it failed.
    pub fn last_error(&self) -> Option<String> {
        lock(&self.last_error).clone()
    }

    /// The status of every run known to belong to this node. Jobs that the rules cannot convert are logged and skipped.
    pub async fn list(&self, age: Duration) -> Result<Vec<JobStatus>, AdapterError> {
        let jobs = self.all(age).await?;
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

    /// Polls once and broadcasts changes. Also cancels jobs that reappeared after a cancellation, and all but the first
    /// of several jobs with one name.
    pub async fn poll(&self, age: Duration) -> Result<(), AdapterError> {
        let jobs = self.all(age).await?;
        let mut surplus: Vec<Handle> = Vec::new();
        {
            let cancelled = lock(&self.cancelled);
            for (name, of_name) in jobs.iter() {
                let kept = usize::from(!cancelled.contains_key(name));
                let own = of_name.values().filter(|job| kept == 0 || job.comment == self.comment);
                let live = own.filter(|job| is_live(job) && job.job_state != "COMPLETING");
                surplus.extend(live.skip(kept).map(Job::handle));
            }
        }
        for job in surplus {
            eprintln!("cancelling job {job}: it is a duplicate or reappeared after a cancellation");
            if let Err(error) = self.rest.delete(job).await
                && error.reason.code == ReasonCode::AdapterDown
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
    async fn callers_share_an_in_flight_poll_and_its_failure() {
        let (server, rest, converter) = StandIn::open().await;
        let jobs = Jobs::new(rest, converter, "test", None);
        // Any finished poll is too old for this age, so only an in-flight poll can be shared.
        let age = Duration::from_nanos(1);
        let (one, other, ()) = tokio::join!(jobs.all(age), jobs.all(age), server.answer(1, &[MockBehaviour::Answers]));
        assert_eq!((one.unwrap().len(), other.unwrap().len(), server.asked()), (1, 1, 1));
        // A caller with a zero age needs a poll of its own.
        let (one, other, ()) =
            tokio::join!(jobs.all(age), jobs.all(Duration::ZERO), server.answer(2, &[MockBehaviour::Answers; 2]));
        assert!(one.is_ok() && other.is_ok());
        assert_eq!(server.asked(), 3);
        let (one, other, ()) =
            tokio::join!(jobs.all(age), jobs.all(Duration::ZERO), server.answer(4, &[MockBehaviour::Refuses]));
        let down = one.unwrap_err();
        assert_eq!((down.reason.code, other), (ReasonCode::AdapterDown, Err(down)));
        assert_eq!(server.asked(), 4);
        assert!(jobs.last_error().is_some());
    }

    #[tokio::test]
    async fn other_nodes_jobs_are_hidden_and_default_owner_jobs_are_found_by_name() {
        // The simulated job's owner is `test`. Vary this node's owner and the default owner.
        for (owner, before, listed, found) in
            [("test", None, 1, true), ("me", None, 0, false), ("me", Some("test"), 0, true)]
        {
            let (server, rest, converter) = StandIn::open().await;
            let jobs = Jobs::new(rest, converter, owner, before);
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
        let (server, rest, converter) = StandIn::open().await;
        let jobs = Jobs::new(rest, converter, "test", None);
        let document = serde_json::json!({});
        for asked in [3, 6] {
            // Three requests: a poll, the submission and a poll for its outcome. The retry polls despite
            // `Duration::MAX`.
            let submitted = jobs.submit("lost", jobs.rest.submit(&document), Duration::MAX);
            let behaviours = [MockBehaviour::Answers, MockBehaviour::Refuses, MockBehaviour::Answers];
            let (submitted, ()) = tokio::join!(submitted, server.answer(0, &behaviours));
            assert_eq!(submitted.unwrap_err().reason.code, ReasonCode::AdapterDown);
            assert_eq!(server.asked(), asked);
        }
    }

    #[test]
    fn background_polls_slow_down_as_they_get_more_expensive() {
        let poll = Duration::from_millis(300);
        for (took_ms, between_ms) in [(1, 300), (50, 2000), (500, 20_000), (2000, 30_000), (5000, 50_000)] {
            assert_eq!(
                background_interval(poll, Duration::from_millis(took_ms)),
                Duration::from_millis(between_ms),
                "{took_ms}"
            );
        }
    }

    #[test]
    fn live_job_takes_precedence_over_ended_ones() {
        let job = |job_id, state: &str| Job {
            job_id,
            name: "n".to_owned(),
            comment: String::new(),
            job_state: state.to_owned(),
            state_reason: String::new(),
            exit_code: 0,
            submit_time: 0,
            ..Job::default()
        };
        let jobs =
            |list: &[(i64, &str)]| list.iter().map(|(id, state)| (*id, job(*id, state))).collect::<BTreeMap<_, _>>();
        let counts = |list: &[(i64, &str)]| authoritative_job(&jobs(list)).map(|job| job.job_id);
        assert_eq!(counts(&[(1, "CANCELLED"), (2, "RUNNING"), (3, "COMPLETED")]), Some(2));
        assert_eq!(counts(&[(1, "FAILED"), (3, "COMPLETED")]), Some(3));
        assert_eq!(counts(&[]), None);
    }
}
