//! The encodings of ring version 8: seeded round trips, and golden bytes.

use super::assembly::{cap_change, id};
use super::differences::{difference, with_city};
use super::*;
use crate::codec::CodecError;
use crate::registry::governance::{Action, Attestation, Change, ELECTORATE_FROM, Rules};
use cpi::ids::ContentDigest;
use data_encoding::HEXLOWER;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

/// All of this is part of the replica hash, and may change only with a new ring version.
const GOLDEN: &str = "\
PLACEHOLDER
";

fn members(rng: &mut ChaCha8Rng) -> BTreeSet<MemberId> {
    (0..rng.random_range(0..8_u32)).map(|_| MemberId(rng.random())).collect()
}

fn random_actions(rng: &mut ChaCha8Rng) -> [Action; 6] {
    let bytes: Vec<u8> = (0..rng.random_range(0..300_u32)).map(|_| rng.random()).collect();
    let reason = String::from_utf8_lossy(&bytes).into_owned();
    let rules = Rules {
        admission_cap: rng.random::<bool>().then(|| rng.random()),
        notice_ms: rng.random::<bool>().then(|| rng.random()),
        named_voters: members(rng),
        excluded_voters: members(rng),
    };
    let absent = members(rng).into_iter().map(|member| (member, rng.random())).collect();

    [
        Action::Propose { change: Change::Rules { expected_revision: rng.random(), rules }, reason: reason.clone() },
        Action::Propose { change: Change::Dictionary { difference: bytes.clone() }, reason },
        Action::Vote { id: rng.random(), in_favour: rng.random() },
        Action::AddEntries { difference: bytes },
        Action::Attest(Attestation { absent, probation_over: members(rng), is_outbound_only: rng.random() }),
        Action::Return,
    ]
}

#[test]
fn every_action_round_trips_and_a_truncated_one_counts_as_trailing_bytes() {
    for seed in 0..64 {
        for action in random_actions(&mut ChaCha8Rng::seed_from_u64(seed)) {
            let command = internal::Command::Govern(Box::new(action));
            let bytes = command.to_bytes();
            assert_eq!(command.ring_version(), ELECTORATE_FROM);
            assert_eq!(internal::Command::from_bytes(&bytes).unwrap(), command, "seed {seed}");

            let truncated = internal::Command::from_bytes(&bytes[..bytes.len() - 1]);
            assert!(matches!(truncated, Err(CodecError::Trailing { .. })), "seed {seed}");
        }
    }
}

fn golden_commands() -> Vec<String> {
    let rules = Rules {
        admission_cap: Some(3),
        notice_ms: Some(60_000),
        named_voters: [id(1)].into(),
        excluded_voters: [id(2)].into(),
    };
    let attestation =
        Attestation { absent: [(id(3), 1)].into(), probation_over: [id(4)].into(), is_outbound_only: true };
    let actions = [
        Action::Propose { change: Change::Rules { expected_revision: 1, rules }, reason: "why".to_owned() },
        Action::Propose { change: Change::Dictionary { difference: b"[]".to_vec() }, reason: String::new() },
        Action::Vote { id: [5; 32], in_favour: true },
        Action::AddEntries { difference: b"[]".to_vec() },
        Action::Attest(attestation),
        Action::Return,
    ];

    let line = |action| format!("command {}", HEXLOWER.encode(&internal::Command::Govern(Box::new(action)).to_bytes()));
    actions.map(line).into()
}

#[test]
fn commands_rows_and_generated_releases_keep_their_bytes() {
    let mut world = World::assembly(7);
    world.join_on_probation(8);
    world.attest_probation(&[5], &[8]);
    world.attest_absence(&[1, 2, 3, 4], &[7]);
    world.attest_absence(&[1], &[6]);
    world.propose(1, &cap_change(2));
    world.cast(&[2], [5; 32], false);
    world.govern(2, Action::AddEntries { difference: difference(with_city("Newtown")) });

    let mut lines = golden_commands();
    let tables = [keys::RULES[0], keys::ELECTORS, keys::BALLOTS, keys::PUBLICATIONS];
    for (key, value) in world.kv.0.iter().filter(|(key, _)| tables.contains(&key[0])) {
        lines.push(format!("row {}\n  {}", HEXLOWER.encode(key), HEXLOWER.encode(value)));
    }

    let reader = world.reader();
    lines.push(format!("release {}", HEXLOWER.encode(&ContentDigest::of(&reader.release(2).unwrap()).0)));
    lines.push(format!("replica {}", HEXLOWER.encode(&reader.summary().unwrap().hash)));

    let actual = lines.join("\n") + "\n";
    assert!(actual == GOLDEN, "the actual values:\n{actual}");
}
