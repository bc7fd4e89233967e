//! Sends queued spans to the collector in batches, and counts what becomes of them.

use crate::otlp::{ExportRequest, ExportResponse, KeyValue, Resource, ResourceSpans, Scope, ScopeSpans, Span};
use crate::settings::Settings;
use anyhow::Context as _;
use node_telemetry::metrics::{Metrics, Outcome};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prost::Message as _;
use reqwest::header::CONTENT_TYPE;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const BATCH_MAX: usize = 1_024;
/// The pause after a batch that was not full.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses before a batch is sent again.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(4), Duration::from_secs(15)];
/// How long a stopping node keeps exporting.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// The series of `causeway_trace_spans_total`.
#[derive(Clone)]
pub(crate) struct SpanCounts {
    exported: Counter,
    pub dropped: Counter,
    failed: Counter,
}

impl SpanCounts {
    pub(crate) fn register(metrics: &Metrics) -> Self {
        let family = Family::<Outcome, Counter>::default();
        metrics.with_registry(|registry| registry.register("trace_spans", "Spans by outcome", family.clone()));
        let [exported, dropped, failed] = ["exported", "dropped", "failed"]
            .map(|outcome| Counter::clone(&family.get_or_create(&Outcome { outcome })));
        Self { exported, dropped, failed }
    }
}

pub(crate) struct Exporter {
    client: reqwest::Client,
    url: reqwest::Url,
    resource: Resource,
    counts: SpanCounts,
}

impl Exporter {
    pub(crate) fn new(settings: Settings, region: &str, counts: SpanCounts) -> anyhow::Result<Self> {
        let Settings { url, headers, timeout, ca_file, service_name } = settings;
        let builder = reqwest::Client::builder().default_headers(headers).timeout(timeout);
        let mut builder = builder.redirect(reqwest::redirect::Policy::none());
        if let Some(file) = ca_file {
            let pem = std::fs::read(&file).with_context(|| file.display().to_string())?;
            let authorities = reqwest::Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
            builder = builder.tls_certs_only(authorities.with_context(|| format!("{}: not PEM", file.display()))?);
        } else if url.scheme() == "http" {
            // Plain HTTP must work on a system without CA certificates.
            builder = builder.tls_certs_only([]);
        }
        let attributes = vec![
            KeyValue::text("service.name", &service_name),
            KeyValue::text("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::text("service.instance.id", region),
            KeyValue::text("causeway.region", region),
        ];
        Ok(Self { client: builder.build()?, url, resource: Resource { attributes }, counts })
    }

    pub(crate) async fn run(self, queued: mpsc::Receiver<Span>, stop: CancellationToken) {
        let grace_is_over = async {
            stop.cancelled().await;
            tokio::time::sleep(SHUTDOWN_GRACE).await;
        };
        tokio::select! {
            () = self.drain(queued, &stop) => {}
            () = grace_is_over => {}
        }
    }

    /// Returns once the node stops and the queue is empty.
    async fn drain(&self, mut queued: mpsc::Receiver<Span>, stop: &CancellationToken) {
        let mut was_failing = false;
        loop {
            let mut spans = Vec::new();
            let count = tokio::select! {
                biased;
                count = queued.recv_many(&mut spans, BATCH_MAX) => count,
                () = stop.cancelled() => 0,
            };
            if count == 0 {
                return;
            }
            let result = self.export(spans).await;
            let rejected = result.as_ref().map_or(count as u64, |rejected| (*rejected).min(count as u64));
            self.counts.failed.inc_by(rejected);
            self.counts.exported.inc_by(count as u64 - rejected);
            let is_failing = result.is_err();
            match result {
                Err(error) if !was_failing => {
                    tracing::warn!("failed to export traces: {:#}", anyhow::Error::from(error.without_url()));
                }
                Ok(_) if was_failing => tracing::info!("traces are exported again"),
                _ => {}
            }
            was_failing = is_failing;
            if count < BATCH_MAX {
                stop.run_until_cancelled(node_telemetry::background::pause(BATCH_INTERVAL)).await;
            }
        }
    }

    /// Sends one batch, with retries. Returns the number of spans that the collector rejected.
    async fn export(&self, spans: Vec<Span>) -> reqwest::Result<u64> {
        let scope_spans = vec![ScopeSpans { scope: Some(Scope { name: "causeway".to_owned() }), spans }];
        let resource_spans = vec![ResourceSpans { resource: Some(self.resource.clone()), scope_spans }];
        let body = ExportRequest { resource_spans }.encode_to_vec();
        for delay in RETRY_DELAYS {
            match self.post(body.clone()).await {
                Err(error) if error.status().is_none_or(|status| matches!(status.as_u16(), 429 | 502..=504)) => {}
                result => return result,
            }
            tokio::time::sleep(delay).await;
        }
        self.post(body).await
    }

    async fn post(&self, body: Vec<u8>) -> reqwest::Result<u64> {
        let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "application/x-protobuf").body(body);
        let mut response = request.send().await?.error_for_status()?;
        if !response.status().is_success() {
            // A redirect, which is not followed.
            return Ok(u64::MAX);
        }
        // The response is a few bytes, so its first chunk is enough and bounds the memory.
        let reply = ExportResponse::decode(response.chunk().await?.unwrap_or_default()).unwrap_or_default();
        Ok(reply.partial_success.map_or(0, |partial| partial.rejected_spans.try_into().unwrap_or(0)))
    }
}
