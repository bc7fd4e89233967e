//! Helpers for the composition root: signals, readiness, metrics, and updates to this member's registry
//! record.

use async_trait::async_trait;
use consensus_raft::{RegistryHandle, RegistryStatus};
use consensus_registry::Command;
use consensus_registry::command::MemberUpdate;
use consensus_registry::propose_error::ProposeError;
use cpi::ids::MemberId;
use node_api::system::Check;
use node_config::Config;
use node_http::state::ReadinessCheck;
use node_http::status::{StartWait, StatusHandle};
use node_identity::{Identity, Signer};
use node_membership::join::{Membership, RosterSeed};
use node_membership::roster::Members;
use node_membership::status::{Signers, StatusClient};
use node_membership::witness::Witness;
use node_mesh::{MeshHandle, StreamClass};
use node_registry::client::LiveRegistry;
use node_registry::dictionary::DictionaryService;
use node_registry::interface::Registry as _;
use node_registry::pending::PendingDriver;
use node_registry::transport::MeshTransport;
use node_telemetry::metrics::{Direction, Metrics, RefusedReason, State};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Delay between attempts to update this member's addresses or Raft id.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(2);
/// Commit timeout for an update of this member's addresses or Raft id.
const ANNOUNCE_WAIT: Duration = Duration::from_secs(10);

const QUORUM: StartWait = StartWait {
    name: "quorum",
    subject: "a quorum of the registry's voters, which must give it a new Raft id",
    next_step: "Check that the other members' nodes run and can be reached. If this node was the only voter, or most voters \
                are lost for good, stop it and run `causeway registry recover`.",
};

/// This program's version as other members see it. The commit follows a plus sign if the build knows it.
pub(crate) fn version() -> String {
    match crate::commit() {
        "" | "unknown" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{}+{commit}", env!("CARGO_PKG_VERSION")),
    }
}

/// The signals that end a node.
pub(super) struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    pub async fn stopped_by(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Whether a multiaddr has a loopback IP address.
pub(super) fn is_loopback(address: &str) -> bool {
    address.starts_with("/ip4/127.") || address.starts_with("/ip6/::1/")
}

/// Keeps this member's addresses in the registry equal to `configured`, plus those at which members have reached it.
pub(super) async fn announce(
    mesh: MeshHandle,
    configured: Vec<String>,
    registry: RegistryHandle,
    signer: Signer,
    mut members: Members,
) {
    let mut reachability = mesh.watch_reachability();
    loop {
        let differs = {
            let records = members.borrow_and_update();
            let view = reachability.borrow_and_update();
            records.iter().find(|record| record.member == mesh.me()).and_then(|own| {
                let addresses = node_mesh::addresses_to_announce(&configured, &own.addresses, &view);
                (own.addresses != addresses).then_some((own.revision, addresses))
            })
        };
        match differs {
            None => {
                let changed = tokio::select! {
                    changed = members.changed() => changed,
                    changed = reachability.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
            }
            Some((expected_revision, addresses)) => {
                let update = MemberUpdate {
                    expected_revision,
                    addresses: Some(addresses.clone()),
                    transport_key: None,
                    signing_key: None,
                };
                match signer.seal_command(Command::UpdateMember(update).to_bytes()) {
                    Ok(envelope) => match registry.propose(envelope.to_bytes(), ANNOUNCE_WAIT).await {
                        Ok(committed) => match committed.response.refusal() {
                            None => tracing::info!(?addresses, "updated this node's addresses in the registry"),
                            Some(refusal) => tracing::warn!(%refusal, "the registry refused the address update"),
                        },
                        Err(error) => tracing::debug!(%error, "address update not committed; will retry"),
                    },
                    Err(error) => tracing::error!(%error, "failed to sign the address update"),
                }
                tokio::time::sleep(ANNOUNCE_PAUSE).await;
            }
        }
    }
}

/// Requests a new Raft id through the other members, retrying until it is committed. The lost id never votes again.
///
/// # Errors
/// No other member is known, or the registry refuses.
pub(super) async fn renew_raft_id(
    config: &Config,
    identity: &Identity,
    signer: &Signer,
    membership: &Membership,
    mesh: &MeshHandle,
    transport: &MeshTransport,
    status: &StatusHandle,
) -> anyhow::Result<u64> {
    let left = RegistryHandle::last_roster(&config.registry_dir());
    let seeds: Vec<RosterSeed> = match left.iter().filter_map(RosterSeed::of).collect::<Vec<_>>() {
        none if none.is_empty() => membership.roster.clone(),
        some => some,
    };
    let others: Vec<MemberId> =
        seeds.iter().map(|seed| seed.member).filter(|member| *member != membership.member).collect();
    if others.is_empty() {
        anyhow::bail!(
            "this node's Raft log is missing, and it knows no other member to copy the registry from. If the federation has \
             other members, restore a backup with `causeway restore`, or a partner's snapshot with `causeway registry \
             restore`. If this is its only member, run `causeway registry recover` after restoring"
        );
    }
    mesh.set_roster(seeds.clone());

    let renewal = async {
        // The registry treats a request that names an outdated id as a retry and returns the current id, which an earlier
        // restore of the same backup may have voted with. Giving up that one too yields an id that was never used.
        let current = tokio::select! {
            current = replace_raft_id(membership.raft_id, signer, transport, &others) => current?,
            never = Box::pin(reclaim_transport_key(Witness::new(config.clone()))) => match never {},
        };
        replace_raft_id(current, signer, transport, &others).await
    };

    let client = StatusClient::new(config, membership, identity);
    let signers = crate::cli::open_state(&config.data.dir).map(|(_, reader)| Signers::of(&reader, membership.member));
    let signers = signers.unwrap_or_default();
    tokio::select! {
        renewed = status.during(QUORUM, renewal) => return renewed,
        () = Box::pin(client.until_refused(&seeds, &signers, status)) => {}
    }

    // The process stays, so that its status can be read. It only stops dialling.
    mesh.set_roster(Vec::new());
    std::future::pending().await
}

/// Peers refuse a node that was restored from a backup taken before a takeover, until it has reclaimed the region.
async fn reclaim_transport_key(witness: Witness) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(2 * ANNOUNCE_PAUSE).await;
        match witness.reclaim().await {
            Ok(()) => std::future::pending().await,
            Err(error) => tracing::debug!(%error, "failed to reclaim the region from its former nodes"),
        }
    }
}

async fn replace_raft_id(
    lost: u64,
    signer: &Signer,
    transport: &MeshTransport,
    others: &[MemberId],
) -> anyhow::Result<u64> {
    let envelope = signer.seal_command(Command::RenewRaftId { lost }.to_bytes())?.to_bytes();
    let mut attempts = 0_u32;
    loop {
        match RegistryHandle::renew(transport, others, &envelope, ANNOUNCE_WAIT).await {
            Ok(raft_id) => return Ok(raft_id),
            Err(ProposeError::Rejected(error)) => anyhow::bail!("the registry refused a new Raft id: {error}"),
            Err(error) if attempts % 30 == 2 => {
                tracing::warn!(%error, "waiting for {}. {}", QUORUM.subject, QUORUM.next_step);
            }
            Err(error) => tracing::debug!(%error, "new Raft id not committed yet; will retry"),
        }
        attempts += 1;
        tokio::time::sleep(ANNOUNCE_PAUSE).await;
    }
}

/// The registry is ready once this node's own record is applied here and a leader is known.
pub(super) struct RegistryReady {
    pub registry: RegistryHandle,
    pub me: MemberId,
}

#[async_trait]
impl ReadinessCheck for RegistryReady {
    async fn check(&self) -> Check {
        let status = self.registry.status();
        let freshness = status.freshness;
        let fault = replica_fault(&status);
        let known = self.registry.reader().member(self.me).is_some();
        let record = if known { "is" } else { "is not yet" };
        let leader =
            freshness.leader.map_or_else(|| "none (waiting for a quorum)".to_owned(), |leader| leader.to_string());
        Check {
            name: "registry".to_owned(),
            ok: known && freshness.leader.is_some() && fault.is_none(),
            detail: fault.unwrap_or_else(|| {
                format!(
                    "applied {}, leader {leader}, this member {record} in the local replica",
                    freshness.applied_index
                )
            }),
        }
    }
}

/// Describes a fault of the local replica and its remedy, if there is a fault.
fn replica_fault(status: &RegistryStatus) -> Option<String> {
    if let Some(index) = status.diverged_at {
        return Some(format!(
            "this replica's state differs from the leader's at index {index}, so its responses cannot be trusted: stop the \
             node, move `registry/` out of its data folder, and restart it to fetch a copy from the other members"
        ));
    }
    let why = status.stopped.as_ref()?;
    Some(format!("Raft has stopped and will restart by itself: {why}"))
}

/// Exports the mesh's counters as metrics.
pub(super) fn watch_mesh(metrics: &Arc<Metrics>, mesh: &MeshHandle) {
    let mesh = mesh.clone();
    metrics.on_scrape(move |metrics| {
        let peers = mesh.peers();
        let connected = peers.iter().filter(|peer| peer.connected).count();
        let set = |state, count: usize| metrics.peers.get_or_create(&State { state }).set(count as i64);
        set("connected", connected);
        set("away", peers.len() - connected);
        metrics.peers_relayed.set(peers.iter().filter(|peer| peer.relay.is_some()).count() as i64);
        // The mesh keeps its own counters; copy them.
        let stats = mesh.stats();
        let count = |family: &Family<Direction, Counter>, direction, count: u64| {
            family.get_or_create(&Direction { direction }).inner().store(count, Ordering::Relaxed);
        };
        count(&metrics.gossip_messages, "in", stats.gossip_in);
        count(&metrics.gossip_messages, "out", stats.gossip_out);
        let asks = stats.classes.iter().filter(|class| class.class == StreamClass::Negotiation.name());
        for class in asks {
            count(&metrics.negotiation_messages, "in", class.frames_in);
            count(&metrics.negotiation_messages, "out", class.frames_out);
        }
    });
}

/// Exports the registry's status as metrics.
pub(super) fn watch_registry(metrics: &Arc<Metrics>, registry: LiveRegistry, pending: PendingDriver) {
    metrics.on_scrape(move |metrics| {
        let status = registry.status();
        let set = |gauge: &Gauge, value: u64| gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        set(&metrics.raft_term, status.term);
        set(&metrics.raft_commit_index, status.commit_index);
        set(&metrics.raft_applied_index, status.applied_index);
        set(&metrics.registry_ids.get_or_create(&State { state: "active" }), status.identifiers);
        set(&metrics.registry_ids.get_or_create(&State { state: "pending" }), pending.claims() as u64);
    });
}

/// Counts and logs peers' commands that the local registry refuses.
pub(super) fn watch_refusals(metrics: &Arc<Metrics>, registry: &RegistryHandle) {
    let metrics = metrics.clone();
    registry.watch_refusals(Arc::new(move |from, reason, sentence| {
        metrics.registry_refused.get_or_create(&RefusedReason { reason }).inc();
        match reason {
            // Expected: the owner resends until it gets an outcome.
            "replayed" | "needs_approvals" => {
                tracing::debug!(member = %from, reason, sentence, "a command was refused")
            }
            _ => tracing::warn!(member = %from, reason, sentence, "a command was refused"),
        }
    }));
}

/// Loads each dictionary release that the registry activates.
pub(super) async fn follow_dictionary(
    dictionary: DictionaryService,
    registry: RegistryHandle,
    stop: CancellationToken,
) {
    let mut release = registry.watch_release();
    loop {
        release.mark_unchanged();
        match dictionary.follow(&registry.reader()) {
            Ok(None) => {}
            Ok(Some(release)) => tracing::info!(release, "loaded new dictionary release"),
            Err(error) => tracing::error!(%error, "failed to load the active dictionary release"),
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = release.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_raft::{Freshness, Role};

    #[test]
    fn a_diverged_or_stopped_replica_reports_the_remedy() {
        let freshness =
            Freshness { applied_index: 7, as_of: None, age_ms: None, term: 1, leader: None, role: Role::Voter };
        let mut status = RegistryStatus {
            freshness,
            last_log_index: 7,
            committed_index: 7,
            snapshot_index: 0,
            voters: Vec::new(),
            learners: Vec::new(),
            timers_ms: (1, 2, 3),
            diverged_at: None,
            stopped: None,
        };
        assert_eq!(replica_fault(&status), None);
        status.stopped = Some("no space".to_owned());
        assert!(
            replica_fault(&status).is_some_and(|message| message.contains("no space") && message.contains("by itself"))
        );
        status.diverged_at = Some(5);
        assert!(
            replica_fault(&status)
                .is_some_and(|message| message.contains("index 5") && message.contains("move `registry/`"))
        );
    }
}
