//! The gateway's service `RunFailover`, which sends the region's generation and its gateways' URLs to runners.

use crate::gateway::RunnerGateway;
use crate::inner::Inner;
use crate::{is_token, proto};
use adapter_protocol::failover::Announcement;
use futures::stream::{BoxStream, StreamExt as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// How often the announcement is repeated while there is a standby.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct FailoverService(pub Arc<Inner>);

#[tonic::async_trait]
impl proto::run_failover_server::RunFailover for FailoverService {
    type WatchNodesStream = BoxStream<'static, Result<Announcement, Status>>;

    async fn watch_nodes(
        &self,
        request: Request<proto::WatchNodesRequest>,
    ) -> Result<Response<Self::WatchNodesStream>, Status> {
        let (headers, _, request) = request.into_parts();
        let token = headers.get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        if !token.is_some_and(|token| is_token(&self.0.secret, &request.run, token)) {
            return Err(Status::unauthenticated("the token is not for this run"));
        }
        let mut announcements = self.0.announcement.subscribe();
        announcements.mark_changed();
        let stream = futures::stream::unfold(announcements, next);
        Ok(Response::new(stream.take_until(self.0.stop.clone().cancelled_owned()).boxed()))
    }
}

async fn next(
    mut announcements: watch::Receiver<Announcement>,
) -> Option<(Result<Announcement, Status>, watch::Receiver<Announcement>)> {
    let has_standby = !announcements.borrow().addresses.is_empty();
    tokio::select! {
        changed = announcements.changed() => changed.ok()?,
        () = tokio::time::sleep(REPEAT_EVERY), if has_standby => {}
    }
    let announcement = announcements.borrow_and_update().clone();
    Some((Ok(announcement), announcements))
}

impl RunnerGateway {
    /// Sets what runners learn about the region's nodes. The addresses are the URLs of their gateways.
    pub fn announce(&self, announcement: Announcement) {
        self.inner.announcement.send_replace(announcement);
    }

    /// The URLs of both nodes' gateways; empty without a standby.
    pub fn announced_urls(&self) -> Vec<String> {
        self.inner.announcement.borrow().addresses.clone()
    }
}
