//! Merges the event streams of all backends, including backends added later.

use crate::backends::Backends;
use adapter_contract::contract::{Adapter, RunEvent};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;

/// An item of the merged event stream.
pub(super) enum BackendEvent {
    Event(RunEvent),
    /// Events were lost, so all runs must be polled.
    Gap,
}

/// Forwards the events of every backend, following changes to the backend table.
pub(super) async fn listen_to_all(backends: Backends, sender: mpsc::Sender<BackendEvent>, stop: CancellationToken) {
    let mut changes = backends.changes();
    let mut listened: BTreeMap<String, (Arc<dyn Adapter>, tokio::task::JoinHandle<()>)> = BTreeMap::new();
    loop {
        changes.mark_unchanged();
        let now: BTreeMap<String, Arc<dyn Adapter>> = backends.all().into_iter().collect();
        listened.retain(|name, (adapter, listening)| {
            let same = now.get(name).is_some_and(|now| Arc::ptr_eq(now, adapter));
            if !same {
                listening.abort();
            }
            same
        });
        for (name, adapter) in now {
            listened.entry(name).or_insert_with(|| {
                let listening = tokio::spawn(listen(adapter.watch(), sender.clone(), stop.clone()));
                (adapter, listening)
            });
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

async fn listen(
    mut events: broadcast::Receiver<RunEvent>,
    sender: mpsc::Sender<BackendEvent>,
    stop: CancellationToken,
) {
    while let Some(received) = stop.run_until_cancelled(events.recv()).await {
        let sent = match received {
            Ok(event) => sender.send(BackendEvent::Event(event)).await,
            Err(broadcast::error::RecvError::Lagged(_)) => sender.send(BackendEvent::Gap).await,
            Err(broadcast::error::RecvError::Closed) => return,
        };
        if sent.is_err() {
            return;
        }
    }
}
