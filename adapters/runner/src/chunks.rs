//! Serves `RunChunks`, which passes a runner's calls to the region's store.

use crate::gateway::RunnerGateway;
use crate::inner::Inner;
use crate::{is_token, proto};
use adapter_contract::chunks::{StoreLink, StoreMessage};
use adapter_contract::contract::RunKey;
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

pub(crate) struct ChunksService(pub Arc<Inner>);

impl ChunksService {
    fn authenticate(&self, headers: &MetadataMap, run: &str) -> Result<RunKey, Status> {
        let token = headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let key = token.filter(|token| is_token(&self.0.secret, run, token)).and_then(|_| key_of(run));
        key.ok_or_else(|| Status::unauthenticated("the token is not for this run"))
    }
}

#[tonic::async_trait]
impl proto::run_chunks_server::RunChunks for ChunksService {
    async fn call_store(&self, request: Request<proto::StoreCall>) -> Result<Response<proto::StoreReply>, Status> {
        let (headers, _, proto::StoreCall { run, rank, head, body }) = request.into_parts();
        let key = self.authenticate(&headers, &run)?;
        self.0.note_sending(&key, rank).ok_or_else(|| Status::not_found("the run has ended, or has no such rank"))?;

        let gateway = Arc::clone(&self.0);
        let called = tokio::task::spawn_blocking(move || gateway.store(&key)?.call(StoreMessage { head, body })).await;
        match called.unwrap_or_else(|error| Err(error.into())) {
            Ok(StoreMessage { head, body }) => Ok(Response::new(proto::StoreReply { head, body })),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn poll_delivery(
        &self,
        request: Request<proto::DeliveryPoll>,
    ) -> Result<Response<proto::DeliveryWanted>, Status> {
        let (headers, _, poll) = request.into_parts();
        let key = self.authenticate(&headers, &poll.run)?;

        let gateway = Arc::clone(&self.0);
        let polled = tokio::task::spawn_blocking(move || gateway.poll_delivery(&key, &poll)).await;
        match polled.unwrap_or_else(|error| Err(error.into())) {
            Ok(sequence) => Ok(Response::new(proto::DeliveryWanted { sequence })),
            Err(error) => Err(Status::unavailable(format!("failed to record the delivery: {error}"))),
        }
    }
}

impl Inner {
    fn note_sending(&self, key: &RunKey, rank: u32) -> Option<()> {
        let mut runs = lock(&self.runs);
        let run = runs.get_mut(key).filter(|run| !run.has_ended())?;
        run.gang.ranks.get_mut(rank as usize)?.sent_at = Some(Instant::now());
        Some(())
    }

    fn store(&self, key: &RunKey) -> io::Result<Arc<dyn StoreLink>> {
        let store = lock(&self.stores).get(key).and_then(std::sync::Weak::upgrade);
        store.ok_or_else(|| io::Error::other("the node has not found the run again since its restart"))
    }
}

impl RunnerGateway {
    /// Lets a run's ranks call `store`, for as long as the caller keeps it.
    pub fn attach_store(&self, key: RunKey, store: &Arc<dyn StoreLink>) {
        let mut stores = lock(&self.inner.stores);
        if stores.len().is_power_of_two() {
            stores.retain(|_, store| store.strong_count() > 0);
        }
        stores.insert(key, Arc::downgrade(store));
    }
}
