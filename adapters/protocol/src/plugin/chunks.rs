//! The gRPC service `Chunks`: runs one transfer, and carries its calls to the node's store over the node's stream.

use super::service::{Answer, Service, key};
use crate::wire::proto::{StoreFrame, chunks_server};
use crate::wire::status_of;
use adapter_contract::chunks::{StoreLink, StoreMessage, Transfer};
use adapter_contract::contract::{Adapter, AdapterError, RunKey};
use adapter_contract::sync::lock;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use tonic::{Request, Response, Status, Streaming};

/// Each calling thread has at most one frame in the queue.
struct StreamLink {
    outbound: UnboundedSender<Result<StoreFrame, Status>>,
    next_id: AtomicU64,
    waiting: Mutex<BTreeMap<u64, mpsc::Sender<StoreMessage>>>,
}

impl StoreLink for StreamLink {
    fn call(&self, StoreMessage { head, body }: StoreMessage) -> io::Result<StoreMessage> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = mpsc::channel();
        lock(&self.waiting).insert(id, sender);

        let sent = self.outbound.unbounded_send(Ok(StoreFrame { id, head, body, key: None }));
        sent.ok().and_then(|()| response.recv().ok()).ok_or_else(|| io::Error::other("the node ended the transfer"))
    }
}

/// The task's side of a link. Dropping it fails all calls, also if the runtime shuts down.
struct Exchange(Arc<StreamLink>);

impl Drop for Exchange {
    fn drop(&mut self) {
        self.0.outbound.close_channel();
        lock(&self.0.waiting).clear();
    }
}

impl Exchange {
    async fn run(self, adapter: Arc<dyn Adapter>, key: RunKey, transfer: Transfer, inbound: Streaming<StoreFrame>) {
        let result = match adapter.chunks() {
            Some(backend) => tokio::select! {
                result = backend.transfer(key, transfer, self.0.clone()) => result,
                () = self.dispatch(inbound) => return,
            },
            None => Err(AdapterError::unsupported("move chunks")),
        };
        let last = result.map(|()| StoreFrame::default()).map_err(|error| status_of(&error));
        let _ = self.0.outbound.unbounded_send(last);
    }

    async fn dispatch(&self, mut inbound: Streaming<StoreFrame>) {
        while let Ok(Some(StoreFrame { id, head, body, .. })) = inbound.message().await {
            if let Some(caller) = lock(&self.0.waiting).remove(&id) {
                let _ = caller.send(StoreMessage { head, body });
            }
        }
    }
}

#[tonic::async_trait]
impl chunks_server::Chunks for Service {
    type TransferChunksStream = UnboundedReceiver<Result<StoreFrame, Status>>;

    async fn transfer_chunks(&self, request: Request<Streaming<StoreFrame>>) -> Answer<Self::TransferChunksStream> {
        let adapter = Arc::clone(self.adapter()?);
        let mut inbound = request.into_inner();
        let first = inbound.message().await?.unwrap_or_default();
        let key = key(first.key)?;
        let transfer = serde_json::from_slice(&first.head)
            .map_err(|error| Status::invalid_argument(format!("head: expected a transfer: {error}")))?;

        let (outbound, frames) = unbounded();
        let link = StreamLink { outbound, next_id: AtomicU64::new(1), waiting: Mutex::default() };
        tokio::spawn(Exchange(Arc::new(link)).run(adapter, key, transfer, inbound));
        Ok(Response::new(frames))
    }
}
