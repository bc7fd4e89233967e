//! Connects a plugin's runs to the region's store: a worker's through its service `Chunks`, and runners at the gateway.

use crate::client::{Client, status_text};
use crate::remote::PluginAdapter;
use adapter_contract::chunks::{ChunkBackend, StoreLink, StoreMessage, Transfer};
use adapter_contract::contract::{AdapterError, RunKey};
use adapter_protocol::wire::fault_of;
use adapter_protocol::wire::proto::StoreFrame;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tonic::{Request, Status, Streaming};

/// More than a rank makes at once, so that the stream is always read and holds up no other on its connection.
const CALLS_AT_ONCE: usize = 32;
const CONNECTION_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[async_trait]
impl ChunkBackend for PluginAdapter {
    async fn moves_chunks(&self, _: RunKey) -> bool {
        self.can().await.is_ok_and(|can| can.by_runner || self.unit.jobs().is_some_and(|jobs| jobs.moves_chunks))
    }

    fn attach_store(&self, key: RunKey, store: &Arc<dyn StoreLink>) {
        if let Some(link) = &self.unit.setting.gateway {
            link.gateway.attach_store(key, store);
        }
    }

    async fn transfer(&self, key: RunKey, transfer: Transfer, store: Arc<dyn StoreLink>) -> Result<(), AdapterError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            let Transfer::Deliver(part) = transfer else { return Ok(()) };
            return gateway.deliver(key, part).await;
        }
        if self.can().await?.by_runner {
            return Ok(());
        }

        let head = serde_json::to_vec(&transfer).map_err(internal)?;
        let first = StoreFrame { key: Some(key.into()), head, ..StoreFrame::default() };
        let (responses, mut requests) = self.call("transfer_chunks", first, open).await?;

        let traffic = self.unit.setting.traffic.open();
        let mut calls = JoinSet::new();
        loop {
            tokio::select! {
                request = requests.message(), if calls.len() < CALLS_AT_ONCE => match request {
                    Ok(Some(StoreFrame { id: 0, .. })) => return Ok(()),
                    Ok(Some(frame)) => {
                        traffic.note_frame(Instant::now());
                        let store = Arc::clone(&store);
                        calls.spawn_blocking(move || respond(store.as_ref(), frame));
                    }
                    Ok(None) => return Err(self.unit.down("it ended a transfer early")),
                    Err(status) => return Err(fault_of(&status).unwrap_or_else(|| self.unit.down(&status_text(&status)))),
                },
                Some(response) = calls.join_next() => {
                    let _ = responses.unbounded_send(response.map_err(internal)?.map_err(internal)?);
                }
                () = tokio::time::sleep(CONNECTION_POLL_INTERVAL) => if self.connection().is_none() {
                    return Err(self.unit.down("it disconnected during a transfer"));
                },
            }
        }
    }
}

async fn open(
    mut client: Client,
    first: Request<StoreFrame>,
) -> Result<(UnboundedSender<StoreFrame>, Streaming<StoreFrame>), Status> {
    let (sender, frames) = unbounded();
    let _ = sender.unbounded_send(first.into_inner());
    Ok((sender, client.chunks.transfer_chunks(frames).await?.into_inner()))
}

fn respond(store: &dyn StoreLink, request: StoreFrame) -> io::Result<StoreFrame> {
    let StoreMessage { head, body } = store.call(StoreMessage { head: request.head, body: request.body })?;
    Ok(StoreFrame { id: request.id, head, body, key: None })
}

fn internal(error: impl std::fmt::Display) -> AdapterError {
    AdapterError::passing(ReasonCode::Internal, error.to_string())
}
