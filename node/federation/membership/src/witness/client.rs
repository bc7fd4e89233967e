//! Sends a change of the pair to several members at once, and takes the first outcome.

use super::serve::{Reply, VERSION};
use crate::join::{Membership, MembershipError, RosterSeed};
use crate::recovery::RecoveryError;
use bytes::Bytes;
use consensus_base::codec;
use consensus_registry::pair::{Record, Request};
use consensus_registry::witness::PairChange;
use consensus_registry::{Refusal, Response};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use node_config::Config;
use node_identity::{Identity, IdentityError};
use node_mesh::AskError;
use rand::seq::SliceRandom as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How many members one attempt asks. Each proposes the change, which is harmless.
const MEMBERS_ASKED: usize = 4;
const ASK_TIMEOUT: Duration = Duration::from_secs(4);
const REPLY_BYTES_MAX: usize = 16 << 10;

/// Why the witness gave no outcome, or a node could not become the region's. Retrying is always safe.
#[derive(Debug, thiserror::Error)]
pub enum WitnessError {
    /// The change may or may not be committed.
    #[error("the registry's quorum cannot be reached: {reason}")]
    Unavailable {
        /// What the last member reported.
        reason: String,
    },
    /// The federation has no witness.
    #[error("the registry is a witness only with three voters")]
    Unsupported,
    /// The registry refused the change.
    #[error("the registry refused the change: {0}")]
    Refused(Refusal),
    /// Another node has become active.
    #[error("another node is active in generation {}", .0.generation)]
    Superseded(Record),
    /// The membership file is unusable.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The keys are unusable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The region was the registry's only voter, and the registry cannot continue from this node's copy.
    #[error("failed to recover the registry from this node's copy; see `causeway registry recover`")]
    Recovery(#[source] Box<RecoveryError>),
    /// A file operation failed.
    #[error("failed to update {}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// A client of the witness. It reads the keys and the roster from the data folder at each call. Cheap to clone.
#[derive(Clone)]
pub struct Witness {
    pub(super) config: Arc<Config>,
}

impl Witness {
    /// Creates the client of the node that `config` describes.
    pub fn new(config: Config) -> Self {
        Self { config: Arc::new(config) }
    }

    /// Has the registry apply `request`, and returns the record afterwards, whether the request changed it or not.
    pub async fn send(&self, request: Request) -> Result<Record, WitnessError> {
        self.commit(PairChange::Record(request)).await.map(|(record, _)| record)
    }

    /// Returns the record and the member's Raft id.
    pub(super) async fn commit(&self, change: PairChange) -> Result<(Record, u64), WitnessError> {
        let membership = Membership::load(&self.config.data.dir)?;
        let envelope = change.seal(membership.federation, Identity::load(&self.config.keys_dir())?.signing_key());
        let frame = Bytes::from([[VERSION].as_slice(), envelope.as_slice()].concat());
        let mut others = membership.roster;
        others.retain(|entry| entry.member != membership.member);
        others.shuffle(&mut rand::rng());
        others.truncate(MEMBERS_ASKED);
        let mut is_unsupported = others.is_empty();
        let mut replies = FuturesUnordered::new();
        for entry in others {
            replies.push(self.ask(entry, frame.clone()));
        }
        let (mut failure, mut unreachable) = (None, String::new());
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(Reply::Applied { record, response }) => return outcome(record, response),
                Ok(Reply::Unsupported) => is_unsupported = true,
                Ok(Reply::Failed { reason }) => failure = Some(reason),
                Err(error) => unreachable = error.to_string(),
            }
        }
        if is_unsupported && failure.is_none() {
            return Err(WitnessError::Unsupported);
        }
        Err(WitnessError::Unavailable { reason: failure.unwrap_or(unreachable) })
    }

    async fn ask(&self, member: RosterSeed, frame: Bytes) -> Result<Reply, AskError> {
        let mapped = self.config.mesh.dial_map.get(member.region.as_str());
        let addresses = mapped.map_or(member.addresses, |address| vec![address.clone()]);
        let key = *member.transport_keys.first().ok_or(AskError::Key)?;
        let seed: [u8; 32] = rand::random();
        let bytes = node_mesh::ask(&seed, &key, &addresses, frame, ASK_TIMEOUT).await?;
        let reply = codec::decode(VERSION, &bytes, REPLY_BYTES_MAX);
        Ok(reply.unwrap_or_else(|error| Reply::Failed { reason: error.to_string() }))
    }
}

fn outcome(record: Option<Record>, response: Response) -> Result<(Record, u64), WitnessError> {
    match (record, response) {
        (Some(record), Response::MemberChanged { raft_id, .. }) => Ok((record, raft_id)),
        (Some(record), Response::Refused(Refusal::RevisionMismatch { .. })) => Err(WitnessError::Superseded(record)),
        (_, Response::Refused(refusal)) => Err(WitnessError::Refused(refusal)),
        _ => Err(WitnessError::Unavailable { reason: "unexpected response type".to_owned() }),
    }
}
