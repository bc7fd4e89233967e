//! The gateway's service `RunGang`: runners report their phases, and wait at the barrier before their commands.

use super::result::reason_of;
use crate::gang::finding_of;
use crate::inner::Inner;
use crate::{is_token, proto};
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use consensus_gang::RankReport;
use proto::RankPhase;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// How long one call waits at the barrier.
const REPLY_WITHIN: Duration = Duration::from_secs(4);
const HOST_BYTES_MAX: usize = 253;

pub(crate) struct PhaseService(pub Arc<Inner>);

/// The name goes back to the platform as a host to avoid, so anything unusual is left out.
fn is_host_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    (1..=HOST_BYTES_MAX).contains(&name.len()) && name.chars().all(is_plain)
}

#[tonic::async_trait]
impl proto::run_gang_server::RunGang for PhaseService {
    async fn report_phase(&self, request: Request<proto::PhaseReport>) -> Result<Response<proto::PhaseReply>, Status> {
        let (headers, _, report) = request.into_parts();
        let token = headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let key = token.filter(|token| is_token(&self.0.secret, &report.run, token)).and_then(|_| key_of(&report.run));
        let key = key.ok_or_else(|| Status::unauthenticated("the token is not for this run"))?;

        let changes = lock(&self.0.runs).get(&key).and_then(|run| {
            let owner = run.gang.ranks.get(report.rank as usize)?.runner.as_ref()?;
            (*owner == report.instance).then(|| run.control.subscribe())
        });
        let mut changes = changes.ok_or_else(|| Status::not_found("this runner has no rank of the run"))?;

        self.0.coordinate(&key, |gang| {
            if is_host_name(&report.host) {
                gang.coordinator.set_host(report.rank, report.host.clone());
            }
            match report.phase() {
                RankPhase::Working => {}
                RankPhase::Ready => gang.report(report.rank, RankReport::Ready),
                RankPhase::Ending => {
                    let finding = reason_of(&report.reason_code, &report.reason_detail).map(finding_of);
                    gang.report(report.rank, RankReport::Ending(finding));
                }
            }
        });

        let may_start =
            || lock(&self.0.runs).get(&key).is_some_and(|run| !run.has_ended() && run.gang.coordinator.may_start());
        if report.phase() == RankPhase::Ready {
            let released = async { while !may_start() && changes.changed().await.is_ok() {} };
            let _ = tokio::time::timeout(REPLY_WITHIN, released).await;
        }
        Ok(Response::new(proto::PhaseReply { may_start: may_start() }))
    }
}
