//! Opens a stream into a plugin's run: through its runner, or else through the plugin.

use crate::client::status_text;
use crate::remote::PluginAdapter;
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::RunKey;
use adapter_protocol::wire::tunnel::{self, PluginStream};
use tonic::Code;
use tonic::metadata::MetadataMap;

impl PluginAdapter {
    pub(super) async fn open_stream(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            return gateway.attach(key, rank, target).await;
        }
        if self.can().await?.by_runner {
            // The gateway learns of a run only once its inputs are staged.
            return Err(Refusal::NotRunning.because("the run has not started, or has ended"));
        }

        let request: PluginStream = (key, rank, target);
        self.carriers.open(&request, self.dial_tunnel()).await
    }

    async fn dial_tunnel(&self) -> Result<RunStream, AttachError> {
        let (instance, _in_flight) = self.unit.take(None).await?;
        tunnel::dial(instance.client().tunnel, MetadataMap::new()).await.map_err(|status| match status.code() {
            Code::Unimplemented => AttachError::unsupported(),
            _ => Refusal::Unavailable.because(format!("the run's backend: {}", status_text(&status))),
        })
    }
}
