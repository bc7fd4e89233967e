//! Mixed releases: a replica halts at an entry that it does not understand, and never skips it.

use crate::state_machine::{Shared, StateMachine};
use crate::types::{Entry, LogId, Proposal};
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use consensus_registry::command::{RING_VERSION_MAX, genesis_entry, statement_entry};
use consensus_registry::{Command, Genesis, RegistryState};
use consensus_store::StateDb;
use cpi::resource::RegionPlace;
use ed25519_dalek::SigningKey;
use openraft::EntryPayload;
use openraft::storage::RaftStateMachine as _;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

fn genesis() -> Genesis {
    Genesis {
        name: "test".to_owned(),
        founded_at: Timestamp(1),
        nonce: [0; 16],
        place: RegionPlace { region: "r1".parse().unwrap(), city: "G110000".to_owned(), country: "CN".to_owned() },
        transport_key: SigningKey::from_bytes(&[2; 32]).verifying_key().to_bytes(),
        signing_key: founder().verifying_key().to_bytes(),
        addresses: Vec::new(),
        enterprises: Vec::new(),
    }
}

fn founder() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

fn federation() -> Federation {
    Federation { id: genesis().federation_id(), epoch: 0 }
}

/// An entry that holds `body` as the signed command.
fn signed(sequence: u64, body: Vec<u8>) -> Vec<u8> {
    let envelope = Envelope::seal(StatementKind::RegistryCommand, federation(), &founder(), sequence, body);
    statement_entry(Timestamp(1_000), &envelope.to_bytes())
}

struct Replica {
    machine: StateMachine,
    state: StateDb,
}

impl Replica {
    fn open(dir: &Path) -> Self {
        let state = StateDb::open(dir, 1 << 20).unwrap();
        let shared = Shared {
            federation: federation(),
            applied: watch::channel(0).0,
            release: watch::channel(0).0,
            hashes: Mutex::default(),
            verified: Mutex::default(),
            refusals: std::sync::OnceLock::new(),
        };
        Self { machine: StateMachine::open(state.clone(), Arc::new(shared)).unwrap(), state }
    }

    async fn apply(&mut self, entries: Vec<(u64, Vec<u8>)>) -> std::io::Result<()> {
        let entries = entries.into_iter().map(|(index, bytes)| {
            let payload = EntryPayload::Normal(Proposal(bytes.into()));
            Ok((Entry { log_id: LogId::new_term_index(1, index), payload }, None))
        });
        self.machine.apply(futures::stream::iter(entries.collect::<Vec<_>>())).await
    }

    fn applied(&self) -> u64 {
        crate::state_machine::progress(&self.state.reader()).unwrap().0.map_or(0, |id| id.index())
    }

    fn hash(&self) -> [u8; 32] {
        RegistryState::summary(&self.state.reader()).unwrap().hash
    }
}

#[tokio::test]
async fn a_replica_halts_at_an_entry_of_a_newer_release_and_keeps_what_it_had() {
    let known = Command::RenewRaftId { lost: 99 };
    let mut newer_entry = signed(2, known.to_bytes());
    newer_entry[0] += 1;
    let mut newer_command = known.to_bytes();
    newer_command[0] += 1;
    // A command variant that this release does not know.
    let mut newer_kind = known.to_bytes();
    newer_kind[1] = 200;
    let raise = Command::RaiseRingVersion { version: RING_VERSION_MAX + 1 }.to_bytes();
    for unknown in [newer_entry, signed(2, newer_command), signed(2, newer_kind), signed(2, raise)] {
        let dir = tempfile::tempdir().unwrap();
        let mut replica = Replica::open(dir.path());
        replica
            .apply(vec![(1, genesis_entry(Timestamp(1), &genesis())), (2, signed(1, known.to_bytes()))])
            .await
            .unwrap();
        let (applied, hash) = (replica.applied(), replica.hash());
        assert_eq!(applied, 2);
        let error = replica.apply(vec![(3, unknown), (4, signed(3, known.to_bytes()))]).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{error}");
        assert_eq!((replica.applied(), replica.hash()), (applied, hash), "later entries were not applied either");
    }
}

#[tokio::test]
async fn an_entry_that_every_release_refuses_does_not_halt_a_replica() {
    let dir = tempfile::tempdir().unwrap();
    let mut replica = Replica::open(dir.path());
    let known = Command::RenewRaftId { lost: 99 };
    let mut forged = signed(1, known.to_bytes());
    let last = forged.len() - 1;
    forged[last] ^= 1;
    let mut trailing = known.to_bytes();
    trailing.push(0);
    let entries = vec![
        (1, genesis_entry(Timestamp(1), &genesis())),
        (2, forged),
        (3, signed(2, trailing)),
        (4, signed(3, known.to_bytes())),
    ];
    replica.apply(entries).await.unwrap();
    assert_eq!(replica.applied(), 4);
}
