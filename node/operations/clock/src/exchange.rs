//! Serves this node's time to its peers, and polls theirs.

use crate::guard::{Guard, Report, Sample, agree};
use crate::service::{Clock, ClockParts, TICK, read_clocks};
use consensus_registry::Standing;
use cpi::ids::MemberId;
use node_api::clock::ClockState;
use node_mesh::{CallError, Endpoint, MeshHandle, PeerEvent};
use node_telemetry::background;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const TIME: Endpoint<TimeRequest, Report> = Endpoint::new("clock.time").bytes_max(1 << 10, 1 << 10);

const POLL_PERIOD_MS: i64 = 60_000;
/// The period while this node or the peer is in doubt.
const DOUBT_POLL_PERIOD_MS: i64 = 3_000;
/// While the start waits, a peer that is starting too is asked again after this long.
const START_RETRY: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
struct TimeRequest {}

pub(crate) fn serve(clock: Clock, mesh: &MeshHandle) {
    mesh.serve(TIME, clock, |clock: Clock, _, _| async move { Ok(clock.update(|guard| guard.report())) });
}

/// The other active members. The mesh's roster is complete even before the registry's replica has caught up.
pub(crate) fn active_members(parts: &ClockParts) -> Vec<MemberId> {
    let mut members: Vec<MemberId> = parts.mesh.roster().iter().map(|entry| entry.member).collect();
    members.retain(|member| *member != parts.mesh.me());

    for record in parts.members.borrow().iter().filter(|record| record.standing != Standing::Active) {
        members.retain(|member| *member != record.member);
    }
    members
}

/// Polls the peers.
pub(crate) struct Poller {
    clock: Clock,
    parts: ClockParts,
    /// The uptime of each peer's last response on its current connection.
    responded_ms: BTreeMap<MemberId, i64>,
}

impl Poller {
    pub fn new(clock: Clock, parts: ClockParts) -> Self {
        Self { clock, parts, responded_ms: BTreeMap::new() }
    }

    /// Never returns.
    pub async fn run(mut self) {
        let mut events = self.parts.mesh.events();
        let mut greeted = self.parts.mesh.watch_greeted();

        loop {
            let is_starting = self.poll().await == ClockState::Starting;
            let pause = if is_starting { tokio::time::sleep(START_RETRY) } else { background::pause(TICK) };

            tokio::select! {
                () = pause => {}
                Ok(()) = greeted.changed() => {}
                Ok(PeerEvent::Connected(member)) = events.recv() => {
                    self.responded_ms.remove(&member);
                }
            }
        }
    }

    /// Asks the connected peers that are due.
    async fn poll(&mut self) -> ClockState {
        let mesh = &self.parts.mesh;
        let members = active_members(&self.parts);
        let mut due = members.clone();
        due.retain(|member| mesh.is_greeted(*member));
        self.clock.update(|guard| due.retain(|member| self.is_due(guard, *member)));

        let responses = futures::future::join_all(due.iter().map(|member| ask(mesh, *member))).await;
        let mut samples = Vec::new();
        for (member, response) in due.into_iter().zip(responses) {
            match response {
                Ok(sample) => samples.extend(sample.map(|sample| (member, sample))),
                Err(error) => {
                    tracing::debug!(%member, %error, "failed to read a peer's time");
                    continue;
                }
            }
            self.responded_ms.insert(member, read_clocks().uptime_ms);
        }

        self.clock.update(|guard| {
            guard.set_members(&members);
            guard.receive(samples);
            guard.state()
        })
    }

    fn is_due(&self, guard: &Guard, member: MemberId) -> bool {
        let Some(responded_ms) = self.responded_ms.get(&member) else { return true };

        let differs = |sample: &Sample| sample.is_doubted() || !agree(sample.origin_ms, guard.anchor().origin_ms);
        let is_in_doubt = guard.state() != ClockState::Credible || guard.samples().get(&member).is_some_and(differs);
        let period_ms = if is_in_doubt { DOUBT_POLL_PERIOD_MS } else { POLL_PERIOD_MS };
        read_clocks().uptime_ms - responded_ms >= period_ms
    }
}

async fn ask(mesh: &MeshHandle, member: MemberId) -> Result<Option<Sample>, CallError> {
    let sent_ms = read_clocks().uptime_ms;
    let report = mesh.call(TIME, member, &TimeRequest {}).await?;
    Ok(Sample::new(report, sent_ms, read_clocks().uptime_ms))
}

#[cfg(test)]
golden::calls!(TIME);
