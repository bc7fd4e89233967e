//! Seeded round trips of every command against the released encoding.

use super::{Command, Statement};
use crate::command::{Admission, Command as Released, MemberUpdate, NewKey, NewerRegistration, Registration};
use crate::pair::{NodeId, Record, Request};
use crate::witness::{PAIRS_FROM, PairChange};
use crate::{IdentifierChange, compat};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::{Envelope, Federation};
use cpi::ids::StableKey;
use cpi::resource::RegionPlace;
use ed25519_dalek::SigningKey;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const SEEDS: u64 = 64;
/// Format version 2 and an empty `UpdateMember`, as release 0.3.0 writes them.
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

fn released_commands(rng: &mut ChaCha8Rng) -> Vec<Released> {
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
        Released::Admit(Box::new(admission)),
        Released::UpdateMember(update),
        Released::from_bytes(&EMPTY_UPDATE).unwrap(),
        Released::Decide { votes: vec![bytes(rng), bytes(rng)] },
        Released::Register { items: vec![Registration { text: text(rng) }], release: rng.random() },
        Released::Revise { key, expected_revision: rng.random(), text: text(rng), release: rng.random() },
        Released::Retire { key, expected_revision: rng.random(), successor: Some(StableKey(rng.random())) },
        Released::PublishRelease { release: rng.random(), chunk: rng.random(), bytes: bytes(rng) },
        Released::ActivateRelease { release: rng.random(), chunks: rng.random(), sha256: rng.random() },
        Released::RaiseRingVersion { version: rng.random() },
        Released::RenewRaftId { lost: rng.random() },
        Released::Batch(vec![IdentifierChange::Retire { key, expected_revision: rng.random(), successor: None }]),
        Released::RegisterNewer(vec![NewerRegistration { key, text: text(rng) }]),
        Released::RevokeInvitation { nonce: rng.random() },
        Released::AddKeys { expected_revision: rng.random(), transport_key: new_key(rng), signing_key: new_key(rng) },
        Released::RetireKeys { transport_key: rng.random() },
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
fn released_commands_keep_their_bytes_and_fields() {
    for seed in 0..SEEDS {
        for released in released_commands(&mut ChaCha8Rng::seed_from_u64(seed)) {
            let body = codec::encode(2, &released).unwrap();
            let command = Command::from_bytes(&body).unwrap();

            // A round trip alone would miss two fields that both conversions swap.
            assert_eq!(format!("{command:?}"), format!("{released:?}"), "seed {seed}");
            assert_eq!(command.to_bytes(), body, "seed {seed}");
        }
    }
}

#[test]
fn a_pair_change_keeps_its_bytes_and_its_released_form() {
    let federation = Federation { id: [1; 32], epoch: 0 };
    let key = SigningKey::from_bytes(&[2; 32]);

    for seed in 0..SEEDS {
        for change in pair_changes(&mut ChaCha8Rng::seed_from_u64(seed)) {
            let envelope = change.seal(federation, &key);
            let body = [EMPTY_UPDATE.to_vec(), codec::encode(1, &change).unwrap()].concat();
            assert_eq!(Envelope::from_bytes(&envelope).unwrap().body, body, "seed {seed}");

            let statement = Statement::open(envelope.clone(), &federation).unwrap();
            assert_eq!(statement.command, Command::ChangePair(Box::new(change.clone())), "seed {seed}");

            let released = compat::Statement::open(envelope, &federation).unwrap();
            assert_eq!(released.command.to_bytes(), EMPTY_UPDATE);
            assert_eq!(released.ring_version(), PAIRS_FROM);
            assert_eq!(PairChange::of(&released), Some(change), "seed {seed}");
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
