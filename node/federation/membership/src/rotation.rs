//! Online rotation of this node's transport key and signing key.
//!
//! ```text
//! stage the new keys on disk -> AddKeys, signed with the old key -> wait until the other members accept the new keys
//!   -> activate them on disk -> restart in place -> RetireKeys, signed with the new key -> delete the old keys
//! ```
//!
//! The registry accepts both pairs between `AddKeys` and `RetireKeys`, without a time limit, and the key files show
//! which step comes next. A node that crashes at any point therefore starts with valid keys and continues.
//!
//! The vault and the artifact store have their own keys, which do not change.

use bytes::Bytes;
use consensus_raft::RegistryHandle;
use consensus_registry::command::NewKey;
use consensus_registry::{Command, MemberRecord, Standing};
use cpi::ids::MemberId;
use data_encoding::HEXLOWER;
use ed25519_dalek::Signer as _;
use node_api::members::{KeysView, RotateKeysRequest};
use node_api::problem::{ApiError, Code};
use node_identity::{Identity, KeyFiles, Signer};
use node_mesh::{Codec, Endpoint, MeshHandle};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Timeout for one registry command.
const COMMIT_WAIT: Duration = Duration::from_secs(10);
/// Initial and maximum delay between attempts at a step.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// Asks whether a member accepts connections of the sender with this transport key.
const ENDPOINT: Endpoint<Bytes, bool> =
    Endpoint::binary("membership.keys", Codec::RAW, ACCEPTS).bytes_max(2 << 20, 2 << 20);
const ACCEPTS: Codec<bool> = Codec::new(|accepts| Ok(vec![1; usize::from(*accepts)]), |bytes| Ok(bytes == [1]));

/// Dependencies of a key rotation.
pub struct RotationParts {
    /// This node's member id.
    pub me: MemberId,
    /// The key folder.
    pub files: KeyFiles,
    /// The public transport key that this process runs with.
    pub transport_key: [u8; 32],
    /// Signs with the key that this process runs with.
    pub signer: Signer,
    /// Handle to the replicated registry.
    pub registry: RegistryHandle,
    /// Handle to the peer-to-peer mesh.
    pub mesh: MeshHandle,
    /// Cancelled when the node must restart with the new keys.
    pub restart: CancellationToken,
}

/// Rotates this node's keys, and responds to other members that rotate theirs.
pub struct KeyRotation {
    parts: RotationParts,
    /// Whether this process runs with new keys, and the old ones are not retired yet.
    retiring: AtomicBool,
    /// Whether this process runs with old keys that a rotation is replacing.
    announcing: AtomicBool,
    /// Not persisted: after a crash, the rotation waits for all members until the request is repeated.
    force: AtomicBool,
    waiting_for: Mutex<Option<String>>,
    starting: tokio::sync::Mutex<()>,
    wake: Notify,
}

impl KeyRotation {
    /// Picks up a rotation that the key files show to be in progress.
    pub fn new(parts: RotationParts) -> Self {
        Self {
            retiring: parts.files.is_activated().into(),
            announcing: parts.files.is_staged().into(),
            force: AtomicBool::new(false),
            waiting_for: Mutex::default(),
            starting: tokio::sync::Mutex::default(),
            wake: Notify::new(),
            parts,
        }
    }

    /// The keys in use and the rotation's progress.
    pub fn view(&self) -> KeysView {
        let state = match (self.retiring.load(Ordering::Acquire), self.announcing.load(Ordering::Acquire)) {
            (true, _) => "retiring",
            (false, true) => "announcing",
            (false, false) => "current",
        };
        KeysView {
            state: state.to_owned(),
            signing_key: HEXLOWER.encode(&self.parts.signer.public_key()),
            transport_key: HEXLOWER.encode(&self.parts.transport_key),
            peer_id: node_mesh::peer_name(&self.parts.transport_key).unwrap_or_default(),
            waiting_for: self.waiting_for.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }

    /// Starts a rotation, unless one is in progress. Once this returns, it continues across restarts.
    pub async fn start(&self, request: &RotateKeysRequest) -> Result<KeysView, ApiError> {
        let _alone = self.starting.lock().await;
        let view = self.view();
        if request.signing_key != view.signing_key {
            let detail = format!("`signing_key` must be this node's current key, {}", view.signing_key);
            return Err(ApiError::new(Code::Conflict, detail));
        }
        if view.state == "current" {
            self.check_preconditions(request.force).await?;
            let staged = self.parts.files.stage();
            staged.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the new keys: {error}")))?;
            self.announcing.store(true, Ordering::Release);
        }
        self.force.store(request.force, Ordering::Release);
        self.wake.notify_one();
        Ok(self.view())
    }

    async fn check_preconditions(&self, force: bool) -> Result<(), ApiError> {
        if self.parts.registry.reader().member(self.parts.me).is_none_or(|own| own.standing != Standing::Active) {
            return Err(ApiError::new(Code::Denied, "only an active member can rotate its keys"));
        }
        self.accepted_by_members(self.parts.transport_key, force).await.map_err(|members| {
            ApiError::new(Code::Unavailable, format!("the keys were not rotated: no response from {members}")).hint(
                "Wait until they are back, or expel them. With --force, one reachable member is enough; the others must \
                 later catch up from a member that has not rotated its keys meanwhile.",
            )
        })
    }

    /// Asks all other members whether they accept `transport_key` from this one. With `force`, one is enough. The error
    /// lists the regions that do not.
    async fn accepted_by_members(&self, transport_key: [u8; 32], force: bool) -> Result<(), String> {
        let mut requests = JoinSet::new();
        for record in self.parts.registry.reader().roster().into_iter().filter(|record| record.member != self.parts.me)
        {
            let (mesh, key) = (self.parts.mesh.clone(), Bytes::copy_from_slice(&transport_key));
            requests.spawn(async move {
                let accepts = mesh.call(ENDPOINT, record.member, &key).await.unwrap_or(false);
                (!accepts).then(|| record.place.region.to_string())
            });
        }
        let asked = requests.len();
        let mut missing: Vec<String> = requests.join_all().await.into_iter().flatten().collect();
        missing.sort();
        if missing.is_empty() || (force && missing.len() < asked) { Ok(()) } else { Err(missing.join(", ")) }
    }

    /// Performs the steps of rotations until `stop` is cancelled. Run it once per node.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let rotate = async {
            if self.retiring.load(Ordering::Acquire) {
                self.retry(|| self.retire()).await;
                self.retiring.store(false, Ordering::Release);
                tracing::info!("key rotation finished; the old keys are retired");
            }
            while !self.announcing.load(Ordering::Acquire) {
                self.wake.notified().await;
            }
            self.retry(|| self.announce()).await;
            tracing::info!("the members accept the new keys; restarting with them");
            self.parts.restart.cancel();
        };
        stop.run_until_cancelled(rotate).await;
    }

    /// Repeats `step` until it succeeds. Its errors say what the rotation is waiting for.
    async fn retry<F: Future<Output = Result<(), String>>>(&self, step: impl Fn() -> F) {
        let mut delay = RETRY_DELAY.0;
        loop {
            let cause = step().await.err();
            let before =
                std::mem::replace(&mut *self.waiting_for.lock().unwrap_or_else(PoisonError::into_inner), cause.clone());
            let Some(cause) = cause else { return };
            if before.as_ref() != Some(&cause) {
                tracing::info!(cause, "key rotation is waiting");
            }
            let _ = tokio::time::timeout(delay, self.wake.notified()).await;
            delay = (delay * 2).min(RETRY_DELAY.1);
        }
    }

    /// Registers the staged keys, and activates them once the other members accept them.
    async fn announce(&self) -> Result<(), String> {
        let new = self.parts.files.stage().map_err(|error| format!("the key files: {error}"))?;
        let own = self.parts.registry.reader().member(self.parts.me).ok_or("this node's replica to catch up")?;
        if !own.signing_keys.iter().any(|span| span.key == new.signing_public()) {
            self.commit(&self.add_keys(&own, &new)).await?;
        }
        let accepted = self.accepted_by_members(new.transport_key(), self.force.load(Ordering::Acquire)).await;
        accepted.map_err(|members| format!("{members} to accept the new keys"))?;
        self.parts.files.activate().map_err(|error| format!("the key files: {error}"))
    }

    fn add_keys(&self, own: &MemberRecord, new: &Identity) -> Command {
        let claim = NewKey::claim(&self.parts.signer.federation(), own.member, own.revision);
        Command::AddKeys {
            expected_revision: own.revision,
            transport_key: NewKey { key: new.transport_key(), proof: new.prove_transport(&claim).to_vec() },
            signing_key: NewKey { key: new.signing_public(), proof: new.signing_key().sign(&claim).to_vec() },
        }
    }

    async fn retire(&self) -> Result<(), String> {
        self.commit(&Command::RetireKeys { transport_key: self.parts.transport_key }).await?;
        self.parts.files.finish().map_err(|error| format!("the key files: {error}"))
    }

    async fn commit(&self, command: &Command) -> Result<(), String> {
        let envelope =
            self.parts.signer.seal_command(command.to_bytes()).map_err(|error| format!("the disk: {error}"))?;
        let committed = self.parts.registry.propose(envelope.to_bytes(), COMMIT_WAIT).await;
        let response = committed.map_err(|error| format!("the registry: {error}"))?.response;
        response.refusal().map_or(Ok(()), |refusal| Err(format!("the registry: {refusal}")))
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, key: Bytes) -> Result<bool, String> {
        let entry = self.parts.mesh.roster().into_iter().find(|entry| entry.member == from);
        Ok(entry.is_some_and(|entry| entry.transport_keys.iter().any(|known| known[..] == key[..])))
    }
}

#[test]
fn golden_messages() {
    assert_eq!([true, false].map(|accepts| ACCEPTS.encode(&accepts).unwrap()), [vec![1], vec![]]);
}
