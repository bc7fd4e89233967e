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
    /// The number of saves in each checkpoint that the gateway has or may get.
    saves: BTreeMap<u64, u64>,
    sent: Option<RankCheckpoint>,
    is_unsupported: bool,
}

impl RankReports {
    /// Reports `state` as far as the gateway has it, if that has changed. `kept` is the last confirmed checkpoint.
    pub async fn update(&mut self, setting: &Setting, mut state: RankCheckpoint, kept: u64) -> Result<(), String> {
        self.saves.insert(state.sequence, state.saves);
        self.saves.retain(|sequence, _| *sequence >= kept);
        if state.sequence > kept {
            (state.sequence, state.saves) = (kept, self.saves.get(&kept).copied().unwrap_or(0));
            (state.is_behind, state.has_ended) = (true, false);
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
