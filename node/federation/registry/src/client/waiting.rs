//! Commands that wait for a quorum. They are persisted, announced to other members, and resent until the registry
//! returns an outcome.

use super::{LiveRegistry, wall};
use crate::interface::RegistryError;
use consensus_base::envelope::Envelope;
use consensus_registry::pending::refused_claims;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Refusal, Response, Settled, Standing, Statement};
use consensus_store::RecordBatch;
use node_storage::{Table, tables};
use node_telemetry::background::Ticks;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Signed commands, by sequence number.
const COMMANDS: Table<u64, Vec<u8>> = Table::custom(tables::PENDING_COMMANDS, Vec::clone, |bytes| {
    Ok(Envelope::from_bytes(bytes).map(|_| bytes.to_vec())?)
})
.skipping_damaged();
/// Maximum pending commands; half of the registry's sequence window.
const PENDING_MAX: usize = 512;
const RESEND_EVERY: Duration = Duration::from_secs(1);

impl LiveRegistry {
    /// Resends pending commands until `stop` is cancelled. Run one such task per node.
    pub async fn resend(self, stop: CancellationToken) {
        let mut ticks = Ticks::new(RESEND_EVERY, &stop);
        while ticks.next().await {
            self.resend_once().await;
        }
    }

    async fn resend_once(&self) {
        // The common case; avoid a disk read.
        if self.kept().is_empty() {
            return;
        }
        // A suspension is temporary, but a command refused during it would be refused permanently.
        if self.own_status() == Some(Standing::Suspended) {
            return;
        }
        for (key, envelope) in self.load_waiting().await {
            if self.in_flight().contains(&key) {
                continue;
            }
            if self.is_of_an_older_epoch(&envelope) {
                self.sign_again(key, &envelope).await;
                continue;
            }
            match self.0.handle.propose(envelope.clone(), self.0.commit_wait).await {
                Ok(committed) => {
                    let again = match committed.response.refusal() {
                        // A command of a retired key that was applied earlier.
                        Some(Refusal::UnknownSigner) if self.is_applied(&envelope) => {
                            self.forget(key);
                            continue;
                        }
                        Some(Refusal::UnknownSigner) => self.is_of_a_replaced_key(&envelope),
                        Some(Refusal::SequenceTooOld { .. }) => true,
                        // This node did not yet know that it was suspended.
                        Some(Refusal::SignerNotActive { .. }) => self.own_status() != Some(Standing::Expelled),
                        _ => false,
                    };
                    if again {
                        self.sign_again(key, &envelope).await;
                        continue;
                    }
                    match committed.response.refusals().next() {
                        None => tracing::info!(index = committed.index, "pending command committed"),
                        Some(refusal) => {
                            tracing::warn!(%refusal, "pending command refused");
                            self.record_refusals(&envelope, &committed.response).await;
                        }
                    }
                    self.forget(key);
                }
                Err(ProposeError::Rejected(error)) => {
                    // The command was acknowledged, so one replica's rejection is not enough to drop it.
                    if Statement::open(envelope.to_vec(), &self.0.handle.federation()).is_ok() {
                        tracing::warn!(error, "a replica rejected a pending command; will resend");
                    } else {
                        tracing::warn!(error, "dropping a pending command that is no longer valid");
                        self.forget(key);
                    }
                }
                Err(ProposeError::NoQuorum | ProposeError::Stopped) => return,
            }
        }
    }

    /// This member's status according to the local replica.
    fn own_status(&self) -> Option<Standing> {
        self.0.handle.reader().member(self.0.me).map(|record| record.standing)
    }

    /// Whether the command was signed before a registry recovery. Such a command was acknowledged and must still
    /// commit.
    fn is_of_an_older_epoch(&self, envelope: &[u8]) -> bool {
        let (now, old) = (self.0.handle.federation(), Envelope::from_bytes(envelope));
        old.is_ok_and(|old| old.federation.id == now.id && old.federation.epoch < now.epoch)
    }

    /// Whether the command was signed before this node rotated its keys.
    fn is_of_a_replaced_key(&self, envelope: &[u8]) -> bool {
        Envelope::from_bytes(envelope).is_ok_and(|old| old.key != self.0.signer.public_key())
    }

    /// Whether the local replica has an outcome for the command.
    fn is_applied(&self, envelope: &[u8]) -> bool {
        let settled = |old: Envelope| self.0.handle.reader().settled(&old.key, old.sequence);
        matches!(Envelope::from_bytes(envelope).map(settled), Ok(Settled::Outcome { .. }))
    }

    /// Signs a command again, because its sequence number left the registry's window, or its epoch or key ended. If the
    /// old version did commit, `expected_revision` keeps it from being applied twice.
    async fn sign_again(&self, key: u64, envelope: &[u8]) {
        let Ok(old) = Envelope::from_bytes(envelope) else { return self.forget(key) };
        match self.0.signer.seal_command(old.body) {
            Ok(new) => {
                let mut batch = RecordBatch::default();
                COMMANDS.delete(&mut batch, &key);
                COMMANDS.put(&mut batch, &new.sequence, &new.to_bytes());
                match self.0.records.commit(batch).await {
                    Ok(()) => {
                        self.kept().remove(&key);
                        self.kept().insert(new.sequence);
                        // Peers have only the old bytes, which can no longer commit.
                        self.0.pending.announce(&new.to_bytes());
                    }
                    Err(error) => tracing::error!(%error, "failed to store a re-signed pending command"),
                }
            }
            Err(error) => tracing::error!(%error, "failed to re-sign a pending command"),
        }
    }

    fn in_flight(&self) -> std::sync::MutexGuard<'_, BTreeSet<u64>> {
        self.0.in_hand.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn kept(&self) -> std::sync::MutexGuard<'_, BTreeSet<u64>> {
        self.0.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records refusals of an acknowledged command, so that the submitter can look them up.
    async fn record_refusals(&self, envelope: &[u8], response: &Response) {
        let Ok(statement) = Statement::open(envelope.to_vec(), &self.0.handle.federation()) else { return };
        let refused = refused_claims(&statement, response);
        if !refused.is_empty() {
            let refusals = self.0.refused.clone();
            let kept = spawn_blocking(move || refusals.remember(wall(), &refused)).await;
            if let Err(error) = kept {
                tracing::error!(%error, "failed to store a refusal; it appears only in this log");
            }
        }
    }

    /// Runs [`Self::waiting`] on a blocking thread.
    async fn load_waiting(&self) -> Vec<(u64, Vec<u8>)> {
        let registry = self.clone();
        spawn_blocking(move || registry.waiting()).await.unwrap_or_default()
    }

    pub(super) fn waiting(&self) -> Vec<(u64, Vec<u8>)> {
        COMMANDS.rows(&self.0.records).page(PENDING_MAX).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read pending commands");
            Vec::new()
        })
    }

    pub(super) fn forget(&self, key: u64) {
        self.kept().remove(&key);
        let mut batch = RecordBatch::default();
        COMMANDS.delete(&mut batch, &key);
        // Not awaited: after a crash the command is resent, which is harmless.
        self.0.records.write_then(batch, |written| {
            if let Err(error) = written {
                tracing::error!(%error, "failed to delete a finished command from the pending table");
            }
        });
    }

    /// Persists a command as pending and announces it to other members.
    pub(super) async fn keep(&self, sequence: u64, envelope: &[u8]) -> Result<(), RegistryError> {
        {
            let mut kept = self.kept();
            if kept.len() >= PENDING_MAX {
                return Err(RegistryError::Busy);
            }
            kept.insert(sequence);
        }
        if let Err(error) = COMMANDS.store(&self.0.records, &sequence, &envelope.to_vec()).await {
            self.kept().remove(&sequence);
            return Err(RegistryError::Failed(format!("the command cannot be written to disk: {error}")));
        }
        self.0.pending.announce(envelope);
        Ok(())
    }
}

/// A guard that excludes a command from resending while its caller waits. It is also dropped if the caller gives up.
pub(super) struct InFlightGuard<'a> {
    registry: &'a LiveRegistry,
    sequence: u64,
}

impl<'a> InFlightGuard<'a> {
    pub(super) fn new(registry: &'a LiveRegistry, sequence: u64) -> Self {
        registry.in_flight().insert(sequence);
        Self { registry, sequence }
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.registry.in_flight().remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::Registry as _;
    use crate::testing::SingleNode;
    use consensus_base::envelope::{Federation, StatementKind};
    use consensus_base::time::Timestamp;
    use consensus_registry::command::JoinRequest;
    use consensus_registry::{Admission, Command, Proposal, Vote};
    use cpi::ids::MemberId;
    use cpi::resource::RegionPlace;
    use node_identity::Identity;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_pending_count_survives_a_restart() {
        let folder = tempfile::tempdir().expect("a folder");
        let node = SingleNode::start(folder.path()).await;
        let registry = || {
            let (registry, signer, records) = (node.registry.clone(), node.signer.clone(), node.records.clone());
            LiveRegistry::new(MemberId(1), registry, signer, records, node.pending_driver(1), Duration::from_secs(1))
        };
        let first = registry();
        let command = node.signer.seal_command(b"a command".to_vec()).expect("signed").to_bytes();
        for sequence in [7, 8, 8, 9] {
            first.keep(sequence, &command).await.expect("written");
        }
        assert_eq!(first.status().pending, 3);
        first.forget(7);
        first.forget(7);
        assert_eq!(first.status().pending, 2);
        drop(first);
        assert_eq!(registry().status().pending, 2);
        node.registry.shutdown().await;
    }

    fn admission(joiner: &Identity, federation: Federation) -> Admission {
        let claim = JoinRequest::transport_claim(&joiner.signing_public(), &[2; 16]);
        let request = JoinRequest {
            invitation_nonce: [2; 16],
            place: RegionPlace {
                region: "dalian".parse().expect("a name"),
                city: "G210200".to_owned(),
                country: "CN".to_owned(),
            },
            transport_key: joiner.transport_key(),
            addresses: Vec::new(),
            transport_proof: joiner.prove_transport(&claim).to_bytes().to_vec(),
        };
        let signed =
            Envelope::seal(StatementKind::JoinRequest, federation, joiner.signing_key(), 1, request.to_bytes());
        Admission {
            invitation_nonce: request.invitation_nonce,
            place: request.place,
            transport_key: request.transport_key,
            signing_key: joiner.signing_public(),
            addresses: Vec::new(),
            enterprises: Vec::new(),
            request: signed.to_bytes(),
            approvals: Vec::new(),
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn pending_commands_commit_after_a_suspension_ends() {
        let folder = tempfile::tempdir().expect("a folder");
        let node = SingleNode::start(folder.path()).await;
        let (registry, signer, records) = (node.registry.clone(), node.signer.clone(), node.records.clone());
        let registry =
            LiveRegistry::new(MemberId(1), registry, signer, records, node.pending_driver(1), Duration::from_secs(5));
        let propose = async |envelope: Envelope| {
            let committed = node.registry.propose(envelope.to_bytes(), Duration::from_secs(20)).await.expect("quorum");
            assert_eq!(committed.response.refusal(), None);
        };
        let mine = |command: &Command| node.signer.seal_command(command.to_bytes()).expect("signed");
        let vote = |changes: u64, status: Standing| {
            let proposal = Proposal::Standing { member: MemberId(1), changes, standing: status };
            Vote { motion: proposal, reason: String::new(), until: Timestamp(u64::MAX) }.to_bytes()
        };
        let other = Identity::generate();
        propose(mine(&Command::Admit(Box::new(admission(&other, node.federation))))).await;
        let suspend_vote = node.signer.seal(StatementKind::Vote, vote(0, Standing::Suspended));
        propose(mine(&Command::Decide { votes: vec![suspend_vote.to_bytes()] })).await;

        let waiting = node.registration(1, "C91110108MA00CP019A");
        let sequence = Envelope::from_bytes(&waiting).expect("an envelope").sequence;
        registry.keep(sequence, &waiting).await.expect("written");
        let pending_and_registered = || (registry.status().pending, registry.status().identifiers);
        registry.resend_once().await;
        assert_eq!(pending_and_registered(), (1, 0), "an acknowledged command stays pending during a suspension");

        let by_other = |kind, number, body| Envelope::seal(kind, node.federation, other.signing_key(), number, body);
        let resume_vote = by_other(StatementKind::Vote, 1, vote(1, Standing::Active));
        let decision = Command::Decide { votes: vec![resume_vote.to_bytes()] };
        propose(by_other(StatementKind::RegistryCommand, 2, decision.to_bytes())).await;
        registry.resend_once().await;
        assert_eq!(pending_and_registered(), (0, 1));
        node.registry.shutdown().await;
    }
}
