//! Metrics, and each service's recent history for charts.

use crate::call::{Outcome, Report};
use jiff::Timestamp;
use node_api::gateway::{Traffic, TrafficPoint};
use node_api::time::timestamp;
use node_telemetry::metrics::{self, Direction, Metrics, State};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::collections::VecDeque;
use std::time::Duration;

const STEP_S: i64 = 60;
const STEPS_MAX: usize = 24 * 60;

pub(crate) struct GatewayMetrics {
    /// By [`Outcome`].
    requests: [Counter; 4],
    prompt_tokens: Counter,
    completion_tokens: Counter,
    first_byte: Histogram,
    open: Family<State, Gauge>,
    pub retries: Counter,
}

impl GatewayMetrics {
    pub fn register(all: &Metrics) -> Self {
        let requests = Family::<metrics::Outcome, Counter>::default();
        let tokens = Family::<Direction, Counter>::default();
        let by_outcome = |outcome| Counter::clone(&requests.get_or_create(&metrics::Outcome { outcome }));
        let by_direction = |direction| Counter::clone(&tokens.get_or_create(&Direction { direction }));
        let this = Self {
            requests: ["served", "abandoned", "failed", "refused"].map(by_outcome),
            prompt_tokens: by_direction("in"),
            completion_tokens: by_direction("out"),
            first_byte: Histogram::new(exponential_buckets(0.001, 2.0, 20)),
            open: Family::default(),
            retries: Counter::default(),
        };
        all.with_registry(|registry| {
            registry.register("gateway_requests", "Requests to services, by outcome", requests.clone());
            registry.register("gateway_tokens", "Tokens of prompts and of completions", tokens.clone());
            let help = "Time to a replica's first byte, with the queue";
            registry.register("gateway_first_byte_seconds", help, this.first_byte.clone());
            registry.register("gateway_open_requests", "Requests in flight and queued", this.open.clone());
            registry.register("gateway_retries", "Requests that were sent again", this.retries.clone());
        });
        this
    }

    pub fn count(&self, report: &Report) {
        self.requests[report.outcome as usize].inc();
        self.prompt_tokens.inc_by(report.tokens.prompt);
        self.completion_tokens.inc_by(report.tokens.completion);
        if let Some(wait) = report.first_byte {
            self.first_byte.observe(wait.as_secs_f64());
        }
    }

    pub fn set_open(&self, in_flight: u32, queued: u32) {
        for (state, count) in [("in_flight", in_flight), ("queued", queued)] {
            self.open.get_or_create(&State { state }).set(i64::from(count));
        }
    }
}

#[derive(Default)]
struct Step {
    began_s: i64,
    point: TrafficPoint,
    waited: Duration,
    responses: u32,
}

/// A service's last day, oldest first.
#[derive(Default)]
pub(crate) struct History(VecDeque<Step>);

impl History {
    fn current(&mut self) -> &mut Step {
        let began_s = timestamp().as_second() / STEP_S * STEP_S;
        if self.0.back().is_none_or(|last| last.began_s < began_s) {
            if self.0.len() == STEPS_MAX {
                self.0.pop_front();
            }
            self.0.push_back(Step { began_s, ..Step::default() });
        }
        self.0.back_mut().expect("there is a step")
    }

    pub fn sample(&mut self, peak: u32, replicas: u32) {
        let point = &mut self.current().point;
        (point.peak, point.replicas) = (point.peak.max(peak), replicas);
    }

    pub fn count(&mut self, report: &Report) {
        let step = self.current();
        step.point.requests += 1;
        step.point.failed += u64::from(report.outcome == Outcome::Failed);
        step.point.refused += u64::from(report.outcome == Outcome::Refused);
        step.point.prompt_tokens += report.tokens.prompt;
        step.point.completion_tokens += report.tokens.completion;
        if let Some(wait) = report.first_byte {
            (step.waited, step.responses) = (step.waited + wait, step.responses + 1);
        }
    }

    pub fn view(&self) -> Traffic {
        let point = |step: &Step| {
            let mut point = step.point.clone();
            point.time = Timestamp::from_second(step.began_s).unwrap_or_default().to_string();
            point.first_byte_ms = step.waited.checked_div(step.responses).map(|mean| mean.as_millis() as u64);
            point
        };
        let mut traffic = Traffic::default();
        (traffic.step_s, traffic.points) = (STEP_S.unsigned_abs(), self.0.iter().map(point).collect());
        traffic
    }
}
