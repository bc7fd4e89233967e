//! The runner's side of streams into its run. It calls the gateway, so the platform needs no inbound port.

use super::Setting;
use crate::tunnels::{RANK_KEY, RUN_KEY};
use adapter_contract::attach::{Refusal, RunStream, Target};
use adapter_protocol::wire::proto::tunnel_client::TunnelClient;
use adapter_protocol::wire::tunnel;
use std::sync::Arc;
use tokio::task::JoinSet;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

/// Serves the gateway's streams until the result is dropped. Call this only after Welcome, which shows that this runner
/// owns the run. A gateway without streams refuses the call.
pub(super) async fn serve(setting: &Setting, channel: Channel) -> Option<JoinSet<()>> {
    let mut metadata = MetadataMap::new();
    metadata.insert("authorization", format!("Bearer {}", setting.token).parse().ok()?);
    metadata.insert(RUN_KEY, setting.run.parse().ok()?);
    metadata.insert(RANK_KEY, setting.rank.unwrap_or(0).to_string().parse().ok()?);
    let connection = tunnel::dial(TunnelClient::new(channel), metadata).await.ok()?;
    let (started, mut task) = (Arc::clone(&setting.entry), JoinSet::new());
    let raised_limit = Arc::clone(&setting.raised_limit);
    task.spawn(adapter_stream::serve(connection, move |target: Target| {
        let entry = started.get().cloned();
        let raised_limit = Arc::clone(&raised_limit);
        async move {
            if let Target::TimeLimit { limit_ms } = target {
                return match raised_limit.raise(limit_ms) {
                    true => Ok(Box::new(tokio::io::empty()) as RunStream),
                    false => Err(Refusal::NotRunning.because("the run has reached its time limit")),
                };
            }

            match (entry, super::sandbox::holder()) {
                (Some(_), Some(holder)) => holder.open(&target).await,
                (Some(entry), None) => entry.open(target).await,
                (None, _) => Err(Refusal::NotRunning.because("this rank has not started yet")),
            }
        }
    }));
    Some(task)
}
