//! Finds out whether the members refuse this node, and why.
//!
//! A node that was expelled, or whose keys were retired, is cut off from the registry that would show it. So it asks the
//! members over the join protocol, and each one that refuses its key signs the reason.
//!
//! Members do not trust each other, so one such statement is only a claim. It is proof once it has the signatures of as
//! many members as could expel this one, counted by this node's own copy of the registry.

mod message;
mod serve;
#[cfg(test)]
mod tests;

pub use serve::StatusHandler;

use crate::join::{Membership, RosterSeed};
use crate::proposals::ProposalDriver;
use crate::roster::Members;
use consensus_raft::RegistryHandle;
use consensus_registry::{RegistryReader, Standing};
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use futures::future::join_all;
use message::Response;
use node_api::system::{Refusal, RefusalClaim, Refusals};
use node_config::Config;
use node_http::status::StatusHandle;
use node_identity::Identity;
use node_mesh::{AskError, MeshHandle};
use node_telemetry::background;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const ASK_TIMEOUT: Duration = Duration::from_secs(4);
/// How often a running node checks whether it is cut off.
const POLL_PERIOD: Duration = Duration::from_secs(2);
/// The bounds of the pause before the members are asked again.
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A node without a leader's contact for this long is cut off.
const LEADER_CONTACT_MS_MAX: u64 = 5_000;

/// The members whose signatures count towards a proof.
#[derive(Debug, Default)]
pub struct Signers {
    by_key: BTreeMap<[u8; 32], MemberId>,
    /// How many must agree.
    need: usize,
}

impl Signers {
    /// The counted members other than `me`. An empty registry has none, and then nothing can be proven.
    pub fn of(registry: &RegistryReader, me: MemberId) -> Self {
        let Some(electorate) = registry.electorate() else { return Self::default() };

        let mut counted = registry.roster();
        counted.retain(|record| record.member != me && electorate.counts(record.member));
        let keys = counted.iter().flat_map(|record| record.signing_keys.iter().map(|span| (span.key, record.member)));
        Self { by_key: keys.collect(), need: electorate.need_among(counted.len() as u64) as usize }
    }
}

/// The members' responses.
#[derive(Debug, Default)]
pub struct Survey {
    /// The claims, and what they prove.
    pub refusals: Refusals,
    /// How many members accept the key.
    pub accepting: usize,
    /// Each region that gave no opinion, with the cause.
    pub silent: Vec<String>,
}

/// Asks members about one node's signing key.
pub struct StatusClient {
    me: MemberId,
    federation: [u8; 32],
    key: SigningKey,
    config: Config,
}

impl StatusClient {
    /// Creates the client of the node that has this membership and these keys.
    pub fn new(config: &Config, membership: &Membership, identity: &Identity) -> Self {
        let key = identity.signing_key().clone();
        Self { me: membership.member, federation: membership.federation.id, key, config: config.clone() }
    }

    /// Asks the other members in `roster`, concurrently. It changes nothing at any of them.
    pub async fn survey(&self, roster: &[RosterSeed], signers: &Signers) -> Survey {
        let others = roster.iter().filter(|seed| seed.member != self.me);
        let calls: Vec<_> = others.clone().map(|seed| Box::pin(self.ask(seed))).collect();
        let responses = join_all(calls).await;

        self.count(others.map(|seed| seed.region.to_string()).zip(responses).collect(), signers)
    }

    /// Uses a throwaway transport key: the node's own may be refused, or belong to a node that is still running.
    async fn ask(&self, member: &RosterSeed) -> Result<Response, AskError> {
        let seed: [u8; 32] = rand::random();
        let transport_key = SigningKey::from_bytes(&seed).verifying_key().to_bytes();
        let request = message::request(&self.key, &self.federation, &transport_key);

        let mapped = self.config.mesh.dial_map.get(member.region.as_str());
        let addresses = mapped.map_or_else(|| member.addresses.clone(), |address| vec![address.clone()]);
        let key = member.transport_keys.first().ok_or(AskError::Key)?;

        let response = node_mesh::ask(&seed, key, &addresses, request, ASK_TIMEOUT).await?;
        serde_json::from_slice(&response).map_err(|error| AskError::Answered(error.to_string()))
    }

    fn count(&self, responses: Vec<(String, Result<Response, AskError>)>, signers: &Signers) -> Survey {
        let own_key = self.key.verifying_key().to_bytes();
        let mut survey = Survey::default();
        let mut signed: BTreeMap<Refusal, BTreeSet<MemberId>> = BTreeMap::new();

        for (region, response) in responses {
            match response {
                Ok(Response::Accepted) => survey.accepting += 1,
                Ok(Response::Refused(statement)) => {
                    let signer = statement.signer(&self.federation, &own_key).and_then(|key| signers.by_key.get(&key));
                    signed.entry(statement.refusal).or_default().extend(signer);
                    survey.refusals.claims.push(RefusalClaim { region, refusal: statement.refusal });
                }
                Err(error) => survey.silent.push(format!("{region}: {:.200}", error.to_string())),
            }
        }

        signed.retain(|_, members| members.len() >= signers.need.max(1));
        survey.refusals.proven = signed.into_keys().next();
        survey.refusals.claims.sort();
        survey
    }

    /// For a start that waits for the members: asks them until a refusal is proven.
    pub async fn until_refused(&self, roster: &[RosterSeed], signers: &Signers, status: &StatusHandle) {
        let mut pause = POLL_PERIOD;
        while status.refusals().proven.is_none() {
            tokio::time::sleep(pause).await;
            status.set_refusals(self.survey(roster, signers).await.refusals);
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// Keeps the status of a running node current.
pub struct StatusMonitor {
    /// Asks the members.
    pub client: StatusClient,
    /// Receives the result.
    pub status: StatusHandle,
    /// This node's replica.
    pub registry: RegistryHandle,
    /// Shows which members accept this node.
    pub mesh: MeshHandle,
    /// The members, with voted statuses applied.
    pub members: Members,
    /// Applies a proven expulsion.
    pub proposals: ProposalDriver,
}

impl StatusMonitor {
    /// Runs until a refusal is proven.
    pub async fn run(self) {
        let mut pause = PAUSE_MIN;
        let mut ask_at = Instant::now() + pause;

        while self.status.refusals().proven.is_none() {
            if let Some(refusal) = self.known_refusal() {
                self.status.set_refusals(Refusals { proven: Some(refusal), claims: Vec::new() });
                return;
            }

            if !self.is_cut_off() {
                self.status.set_refusals(Refusals::default());
                pause = PAUSE_MIN;
                ask_at = Instant::now() + pause;
            } else if Instant::now() >= ask_at {
                self.ask_members().await;
                pause = (pause * 2).min(PAUSE_MAX);
                ask_at = Instant::now() + pause;
            }
            background::pause(POLL_PERIOD).await;
        }
    }

    /// A refusal that this node's own replica or votes show.
    fn known_refusal(&self) -> Option<Refusal> {
        let me = self.client.me;
        if self.members.borrow().iter().any(|record| record.member == me && record.standing == Standing::Expelled) {
            return Some(Refusal::Expelled);
        }

        let key = self.client.key.verifying_key().to_bytes();
        self.registry.reader().is_retired_key(&key).then_some(Refusal::KeysRetired)
    }

    /// An only voter is its own leader, so a leader's contact alone shows nothing.
    fn is_cut_off(&self) -> bool {
        let has_leader = self.registry.freshness().age_ms.is_some_and(|age_ms| age_ms <= LEADER_CONTACT_MS_MAX);
        !has_leader || !self.mesh.peers().iter().any(|peer| self.mesh.is_greeted(peer.member))
    }

    async fn ask_members(&self) {
        let mut roster = self.mesh.roster();
        roster.retain(|entry| !self.mesh.is_greeted(entry.member));
        let signers = Signers::of(&self.registry.reader(), self.client.me);

        let refusals = self.client.survey(&roster, &signers).await.refusals;
        if refusals.proven == Some(Refusal::Expelled) {
            self.proposals.apply_own_expulsion();
        }
        self.status.set_refusals(refusals);
    }
}
