//! The readiness check of the negotiation driver.

use crate::negotiation::NegotiationHandle;
use async_trait::async_trait;
use node_api::system::Check;
use node_http::state::ReadinessCheck;
use std::time::Duration;

/// Reports placement as ready if the driver responds within one second.
pub struct PlacementReady(pub NegotiationHandle);

#[async_trait]
impl ReadinessCheck for PlacementReady {
    async fn check(&self) -> Check {
        let asked = tokio::time::timeout(Duration::from_secs(1), self.0.stats()).await;
        let (ok, detail) = match asked {
            Ok(Ok((origin, ..))) => (true, format!("{} tasks open", origin.open)),
            Ok(Err(error)) => (false, error.to_string()),
            Err(_) => (false, "the driver did not answer within 1 s".to_owned()),
        };
        Check { name: "placement".to_owned(), ok, detail }
    }
}
