//! Reports this rank's phase to the run's coordinator, and waits at its barrier.

use super::Setting;
use super::link::text;
use crate::proto;
use cpi::reason::Reason;
use std::time::Duration;
use tonic::{Code, Request};

const REPLY_WITHIN: Duration = Duration::from_secs(30);
/// The pause between calls at the barrier, in case the gateway replies without waiting.
const BARRIER_PAUSE: Duration = Duration::from_millis(50);

/// How far a rank has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Working,
    /// Its inputs are in place.
    Ready,
    /// Its command has exited or is being stopped. Without a reason, it has succeeded.
    Ending(Option<Reason>),
}

/// Returns `None` if the gateway's release has no coordinator.
pub(super) async fn report(setting: &Setting, phase: &Phase) -> Result<Option<proto::PhaseReply>, String> {
    let (phase, reason) = match phase {
        Phase::Working => (proto::RankPhase::Working, None),
        Phase::Ready => (proto::RankPhase::Ready, None),
        Phase::Ending(reason) => (proto::RankPhase::Ending, reason.as_ref()),
    };
    let mut request = Request::new(proto::PhaseReport {
        run: setting.run.clone(),
        rank: setting.rank.unwrap_or(0),
        instance: setting.instance.clone(),
        host: setting.host.clone(),
        phase: phase as i32,
        reason_code: reason.map(|reason| reason.code.code().to_owned()).unwrap_or_default(),
        reason_detail: reason.map(|reason| reason.detail.clone()).unwrap_or_default(),
    });
    let bearer = format!("Bearer {}", setting.token).parse();
    request.metadata_mut().insert("authorization", bearer.map_err(|_| "the token is not a valid header value")?);

    let channel = setting.channel.borrow().clone().ok_or("there is no connection")?;
    let mut client = proto::run_gang_client::RunGangClient::new(channel);
    let reply = tokio::time::timeout(REPLY_WITHIN, client.report_phase(request)).await;
    match reply.map_err(|_| "timed out reporting the rank's phase")? {
        Ok(reply) => Ok(Some(reply.into_inner())),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(text(status)),
    }
}

/// Waits until every rank has its inputs.
pub(super) async fn until_all_ready(setting: &Setting) -> Result<(), String> {
    while report(setting, &Phase::Ready).await?.is_some_and(|reply| !reply.may_start) {
        tokio::time::sleep(BARRIER_PAUSE).await;
    }
    Ok(())
}
