//! Delivers a task's secrets from its origin to the region that runs it.
//!
//! The provider asks once it is bound. The origin responds only to the provider and fence in its own custody record, and
//! only with what its own copy of the document names. Other custodians have no secrets, and refer to the origin.

use crate::document_digests;
use crate::run_peers::{RunPeers, RunStatus, VERSION, not_bound};
use adapter_contract::job::RunSecrets;
use async_trait::async_trait;
use consensus_core::negotiation::{Attempt, RunNote, TaskState, read_document};
use cpi::ids::{ContentDigest, MemberId};
use cpi::reason::{Reason, ReasonCode};
use ed25519_dalek::SigningKey;
use node_api::access::Owner;
use node_mesh::{Codec, Endpoint, MeshHandle};
use node_runs::channel::RunLease;
use node_runs::custodians::SecretSource;
use node_secrets::{Envelope, Secrets};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const ENDPOINT: Endpoint<Request, Reply> =
    Endpoint::binary("runs.secrets", Codec::bincode::<VERSION>(), Codec::bincode::<VERSION>())
        .bytes_max(2 << 20, 2 << 20);
/// How long an attempt waits for the origin. It covers a planned stop.
const WAIT_MAX: Duration = Duration::from_secs(40 * 60);
/// A longer wait is shown as the task's reason.
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(2);
/// First and longest pause between requests.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));

/// The encoding is positional, so add variants only at the end.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Asks for the secrets, encrypted to the sender's signing key. `document` is the digest of what it will run.
    Secrets { run: Attempt, document: ContentDigest, key: [u8; 32] },
    /// Reports that the run waits for the origin. The response is a `bool`: whether the history has it.
    Waiting(Attempt),
}

#[derive(Serialize, Deserialize)]
enum Response {
    Secrets(Envelope),
    /// The run fails with this reason.
    Refused(Reason),
    /// Ask this member, which is the origin.
    Origin(MemberId),
}

/// Encoded without its variant, which the caller knows from its request.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Reply {
    Secrets(Response),
    Waiting(bool),
}

/// Both sides of the protocol. Share it in an `Arc`.
pub struct SecretDelivery {
    peers: RunPeers,
    secrets: Secrets,
    key: Arc<SigningKey>,
}

impl SecretDelivery {
    /// Serves `secrets` to providers, and receives other regions' with this member's signing key.
    pub fn new(peers: RunPeers, secrets: Secrets, key: Arc<SigningKey>) -> Self {
        Self { peers, secrets, key }
    }

    /// The secrets of this region's projects.
    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, request: Request) -> Result<Reply, String> {
        match request {
            Request::Secrets { run, document, key } => self.release(from, run, document, key).map(Reply::Secrets),
            Request::Waiting(run) => self.record_wait(from, run).await.map(Reply::Waiting),
        }
    }

    fn release(
        &self,
        from: MemberId,
        run: Attempt,
        document: ContentDigest,
        key: [u8; 32],
    ) -> Result<Response, String> {
        let task = self.peers.task(run.task)?;
        if RunStatus::of(&task.custody, from, run.fence) != RunStatus::Bound {
            return Err(not_bound());
        }
        if task.custody.origin != self.peers.mesh.me() {
            return Ok(Response::Origin(task.custody.origin));
        }
        if self.peers.negotiation.read_model().is_kept(run.task) {
            // The record came from a peer, which could have written any project into it.
            let detail = "the origin has lost its own record of the submission, so the task gets no secrets";
            return Ok(Response::Refused(Reason::new(ReasonCode::SecretMissing, detail)));
        }
        if !task.is_run_by(from, &self.peers.members) {
            return Err("the task may not run in the sender's region".to_owned());
        }
        if !self.peers.members.may_sign(from, &key) {
            return Err("the key is not a current signing key of the sender".to_owned());
        }
        if !document_digests::is_of(&task.record.document, document) {
            let detail = "the provider's copy of the task document differs from the origin's, so it gets no secrets";
            return Ok(Response::Refused(Reason::new(ReasonCode::SecretMissing, detail)));
        }
        let spec = read_document(&task.record.document).map_err(|error| error.to_string())?;
        match self.secrets.of_task(Owner::parse(&task.record.principal).project, &spec) {
            Ok(secrets) => {
                let count = secrets.values().count();
                tracing::info!(task_id = %run.task, fence = %run.fence, member = %from, count, "sending secrets to a run");
                let envelope = Envelope::encrypt(&secrets, run, &key).ok_or("the key is invalid")?;
                Ok(Response::Secrets(envelope))
            }
            Err(reason) => Ok(Response::Refused(reason)),
        }
    }

    async fn record_wait(&self, from: MemberId, run: Attempt) -> Result<bool, String> {
        let task = self.peers.task(run.task)?;
        let (origin, minutes) = (self.peers.members.region(task.custody.origin), WAIT_MAX.as_secs() / 60);
        let detail = format!("only {origin} has the task's secrets; this attempt waits up to {minutes} minutes for it");
        let note = RunNote::Waiting(Reason::new(ReasonCode::OriginUnreachable, detail));
        let is_bound = RunStatus::of(&task.custody, from, run.fence) == RunStatus::Bound;
        // A restarted provider also asks for a run that has started. Nothing would clear the reason of that one.
        Ok(is_bound && (task.summary.state == TaskState::Running || self.peers.record(&task, from, run, note).await))
    }

    /// Once the wait is long enough to show, reports it to the custodians until one has recorded it.
    async fn report_wait(&self, lease: &RunLease) {
        loop {
            tokio::time::sleep(WAIT_SHOWN_AFTER).await;
            for member in lease.readers() {
                if self.peers.call::<bool, _, _>(member, ENDPOINT, &Request::Waiting(lease.key)).await == Some(true) {
                    return;
                }
            }
        }
    }

    async fn request(&self, lease: &RunLease) -> Result<RunSecrets, Reason> {
        let document = document_digests::to_present(&lease.document);
        let key = self.key.verifying_key().to_bytes();
        let request = Request::Secrets { run: lease.key, document, key };
        // The lease's origin is the custodian that placed the task, which need not be the one with the secrets.
        let (begun, mut pause, mut origin) = (Instant::now(), PAUSE.0, None);
        while begun.elapsed() < WAIT_MAX {
            for member in origin.map_or_else(|| lease.readers(), |origin| vec![origin]) {
                match self.peers.call(member, ENDPOINT, &request).await {
                    Some(Response::Secrets(envelope)) => {
                        let unreadable = || Reason::new(ReasonCode::Internal, "failed to decrypt the task's secrets");
                        return envelope.decrypt(lease.key, &self.key).ok_or_else(unreadable);
                    }
                    Some(Response::Refused(reason)) => return Err(Reason::new(reason.code, reason.detail)),
                    Some(Response::Origin(member)) => {
                        origin = Some(member);
                        break;
                    }
                    None => {}
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE.1);
        }
        let (origin, minutes) = (self.peers.members.region(origin.unwrap_or(lease.origin)), WAIT_MAX.as_secs() / 60);
        let detail = format!("only {origin} has the task's secrets, and it did not send them within {minutes} minutes");
        Err(Reason::new(ReasonCode::OriginUnreachable, detail))
    }
}

#[async_trait]
impl SecretSource for SecretDelivery {
    async fn fetch(&self, lease: &RunLease) -> Result<RunSecrets, Reason> {
        let mut request = std::pin::pin!(self.request(lease));
        tokio::select! {
            secrets = &mut request => secrets,
            () = self.report_wait(lease) => request.await,
        }
    }
}

#[test]
fn golden_messages() {
    golden::binary::<Request>("messages/secrets-request", VERSION);
    golden::binary::<Response>("messages/secrets-response", VERSION);
}
