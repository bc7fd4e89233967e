//! Opens a stream into a plugin's run: through its runner, or else through the plugin.

use crate::client::status_text;
use crate::gateway_runs::ending_ms;
use crate::remote::PluginAdapter;
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::RunKey;
use adapter_protocol::wire::sending_ms;
use adapter_protocol::wire::tunnel::{self, PluginStream};
use adapter_runner::RunnerGateway;
use std::sync::Arc;
use tonic::Code;
use tonic::metadata::MetadataMap;

impl PluginAdapter {
    pub(super) async fn open_stream(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        if let Some((gateway, _)) = self.gateway_view(&key) {
            // The platform comes first: it would kill a command that only its runner lets go on.
            if let Target::TimeLimit { limit_ms } = target {
                self.lengthen_job(Arc::clone(&gateway), key, limit_ms).await?;
            }
            return gateway.attach(key, rank, target).await;
        }
        if self.can().await?.by_runner {
            // The gateway learns of a run only once its inputs are staged.
            return Err(Refusal::NotRunning.because("the run has not started, or has ended"));
        }

        let request: PluginStream = (key, rank, target);
        self.carriers.open(&request, self.dial_tunnel()).await
    }

    /// Has the platform raise the limit of a runner's job, so that its command can last `limit_ms`. Idempotent.
    async fn lengthen_job(&self, gateway: Arc<RunnerGateway>, key: RunKey, limit_ms: u64) -> Result<(), AttachError> {
        let margin = tokio::task::spawn_blocking(move || {
            let request = gateway.request(&key).ok()?;
            let options = gateway.options(&key).unwrap_or_default();
            let input_bytes = request.inputs.iter().filter_map(crate::jobs::input_bytes).fold(0, u64::saturating_add);

            Some([sending_ms(input_bytes), ending_ms(&gateway, &request, &options), gateway.ticket(&key).linger_ms])
        });
        let margin = margin.await.ok().flatten().ok_or_else(|| Refusal::NotRunning.because("the run has ended"))?;

        let limit_ms = margin.into_iter().fold(limit_ms, u64::saturating_add);
        let request: PluginStream = (key, 0, Target::TimeLimit { limit_ms });
        match self.carriers.open(&request, self.dial_tunnel()).await {
            Err(error) if error.refusal == Refusal::Unsupported => {
                Err(Refusal::Unsupported.because("its platform fixes a job's time limit at the start"))
            }
            opened => opened.map(drop),
        }
    }

    async fn dial_tunnel(&self) -> Result<RunStream, AttachError> {
        let (instance, _in_flight) = self.unit.take(None).await?;
        tunnel::dial(instance.client().tunnel, MetadataMap::new()).await.map_err(|status| match status.code() {
            Code::Unimplemented => AttachError::unsupported(),
            _ => Refusal::Unavailable.because(format!("the run's backend: {}", status_text(&status))),
        })
    }
}
