//! Shows elastic pools in the API and in metrics.

use super::Elastic;
use super::controller::{Event, Observation};
use super::state::{Machine, Phase, Pool};
use consensus_base::time::Timestamp;
use node_api::elastic::{ElasticMachine, ElasticMachineState, ElasticPool};
use node_api::time::{now_ms, rfc3339};
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

type Labels = Vec<(&'static str, String)>;

#[derive(Default)]
pub(super) struct Counters(Family<Labels, Counter>);

impl Counters {
    pub fn count(&self, pool: &str, event: Event) {
        let event = match event {
            Event::Requested => "requested",
            Event::Joined => "joined",
            Event::NotProvisioned => "not_provisioned",
            Event::NotJoined => "not_joined",
            Event::Released => "released",
        };
        self.0.get_or_create(&vec![("pool", pool.to_owned()), ("event", event.to_owned())]).inc();
    }
}

pub(super) fn register(metrics: &Metrics, elastic: &Arc<Elastic>) {
    let (machines, waiting) = (Family::<Labels, Gauge>::default(), Family::<Labels, Gauge>::default());
    let lead_time = Family::<Labels, Gauge<f64, AtomicU64>>::default();
    metrics.with_registry(|registry| {
        registry.register("elastic_machines", "Machines of elastic pools, by state", machines.clone());
        registry.register("elastic_waiting_tasks", "Waiting tasks that count on an elastic pool", waiting.clone());
        registry.register("elastic_lead_time_seconds", "Learned time until a machine takes work", lead_time.clone());
        registry.register("elastic_machine_events", "Events of elastic pools' machines", elastic.counters.0.clone());
    });
    let elastic = Arc::downgrade(elastic);
    metrics.on_scrape(move |_| {
        let Some(elastic) = elastic.upgrade() else { return };
        machines.clear();
        waiting.clear();
        lead_time.clear();
        for pool in elastic.list() {
            let label = ("pool", pool.pool.clone());
            for state in ElasticMachineState::ALL {
                let count = pool.machines.iter().filter(|machine| machine.state == state).count();
                machines.get_or_create(&vec![label.clone(), ("state", state.name().to_owned())]).set(count as i64);
            }
            waiting.get_or_create(&vec![label.clone()]).set(i64::from(pool.waiting_tasks));
            if let Some(ms) = pool.lead_time_ms {
                lead_time.get_or_create(&vec![label]).set(ms as f64 / 1000.0);
            }
        }
    });
}

pub(super) fn of(name: &str, pool: &Pool, seen: &Observation) -> ElasticPool {
    let (template, mut view) = (pool.template.clone(), ElasticPool::default());
    (view.pool, view.min, view.max, view.ending) = (name.to_owned(), pool.min, pool.max, pool.is_ending);
    (view.idle_s, view.join_timeout_s) = (pool.idle_ms / 1000, pool.join_timeout_ms / 1000);
    (view.machine_size, view.worker_size) = (Some(template.size.into()), Some(template.worker_size().into()));
    (view.source_pool, view.source_class) = (template.pool, template.class);
    (view.image, view.setup, view.address) = (template.image, template.setup, template.address);
    view.chip_model = template.chip.map(|chip| chip.model);
    (view.lead_time_ms, view.waiting_tasks) = (pool.lead_ms, seen.waiting_tasks);
    view.held = pool.is_held && !pool.is_ending;
    view.failures = pool.failure.as_ref().map_or(0, |failure| failure.count);
    view.last_error = pool.failure.as_ref().map(|failure| failure.cause.clone());
    view.retry_at = pool.retry_at_ms(now_ms()).map(|at| rfc3339(Timestamp(at)));
    view.machines = pool.machines.iter().map(|(name, it)| machine(name, it, pool.revision, seen)).collect();
    view
}

fn machine(name: &str, machine: &Machine, revision: u32, seen: &Observation) -> ElasticMachine {
    let (worker, mut view) = (seen.machines.get(name).and_then(|it| it.worker.as_ref()), ElasticMachine::default());
    (view.name, view.machine) = (name.to_owned(), machine.id.to_string());
    view.requested_at = rfc3339(Timestamp(machine.requested_ms));
    view.state = match (machine.phase, worker.filter(|worker| worker.is_connected)) {
        (Phase::Booting { .. }, _) => ElasticMachineState::Booting,
        (Phase::Joined, None) => ElasticMachineState::Offline,
        (Phase::Joined, Some(worker)) if worker.is_used => ElasticMachineState::Busy,
        (Phase::Joined, Some(_)) => ElasticMachineState::Idle,
        (Phase::Draining, _) => ElasticMachineState::Draining,
        (Phase::Releasing, _) => ElasticMachineState::Releasing,
    };
    view.notes.extend(worker.and_then(|worker| worker.problem.clone()));
    if machine.revision != revision {
        view.notes.push("it was made from earlier settings".to_owned());
    }
    view
}
