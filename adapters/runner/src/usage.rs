//! The gateway's service `RunUsage`, which keeps the latest sample of each rank in memory.

use crate::gateway::RunnerGateway;
use crate::inner::Inner;
use crate::{is_token, proto};
use adapter_contract::contract::{RunKey, RunState};
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_contract::usage::Sample;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::{Request, Response, Status};

const AGE_MAX: Duration = Duration::from_secs(45);

pub(crate) struct UsageService(pub Arc<Inner>);

#[tonic::async_trait]
impl proto::run_usage_server::RunUsage for UsageService {
    async fn report_usage(&self, request: Request<proto::UsageReport>) -> Result<Response<proto::UsageKept>, Status> {
        let (headers, _, report) = request.into_parts();
        let token = headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let key = token.filter(|token| is_token(&self.0.secret, &report.run, token)).and_then(|_| key_of(&report.run));
        let key = key.ok_or_else(|| Status::unauthenticated("the token is not for this run"))?;
        let sample = Sample::from(report.sample.unwrap_or_default());
        if let Some(run) = lock(&self.0.runs).get_mut(&key)
            && (sample.rank as usize) < run.gang.ranks.len().max(1)
        {
            run.usage.insert(sample.rank, (Instant::now(), sample));
        }
        Ok(Response::new(proto::UsageKept {}))
    }
}

impl RunnerGateway {
    /// What the runners of a running run have recently reported of its usage.
    pub fn usage(&self, key: &RunKey) -> Vec<Sample> {
        let runs = lock(&self.inner.runs);
        let Some(run) = runs.get(key).filter(|run| run.state == RunState::Running) else { return Vec::new() };
        run.usage.values().filter(|(at, _)| at.elapsed() < AGE_MAX).map(|(_, sample)| sample.clone()).collect()
    }
}
