//! The Prometheus metrics at `/metrics`. They use base units and a stable prefix, and never have ids as labels.
//!
//! Counters are incremented as events happen. Gauges of current state are refreshed at each scrape (`on_scrape`).

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use std::fmt::Write as _;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

/// Labels of HTTP requests: the route's template, never the path itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RouteCode {
    /// The route's template, as in the OpenAPI document.
    pub route: Arc<String>,
    /// The HTTP status.
    pub code: u16,
}

/// One label with a state.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct State {
    /// The state.
    pub state: &'static str,
}

/// An outcome label and a reason code label.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct OutcomeReason {
    /// The outcome.
    pub outcome: &'static str,
    /// The reason code, or `none`.
    pub reason: &'static str,
}

/// One label with an outcome.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Outcome {
    /// The outcome.
    pub outcome: &'static str,
}

/// One label with a cause.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Cause {
    /// The cause.
    pub cause: &'static str,
}

/// One label with the reason of a refusal.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusedReason {
    /// The reason, one word from a fixed set.
    pub reason: &'static str,
}

/// One label with the source of a resolution.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Source {
    /// `local` for this node's replica.
    pub source: &'static str,
}

/// Labels of capacity.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CapacityKind {
    /// `pool/class`; both are names of the operator's config.
    pub class: String,
    /// `total`, `free` or `largest_fit`.
    pub kind: &'static str,
    /// `cpu_cores`, `memory_bytes` or `chips`.
    pub resource: &'static str,
}

/// Labels a run by the origin of its task.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RunOrigin {
    /// `own` for tasks that were submitted in this region, `other` for those of other regions.
    pub origin: &'static str,
}

/// Labels messages as received or sent.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Direction {
    /// `in` or `out`.
    pub direction: &'static str,
}

/// Labels of adapters.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct AdapterBackend {
    /// The adapter's name.
    pub adapter: String,
    /// The kind of its backend.
    pub backend: String,
}

type Refresh = Box<dyn Fn(&Metrics) + Send + Sync>;

/// All metrics of a node. Cheap to share; every field may be used from any thread.
pub struct Metrics {
    registry: Mutex<Registry>,
    refresh: Mutex<Vec<Refresh>>,
    /// HTTP requests served.
    pub http_requests: Family<RouteCode, Counter>,
    /// How long requests took.
    pub http_request_duration: Histogram,
    /// Requests refused for a missing or wrong key.
    pub authz_denied: Counter,
    /// Calls dropped from the audit log.
    pub audit_left_out: Counter,
    /// How long a resolution took at the server.
    pub resolve_duration: Family<Source, Histogram>,
    /// Peers by state: `connected`, `away`.
    pub peers: Family<State, Gauge>,
    /// Connected peers that are reached through a relay.
    pub peers_relayed: Gauge,
    /// Gossip messages published here and received.
    pub gossip_messages: Family<Direction, Counter>,
    /// Negotiation frames sent and received.
    pub negotiation_messages: Family<Direction, Counter>,
    /// Raft's term.
    pub raft_term: Gauge,
    /// Raft's commit index.
    pub raft_commit_index: Gauge,
    /// The last Raft index applied on this node.
    pub raft_applied_index: Gauge,
    /// Identifiers by state: `active`, `retired`, `pending`.
    pub registry_ids: Family<State, Gauge>,
    /// Statements and commands of peers that were refused, by reason.
    pub registry_refused: Family<RefusedReason, Counter>,
    /// Time from submission until a region accepts the task, or until it ends unplaced.
    pub negotiation_duration: Family<Outcome, Histogram>,
    /// Offers and declines received, by outcome and reason.
    pub offers: Family<OutcomeReason, Counter>,
    /// Holds of this region's capacity by state.
    pub holds: Family<State, Gauge>,
    /// Tasks of this origin by state.
    pub tasks: Family<State, Gauge>,
    /// Age of the oldest unplaced task.
    pub task_pending_age_seconds: Gauge,
    /// From a submission to the first start of a run.
    pub task_queue: Histogram,
    /// Decisions, by outcome and reason.
    pub placements: Family<OutcomeReason, Counter>,
    /// Requests to the external scorer, by outcome: `scored` or `missing`.
    pub scorer: Family<Outcome, Counter>,
    /// Attempts that followed a lost run.
    pub failovers: Family<Cause, Counter>,
    /// 1 if the adapter is ready.
    pub adapter_up: Family<AdapterBackend, Gauge>,
    /// Plugin swaps and rollbacks.
    pub adapter_swaps: Family<Outcome, Counter>,
    /// This region's capacity: cores and chips (possibly fractional), and memory in bytes.
    pub capacity: Family<CapacityKind, Gauge<f64, AtomicU64>>,
    /// Runs that ended in this region, by origin.
    pub runs: Family<RunOrigin, Counter>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Metrics(..)")
    }
}

/// 50 us to 13 s in factors of 2, in seconds.
fn seconds() -> Histogram {
    Histogram::new(prometheus_client::metrics::histogram::exponential_buckets(0.000_05, 2.0, 19))
}

/// 10 ms to 12 hours in factors of 4, in seconds.
fn waits() -> Histogram {
    Histogram::new(prometheus_client::metrics::histogram::exponential_buckets(0.01, 4.0, 12))
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Registers all metrics.
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("causeway");
        let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "Build information", build);
        macro_rules! register {
            ($name:literal, $help:literal, $metric:expr) => {{
                let metric = $metric;
                registry.register($name, $help, metric.clone());
                metric
            }};
        }
        Self {
            http_requests: register!("http_requests", "HTTP requests served", Family::default()),
            http_request_duration: register!("http_request_duration_seconds", "HTTP response time", seconds()),
            authz_denied: register!("authz_denied", "Requests without a valid key", Counter::default()),
            audit_left_out: register!(
                "audit_left_out",
                "Calls dropped from the audit log because the disk was too slow or full",
                Counter::default()
            ),
            resolve_duration: register!(
                "resolve_duration_seconds",
                "Time to resolve an identifier at the server",
                Family::new_with_constructor(seconds as fn() -> Histogram)
            ),
            peers: register!("peers", "Members of the federation by connection state", Family::default()),
            peers_relayed: register!(
                "peers_relayed",
                "Connected members that are reached through a relay",
                Gauge::default()
            ),
            gossip_messages: register!("gossip_messages", "Gossip messages published and received", Family::default()),
            negotiation_messages: register!(
                "negotiation_messages",
                "Negotiation frames exchanged with other regions",
                Family::default()
            ),
            raft_term: register!("registry_raft_term", "Raft's term", Gauge::default()),
            raft_commit_index: register!("registry_raft_commit_index", "Raft's commit index", Gauge::default()),
            raft_applied_index: register!("registry_raft_applied_index", "Last applied Raft index", Gauge::default()),
            registry_ids: register!("registry_ids", "Identifiers by state", Family::default()),
            registry_refused: register!(
                "registry_refused",
                "Statements and commands of peers that were refused, by reason",
                Family::default()
            ),
            negotiation_duration: register!(
                "negotiation_duration_seconds",
                "Time from submission until a region accepts the task or it ends unplaced",
                Family::new_with_constructor(seconds as fn() -> Histogram)
            ),
            offers: register!("offers", "Offers and declines by outcome and reason", Family::default()),
            holds: register!("holds", "Holds of this region's capacity by state", Family::default()),
            tasks: register!("tasks", "Tasks submitted here by state", Family::default()),
            task_pending_age_seconds: register!(
                "task_pending_age_seconds",
                "Age of the oldest unplaced task",
                Gauge::default()
            ),
            task_queue: register!("task_queue_seconds", "From submission to the first start of a run", waits()),
            placements: register!("placements", "Placement decisions by outcome and reason", Family::default()),
            scorer: register!("scorer", "Requests to the external scorer, by outcome", Family::default()),
            failovers: register!("failovers", "Attempts after a lost run", Family::default()),
            adapter_up: register!("adapter_up", "1 if the adapter is ready", Family::default()),
            adapter_swaps: register!("adapter_swaps", "Plugins replaced, by outcome", Family::default()),
            capacity: register!("capacity", "This region's capacity, by class and kind", Family::default()),
            runs: register!("runs", "Runs that ended in this region, by origin", Family::default()),
            registry: Mutex::new(registry),
            refresh: Mutex::new(Vec::new()),
        }
    }

    /// Lets another library register its own metrics, once at start.
    pub fn with_registry<T>(&self, register: impl FnOnce(&mut Registry) -> T) -> T {
        register(&mut self.registry.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds a callback that refreshes gauges before each scrape. It must be fast and must not block.
    pub fn on_scrape(&self, refresh: impl Fn(&Metrics) + Send + Sync + 'static) {
        self.refresh.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(refresh));
    }

    /// Runs the scrape callbacks and renders all metrics as OpenMetrics 1.0.
    pub fn text(&self) -> String {
        for refresh in self.refresh.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            refresh(self);
        }
        let mut out = String::with_capacity(16 << 10);
        let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        if prometheus_client::encoding::text::encode(&mut out, &registry).is_err() {
            let _ = writeln!(out, "# EOF");
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_naming_guide() {
        let metrics = Metrics::new();
        metrics.http_requests.get_or_create(&RouteCode { route: Arc::new("/livez".to_owned()), code: 200 }).inc();
        metrics.on_scrape(|metrics| {
            metrics.peers.get_or_create(&State { state: "connected" }).set(4);
        });
        let text = metrics.text();
        assert!(text.contains("causeway_http_requests_total{route=\"/livez\",code=\"200\"} 1"), "{text}");
        assert!(text.contains("causeway_peers{state=\"connected\"} 4"), "{text}");
        assert!(text.contains("causeway_build_info{version="), "{text}");
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            assert!(line.starts_with("causeway_"), "{line}");
        }
    }
}
