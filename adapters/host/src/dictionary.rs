//! Sends the federation's dictionary to one plugin process: before its backend opens, and again at each release.

use crate::client::{Client, or_default, status_text};
use adapter_contract::dictionary;
use adapter_contract::sync::lock;
use adapter_protocol::wire::proto;
use cpi::dictionary::Dictionary;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::{Code, Status};

/// The time limit of one call. A release is about 200 KB, and a worker's link may be slow and busy.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The latest release with its JSON. Encoding it for each of a thousand workers that connect would stall the node.
static ENCODED: Mutex<Option<(Arc<Dictionary>, Vec<u8>)>> = Mutex::new(None);

fn encode(release: &Arc<Dictionary>) -> serde_json::Result<Vec<u8>> {
    let mut encoded = lock(&ENCODED);
    if let Some((_, json)) = encoded.as_ref().filter(|(known, _)| Arc::ptr_eq(known, release)) {
        return Ok(json.clone());
    }

    let json = serde_json::to_vec(&release.to_document())?;
    *encoded = Some((Arc::clone(release), json.clone()));
    Ok(json)
}

/// Tracks which release a plugin process has.
pub(super) struct DictionarySender {
    client: Client,
    delivered: Mutex<Option<Arc<Dictionary>>>,
}

impl DictionarySender {
    pub(super) fn new(client: Client) -> Self {
        Self { client, delivered: Mutex::default() }
    }

    /// Sends the active release, unless the plugin has it. Returns whether nothing is left to do for this release.
    pub(super) async fn send_active(&self, adapter: &str) -> bool {
        let Some(release) = dictionary::published() else { return true };
        if lock(&self.delivered).as_ref().is_some_and(|delivered| Arc::ptr_eq(delivered, &release)) {
            return true;
        }

        match self.send(&release).await {
            Ok(()) => {}
            Err(status) if status.code() == Code::InvalidArgument => {
                tracing::warn!(adapter, status = %status_text(&status), "the plugin refused the dictionary; upgrade it");
            }
            Err(status) => {
                tracing::debug!(adapter, status = %status_text(&status), "failed to send the dictionary; will retry");
                return false;
            }
        }

        *lock(&self.delivered) = Some(release);
        true
    }

    /// Sends each new release. Runs until it is dropped.
    pub(super) async fn follow(&self, adapter: &str) {
        let mut releases = dictionary::subscribe();
        loop {
            if !self.send_active(adapter).await {
                tokio::time::sleep(RETRY_DELAY).await;
            } else if releases.changed().await.is_err() {
                return;
            }
        }
    }

    /// A plugin without the service keeps its own dictionary, which is no failure.
    async fn send(&self, release: &Arc<Dictionary>) -> Result<(), Status> {
        let document_json = encode(release).map_err(|error| Status::internal(error.to_string()))?;

        let mut client = self.client.dictionaries.clone();
        let call = client.set_dictionary(proto::DictionaryRelease { document_json });
        let response = tokio::time::timeout(SEND_TIMEOUT, call).await;
        let response = response.map_err(|_| Status::deadline_exceeded("the plugin did not respond"))?;

        or_default(response).map(drop)
    }
}
