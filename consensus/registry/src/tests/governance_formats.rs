//! The encodings of ring version 8: seeded round trips, and golden bytes.

use super::assembly::{cap_change, id};
use super::differences::{difference, with_city};
use super::*;
use crate::governance::{Action, Attestation, Change, ELECTORATE_FROM, Rules};
use consensus_base::codec::CodecError;
use cpi::ids::ContentDigest;
use data_encoding::HEXLOWER;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

/// All of this is part of the replica hash, and may change only with a new ring version.
const GOLDEN: &str = "\
command 03000001010301fb60ea0101010203776879
command 030001025b5d00
command 0301050505050505050505050505050505050505050505050505050505050505050501
command 0302025b5d
command 0303010301010401
command 0304
row 42
  0301010301fc000819480000
row 4a00000002
  030200
row 4c0000000000000006
  030600000101000000
row 4c0000000000000007
  030701fbf0550000000000
row 4c0000000000000008
  0308000000019a9076dddda9f4b0051d628282f47d8e25d6454bad7c78b0d5c53e2af99e609a010500
row 550505050505050505050505050505050505050505050505050505050505050505
  030505050505050505050505050505050505050505050505050505050505050505000200fba86101fca8691948000102
row 556168d650757e529e07f26195991a744cae4af8d179b9363f7b557597362db994
  036168d650757e529e07f26195991a744cae4af8d179b9363f7b557597362db994020001010201fc000819480000010762656361757365fbc05d01fcc0651948010100
row 559a9076dddda9f4b0051d628282f47d8e25d6454bad7c78b0d5c53e2af99e609a
  039a9076dddda9f4b0051d628282f47d8e25d6454bad7c78b0d5c53e2af99e609a01080100fb6842000301020300
release a7ae749b833406d63d81573c600a08e5435a30c44c197361d242bb54f5d34c75
replica 3e0b00015a3f31e067d46d627312b2a3e1500fe6725d4de81c29f4935edb5560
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
fn every_action_round_trips_and_a_truncated_one_has_an_unknown_format() {
    for seed in 0..64 {
        for action in random_actions(&mut ChaCha8Rng::seed_from_u64(seed)) {
            let command = Command::Govern(Box::new(action));
            let bytes = command.to_bytes();
            assert_eq!(command.ring_version(), ELECTORATE_FROM);
            assert_eq!(Command::from_bytes(&bytes).unwrap(), command, "seed {seed}");

            // Earlier releases report the same error for a whole one, and halt.
            let truncated = Command::from_bytes(&bytes[..bytes.len() - 1]);
            assert!(matches!(truncated, Err(CodecError::Version { .. })), "seed {seed}");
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

    let line = |action| format!("command {}", HEXLOWER.encode(&Command::Govern(Box::new(action)).to_bytes()));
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
