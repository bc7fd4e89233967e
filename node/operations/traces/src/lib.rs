//! OpenTelemetry traces of tasks, exported over OTLP/HTTP. See docs/operate/monitoring.md.
//!
//! Trace and span ids are hashes of the task id and the attempt, so the spans of all regions form one trace although no
//! trace context is sent or stored. The origin derives its spans from the task's history (`origin`), and a provider from
//! its executor's reports (`provider`). Both append to a bounded queue and never wait for the collector.

mod export;
mod origin;
mod otlp;
mod provider;
mod settings;
mod span;

use cpi::ids::TaskId;
use export::{Exporter, SpanCounts};
use node_api::time::now_ms;
use node_config::Config;
use node_tasks::observer::SubmitObserver;
use node_telemetry::metrics::Metrics;
use otlp::Span;
use settings::Settings;
use span::TaskTrace;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Maximum number of spans that wait for export; about 10 MiB.
const QUEUED_MAX: usize = 16_384;

/// Turns the events of tasks and runs into spans.
pub struct Tracer {
    sample_permille: u32,
    queue: mpsc::Sender<Span>,
    counts: SpanCounts,
    runs: Mutex<provider::Runs>,
}

impl Tracer {
    /// Returns the tracer and the future that exports its spans until `stop`, or `None` if tracing is off.
    ///
    /// Unusable `OTEL_*` variables turn tracing off with an error in the log. They do not stop the node, because they
    /// are often set for all programs of a machine.
    pub fn open(
        config: &Config,
        metrics: &Metrics,
        stop: CancellationToken,
    ) -> Option<(Arc<Self>, impl Future<Output = ()> + use<>)> {
        let counts = SpanCounts::register(metrics);
        let exporter = Settings::read(&config.traces, |name| std::env::var(name).ok()).and_then(|settings| {
            settings.map(|settings| Exporter::new(settings, config.region.name.as_str(), counts.clone())).transpose()
        });
        let exporter = exporter.inspect_err(|error| tracing::error!("traces are not exported: {error:#}")).ok()??;
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        let tracer = Self { sample_permille: config.traces.sample_permille, queue, counts, runs: Mutex::default() };
        Some((Arc::new(tracer), exporter.run(queued, stop)))
    }

    /// The trace of `task`, if it is sampled.
    fn trace_of(&self, task: TaskId) -> Option<TaskTrace> {
        Some(TaskTrace::of(task)).filter(|trace| trace.is_sampled(self.sample_permille))
    }

    fn emit(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.counts.dropped.inc();
        }
    }
}

impl SubmitObserver for Tracer {
    fn submitted(&self, task: TaskId, took: Duration, traceparent: Option<&str>) {
        let Some(trace) = self.trace_of(task) else { return };
        let now = now_ms();
        let mut span = trace.span("submit", "", now.saturating_sub(took.as_millis() as u64), now);
        span.kind = otlp::KIND_SERVER;
        span.links.extend(traceparent.and_then(span::link_to));
        self.emit(span);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_spans_and_counts_them() {
        let (metrics, (queue, queued)) = (Metrics::new(), mpsc::channel(2));
        let counts = SpanCounts::register(&metrics);
        let tracer = Tracer { sample_permille: 1000, queue, counts, runs: Mutex::default() };
        (0..5).for_each(|number| tracer.submitted(TaskId([number; 16]), Duration::ZERO, None));
        assert_eq!(queued.len(), 2);
        assert!(metrics.text().contains("causeway_trace_spans_total{outcome=\"dropped\"} 3"));
    }
}
