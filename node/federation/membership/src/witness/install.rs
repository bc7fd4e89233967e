//! Makes a node that has become active the region's node in the federation. Every step can be repeated after a crash.
//!
//! | the node became active by | registry | Raft id and transport key |
//! |---|---|---|
//! | a handover | its predecessor's, with the log | unchanged |
//! | a claim or a promotion | a recent copy of the state | new, from the witness |
//! | a promotion without a witness | the same | only a new Raft id, requested at the start |
//! | a promotion in the only voter's region | the same | a new epoch, with the other member's vote |

use super::client::{Witness, WitnessError};
use crate::first_start::RAFT_ID_FILE;
use crate::join::Membership;
use crate::recovery;
use crate::recovery::canvass::{CanvassError, recover_with_members};
use adapter_contract::vault::replace_file;
use consensus_raft::RegistryHandle;
use consensus_registry::command::NewKey;
use consensus_registry::pair::{NodeId, Origin, Record, Request, State};
use consensus_registry::witness::PairChange;
use cpi::ids::ContentDigest;
use ed25519_dalek::{Signer as _, SigningKey};
use node_identity::{Identity, KeyFiles};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// The folder in a standby's data folder that holds a recent snapshot of the registry's state.
pub const COPY: &str = "registry.copy";
/// The folder in a standby's data folder that receives the stopped node's `registry/` before a handover.
pub const MOVED: &str = "registry.moved";
/// The file that holds the [`Progress`].
const PROGRESS: &str = "seated";
/// The pause after a recovery has failed. Each attempt copies the registry.
const RECOVERY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    /// `registry/` is gone, and [`MOVED`] is to replace it.
    Move,
    /// `registry/` holds no log of this generation, and the member needs a Raft id.
    Enrol,
    Done,
}

/// The next step for a node that became active in `generation`.
#[derive(Serialize, Deserialize)]
struct Progress {
    node: NodeId,
    generation: u64,
    step: Step,
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> WitnessError + use<> {
    let path = path.to_owned();
    move |source| WitnessError::Io { path, source }
}

fn remove(folder: &Path) -> Result<(), WitnessError> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io(folder)(error)),
        _ => Ok(()),
    }
}

impl Witness {
    /// Prepares the data folder of the active node for the region's start, and publishes `addresses` if the node has
    /// taken over. Does nothing if that is done. The records and the registry must be closed. Cancel-safe.
    pub async fn take_seat(&self, state: &State, addresses: Vec<String>) -> Result<(), WitnessError> {
        let (dir, (origin, generation)) = (self.config.data.dir.as_path(), state.tenure());
        let file = dir.join(PROGRESS);
        let stored = match std::fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            read => Some(read.and_then(|bytes| Ok(serde_json::from_slice::<Progress>(&bytes)?)).map_err(io(&file))?),
        };
        let mut step = stored.filter(|it| (it.node, it.generation) == (state.me(), generation)).map(|it| it.step);
        loop {
            let next = match step {
                Some(Step::Done) => return [COPY, MOVED].into_iter().try_for_each(|name| remove(&dir.join(name))),
                None if origin == Origin::First => Step::Done,
                None if origin == Origin::HandOver && dir.join(MOVED).exists() => {
                    remove(&self.config.registry_dir())?;
                    Step::Move
                }
                None => {
                    self.restore_copy(origin)?;
                    Step::Enrol
                }
                Some(Step::Move) => {
                    let (moved, registry) = (dir.join(MOVED), self.config.registry_dir());
                    if moved.exists() {
                        std::fs::rename(&moved, &registry).map_err(io(&moved))?;
                    }
                    self.mark_log_as_started(&Membership::load(dir)?)?;
                    Step::Done
                }
                Some(Step::Enrol) => {
                    self.enrol(state, addresses.clone()).await?;
                    Step::Done
                }
            };
            let progress = serde_json::to_vec(&Progress { node: state.me(), generation, step: next });
            progress.map_err(std::io::Error::from).and_then(|bytes| replace_file(&file, &bytes)).map_err(io(&file))?;
            step = Some(next);
        }
    }

    /// Makes this node's transport key the member's again, if a takeover has replaced it since the backup that this
    /// node was restored from. Does nothing on a node of a pair, or if the region has never had a witness.
    pub async fn reclaim(&self) -> Result<(), WitnessError> {
        if self.config.data.dir.join(PROGRESS).exists() {
            return Ok(());
        }
        let node = NodeId(rand::random());
        // No generation is below 1, so this only reads.
        let current = self.send(Request::Set(Record::first(node, 0, node))).await?;
        if current.generation == 0 {
            return Ok(());
        }
        let key = SigningKey::from_bytes(&Identity::load(&self.config.keys_dir())?.transport_seed());
        self.install(Record::first(node, current.generation.saturating_add(1), node), &key, Vec::new()).await.map(drop)
    }

    fn mark_log_as_started(&self, membership: &Membership) -> Result<(), WitnessError> {
        let file = self.config.data.dir.join(RAFT_ID_FILE);
        replace_file(&file, format!("{}\n", membership.raft_id).as_bytes()).map_err(io(&file))
    }

    fn must_recover(&self, origin: Origin, membership: &Membership) -> bool {
        origin != Origin::Claim && RegistryHandle::was_sole_voter(&self.config.registry_dir(), membership.member)
    }

    /// Replaces `registry/`, whose log may be from an earlier generation, with the copy. Without a usable copy the node
    /// fetches the state from its peers.
    fn restore_copy(&self, origin: Origin) -> Result<(), WitnessError> {
        let (dir, registry) = (self.config.data.dir.as_path(), self.config.registry_dir());
        let (membership, copy) = (Membership::load(dir)?, dir.join(COPY));
        if !copy.exists() && self.must_recover(origin, &membership) {
            // This node has handed over to one that never started, so it has the only copy.
            return Ok(());
        }
        remove(&registry)?;
        if let Err(error) = recovery::restore(&self.config, &copy) {
            tracing::warn!(%error, "this node has no usable copy of the registry; it will fetch one from its peers");
        }
        // The copy's roster may be older.
        membership.store(dir)?;
        self.mark_log_as_started(&membership)
    }

    /// Returns false if other members have become voters since the copy, so that no recovery is needed.
    async fn recover(&self) -> Result<bool, WitnessError> {
        let error = match recover_with_members(&self.config).await {
            Ok(recovered) => {
                let epoch = recovered.federation.epoch;
                tracing::warn!(
                    epoch,
                    "this region was the registry's only voter; began a new epoch from this node's copy"
                );
                return Ok(true);
            }
            Err(CanvassError::HasQuorum(_)) => return Ok(false),
            Err(CanvassError::Recovery(error)) => WitnessError::Recovery(Box::new(error)),
            Err(error) => WitnessError::Unavailable { reason: error.to_string() },
        };

        tokio::time::sleep(RECOVERY_PAUSE).await;
        Err(error)
    }

    async fn enrol(&self, state: &State, addresses: Vec<String>) -> Result<(), WitnessError> {
        let (dir, (origin, _)) = (self.config.data.dir.as_path(), state.tenure());
        let mut membership = Membership::load(dir)?;
        if self.must_recover(origin, &membership) && Box::pin(self.recover()).await? {
            return Ok(());
        }
        // The key is derived, so that a retry asks for the same one.
        let record = state.first_record();
        let secret = Identity::load(&self.config.keys_dir())?.signing_key().to_bytes();
        let (generation, node) = (record.generation.to_be_bytes(), record.active.0.to_be_bytes());
        let seed =
            ContentDigest::of(&[b"causeway/generation-key/1\0".as_slice(), &secret, &generation, &node].concat());
        let key = SigningKey::from_bytes(&seed.0);
        membership.raft_id = match self.install(record, &key, addresses).await {
            Err(WitnessError::Unsupported) if origin != Origin::Claim => return Ok(()),
            installed => installed?,
        };
        KeyFiles::new(self.config.keys_dir()).replace_transport(&key)?;
        for own in membership.roster.iter_mut().filter(|entry| entry.member == membership.member) {
            own.transport_keys = vec![key.verifying_key().to_bytes()];
        }
        tracing::info!(
            generation = record.generation,
            raft_id = membership.raft_id,
            "the registry has installed this node"
        );
        Ok(membership.store(dir)?)
    }

    /// Returns the member's new Raft id.
    async fn install(&self, record: Record, key: &SigningKey, addresses: Vec<String>) -> Result<u64, WitnessError> {
        let membership = Membership::load(&self.config.data.dir)?;
        let proof = key.sign(&NewKey::claim(&membership.federation, membership.member, record.generation)).to_vec();
        let transport_key = NewKey { key: key.verifying_key().to_bytes(), proof };
        let files = KeyFiles::new(self.config.keys_dir());
        let staged_key = if files.is_staged() { Some(files.stage()?.transport_key()) } else { None };
        let change = PairChange::Install { record, transport_key, staged_key, addresses };
        self.commit(change).await.map(|(_, raft_id)| raft_id)
    }
}
