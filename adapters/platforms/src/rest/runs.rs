//! Finds runs on the platform by tag, caches their last known state and broadcasts changes.
//!
//! The platform is the source of truth, so the cache can be lost and rebuilt. A stale handle triggers a new lookup by
//! tag.

use super::api::{Api, Verb};
use super::client::{Answer, Payload, SharedClient, Sink};
use super::failure::Failure;
use super::files::Files;
use super::model::ReportedRun;
use crate::southbound::{parse_tag, tag_of};
use adapter_contract::contract::{AdapterError, AdapterHealth, RunEvent, RunKey, RunState, RunStatus};
use cpi::reason::ReasonCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::time::Instant;

/// Maximum number of cached runs. Ended runs are evicted first.
const CACHED_RUNS_MAX: usize = 50_000;
/// Number of events by which a slow subscriber may lag.
const EVENTS_CAPACITY: usize = 65_536;
/// How long a problem stays in the health notes.
const PROBLEM_TTL: Duration = Duration::from_secs(60);
/// Maximum items per list.
const ITEMS_MAX: usize = 200_000;

struct CachedRun {
    handle: String,
    state: RunState,
    /// When the request that returned this state was sent; `None` once invalidated.
    seen: Option<Instant>,
}

/// The runs of one platform.
pub(super) struct Runs {
    pub(super) client: SharedClient,
    api: RwLock<Arc<Api>>,
    pub(super) files: Arc<Files>,
    /// Whether jobs execute the runner. If so, the runner gateway decides which of several jobs with one tag runs the
    /// command.
    by_runner: bool,
    known: Mutex<BTreeMap<RunKey, CachedRun>>,
    events: broadcast::Sender<RunEvent>,
    /// The last problem and its time, for the health notes.
    last_error: Mutex<Option<(Instant, String)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl Runs {
    pub(super) fn new(client: SharedClient, api: Arc<Api>, files: Arc<Files>, by_runner: bool) -> Self {
        let (events, _) = broadcast::channel(EVENTS_CAPACITY);
        let api = RwLock::new(api);
        Self { client, api, files, by_runner, known: Mutex::default(), events, last_error: Mutex::default() }
    }

    pub(super) fn api(&self) -> Arc<Api> {
        Arc::clone(&self.api.read().unwrap_or_else(std::sync::PoisonError::into_inner))
    }

    /// Replaces the rules, starting with the next call.
    pub(super) fn set_api(&self, api: Arc<Api>) {
        *self.api.write().unwrap_or_else(std::sync::PoisonError::into_inner) = api;
    }

    pub(super) fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.events.subscribe()
    }

    pub(super) fn last_error(&self) -> Option<String> {
        let last_error = lock(&self.last_error);
        let (since, why) = last_error.as_ref()?;
        (since.elapsed() < PROBLEM_TTL).then(|| why.clone())
    }

    fn record_error(&self, why: String) {
        tracing::warn!(why, "unexpected platform behaviour");
        *lock(&self.last_error) = Some((Instant::now(), why));
    }

    pub(super) fn deadline(api: &Api) -> Instant {
        Instant::now() + Duration::from_millis(api.limits.verb_ms)
    }

    /// Builds the request for `verb` from `what`, sends it and parses the JSON response.
    pub(super) async fn ask(&self, api: &Api, verb: &str, what: &Value, deadline: Instant) -> Result<Answer, Failure> {
        let verb = api.verb(verb)?;
        let parts = api.request(verb, what)?;
        self.client.send(api, verb, &parts, Payload::Rules, &Sink::Json, deadline).await
    }

    /// Calls `each` for every item of a list, following pagination.
    pub(super) async fn pages(
        &self,
        api: &Api,
        verb: &Verb,
        what: &Value,
        deadline: Instant,
        mut each: impl FnMut(&Value) -> Result<(), AdapterError> + Send,
    ) -> Result<(), AdapterError> {
        let down = |why: String| AdapterError::passing(ReasonCode::AdapterDown, format!("{}: {why}", verb.name));
        let mut parts = api.request(verb, what)?;
        let (mut page, mut count) = (1_u32, 0_usize);
        loop {
            let body = match self.client.send(api, verb, &parts, Payload::Rules, &Sink::Json, deadline).await? {
                Answer::Json(body) => body,
                _ if page == 1 => return self.confirm_empty(api, verb, deadline).await,
                _ => return Err(down("a later page of the list was not found".to_owned())),
            };
            let items = verb.items.as_ref().map(|items| items.run([("body", &body)])).transpose().map_err(down)?;
            let Some(Value::Array(items)) = items else {
                return Err(down("`items` found no list in the response".to_owned()));
            };
            count += items.len();
            if count > ITEMS_MAX {
                return Err(down(format!("the list has more than {ITEMS_MAX} items")));
            }
            for item in &items {
                let ours = verb.ours.as_ref().map_or(Ok(Value::Bool(true)), |ours| ours.run([("item", item)]));
                if ours.map_err(down)? == Value::Bool(true) {
                    each(item)?;
                }
            }
            let number = Value::from(page);
            let next = verb.next.as_ref().map(|next| next.run([("body", &body), ("page", &number)]));
            match next.transpose().map_err(down)? {
                None | Some(Value::Null) => return Ok(()),
                Some(Value::Object(more)) => {
                    let before = parts.query.clone();
                    parts.query.extend(more);
                    if parts.query == before {
                        return Err(down("pagination loop: the next page is the same as the current one".to_owned()));
                    }
                }
                Some(other) => return Err(down(format!("`next` returned {other}: expected query parameters or null"))),
            }
            page += 1;
            if page > api.limits.pages_max {
                return Err(down(format!("more than {} pages", api.limits.pages_max)));
            }
        }
    }

    /// Decides whether a list that was not found is empty. A proxy in front of a platform that is down may also respond
    /// with 404, and jobs, machines and servers must not be taken for gone then.
    async fn confirm_empty(&self, api: &Api, verb: &Verb, deadline: Instant) -> Result<(), AdapterError> {
        let is_empty = match verb.name {
            "servers" | "classes" => false,
            _ => !api.has("health") || matches!(self.ask(api, "health", &json!({}), deadline).await?, Answer::Json(_)),
        };
        let why = || format!("{}: the list was not found; the platform is down or its URL is wrong", verb.name);
        if is_empty { Ok(()) } else { Err(AdapterError::passing(ReasonCode::AdapterDown, why())) }
    }

    /// Checks the platform with the `health` verb. Without that verb it counts as ready.
    pub(super) async fn check(self: Arc<Self>) -> AdapterHealth {
        let api = self.api();
        let deadline = Instant::now() + Duration::from_millis(api.limits.request_ms);
        let result = if api.has("health") { Some(self.ask(&api, "health", &json!({}), deadline).await) } else { None };
        match result {
            None | Some(Ok(Answer::Json(_))) => AdapterHealth { ready: true, notes: Vec::new() },
            Some(Ok(_)) => AdapterHealth { ready: false, notes: vec!["health: endpoint not found".to_owned()] },
            // Rate limiting does not make the platform unhealthy.
            Some(Err(Failure { error, .. })) => {
                AdapterHealth { ready: error.reason.code == ReasonCode::Busy, notes: vec![error.to_string()] }
            }
        }
    }

    /// The platform's jobs with a Causeway tag, grouped by run key and sorted by handle. With a runner, active jobs
    /// come first.
    async fn jobs_by_key(
        &self,
        api: &Api,
        verb: &str,
        what: &Value,
    ) -> Result<BTreeMap<RunKey, Vec<ReportedRun>>, AdapterError> {
        let mut runs: BTreeMap<RunKey, Vec<ReportedRun>> = BTreeMap::new();
        self.pages(api, api.verb(verb)?, what, Self::deadline(api), |item| {
            let run: ReportedRun = api.read_answer("run", item)?;
            if let Some(key) = parse_tag(&run.tag) {
                runs.entry(key).or_default().push(run);
            }
            Ok(())
        })
        .await?;
        for same in runs.values_mut() {
            same.sort_by(|a, b| a.handle.cmp(&b.handle));
            if self.by_runner {
                same.sort_by_key(|run| run.active_state().is_none());
            }
        }
        Ok(runs)
    }

    /// Fetches the job for `key` from the platform.
    ///
    /// Several jobs can share a tag if a submission succeeded but its response was lost. The one with the lowest handle
    /// then counts and the others are cancelled. With a runner nothing is cancelled: the runner gateway has rejected
    /// all runners but one, so the job that is still active is the right one.
    pub(super) async fn find(&self, api: &Api, key: RunKey) -> Result<Option<ReportedRun>, AdapterError> {
        let handle = lock(&self.known).get(&key).map(|known| known.handle.clone());
        let tag = tag_of(key);
        if let Some(handle) = handle.filter(|_| api.has("status")) {
            let what = json!({ "tag": tag, "handle": handle });
            if let Answer::Json(body) = self.ask(api, "status", &what, Self::deadline(api)).await? {
                let run: ReportedRun = api.read_answer("run", &body)?;
                if run.tag != tag {
                    let why = format!("status: requested {handle} but received {:?}", super::fault::shown(&run.tag));
                    self.record_error(why);
                } else if !self.by_runner || run.active_state().is_some() {
                    return Ok(Some(run));
                }
            }
        }
        let same = self.all(api, key).await?;
        self.cancel_duplicates(api, key, &same).await?;
        Ok(same.into_iter().next())
    }

    /// Cancels all but the first of a run's jobs, unless the runner gateway decides among them.
    async fn cancel_duplicates(&self, api: &Api, key: RunKey, same: &[ReportedRun]) -> Result<(), AdapterError> {
        if same.len() < 2 || self.by_runner {
            return Ok(());
        }

        let tag = tag_of(key);
        self.record_error(format!("{} runs had the tag {tag}: cancelling the duplicates", same.len()));
        for run in same[1..].iter().filter(|run| run.active_state().is_some()) {
            let what = json!({ "tag": tag, "handle": run.handle, "grace_ms": 0 });
            self.ask(api, "cancel", &what, Self::deadline(api)).await?;
        }
        Ok(())
    }

    /// All of the platform's jobs for `key`, sorted by handle.
    pub(super) async fn all(&self, api: &Api, key: RunKey) -> Result<Vec<ReportedRun>, AdapterError> {
        let (verb, what) =
            if api.has("lookup") { ("lookup", json!({ "tag": tag_of(key) })) } else { ("list", json!({})) };
        Ok(self.jobs_by_key(api, verb, &what).await?.remove(&key).unwrap_or_default())
    }

    /// Derives a run's state from the response to a request sent at `asked`, downloading the outputs if the run has
    /// ended. Caches the state and broadcasts it if it changed.
    pub(super) async fn state(&self, api: &Arc<Api>, key: RunKey, run: &ReportedRun, asked: Instant) -> RunState {
        let state = match run.active_state() {
            Some(state) => state,
            None => match self.files.of(api, &self.client, run).await {
                Some((outputs, missing)) => RunState::Ended(run.end(outputs, &missing)),
                None => RunState::Running,
            },
        };
        self.note(key, run.handle.clone(), state.clone(), asked);
        state
    }

    fn note(&self, key: RunKey, handle: String, state: RunState, asked: Instant) {
        let mut known = lock(&self.known);
        // If responses arrive out of order, the later request wins.
        if known.get(&key).is_some_and(|known| known.seen.is_some_and(|seen| seen > asked)) {
            return;
        }
        let before = known.insert(key, CachedRun { handle, state: state.clone(), seen: Some(asked) });
        if known.len() > CACHED_RUNS_MAX {
            let ended = known.iter().find(|(_, known)| matches!(known.state, RunState::Ended(_)));
            let first = ended.or_else(|| known.iter().next()).map(|(key, _)| *key);
            first.and_then(|key| known.remove(&key));
        }
        drop(known);
        if before.is_none_or(|before| before.state != state) {
            let _ = self.events.send(RunEvent { key, state });
        }
    }

    /// The cached state, if it is younger than `fresh_ms`.
    pub(super) fn fresh(&self, api: &Api, key: RunKey) -> Option<RunState> {
        let known = lock(&self.known);
        let known = known.get(&key)?;
        let age = known.seen?.elapsed();
        (age < Duration::from_millis(api.limits.fresh_ms)).then(|| known.state.clone())
    }

    /// Invalidates the cached state, so that the next query goes to the platform.
    pub(super) fn stale(&self, key: RunKey) {
        if let Some(known) = lock(&self.known).get_mut(&key) {
            known.seen = None;
        }
    }

    /// Drops a run from the cache.
    pub(super) fn forget(&self, key: RunKey) {
        lock(&self.known).remove(&key);
    }

    /// A run's status, from the cache if it is fresh.
    pub(super) async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        let api = self.api();
        if let Some(state) = self.fresh(&api, key) {
            return Ok(Some(RunStatus { key, state }));
        }
        let asked = Instant::now();
        match self.find(&api, key).await? {
            Some(run) => Ok(Some(RunStatus { key, state: self.state(&api, key, &run, asked).await })),
            None => {
                self.forget(key);
                Ok(None)
            }
        }
    }

    /// All runs that the platform knows.
    pub(super) async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let api = self.api();
        let asked = Instant::now();
        let jobs = self.jobs_by_key(&api, "list", &json!({})).await?;
        let mut runs = Vec::with_capacity(jobs.len());
        for (key, same) in jobs {
            // Once its handle is cached, a run is no longer looked up by its tag.
            let is_new = !lock(&self.known).contains_key(&key);
            if is_new && let Err(error) = self.cancel_duplicates(&api, key, &same).await {
                self.record_error(format!("cannot cancel the duplicates of {}: {error}", tag_of(key)));
            }

            if let Some(run) = same.first() {
                runs.push(RunStatus { key, state: self.state(&api, key, run, asked).await });
            }
        }
        Ok(runs)
    }

    /// Polls all runs while any are active, so that changes are broadcast without a status query.
    pub(super) async fn poll(self: Arc<Self>) {
        let mut first = true;
        let mut failed = 0_u32;
        loop {
            let api = self.api();
            let wait = api.limits.poll_ms.saturating_mul(1 << failed.min(5));
            tokio::time::sleep(Duration::from_millis(rand::random_range(wait - wait / 10..=wait + wait / 10))).await;
            let active: Vec<RunKey> = lock(&self.known)
                .iter()
                .filter(|(_, known)| !matches!(known.state, RunState::Ended(_)))
                .map(|(key, _)| *key)
                .collect();
            if active.is_empty() && !first {
                continue;
            }
            match self.list().await {
                Ok(listed) => {
                    (first, failed) = (false, 0);
                    // Query a run that is missing from the list before treating it as gone.
                    for key in active {
                        if !listed.iter().any(|run| run.key == key) {
                            let _ = self.status(key).await;
                        }
                    }
                }
                Err(error) => {
                    failed += 1;
                    self.record_error(format!("cannot list runs: {error}"));
                }
            }
        }
    }
}
