//! Keeps the job [`Table`] current. Concurrent callers share one poll.
//!
//! slurmrestd can list only all jobs of all users. On a small cluster each poll does that. On a large one, polls request a few
//! known jobs by ID, and a rare list in the background finds the rest. Slurm's commands list only Causeway's users, so
//! with them each poll is a list.

use super::accounts::Accounts;
use super::answers::Job;
use super::array;
use super::rest::REQUEST_TIMEOUT;
use super::table::{Table, is_live};
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// A cluster whose job list has more records, or times out, is polled by ID.
const LISTED_RECORDS_MAX: usize = 2000;
/// Jobs per poll by ID, and the shortest interval. Slurm's default rate limit is two requests a second for a user.
const IDS_PER_POLL: usize = 3;
const ID_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Polling may use at most 1/N of the time.
const POLL_SHARE: u32 = 10;
/// Background requests get a smaller share, since they take CPU time from the Slurm controller.
const BACKGROUND_SHARE: u32 = 40;
/// The longest interval to which that share stretches polls, and the shortest interval between lists of a large cluster.
const BACKGROUND_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a failed list of a large cluster, and the shortest interval between lists that a caller asks for.
const LIST_PAUSE: Duration = Duration::from_secs(5);
/// A poll that takes longer is reported in the health.
const SLOW: Duration = Duration::from_secs(3);

#[derive(Default)]
struct State {
    /// When the last successful poll started.
    began: Option<Instant>,
    /// Duration of that poll.
    took: Duration,
    /// When the last poll finished, and its outcome.
    ended: Option<(Instant, Result<(), AdapterError>)>,
    /// Whether a list has ever succeeded. Until then, the table says nothing about which jobs exist.
    has_listed: bool,
    /// When the next background list is due. `None` while each poll is a list.
    next_list: Option<Instant>,
    list_error: Option<AdapterError>,
}

pub(super) struct Poller {
    accounts: Arc<Accounts>,
    /// The comments of the jobs to track.
    comments: Vec<String>,
    /// Held during a poll. Other callers that need fresh data wait for its result.
    poll_lock: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    table: Mutex<Table>,
}

fn not_listed() -> AdapterError {
    AdapterError::passing(ReasonCode::AdapterDown, "Slurm has not returned its job list yet")
}

/// The interval between background polls if one poll takes `took`.
fn background_interval(poll: Duration, took: Duration) -> Duration {
    poll.max(took * POLL_SHARE).max((took * BACKGROUND_SHARE).min(BACKGROUND_INTERVAL))
}

impl Poller {
    pub fn new(accounts: Arc<Accounts>, comments: Vec<String>) -> Self {
        Self { accounts, comments, poll_lock: Default::default(), state: Mutex::default(), table: Mutex::default() }
    }

    pub fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    /// Whether the table has ever been filled from a complete list.
    pub fn has_listed(&self) -> bool {
        lock(&self.state).has_listed
    }

    pub fn polls_by_id(&self) -> bool {
        lock(&self.state).next_list.is_some()
    }

    /// The polling interval: `poll`, or longer if polls are slow. This does not delay runs, whose runners report their
    /// own state.
    pub fn pace(&self, poll: Duration) -> Duration {
        let state = lock(&self.state);
        let poll = poll.max(self.accounts.main.poll_interval_min());
        poll.max(state.took * POLL_SHARE).max(state.next_list.map_or(Duration::ZERO, |_| ID_POLL_INTERVAL))
    }

    /// The interval between background polls. While Slurm is failing, it is `poll`.
    pub fn background_pace(&self, poll: Duration) -> Duration {
        let pace = self.pace(poll);
        if self.error().is_some() { poll } else { background_interval(pace, lock(&self.state).took) }
    }

    /// Why the jobs cannot be seen, if they cannot.
    pub fn error(&self) -> Option<AdapterError> {
        lock(&self.state).ended.as_ref().map_or_else(|| Some(not_listed()), |(_, outcome)| outcome.clone().err())
    }

    /// Health notes about a slow controller.
    pub fn notes(&self) -> Vec<String> {
        let state = lock(&self.state);
        let slow = (state.took > SLOW).then(|| format!("Slurm is slow: the last poll took {} s", state.took.as_secs()));
        let list = state.list_error.iter().map(|error| format!("cannot list all jobs (see list_timeout_ms): {error}"));
        slow.into_iter().chain(list).collect()
    }

    /// Whether the last successful poll started at most `age` before `asked`.
    fn is_fresh(&self, asked: Instant, age: Duration) -> bool {
        lock(&self.state).began.is_some_and(|began| asked.saturating_duration_since(began) <= age)
    }

    /// The failure of a poll within `age`, if the transport limits the rate of polls.
    fn recent_error(&self, age: Duration) -> Option<AdapterError> {
        let state = lock(&self.state);
        let (ended, outcome) = state.ended.as_ref()?;
        outcome.clone().err().filter(|_| ended.elapsed() < age.min(self.accounts.main.poll_interval_min()))
    }

    /// The outcome of a poll that was in flight at `asked`. A success satisfies any non-zero `age`. A failure to reach
    /// Slurm is shared too, because another poll would take as long to fail.
    fn shared_outcome(&self, asked: Instant, age: Duration) -> Option<Result<(), AdapterError>> {
        let state = lock(&self.state);
        match state.ended.as_ref().filter(|(ended, _)| *ended >= asked)? {
            (_, Ok(())) => (!age.is_zero()).then_some(Ok(())),
            (_, Err(error)) => (error.reason.code == ReasonCode::AdapterDown).then(|| Err(error.clone())),
        }
    }

    /// Polls, unless a poll started at most `age` ago or, if `age` is not zero, one is in flight.
    pub async fn refresh(&self, age: Duration) -> Result<(), AdapterError> {
        let asked = Instant::now();
        // After a failure the table is not current, however recent the last success is.
        if self.error().is_none() && self.is_fresh(asked, age) {
            return Ok(());
        }
        if let Some(error) = self.recent_error(age) {
            return Err(error);
        }
        let _guard = self.poll_lock.lock().await;
        // Another caller may have polled while this one waited.
        if self.error().is_none() && self.is_fresh(asked, age) {
            return Ok(());
        }
        if let Some(outcome) = self.shared_outcome(asked, age) {
            return outcome;
        }
        let began = Instant::now();
        let outcome = if self.polls_by_id() { self.poll_by_id().await } else { self.list(REQUEST_TIMEOUT).await };
        let mut state = lock(&self.state);
        state.ended = Some((Instant::now(), outcome.clone()));
        if outcome.is_ok() {
            (state.began, state.took) = (Some(began), began.elapsed());
        } else if began.elapsed() >= REQUEST_TIMEOUT && self.accounts.main.lists_all_users() {
            state.next_list.get_or_insert(began);
        }
        outcome
    }

    /// Like [`Self::refresh`], for the jobs of one name.
    pub async fn refresh_named(&self, name: &str, age: Duration) -> Result<(), AdapterError> {
        if !(age.is_zero() && self.polls_by_id() && self.has_listed()) {
            return self.refresh(age).await;
        }
        let jobs = self.table().named(name);
        for (number, _) in jobs.into_iter().filter(|(_, job)| is_live(job)) {
            self.fetch(number).await?;
        }
        Ok(())
    }

    async fn poll_by_id(&self) -> Result<(), AdapterError> {
        let numbers = self.table().stalest(IDS_PER_POLL);
        if numbers.is_empty() {
            self.accounts.main.probe().await?;
        }
        futures::future::try_join_all(numbers.into_iter().map(|number| self.fetch(number))).await?;
        if self.has_listed() { Ok(()) } else { Err(not_listed()) }
    }

    /// Updates the records of one job or array.
    pub async fn fetch(&self, number: i64) -> Result<(), AdapterError> {
        let began = Instant::now();
        let jobs = self.accounts.job(number).await?;
        self.apply(Some(number), began, jobs);
        Ok(())
    }

    async fn list(&self, timeout: Duration) -> Result<(), AdapterError> {
        let began = Instant::now();
        let listing = self.accounts.jobs(timeout).await?;
        self.apply(None, began, listing.jobs);
        let took = began.elapsed();
        let is_large = listing.records > LISTED_RECORDS_MAX || took >= REQUEST_TIMEOUT;
        let is_large = is_large && self.accounts.main.lists_all_users();
        let mut state = lock(&self.state);
        (state.has_listed, state.list_error) = (true, None);
        state.next_list = is_large.then(|| Instant::now() + BACKGROUND_INTERVAL.max(took * BACKGROUND_SHARE));
        Ok(())
    }

    fn apply(&self, only: Option<i64>, began: Instant, jobs: Vec<Job>) {
        let own = jobs.into_iter().flat_map(array::elements).filter(|job| self.comments.contains(&job.comment));
        self.table().update(only, began, own);
    }

    /// Lists a large cluster's jobs, if that is due.
    pub async fn list_if_due(&self, timeout: Duration) {
        if lock(&self.state).next_list.is_none_or(|at| at > Instant::now()) {
            return;
        }
        if let Err(error) = self.list(timeout).await {
            let mut state = lock(&self.state);
            (state.next_list, state.list_error) = (Some(Instant::now() + LIST_PAUSE), Some(error));
        }
    }

    /// Brings a large cluster's next list forward, to find a job whose ID is unknown.
    pub fn list_soon(&self) {
        if let Some(at) = &mut lock(&self.state).next_list {
            *at = (*at).min(Instant::now() + LIST_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::{MockBehaviour, StandIn};

    #[tokio::test]
    async fn callers_share_an_in_flight_poll_and_its_failure() {
        let (server, accounts, _) = StandIn::open().await;
        let poller = Poller::new(accounts, vec!["causeway:test".to_owned()]);
        // Any finished poll is too old for this age, so only an in-flight poll can be shared.
        let (age, now) = (Duration::from_nanos(1), Duration::ZERO);
        let (one, other, ()) =
            tokio::join!(poller.refresh(age), poller.refresh(age), server.answer(1, &[MockBehaviour::Answers]));
        assert_eq!((one, other, poller.table().all().len(), server.asked()), (Ok(()), Ok(()), 1, 1));
        // A caller with a zero age needs a poll of its own.
        let (one, other, ()) =
            tokio::join!(poller.refresh(age), poller.refresh(now), server.answer(2, &[MockBehaviour::Answers; 2]));
        assert_eq!((one, other, server.asked()), (Ok(()), Ok(()), 3));
        let (one, other, ()) =
            tokio::join!(poller.refresh(age), poller.refresh(now), server.answer(4, &[MockBehaviour::Refuses]));
        let down = one.unwrap_err();
        assert_eq!((down.reason.code, other), (ReasonCode::AdapterDown, Err(down)));
        assert_eq!((server.asked(), poller.table().all().len()), (4, 1));
        assert!(poller.error().is_some());
    }

    #[test]
    fn background_polls_slow_down_as_they_get_more_expensive() {
        let ms = Duration::from_millis;
        for (took_ms, between_ms) in [(1, 300), (50, 2000), (500, 20_000), (2000, 30_000), (5000, 50_000)] {
            assert_eq!(background_interval(ms(300), ms(took_ms)), ms(between_ms), "{took_ms}");
        }
    }
}
