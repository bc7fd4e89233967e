//! Checks on commands before they enter the log. This is the only place that holds back a command whose ring version is
//! not active. A peer's replays are answered from the stored outcome, and its refusals are reported with the sender.

use crate::handle::RegistryHandle;
use crate::status::RefusalWatch;
use crate::wire::{PeerRequest, PeerResponse};
use consensus_registry::command::RING_VERSION_MAX;
use consensus_registry::governance::VotingStatus;
use consensus_registry::pending::ClaimRefused;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Response, Settled, Statement};
use cpi::ids::MemberId;
use futures::future::BoxFuture;
use std::time::{Duration, Instant};

/// Timeout for asking a member which ring version it supports.
const VERSION_WAIT: Duration = Duration::from_secs(2);

impl RegistryHandle {
    /// Registers a callback for peers' commands that this node refuses. Only the first registration takes effect.
    pub fn watch_refusals(&self, watch: RefusalWatch) {
        let _ = self.inner.shared.refusals.set(watch);
    }

    /// Whether this node is currently committing the command with this content digest.
    pub fn is_in_flight(&self, digest: &[u8; 32]) -> bool {
        self.inner.shared.is_known(digest)
    }

    /// Decodes and verifies a peer's command.
    pub(super) fn opened(&self, from: MemberId, envelope: &[u8]) -> Result<Statement, String> {
        let statement = Statement::open(envelope.to_vec(), &self.federation()).map_err(|error| {
            let sentence = error.to_string();
            self.report_refusal(from, ClaimRefused::from(&error).name(), &sentence);
            sentence
        })?;
        if !self.is_active(statement.command.ring_version()) {
            let sentence = "the command requires a ring version that is not active yet";
            self.report_refusal(from, "format", sentence);
            return Err(sentence.to_owned());
        }
        Ok(statement)
    }

    /// The ring version of the local replica; 0 before the genesis is applied.
    pub fn ring_version(&self) -> u32 {
        self.reader().summary().map_or(0, |summary| summary.ring_version)
    }

    fn is_active(&self, version: u32) -> bool {
        version == 1 || version <= self.ring_version()
    }

    /// Waits until the ring version that `statement` requires is active. A node raises it as soon as the registry has a
    /// quorum, so a timeout means that there is none.
    pub(super) async fn wait_for_ring_version(
        &self,
        statement: &Statement,
        until: Instant,
    ) -> Result<(), ProposeError> {
        let version = statement.command.ring_version();
        let mut applied = self.watch_applied();

        while !self.is_active(version) {
            let changed = tokio::time::timeout_at(until.into(), applied.changed()).await;
            changed.map_err(|_| ProposeError::NoQuorum)?.map_err(|_| ProposeError::Stopped)?;
        }
        Ok(())
    }

    /// Whether every counted member reports a release that supports ring version `version`.
    ///
    /// A member on probation need not respond, because its probation lasts as long as it is away, but it must not report
    /// a lower version. Dormant and suspended members are not asked, since they could block the version for ever.
    pub fn members_support(&self, version: u32) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(members) = self.voting_statuses() else { return false };

            for (member, status) in members {
                if member == self.inner.member || matches!(status, VotingStatus::Dormant | VotingStatus::Inactive) {
                    continue;
                }
                let agrees = match self.ask(member, &PeerRequest::RingVersion, VERSION_WAIT).await {
                    Ok(PeerResponse::Index(newest)) => newest >= u64::from(version),
                    _ => status == VotingStatus::Probation,
                };
                if !agrees {
                    return false;
                }
            }
            version <= RING_VERSION_MAX
        })
    }

    fn voting_statuses(&self) -> Option<Vec<(MemberId, VotingStatus)>> {
        let reader = self.reader();
        let electorate = reader.electorate()?;
        Some(reader.roster().iter().map(|record| (record.member, electorate.status(record.member))).collect())
    }

    /// Returns the stored outcome of an already applied command, so that a replay does not grow the log.
    pub(super) fn replayed(&self, from: MemberId, statement: &Statement) -> Option<(u64, Response)> {
        let reader = self.reader();
        match reader.settled(&statement.key, statement.sequence) {
            Settled::Outcome { digest, response } if digest == statement.digest => {
                self.report_refusal(from, "replayed", "the command was already applied; returning its first outcome");
                Some((reader.summary()?.applied, response))
            }
            _ => None,
        }
    }

    /// Reports each refusal in the response to a peer's command.
    pub(super) fn report_refusals(&self, from: MemberId, response: &Response) {
        for refusal in response.refusals() {
            self.report_refusal(from, refusal.name(), &refusal.to_string());
        }
    }

    fn report_refusal(&self, from: MemberId, reason: &'static str, sentence: &str) {
        if let Some(watch) = self.inner.shared.refusals.get() {
            watch(from, reason, sentence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RaftClass, RaftTransport, RegistryOptions, TransportError, wire};
    use async_trait::async_trait;
    use bytes::Bytes;
    use consensus_base::envelope::{Envelope, Federation, StatementKind};
    use consensus_base::time::Timestamp;
    use consensus_registry::{Command, Genesis, ItemOutcome, Registration};
    use cpi::resource::RegionPlace;
    use ed25519_dalek::SigningKey;
    use std::sync::{Arc, Mutex};

    const TEXT: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";
    const FOREIGN: &str = "cpi:1:C91210231MA00CP027A-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A1C2D3/GPU/NVH800S80/U5F0C8E1A9B3D4C7E8A1B2C3D4E5F6071~36GEFEP";

    struct NoPeers;

    #[async_trait]
    impl RaftTransport for NoPeers {
        async fn call(&self, to: MemberId, _: RaftClass, _: Bytes, _: Duration) -> Result<Bytes, TransportError> {
            Err(TransportError::Unreachable(to))
        }

        fn members(&self) -> Vec<MemberId> {
            Vec::new()
        }

        fn rtt_ms(&self, _: MemberId) -> Option<u32> {
            None
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn invalid_commands_are_refused_and_reported_with_the_sender() {
        let (key, folder) = (SigningKey::from_bytes(&[1; 32]), tempfile::tempdir().unwrap());
        let genesis = Genesis {
            name: "test".to_owned(),
            founded_at: Timestamp(1),
            nonce: [0; 16],
            place: RegionPlace { region: "r1".parse().unwrap(), city: "G110100".to_owned(), country: "CN".to_owned() },
            transport_key: SigningKey::from_bytes(&[2; 32]).verifying_key().to_bytes(),
            signing_key: key.verifying_key().to_bytes(),
            addresses: Vec::new(),
            enterprises: vec!["C91110108MA00CP019A".to_owned()],
        };
        let federation = Federation { id: genesis.federation_id(), epoch: 0 };
        let options = RegistryOptions {
            dir: folder.path().to_owned(),
            seat: folder.path().join("seat"),
            member: MemberId(1),
            raft_id: 1,
            federation,
            signing_key: key.clone(),
            floor: crate::TimerFloor { heartbeat_ms: 160, election_ms: 480 },
            snapshot_log_bytes: 64 << 20,
            log_entries_kept: 1_000,
            cache_bytes: 1 << 20,
            found: Some(genesis),
        };
        let registry = RegistryHandle::start(options, Arc::new(NoPeers)).await.unwrap();
        let reported: Arc<Mutex<Vec<(MemberId, &'static str)>>> = Arc::default();
        let watch = Arc::clone(&reported);
        registry.watch_refusals(Arc::new(move |from, reason, _| watch.lock().unwrap().push((from, reason))));
        let signed = |by: &SigningKey, sequence: u64, text: &str| {
            let items = vec![Registration { text: text.to_owned() }];
            let body = Command::Register { items, release: 1 }.to_bytes();
            Envelope::seal(StatementKind::RegistryCommand, federation, by, sequence, body).to_bytes()
        };
        let send = async |from: u64, envelope: Vec<u8>| {
            let request = wire::encode_frame(&PeerRequest::Propose { envelope: envelope.into(), hops: 1 });
            let response = registry.serve(MemberId(from), RaftClass::Forward, request.into()).await.unwrap();
            wire::decode_frame::<PeerResponse>(&response).unwrap()
        };
        let first = signed(&key, 1, TEXT);
        let PeerResponse::Committed { response: outcome, .. } = send(2, first.clone()).await else {
            panic!("committed")
        };
        assert!(matches!(&outcome, Response::Registered(items) if matches!(items[0], ItemOutcome::Registered { .. })));
        assert!(reported.lock().unwrap().is_empty());
        let log = registry.status().last_log_index;
        let PeerResponse::Committed { response, .. } = send(3, first.clone()).await else { panic!("answered") };
        assert_eq!(response, outcome, "a replay repeats the first outcome");
        assert_eq!(registry.status().last_log_index, log, "and the log does not grow by it");

        let mut forged = signed(&key, 2, TEXT);
        let last = forged.len() - 1;
        forged[last] ^= 1;
        assert!(matches!(send(4, forged).await, PeerResponse::Failed(reason) if reason.contains("signature")));
        let foreign = send(5, signed(&key, 3, FOREIGN)).await;
        assert!(matches!(foreign, PeerResponse::Committed { response: Response::Registered(items), .. }
            if matches!(items[0], ItemOutcome::Refused(_))));
        let equivocal = send(6, signed(&key, 1, FOREIGN)).await;
        assert!(matches!(equivocal, PeerResponse::Committed { response: Response::Refused(_), .. }));
        let non_member = send(7, signed(&SigningKey::from_bytes(&[9; 32]), 1, TEXT)).await;
        assert!(matches!(non_member, PeerResponse::Committed { response: Response::Refused(_), .. }));
        let wanted = [
            (MemberId(3), "replayed"),
            (MemberId(4), "signature"),
            (MemberId(5), "foreign_enterprise"),
            (MemberId(6), "equivocation"),
            (MemberId(7), "unknown_signer"),
        ];
        assert_eq!(*reported.lock().unwrap(), wanted);
        registry.shutdown().await;
    }
}
