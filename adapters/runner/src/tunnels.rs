//! The gateway's side of streams into runs. Each runner keeps one call of `Tunnel` open, next to `Attend`.

use crate::inner::Inner;
use crate::{RunnerGateway, is_token};
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::{RunKey, RunState};
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_protocol::wire::proto::{TunnelPiece, tunnel_server};
use adapter_protocol::wire::tunnel::{self, Pieces};
use adapter_stream::Carrier;
use futures::StreamExt as _;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tonic::{Request, Response, Status, Streaming};

/// The metadata in which a runner names itself.
pub(crate) const RUN_KEY: &str = "causeway-run";
pub(crate) const RANK_KEY: &str = "causeway-rank";

/// The carrier of each run and rank.
pub(crate) type Tunnels = Mutex<BTreeMap<(RunKey, u32), Carrier>>;

pub(crate) struct TunnelService(pub Arc<Inner>);

impl TunnelService {
    fn authenticate<T>(&self, request: &Request<T>) -> Option<(RunKey, u32)> {
        let text = |name: &str| request.metadata().get(name).and_then(|value| value.to_str().ok());
        let (run, rank): (&str, u32) = (text(RUN_KEY)?, text(RANK_KEY)?.parse().ok()?);
        let token = text("authorization")?.strip_prefix("Bearer ")?;
        let key = key_of(run).filter(|_| is_token(&self.0.secret, run, token))?;
        let has_rank = lock(&self.0.runs).get(&key).is_some_and(|run| (rank as usize) < run.gang.ranks.len().max(1));
        has_rank.then_some((key, rank))
    }
}

#[tonic::async_trait]
impl tunnel_server::Tunnel for TunnelService {
    type CarryStream = Pieces;

    async fn carry(&self, request: Request<Streaming<TunnelPiece>>) -> Result<Response<Pieces>, Status> {
        let runner = self.authenticate(&request).ok_or_else(|| Status::unauthenticated("expected a run's token"))?;
        let (connection, pieces) = tunnel::accept(request.into_inner());
        let carrier = Carrier::start(connection).await.map_err(|error| Status::internal(error.to_string()))?;
        let mut tunnels = lock(&self.0.tunnels);
        tunnels.retain(|_, carrier| !carrier.is_closed());
        tunnels.insert(runner, carrier);
        Ok(Response::new(pieces.take_until(self.0.stop.clone().cancelled_owned()).boxed()))
    }
}

impl RunnerGateway {
    /// Opens a stream into a rank of a run.
    pub async fn attach(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        let run = lock(&self.inner.runs).get(&key).map(|run| (run.state.clone(), run.gang.ranks.len()));
        match run {
            Some((RunState::Running, ranks)) if (rank as usize) < ranks.max(1) => {}
            Some((RunState::Running, _)) => return Err(AttachError::no_rank(rank)),
            _ => return Err(Refusal::NotRunning.because("the run has not started, is frozen or has ended")),
        }
        let carrier = lock(&self.inner.tunnels).get(&(key, rank)).filter(|carrier| !carrier.is_closed()).cloned();
        let why = "the run's causeway-runner is not connected";
        let carrier = carrier.ok_or_else(|| Refusal::Unavailable.because(why))?;
        carrier.open(&target).await
    }
}
