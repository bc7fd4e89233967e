//! Sends the region's generation and its nodes' addresses to remote plugins and workers, so that they follow a takeover.

use crate::client::{Client, or_default, status_text};
use crate::life::StartFailed;
use adapter_protocol::failover::Announcement;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Sends the current announcement, and then each change until the connection is `gone`. Fails if the plugin has seen a
/// newer generation.
pub(super) async fn begin(
    client: Client,
    mut announcements: watch::Receiver<Announcement>,
    gone: CancellationToken,
) -> Result<(), StartFailed> {
    let sent = send(client.clone(), &mut announcements).await;
    sent.map_err(|status| StartFailed::passing(format!("announce: {}", status_text(&status))))?;
    tokio::spawn(async move {
        let changes = async {
            while announcements.changed().await.is_ok() {
                // A failure means that the connection is closing, and the next one begins with an announcement.
                let _ = send(client.clone(), &mut announcements).await;
            }
        };
        tokio::select! {
            () = changes => {}
            () = gone.cancelled() => {}
        }
    });
    Ok(())
}

async fn send(mut client: Client, announcements: &mut watch::Receiver<Announcement>) -> Result<(), Status> {
    let announcement = announcements.borrow_and_update().clone();
    or_default(client.failover.announce(announcement).await).map(drop)
}
