//! Reports the state of a rank's checkpoints to the gateway, which combines those of all ranks.

use super::Setting;
use super::link::text;
use crate::proto;
use adapter_contract::gang::RankCheckpoint;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Code, Request};

const REPORT_WITHIN: Duration = Duration::from_secs(30);

/// The reports of one connection.
#[derive(Default)]
pub(super) struct RankReports {
    /// The last state with each checkpoint that the gateway has or may get.
    states: BTreeMap<u64, RankCheckpoint>,
    sent: Option<RankCheckpoint>,
    is_unsupported: bool,
}

impl RankReports {
    /// Reports `state` as far as the gateway has it, if that has changed. `kept` is the last confirmed checkpoint.
    pub async fn update(&mut self, setting: &Setting, mut state: RankCheckpoint, kept: u64) -> Result<(), String> {
        self.states.insert(state.sequence, state);
        self.states.retain(|sequence, _| *sequence >= kept);
        if state.sequence > kept {
            let earlier = self.states.get(&kept).copied().unwrap_or_default();
            let has_only_outputs = state.sequence - kept == state.extra_parts.saturating_sub(earlier.extra_parts);
            state = RankCheckpoint {
                sequence: kept,
                is_behind: state.is_behind || !has_only_outputs,
                has_ended: false,
                outputs_until_ms: state.outputs_until_ms.map(|_| 0),
                ..earlier
            };
        }
        if self.is_unsupported || self.sent == Some(state) {
            return Ok(());
        }
        let channel = setting.channel.borrow().clone().ok_or("there is no connection")?;
        let mut report =
            proto::RankReport { run: setting.run.clone(), rank: setting.rank.unwrap_or(0), checkpoint: None };
        let wire = report.checkpoint.get_or_insert_default();
        (wire.sequence, wire.saves, wire.is_behind, wire.has_ended) =
            (state.sequence, state.saves, state.is_behind, state.has_ended);
        wire.extra_parts = state.extra_parts;
        wire.saved_at_ms = state.saved_at_ms;
        wire.outputs_until_ms = state.outputs_until_ms;

        let mut request = Request::new(report);
        let bearer = format!("Bearer {}", setting.token).parse();
        request.metadata_mut().insert("authorization", bearer.map_err(|_| "the token is not a valid header value")?);
        let mut client = proto::run_ranks_client::RunRanksClient::new(channel);
        let sent = tokio::time::timeout(REPORT_WITHIN, client.report_checkpoint(request)).await;
        match sent.map_err(|_| "timed out reporting the checkpoint's state")? {
            Ok(_) => self.sent = Some(state),
            Err(status) if status.code() == Code::Unimplemented => self.is_unsupported = true,
            Err(status) => return Err(text(status)),
        }
        Ok(())
    }
}
