//! Seeded round trips of every command through its signed bytes.

use super::{Admission, Command, IdentifierChange, MemberUpdate, NewKey, NewerRegistration, Registration, Statement};
use crate::pair::{NodeId, Record, Request};
use crate::witness::{PAIRS_FROM, PairChange};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::{Envelope, Federation};
use cpi::ids::StableKey;
use cpi::resource::RegionPlace;
use ed25519_dalek::SigningKey;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const SEEDS: u64 = 64;
/// Format version 2 and an empty `UpdateMember`.
const EMPTY_UPDATE: [u8; 6] = [2, 1, 0, 0, 0, 0];

fn bytes(rng: &mut ChaCha8Rng) -> Vec<u8> {
    (0..rng.random_range(0..300_u32)).map(|_| rng.random()).collect()
}

fn text(rng: &mut ChaCha8Rng) -> String {
    String::from_utf8_lossy(&bytes(rng)).into_owned()
}

fn new_key(rng: &mut ChaCha8Rng) -> NewKey {
    NewKey { key: rng.random(), proof: bytes(rng) }
}

/// One command of each derived variant, in the order of their indexes.
fn derived_commands(rng: &mut ChaCha8Rng) -> Vec<Command> {
    let key = StableKey(rng.random());
    let admission = Admission {
        invitation_nonce: rng.random(),
        place: RegionPlace { region: "dalian".parse().unwrap(), city: "G210200".to_owned(), country: "CN".to_owned() },
        transport_key: rng.random(),
        signing_key: rng.random(),
        addresses: vec![text(rng)],
        enterprises: vec![text(rng)],
        request: bytes(rng),
        approvals: vec![bytes(rng)],
    };
    let update = MemberUpdate {
        expected_revision: rng.random(),
        addresses: Some(vec![text(rng)]),
        transport_key: Some(new_key(rng)),
        signing_key: None,
    };

    vec![
        Command::Admit(Box::new(admission)),
        Command::UpdateMember(update),
        Command::Decide { votes: vec![bytes(rng), bytes(rng)] },
        Command::Register { items: vec![Registration { text: text(rng) }], release: rng.random() },
        Command::Revise { key, expected_revision: rng.random(), text: text(rng), release: rng.random() },
        Command::Retire { key, expected_revision: rng.random(), successor: Some(StableKey(rng.random())) },
        Command::PublishRelease { release: rng.random(), chunk: rng.random(), bytes: bytes(rng) },
        Command::ActivateRelease { release: rng.random(), chunks: rng.random(), sha256: rng.random() },
        Command::RaiseRingVersion { version: rng.random() },
        Command::RenewRaftId { lost: rng.random() },
        Command::Batch(vec![IdentifierChange::Retire { key, expected_revision: rng.random(), successor: None }]),
        Command::RegisterNewer(vec![NewerRegistration { key, text: text(rng) }]),
        Command::RevokeInvitation { nonce: rng.random() },
        Command::AddKeys { expected_revision: rng.random(), transport_key: new_key(rng), signing_key: new_key(rng) },
        Command::RetireKeys { transport_key: rng.random() },
    ]
}

fn pair_changes(rng: &mut ChaCha8Rng) -> [PairChange; 3] {
    let lineage = NodeId(rng.random());
    let node = NodeId(rng.random());
    let record = Record::first(lineage, rng.random(), node);

    [
        PairChange::Record(Request::Set(record)),
        PairChange::Record(Request::Claim { lineage, generation: rng.random(), revision: rng.random(), node }),
        PairChange::Install {
            record,
            transport_key: new_key(rng),
            staged_key: Some(rng.random()),
            addresses: vec![text(rng)],
        },
    ]
}

#[test]
fn derived_commands_keep_their_version_and_variant_index() {
    for seed in 0..SEEDS {
        for (index, command) in (0_u8..).zip(derived_commands(&mut ChaCha8Rng::seed_from_u64(seed))) {
            let body = command.to_bytes();
            assert_eq!(body[..2], [2, index], "seed {seed}");
            assert_eq!(Command::from_bytes(&body).unwrap(), command, "seed {seed}");
        }
    }
}

#[test]
fn the_carrier_alone_is_an_update_of_a_member() {
    assert!(matches!(Command::from_bytes(&EMPTY_UPDATE), Ok(Command::UpdateMember(_))));
}

#[test]
fn a_command_with_its_own_format_has_no_variant_index() {
    for change in pair_changes(&mut ChaCha8Rng::seed_from_u64(0)) {
        assert!(Command::from_bytes(&codec::encode(2, &(15_u32, change)).unwrap()).is_err());
    }
}

#[test]
fn a_pair_change_keeps_its_bytes() {
    let federation = Federation { id: [1; 32], epoch: 0 };
    let key = SigningKey::from_bytes(&[2; 32]);

    for seed in 0..SEEDS {
        for change in pair_changes(&mut ChaCha8Rng::seed_from_u64(seed)) {
            let envelope = change.seal(federation, &key);
            let body = [EMPTY_UPDATE.to_vec(), codec::encode(1, &change).unwrap()].concat();
            assert_eq!(Envelope::from_bytes(&envelope).unwrap().body, body, "seed {seed}");

            let statement = Statement::open(envelope, &federation).unwrap();
            assert_eq!(statement.command, Command::ChangePair(Box::new(change)), "seed {seed}");
            assert_eq!(statement.command.ring_version(), PAIRS_FROM);
        }
    }
}

#[test]
fn a_truncated_pair_change_counts_as_trailing_bytes() {
    for change in pair_changes(&mut ChaCha8Rng::seed_from_u64(0)) {
        let body = Command::ChangePair(Box::new(change)).to_bytes();

        for length in EMPTY_UPDATE.len() + 1..body.len() {
            assert!(matches!(Command::from_bytes(&body[..length]), Err(CodecError::Trailing { .. })), "{length} bytes");
        }
    }
}
