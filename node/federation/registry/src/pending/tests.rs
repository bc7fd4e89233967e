//! Tests of the pending driver against a real single-member registry.

use super::*;
use crate::testing::{ENTERPRISE, SingleNode};
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_registry::pending::{RepairItem, RepairRequest, RepairResponse};
use consensus_registry::{Command, Registration};
use cpi::identifier::Cpi;
use cpi::ids::MemberId;
use node_identity::Identity;
use node_mesh::GossipVerdict;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = timing::DEADLINE;

fn identifier(serial: u64, enterprise: &str) -> String {
    let text = format!(
        "cpi:1:{enterprise}-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A1/GPU/NVH800S80/S{serial:012}"
    );
    Cpi::seal(&text).expect("valid").as_str().to_owned()
}

impl SingleNode {
    pub(crate) fn pending_driver(&self, me: u64) -> PendingDriver {
        let parts = PendingParts {
            me: MemberId(me),
            registry: self.registry.clone(),
            mesh: self.mesh.clone(),
            records: self.records.clone(),
            metrics: self.metrics.clone(),
        };
        PendingDriver::open(parts).expect("opens")
    }

    fn signed(&self, command: &Command) -> Vec<u8> {
        self.signer.seal_command(command.to_bytes()).expect("signed").to_bytes()
    }

    pub(crate) fn registration(&self, serial: u64, enterprise: &str) -> Vec<u8> {
        let items = vec![Registration { text: identifier(serial, enterprise) }];
        self.signed(&Command::Register { items, release: 1 })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_is_rejected_ignored_or_passed_on_and_refusals_are_counted() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = SingleNode::start(folder.path()).await;
    // The driver of another member of the same federation.
    let driver = node.pending_driver(2);
    let author = MemberId(1);
    let good = node.registration(1, ENTERPRISE);
    assert_eq!(driver.on_registration(author, &good), GossipVerdict::Accept);
    assert_eq!(driver.on_registration(author, &good), GossipVerdict::Ignore, "once");
    assert_eq!(driver.all().len(), 1);

    let mut forged = node.registration(2, ENTERPRISE);
    let last = forged.len() - 1;
    forged[last] ^= 1;
    let non_member = Identity::generate();
    let elsewhere = Federation { id: [9; 32], epoch: 0 };
    let later = Federation { epoch: 1, ..node.federation };
    let body =
        Command::Register { items: vec![Registration { text: identifier(3, ENTERPRISE) }], release: 1 }.to_bytes();
    let by = |federation, kind| Envelope::seal(kind, federation, non_member.signing_key(), 1, body.clone()).to_bytes();
    let policy = Command::RaiseRingVersion { version: 1 };
    let command = StatementKind::RegistryCommand;
    for (payload, from, verdict, reason) in [
        (forged, 1, GossipVerdict::Reject, "signature"),
        (b"nonsense".to_vec(), 1, GossipVerdict::Ignore, "format"),
        (vec![1, 2, 3], 1, GossipVerdict::Reject, "malformed"),
        (by(elsewhere, command), 1, GossipVerdict::Reject, "federation"),
        (by(later, command), 1, GossipVerdict::Ignore, "epoch"),
        (by(node.federation, StatementKind::Offer), 1, GossipVerdict::Reject, "kind"),
        (by(node.federation, command), 1, GossipVerdict::Ignore, "unknown_signer"),
        (node.signed(&policy), 1, GossipVerdict::Reject, "kind"),
        // The gossip author is not the signer.
        (node.registration(4, ENTERPRISE), 7, GossipVerdict::Reject, "author"),
        (node.registration(5, "PTESTR001"), 1, GossipVerdict::Ignore, "foreign_enterprise"),
    ] {
        assert_eq!(driver.on_registration(MemberId(from), &payload), verdict, "{reason}");
        assert!(node.refused(reason), "{reason} is counted:\n{}", node.metrics.text());
    }
    assert_eq!(driver.all().len(), 1, "no refused statement is pending");
    // A committed statement is ignored if it arrives again.
    let committed = node.registration(6, ENTERPRISE);
    node.registry.propose(committed.clone(), TIMEOUT).await.expect("a quorum of one");
    assert_eq!(driver.on_registration(author, &committed), GossipVerdict::Ignore);
    assert!(node.refused("replayed"));
    node.registry.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_statement_survives_a_restart_and_the_leader_commits_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = SingleNode::start(folder.path()).await;
    let envelope = node.registration(1, ENTERPRISE);
    {
        let driver = node.pending_driver(2);
        assert_eq!(driver.on_registration(MemberId(1), &envelope), GossipVerdict::Accept);
        let stop = CancellationToken::new();
        let running = tokio::spawn(driver.run(stop.clone()));
        timing::until!(!node.pending_driver(2).all().is_empty(), "the statement is on disk");
        stop.cancel();
        running.await.expect("stops");
    }
    // after a restart it is still there, and a fallback of about two seconds commits it
    let driver = node.pending_driver(2);
    assert_eq!(driver.all().len(), 1, "the statement is restored from disk");
    let key = driver.all()[0].key;
    let stop = CancellationToken::new();
    let running = tokio::spawn(driver.clone().run(stop.clone()));
    let mut applied = node.registry.watch_applied();
    let committed = tokio::time::timeout(TIMEOUT, async {
        while node.registry.reader().identifier(&key).is_none() {
            applied.changed().await.expect("the registry runs");
        }
    });
    committed.await.expect("committed by the leader");
    let is_removed = || driver.all().is_empty() && node.pending_driver(2).all().is_empty();
    timing::until!(is_removed(), "the committed statement is removed from memory and disk");
    stop.cancel();
    running.await.expect("stops");
    node.registry.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_and_excessive_repair_requests_are_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = SingleNode::start(folder.path()).await;
    let driver = node.pending_driver(2);
    let repair = PendingRepair::new(driver.clone());
    let ask = async |request: RepairRequest| repair.respond(MemberId(3), Some(request)).await;
    let item = |envelope| RepairItem { age_ms: 5, envelope };
    let good = item(node.registration(1, ENTERPRISE));
    let mut forged = item(node.registration(2, ENTERPRISE));
    let last = forged.envelope.len() - 1;
    forged.envelope[last] ^= 1;
    let sum = driver.table().sum();
    assert_eq!(ask(RepairRequest::Compare { sum }).await, Ok(RepairResponse::Same));
    let given = ask(RepairRequest::Give { items: vec![good, forged] }).await;
    assert!(given.is_err_and(|refusal| refusal.contains("signature")));
    assert!(node.refused("signature"));
    assert_eq!(driver.all().len(), 1, "valid statements before the invalid one are kept");
    assert_eq!(ask(RepairRequest::Compare { sum: [0; 32] }).await, Ok(RepairResponse::Differ));
    let Ok(RepairResponse::Missing { items, wanted }) = ask(RepairRequest::Have { ids: Vec::new() }).await else {
        panic!("unexpected response type");
    };
    assert_eq!((items.len(), wanted.len()), (1, 0));
    let broken = repair.respond(MemberId(3), RepairRequest::from_bytes(b"\x01\xff").ok()).await;
    assert!(broken.is_err());
    // A peer that floods requests is rate-limited.
    let mut refusal = None;
    for _ in 0..2_000 {
        if let Err(message) = ask(RepairRequest::Compare { sum: [0; 32] }).await {
            refusal = Some(message);
            break;
        }
    }
    assert!(refusal.is_some_and(|refusal| refusal.contains("ask later")));
    node.registry.shutdown().await;
}
