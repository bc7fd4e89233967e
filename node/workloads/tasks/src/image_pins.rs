//! Carries the digest of a task's image or URL inputs between its bound run and its holder, which stores it with the task.

use crate::run_peers::{RunPeers, not_bound};
use adapter_contract::is_image_digest;
use async_trait::async_trait;
use consensus_core::negotiation::{Attempt, HostInput, read_document};
use consensus_core::privacy::TEXT_BYTES_MAX;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use node_mesh::Endpoint;
use node_runs::channel::RunLease;
use node_runs::{DOWNLOADS_PIN, ImagePins};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const ENDPOINT: Endpoint<Request, Reply> = Endpoint::new("runs.image");
/// How long a start waits for the holder. It covers a planned stop.
const WAIT_MAX: Duration = Duration::from_secs(3600);
const NAME_BYTES_MAX: usize = 512;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Request {
    run: Attempt,
    /// As the task's document names it, the default image of the run's pool, or [`DOWNLOADS_PIN`].
    image: String,
    /// The digest to pin. Without one, the request only reads.
    found: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Reply {
    /// The pin before this request.
    earlier: Option<String>,
}

/// Serves the holder's side, and returns the executor's.
pub fn serve_image_pins(peers: &RunPeers) -> Arc<dyn ImagePins> {
    peers.mesh.serve(ENDPOINT, peers.clone(), respond);
    Arc::new(Client(peers.clone()))
}

async fn respond(peers: RunPeers, from: MemberId, request: Request) -> Result<Reply, String> {
    let Request { run, image, found } = request;
    let record = peers.task(run.task)?.record;
    let spec = read_document(&record.document).map_err(|_| not_bound())?;
    let is_named = spec.image.as_ref() == Some(&image)
        || spec.variants.iter().any(|variant| variant.image.as_ref() == Some(&image));
    let may_be_default = spec.image.is_none() && image.len() <= NAME_BYTES_MAX;
    let is_downloads = image == DOWNLOADS_PIN && !spec.job.downloads.is_empty();
    let is_valid = match record.admission.privacy.is_outline() {
        true => image.len().max(found.as_ref().map_or(0, String::len)) <= TEXT_BYTES_MAX,
        false => (is_named || may_be_default || is_downloads) && found.as_deref().is_none_or(is_image_digest),
    };
    if !is_valid {
        return Err(not_bound());
    }

    let pinned = peers.negotiation.update(move |machine, now| machine.pin_image(now, from, run, image, found)).await;
    let earlier = pinned.map_err(|error| error.to_string())?.ok_or_else(not_bound)?;
    Ok(Reply { earlier })
}

struct Client(RunPeers);

impl Client {
    /// Asks the custodians in turn until the holder responds.
    async fn call(&self, lease: &RunLease, image: &str, found: Option<&str>) -> Reply {
        let read_model = self.0.negotiation.read_model();
        let mut pause = PAUSE_MIN;

        loop {
            for member in lease.readers() {
                let text = |text: &str| read_model.text_for(member, lease.key.task, text);
                let request = Request { run: lease.key, image: text(image), found: found.map(text) };
                let decrypt = |text: String| match read_model.key_for(member, lease.key.task) {
                    Some(key) => key.decrypt_text(&text),
                    None => text,
                };

                match self.0.mesh.call(ENDPOINT, member, &request).await {
                    Ok(reply) => return Reply { earlier: reply.earlier.map(decrypt) },
                    Err(error) => tracing::debug!(%member, %error, "request for an image's pin failed"),
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

#[async_trait]
impl ImagePins for Client {
    async fn get(&self, lease: &RunLease, image: &str) -> Result<Option<String>, Reason> {
        let reply = tokio::time::timeout(WAIT_MAX, self.call(lease, image, None)).await.map_err(|_| {
            Reason::new(
                ReasonCode::PeerUnreachable,
                "no custodian of the task responded with the digest of its image or inputs",
            )
        })?;
        Ok(reply.earlier)
    }

    async fn set(&self, lease: &RunLease, image: &str, digest: &str) -> bool {
        self.call(lease, image, Some(digest)).await.earlier.is_none()
    }

    async fn restart(&self, run: Attempt, reason: Reason) {
        let input = HostInput::Displace(run, reason);
        // This fails only while the node stops.
        let _ = self.0.negotiation.update(move |machine, now| machine.handle_host(now, input)).await;
    }
}

#[cfg(test)]
golden::calls!(ENDPOINT);
