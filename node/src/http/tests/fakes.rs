//! In-memory fakes of the services that the routes need.

use adapter_contract::contract::LogStream;
use async_trait::async_trait;
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, PlanId, StableKey, TaskId};
use cpi::task::TaskSpec;
use node_api::identifiers::{
    FreshnessView, IdentifierView, PendingClaimView, RegistrationAck, ResolvedView, RevisionView, StatisticsRow,
};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::tasks::places::{DatumPlacesView, PlacesView};
use node_api::tasks::{EventView, ExplainView, LogPiece, PlanView, Submitted, TaskPage, TaskQuery, TaskView};
use node_http::ports::{IdentifierPort, Search, Selector, TaskPort, Written};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::broadcast;

/// When all identifiers were registered: 2026-11-24T08:00:00Z.
const REGISTERED_MS: u64 = 1_795_507_200_000;

/// Identifiers by key, all of one member, never more than one revision deep.
#[derive(Default)]
pub struct FakeIdentifiers {
    all: Mutex<BTreeMap<StableKey, IdentifierView>>,
}

impl FakeIdentifiers {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<StableKey, IdentifierView>> {
        self.all.lock().expect("not poisoned")
    }
}

#[async_trait]
impl IdentifierPort for FakeIdentifiers {
    fn freshness(&self) -> FreshnessView {
        let as_of = Some("2026-11-24T08:00:00Z".to_owned());
        FreshnessView { index: 42, as_of, age_ms: Some(7), leader: Some("m1".to_owned()) }
    }

    async fn catch_up(&self) -> Result<(), ApiError> {
        Err(ApiError::new(Code::Unavailable, "no quorum").reason(cpi::reason::ReasonCode::NoQuorum))
    }

    fn resolve(&self, selector: &Selector, at_ms: Option<u64>) -> Result<ResolvedView, ApiError> {
        let key = match selector {
            Selector::Key(key) => *key,
            Selector::Text(text) => cpi::identifier::Cpi::parse(text)?.stable_key(),
        };
        let identifier = self.get(key, at_ms)?;
        let description = Some(cpi::resolve::resolve(&identifier.cpi, &Dictionary::first())?);
        Ok(ResolvedView { identifier, description })
    }

    /// All of them were registered at [`REGISTERED_MS`].
    fn get(&self, key: StableKey, at_ms: Option<u64>) -> Result<IdentifierView, ApiError> {
        let found = self.lock().get(&key).filter(|_| at_ms.is_none_or(|at| at >= REGISTERED_MS)).cloned();
        found.ok_or_else(|| ApiError::not_found(format!("identifier {key}")))
    }

    fn get_or_pending(&self, key: StableKey) -> Result<IdentifierView, ApiError> {
        self.get(key, None).or_else(|_| {
            let pending = PendingClaimView { change: "register".to_owned(), since: "2026-11-24T08:00:00Z".to_owned() };
            Ok(IdentifierView {
                key: key.to_string(),
                cpi: String::new(),
                state: "pending".to_owned(),
                revision: 0,
                owner: "m2".to_owned(),
                owner_region: "dalian".to_owned(),
                index: 0,
                committed_at: None,
                successor: None,
                pending: Some(pending),
                refused: None,
                disputed: false,
                disputes: Vec::new(),
            })
        })
    }

    fn search(&self, search: &Search, page: &PageRequest) -> Result<Page<IdentifierView>, ApiError> {
        if let Some(filter) = &search.filter {
            cpi::filter::Filter::parse(filter)?;
        }
        let prefix = search.prefix.clone().unwrap_or_default();
        let all = self.lock().values().filter(|view| view.cpi.starts_with(&prefix)).cloned().collect::<Vec<_>>();
        let mut all = all;
        all.sort_by(|a, b| a.cpi.cmp(&b.cpi));
        Ok(page.cut(all, |view| view.cpi.clone()))
    }

    fn history(&self, key: StableKey, page: &PageRequest) -> Result<Page<RevisionView>, ApiError> {
        self.get(key, None)?;
        Ok(page.cut(Vec::new(), |revision: &RevisionView| revision.revision.to_string()))
    }

    fn statistics(&self, _: &[String], _: Option<&str>) -> Result<Vec<StatisticsRow>, ApiError> {
        Ok(Vec::new())
    }

    async fn register_briefly(&self, text: &str) -> Result<RegistrationAck, ApiError> {
        let written = self.register(text, None).await?;
        let key = written.view.key.parse().expect("a key");
        Ok(RegistrationAck { key, revision: written.view.revision, committed: written.committed })
    }

    async fn register(&self, text: &str, _: Option<StableKey>) -> Result<Written, ApiError> {
        let cpi = Dictionary::first().decode(text, None)?;
        let key = cpi.stable_key();
        let mut all = self.lock();
        if all.contains_key(&key) {
            return Err(ApiError::new(Code::Conflict, format!("{key} is registered by m1")));
        }
        let view = IdentifierView {
            key: key.to_string(),
            cpi: cpi.as_str().to_owned(),
            state: "active".to_owned(),
            revision: 1,
            owner: "m1".to_owned(),
            owner_region: "beijing".to_owned(),
            index: 42,
            committed_at: None,
            successor: None,
            pending: None,
            refused: None,
            disputed: false,
            disputes: Vec::new(),
        };
        all.insert(key, view.clone());
        Ok(Written { view, committed: true })
    }

    async fn register_many(&self, texts: &[String]) -> Result<Vec<Result<Written, ApiError>>, ApiError> {
        let mut answers = Vec::new();
        for text in texts {
            answers.push(self.register(text, None).await);
        }
        Ok(answers)
    }

    async fn revise(&self, key: StableKey, text: &str, expected: u64) -> Result<Written, ApiError> {
        let mut view = self.get(key, None)?;
        if view.revision != expected {
            return Err(ApiError::new(Code::StaleRevision, format!("the revision is {}", view.revision)));
        }
        text.clone_into(&mut view.cpi);
        view.revision += 1;
        self.lock().insert(key, view.clone());
        Ok(Written { view, committed: false })
    }

    async fn retire(&self, key: StableKey, expected: u64, successor: Option<StableKey>) -> Result<Written, ApiError> {
        let text = self.get(key, None)?.cpi;
        let mut written = self.revise(key, &text, expected).await?;
        written.view.successor = successor.map(|key| key.to_string());
        Ok(written)
    }
}

/// The index of the first retained event.
const FIRST_INDEX: u64 = 101;

/// One task whose events and log are controlled by the test.
pub struct FakeTasks {
    pub task: Mutex<TaskView>,
    pub events: Mutex<Vec<EventView>>,
    /// Events up to this index are no longer kept.
    pub forgotten: AtomicU64,
    pub log: Mutex<(Vec<u8>, bool)>,
    /// The run whose log it is.
    pub run: Mutex<&'static str>,
    /// Logs of earlier runs, by their number.
    pub past_logs: Mutex<BTreeMap<u32, Vec<u8>>>,
    /// Reads fail from this byte offset on.
    pub log_broken_at: AtomicU64,
    news: broadcast::Sender<EventView>,
}

impl FakeTasks {
    pub fn new(id: &str) -> Self {
        let task = TaskView {
            short_id: String::new(),
            array: None,
            element: None,
            ticket: None,
            id: id.to_owned(),
            name: "t".to_owned(),
            state: "pending".to_owned(),
            reason: None,
            principal: "operator".to_owned(),
            project: "default".to_owned(),
            origin: "beijing".to_owned(),
            place: None,
            fence: None,
            runs: 0,
            ended_runs: Vec::new(),
            durability: "local".to_owned(),
            custodians: vec!["beijing".to_owned()],
            holder: "beijing".to_owned(),
            inputs_kept: "none".to_owned(),
            cancel_requested: false,
            submitted_at: "2026-11-24T08:00:00Z".to_owned(),
            started_at: None,
            ended_at: None,
            decided_ms: None,
            exit_code: None,
            signal: None,
            usage: None,
            carbon: None,
            artifacts: Vec::new(),
            missing_outputs: Vec::new(),
            checkpoint: None,
        };
        let news = broadcast::channel(64).0;
        Self {
            task: Mutex::new(task),
            events: Mutex::default(),
            forgotten: AtomicU64::new(FIRST_INDEX - 1),
            log: Mutex::default(),
            run: Mutex::new("1.m1.1"),
            past_logs: Mutex::default(),
            log_broken_at: AtomicU64::new(u64::MAX),
            news,
        }
    }

    /// Records an event without broadcasting it.
    pub fn happen_unheard(&self, kind: &str, state: &str) {
        self.record(kind, state);
    }

    /// Records and broadcasts an event.
    pub fn happen(&self, kind: &str, state: &str) {
        let _ = self.news.send(self.record(kind, state));
    }

    fn record(&self, kind: &str, state: &str) -> EventView {
        let mut events = self.events.lock().expect("not poisoned");
        let seq = events.len() as u32 + 1;
        let task = self.task.lock().expect("not poisoned").id.clone();
        let event = EventView {
            index: Some(FIRST_INDEX - 1 + u64::from(seq)),
            task,
            seq,
            at: "2026-11-24T08:00:00Z".to_owned(),
            actor: "origin:beijing".to_owned(),
            actor_region: Some("beijing".to_owned()),
            kind: kind.to_owned(),
            state: state.to_owned(),
            reason: None,
            fence: None,
            region: None,
            pool: None,
            detail: String::new(),
        };
        events.push(event.clone());
        state.clone_into(&mut self.task.lock().expect("not poisoned").state);
        event
    }

    fn mine(&self, id: TaskId) -> Result<TaskView, ApiError> {
        let task = self.task.lock().expect("not poisoned").clone();
        if task.id == id.to_string() { Ok(task) } else { Err(ApiError::not_found(format!("task {id}"))) }
    }
}

#[async_trait]
impl TaskPort for FakeTasks {
    async fn submit(&self, _: &str, _: Option<String>, _: TaskSpec, _: Option<PlanId>) -> Result<Submitted, ApiError> {
        Ok(Submitted { task: self.task.lock().expect("not poisoned").clone(), created: true })
    }

    async fn plan(&self, _: &str, _: TaskSpec) -> Result<PlanView, ApiError> {
        Err(cpi::reason::Reason::new(cpi::reason::ReasonCode::Busy, "20 asks wait").into())
    }

    async fn get(&self, id: TaskId) -> Result<TaskView, ApiError> {
        self.mine(id)
    }

    async fn await_results(&self, id: TaskId) -> Result<(), ApiError> {
        self.mine(id).map(drop)
    }

    async fn list(&self, _: TaskQuery) -> Result<TaskPage, ApiError> {
        let task = self.task.lock().expect("not poisoned").clone();
        Ok(TaskPage { tasks: vec![task], total: Some(1), next_page_token: None })
    }

    async fn events(&self, id: TaskId, after: u32, limit: usize) -> Result<Vec<EventView>, ApiError> {
        self.mine(id)?;
        let events = self.events.lock().expect("not poisoned");
        Ok(events.iter().filter(|event| event.seq > after).take(limit).cloned().collect())
    }

    async fn events_from(&self, index: u64, limit: usize) -> Result<Vec<EventView>, ApiError> {
        if index < self.forgotten.load(Ordering::Relaxed) {
            return Err(ApiError::new(Code::Gone, "some events after it are no longer kept"));
        }
        let events = self.events.lock().expect("not poisoned");
        Ok(events.iter().filter(|event| event.index > Some(index)).take(limit).cloned().collect())
    }

    fn last_index(&self) -> u64 {
        FIRST_INDEX - 1 + self.events.lock().expect("not poisoned").len() as u64
    }

    fn subscribe(&self) -> broadcast::Receiver<EventView> {
        self.news.subscribe()
    }

    async fn explain(&self, id: TaskId) -> Result<ExplainView, ApiError> {
        self.mine(id)?;
        Err(ApiError::not_found("attempt"))
    }

    async fn datum_places(&self, _: ContentDigest, _: Option<TaskId>, _: usize) -> Result<DatumPlacesView, ApiError> {
        Err(ApiError::not_found("place"))
    }

    async fn places(&self, id: TaskId) -> Result<PlacesView, ApiError> {
        self.mine(id)?;
        Err(ApiError::not_found("place"))
    }

    async fn cancel(&self, _: &str, id: TaskId) -> Result<TaskView, ApiError> {
        self.mine(id)
    }

    async fn logs(
        &self,
        id: TaskId,
        run: Option<u32>,
        _: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, ApiError> {
        self.mine(id)?;
        if let Some(run) = run {
            let logs = self.past_logs.lock().expect("not poisoned");
            let log = logs.get(&run).ok_or_else(|| ApiError::not_found(format!("log of run {run}")))?;
            let bytes = log[(offset as usize).min(log.len())..].to_vec().into();
            let fence = Some(format!("1.m1.{run}"));
            return Ok(LogPiece { offset, bytes, end: true, region: "beijing".to_owned(), fence });
        }
        if offset >= self.log_broken_at.load(Ordering::Relaxed) {
            return Err(ApiError::new(Code::Unavailable, "m2 does not answer for the log"));
        }
        let log = self.log.lock().expect("not poisoned");
        let from = (offset as usize).min(log.0.len());
        let to = (from + bytes_max).min(log.0.len());
        let end = log.1 && to == log.0.len();
        let fence = Some((*self.run.lock().expect("not poisoned")).to_owned());
        Ok(LogPiece { offset, bytes: log.0[from..to].to_vec().into(), end, region: "dalian".to_owned(), fence })
    }
}
