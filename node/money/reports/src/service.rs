//! Runs the collector at intervals and before each report, and answers the routes.

use crate::Error;
use crate::calendar::Calendar;
use crate::collector::Collector;
use crate::query::{Report, Row, Selection, internal};
use crate::rollup::Rollups;
use consensus_base::shared::Shared;
use consensus_store::Records;
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use jiff::tz::TimeZone;
use node_api::page::Page;
use node_api::problem::ApiError;
use node_api::reports::ReportQuery;
pub(crate) use node_api::time::now_ms;
use node_http::caller::Caller;
use node_intake::Intake;
use node_registry::dictionary::DictionaryService;
use node_registry::interface::Registry;
use node_supply::pools::PoolService;
use node_tasks::negotiation::{NegotiationHandle, PoolState};
use node_telemetry::background::Ticks;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// Interval between passes of the collector.
const EVERY: Duration = Duration::from_secs(10);
/// The most that a report lags behind. It limits the work that requests can cause.
const LAG_MAX: Duration = Duration::from_secs(1);
/// The most time that one sample stands for, besides the pause. A longer gap is not counted.
const SAMPLE_MAX: Duration = Duration::from_secs(30);
/// A sample writes rows for every pool, so background samples are this far apart for each pool beyond the first 1,000.
const PAUSE_PER_POOL: Duration = Duration::from_millis(10);
/// How long after the start the other regions' digests are waited for.
const DIGESTS_WITHIN: Duration = Duration::from_secs(30);

/// The dependencies of the reports.
pub struct ReportParts {
    /// The node's records.
    pub records: Records,
    /// The zone in which hours, days and months begin.
    pub time_zone: TimeZone,
    /// Has the capacity digests and the tasks.
    pub negotiation: NegotiationHandle,
    /// Has the members and the identifiers.
    pub registry: Arc<dyn Registry>,
    /// Has the chips' figures.
    pub dictionary: DictionaryService,
    /// Has the pools' access modes and inactive classes.
    pub pools: Arc<PoolService>,
    /// Has the partners, and the pools' past owners.
    pub intake: Intake,
}

#[derive(Default)]
struct State {
    /// Opened by the first pass.
    collector: Option<Collector>,
    /// When the last pass began.
    passed_at: Option<Instant>,
    /// When the last sample was taken, and the pause that follows it.
    sampled: Option<(Instant, Duration)>,
}

/// The service behind the report routes. Cheap to clone.
#[derive(Clone)]
pub struct Reports {
    pub(crate) parts: Shared<ReportParts>,
    pub(crate) rollups: Rollups,
    started_at: Instant,
    state: Arc<Mutex<State>>,
    /// Locked while a payout is checked and stored.
    pub(crate) paying: Arc<Mutex<()>>,
}

impl Reports {
    /// Creates the service. Nothing is sampled until it [runs](Self::run).
    pub fn new(parts: ReportParts) -> Self {
        let rollups = Rollups { records: parts.records.clone(), calendar: Calendar(parts.time_zone.clone()) };
        Self {
            parts: Shared::new(parts),
            rollups,
            started_at: Instant::now(),
            state: Arc::default(),
            paying: Arc::default(),
        }
    }

    /// Keeps the rollups up to date until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut ticks = Ticks::new(EVERY, &stop);
        while ticks.next().await {
            if let Err(error) = self.collect(false).await {
                tracing::warn!(%error, "failed to update the statistics; will retry");
            }
        }
    }

    pub(crate) async fn refresh(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.collect(true).await
    }

    async fn collect(&self, is_requested: bool) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        // The guard moves to the blocking thread, so that a cancelled request cannot let two passes overlap.
        let mut state = Arc::clone(&self.state).lock_owned().await;
        if state.passed_at.is_some_and(|at| at.elapsed() < LAG_MAX) {
            return Ok(());
        }
        let is_due = is_requested || state.sampled.is_none_or(|(at, pause)| at.elapsed() >= pause);
        // If the negotiator is overloaded or has stopped, only the sample is left out.
        let pools = if is_due { self.parts.negotiation.pools().await.ok() } else { None };
        let this = self.clone();
        Ok(spawn_blocking(move || this.pass(&mut state, pools)).await??)
    }

    fn pass(&self, state: &mut State, pools: Option<Vec<PoolState>>) -> Result<(), Error> {
        let (began, now_ms) = (Instant::now(), now_ms());
        state.passed_at = Some(began);
        let collector = match &mut state.collector {
            Some(collector) => collector,
            empty => empty.insert(Collector::open(self.rollups.clone())?),
        };
        if let Some(pools) = pools {
            let last = state.sampled.replace((began, PAUSE_PER_POOL * pools.len().saturating_sub(1_000) as u32));
            let since = last.map_or(Duration::ZERO, |(at, pause)| (began - at).min(SAMPLE_MAX + pause));
            let registry = self.parts.registry.reader();
            let enterprise_of =
                |key: &StableKey| Some(Cpi::parse(&registry.identifier(key)?.text).ok()?.enterprise().into());
            collector.sites.update(now_ms, &registry.members(), &pools, &self.parts.pools.facts(), enterprise_of);
            collector.sample(now_ms, since.as_millis() as u64, &self.parts.dictionary.current())?;
        }
        let owner_at = |pool: &str, at_ms| self.parts.intake.owner_at(pool, at_ms);
        collector.count_receipts(self.started_at.elapsed() < DIGESTS_WITHIN, &owner_at)?;
        collector.count_tasks(self.parts.negotiation.read_model())
    }

    pub(crate) async fn report<T>(
        self,
        report: Report,
        query: ReportQuery,
        caller: Caller,
        view: fn(Row) -> T,
    ) -> Result<Page<T>, ApiError> {
        let selection = Selection::new(report, query, caller, &self.rollups, now_ms() / 1000)?;
        self.refresh().await.map_err(internal)?;
        let page = spawn_blocking(move || selection.read(&self.rollups)).await.map_err(internal)?;
        let Page { items, next_page_token, total } = page?;
        Ok(Page { items: items.into_iter().map(view).collect(), next_page_token, total })
    }
}
