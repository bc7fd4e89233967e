//! Asks the other members before a recovery: whether their registry still works, which epoch they are in, and for votes.

use super::consent::{LEADER_CONTACT_MAX, Opinion, entries_request, request};
use super::draft::finish;
use super::error::RecoveryError;
use super::found::{RecoveredRegistry, found_new_epoch, replay};
use super::later::{Collected, page_at};
use crate::join::{Membership, RosterSeed};
use crate::proposals::votes_at;
use bytes::Bytes;
use consensus_raft::{RecoverError, RegistryHandle};
use consensus_registry::Refusal;
use ed25519_dalek::SigningKey;
use futures::future::{join_all, select_ok};
use node_api::time::now;
use node_config::Config;
use node_identity::Identity;
use node_mesh::{AskError, Handlers, Mesh, MeshConfig, MeshSettings};
use serde::de::DeserializeOwned;
use std::time::{Duration, Instant};

const ASK_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for members that cannot be dialled to connect.
const LISTEN_TIME: Duration = Duration::from_secs(15);

/// Why the registry was not recovered.
#[derive(Debug, thiserror::Error)]
pub enum CanvassError {
    /// The region has a running node.
    #[error("another node of this region still leads the registry, as {0} reports: stop that node first")]
    StillLeading(String),
    /// Other members have a quorum.
    #[error("the registry has a quorum, as {0} reports, and a recovery would split it: start the node without one")]
    HasQuorum(String),
    /// Too few members have voted.
    #[error(
        "the recovery has {have} of {need} approvals{silent}. The other members' nodes must be running, and can vote \
         with `causeway registry recover --vote {region}`"
    )]
    NeedsVotes {
        /// The number of valid votes.
        have: u32,
        /// The number that the policy requires.
        need: u32,
        /// Why members gave no opinion, each after a semicolon.
        silent: String,
        /// This region.
        region: String,
    },
    /// This node's copy cannot be used.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
}

struct Canvass<'a> {
    config: &'a Config,
    membership: Membership,
    identity: Identity,
}

#[derive(Default)]
struct Responses {
    opinions: Vec<Opinion>,
    silent: Vec<(RosterSeed, AskError)>,
}

/// Starts the federation's next epoch from the copy of a stopped node, unless a member still has a leader.
pub async fn recover_with_members(config: &Config) -> Result<RecoveredRegistry, CanvassError> {
    let canvass = Canvass::open(config)?;
    let was_sole_voter = RegistryHandle::was_sole_voter(&config.registry_dir(), canvass.membership.member);
    let Responses { opinions, silent } = canvass.until_leaderless().await?;

    // The copy may be from before earlier recoveries, whose epochs must not begin a second time.
    let mut votes = Vec::new();
    for opinion in opinions {
        for recovery in &opinion.recoveries {
            replay(config, recovery).await?;
        }
        votes.extend(opinion.votes);
    }

    // A sole voter's log has no branches, so whatever a learner has applied continues the copy.
    let mut later = Collected::new(RegistryHandle::next_index(&config.registry_dir()).map_err(RecoveryError::from)?);
    if was_sole_voter {
        canvass.fetch_entries(&silent, &mut later).await;
    }

    let mut founded = found_new_epoch(config, now(), votes.clone(), &later.entries).await;
    if missing_votes(&founded).is_some() && was_sole_voter && !silent.is_empty() {
        votes.extend(canvass.listen_for_votes(&silent, &mut later).await.unwrap_or_default());
        founded = found_new_epoch(config, now(), votes, &later.entries).await;
    }

    let Some((have, need)) = missing_votes(&founded) else {
        return Ok(RecoveredRegistry { unfetched: later.failures, ..founded? });
    };
    let silent: Vec<_> =
        silent.iter().map(|(seed, error)| format!("; {}: {:.200}", seed.region, error.to_string())).collect();
    Err(CanvassError::NeedsVotes { have, need, silent: silent.concat(), region: config.region.name.to_string() })
}

/// Brings a restored node into the members' epoch, if the registry was recovered after its backup. They would refuse it
/// otherwise. An only voter needs [`recover_with_members`] instead.
pub async fn follow_recoveries(config: &Config) -> Result<(), RecoveryError> {
    let canvass = Canvass::open(config)?;
    let me = canvass.membership.member;
    let others = canvass.membership.roster.iter().filter(|seed| seed.member != me);
    let calls: Vec<_> = others.map(|seed| Box::pin(canvass.ask(seed))).collect();
    if calls.is_empty() || RegistryHandle::was_sole_voter(&config.registry_dir(), me) {
        return Ok(());
    }

    let recoveries = select_ok(calls).await.map(|(opinion, _)| opinion.recoveries).unwrap_or_default();
    for recovery in &recoveries {
        replay(config, recovery).await?;
    }
    Ok(())
}

fn missing_votes(founded: &Result<RecoveredRegistry, RecoveryError>) -> Option<(u32, u32)> {
    match founded {
        Err(RecoveryError::Recover(RecoverError::Refused(Refusal::NeedsApprovals { have, need }))) => {
            Some((*have, *need))
        }
        _ => None,
    }
}

impl<'a> Canvass<'a> {
    fn open(config: &'a Config) -> Result<Self, RecoveryError> {
        finish(&config.data.dir)?;
        Ok(Self {
            config,
            membership: Membership::load(&config.data.dir)?,
            identity: Identity::load(&config.keys_dir())?,
        })
    }

    /// Gives the members the time to notice a leader that has only just failed.
    async fn until_leaderless(&self) -> Result<Responses, CanvassError> {
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() > LEADER_CONTACT_MAX + 2 * POLL_INTERVAL;
            let responses = self.ask_all().await;
            if responses.is_ok() || is_last {
                return responses;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn ask_all(&self) -> Result<Responses, CanvassError> {
        let me = self.membership.member;
        let others: Vec<_> = self.membership.roster.iter().filter(|seed| seed.member != me).collect();
        let calls: Vec<_> = others.iter().map(|seed| self.ask(seed)).collect();
        let results = join_all(calls).await;

        let mut responses = Responses::default();
        for (seed, result) in others.into_iter().zip(results) {
            match result {
                Ok(Opinion { working_voters: Some(voters), .. }) if voters == [me] => {
                    return Err(CanvassError::StillLeading(seed.region.to_string()));
                }
                Ok(Opinion { working_voters: Some(_), .. }) => {
                    return Err(CanvassError::HasQuorum(seed.region.to_string()));
                }
                Ok(opinion) => responses.opinions.push(opinion),
                Err(error) => responses.silent.push((seed.clone(), error)),
            }
        }
        Ok(responses)
    }

    /// Asks the members that are not `silent` for the entries that the copy lacks.
    async fn fetch_entries(&self, silent: &[(RosterSeed, AskError)], later: &mut Collected) {
        let has_responded = |seed: &&RosterSeed| {
            seed.member != self.membership.member && silent.iter().all(|(other, _)| other.member != seed.member)
        };
        let responding: Vec<&RosterSeed> = self.membership.roster.iter().filter(has_responded).collect();

        for seed in responding {
            let fetch = move |first: u64| async move {
                self.call(seed, move |signed| entries_request(first, &signed)).await.map_err(|error| error.to_string())
            };
            later.extend(seed.region.as_str(), fetch).await;
        }
    }

    async fn ask(&self, member: &RosterSeed) -> Result<Opinion, AskError> {
        self.call(member, |signed| signed).await
    }

    /// Uses a throwaway transport key, so that it cannot displace a node of this region that is still running.
    async fn call<T: DeserializeOwned>(
        &self,
        member: &RosterSeed,
        wrap: impl FnOnce(Bytes) -> Bytes,
    ) -> Result<T, AskError> {
        let seed: [u8; 32] = rand::random();
        let transport_key = SigningKey::from_bytes(&seed).verifying_key().to_bytes();
        let frame = wrap(request(self.identity.signing_key(), &self.membership.federation.id, &transport_key));

        let mapped = self.config.mesh.dial_map.get(member.region.as_str());
        let addresses = mapped.map_or_else(|| member.addresses.clone(), |address| vec![address.clone()]);
        let key = member.transport_keys.first().ok_or(AskError::Key)?;

        let response = node_mesh::ask(&seed, key, &addresses, frame, ASK_TIMEOUT).await?;
        serde_json::from_slice(&response).map_err(|error| AskError::Answered(error.to_string()))
    }

    /// Joins the mesh to collect operators' votes and later entries from members that only dial out, or whose release gives no opinion.
    async fn listen_for_votes(&self, silent: &[(RosterSeed, AskError)], later: &mut Collected) -> Option<Vec<Vec<u8>>> {
        let settings = MeshSettings::try_from(&self.config.mesh).ok()?;
        let config = MeshConfig { me: self.membership.member, federation: self.membership.federation, settings };
        let mesh = Mesh::start(&self.identity.transport_seed(), config, Handlers::default()).await;
        let mesh = mesh.inspect_err(|error| tracing::warn!(%error, "failed to listen for votes")).ok()?;
        mesh.set_roster(self.membership.roster.clone());

        let began = Instant::now();
        let mut awaited: Vec<_> = silent.iter().map(|(seed, _)| (seed.member, seed.region.to_string())).collect();
        let mut votes = Vec::new();
        while !awaited.is_empty() && began.elapsed() < LISTEN_TIME {
            tokio::time::sleep(POLL_INTERVAL).await;
            for (member, region) in std::mem::take(&mut awaited) {
                match votes_at(&mesh, member).await {
                    Some(found) => {
                        votes.extend(found);
                        later.extend(&region, |first| page_at(&mesh, member, first)).await;
                    }
                    None => awaited.push((member, region)),
                }
            }
        }

        mesh.stop().await;
        Some(votes)
    }
}
