//! The metrics of credit scores, appeals and probes.

use crate::Credit;
use consensus_credit::Kind;
use node_api::credit::ProbeState;
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

type Label<T> = [(&'static str, T); 1];

#[derive(Clone, Default)]
pub(crate) struct CreditMetrics {
    scores: Family<Label<String>, Gauge>,
    evidence: Family<Label<&'static str>, Counter>,
    probes: Family<Label<&'static str>, Counter>,
    open_appeals: Gauge,
}

impl CreditMetrics {
    pub fn register(metrics: &Metrics) -> Self {
        let all = Self::default();
        metrics.with_registry(|registry| {
            registry.register("credit_score", "Credit score of each other region, 0 to 1000", all.scores.clone());
            registry.register("credit_evidence", "Evidence counted, by kind", all.evidence.clone());
            registry.register(
                "credit_appeals_open",
                "Appeals that this region has to decide",
                all.open_appeals.clone(),
            );
            registry.register("probes", "Verification probes that ended, by outcome", all.probes.clone());
        });
        all
    }

    pub fn count_evidence(&self, kind: Kind) {
        self.evidence.get_or_create(&[("kind", kind.as_str())]).inc();
    }

    pub fn count_probe(&self, state: ProbeState) {
        let outcome = match state {
            ProbeState::Passed => "passed",
            ProbeState::Shortfall => "shortfall",
            ProbeState::Running | ProbeState::Inconclusive => "inconclusive",
        };
        self.probes.get_or_create(&[("outcome", outcome)]).inc();
    }
}

impl Credit {
    /// Partners' scores are left out, because `/metrics` needs no credentials.
    pub(crate) fn refresh_gauges(&self) {
        self.metrics.scores.clear();
        for (member, score) in self.negotiator_scores().members {
            self.metrics.scores.get_or_create(&[("region", self.parts.members.region(member))]).set(score.into());
        }
        let open = self.state().appeals.values().filter(|appeal| appeal.is_at_holder_and_open()).count();
        self.metrics.open_appeals.set(open as i64);
    }
}
