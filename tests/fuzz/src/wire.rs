//! Frames, commands and signed envelopes between peers.

use crate::{Target, VECTORS};
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_core::negotiation::{Attempt, Message, StatementBatch, open_frame, seal_frames};
use consensus_registry::Command;
use consensus_registry::command::JoinRequest;
use consensus_registry::governance::{Action, Attestation, Change, Rules};
use consensus_registry::pair::{NodeId, Record, Request};
use consensus_registry::witness::PairChange;
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, StableKey, TaskId};
use ed25519_dalek::SigningKey;
use std::sync::LazyLock;

pub(crate) const CODEC: Target = Target { name: "codec", seeds: encoded, words: "", check: codec };

pub(crate) const ENVELOPE: Target =
    Target { name: "envelope", seeds: || SIGNED.iter().map(Envelope::to_bytes).collect(), words: "", check: envelope };

const FEDERATION: Federation = Federation { id: [3; 32], epoch: 2 };

static SIGNED: LazyLock<[Envelope; 3]> = LazyLock::new(|| {
    let [one, other] = [5, 6].map(|seed| SigningKey::from_bytes(&[seed; 32]));
    [
        Envelope::seal(StatementKind::RegistryCommand, FEDERATION, &one, 1, b"a command".to_vec()),
        Envelope::seal(StatementKind::Offer, FEDERATION, &one, 2, b"an offer".to_vec()),
        Envelope::seal(StatementKind::Digest, FEDERATION, &other, 900, vec![0; 300]),
    ]
});

fn encoded() -> Vec<Vec<u8>> {
    let retire = Command::Retire { key: StableKey([7; 16]), expected_revision: 3, successor: None };
    let revise =
        Command::Revise { key: StableKey([9; 16]), expected_revision: 1, text: VECTORS[0].to_owned(), release: 1 };
    let batch = StatementBatch { to: MemberId(7), leaves: vec![[1; 32], [2; 32]] };
    let mut seeds = vec![retire.to_bytes(), revise.to_bytes(), batch.to_bytes()];
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(7) }, attempt: 1 };
    let run = Attempt { task: TaskId([1; 16]), fence };
    let messages = [Message::Bound(run), Message::Seek(run, vec![ContentDigest::of(b"input")])];
    seeds.extend(seal_frames(MemberId(7), &messages, |body| body));

    let change = PairChange::Record(Request::Set(Record::first(NodeId(1), 2, NodeId(3))));
    seeds.push(Command::ChangePair(Box::new(change)).to_bytes());
    seeds.extend(governance_actions().map(|action| Command::Govern(Box::new(action)).to_bytes()));
    seeds
}

fn governance_actions() -> [Action; 6] {
    let rules = Rules {
        admission_cap: Some(3),
        notice_ms: Some(60_000),
        named_voters: [MemberId(1)].into(),
        excluded_voters: [MemberId(2)].into(),
    };
    let attestation =
        Attestation { absent: [(MemberId(3), 1)].into(), probation_over: [MemberId(4)].into(), is_outbound_only: true };

    [
        Action::Propose { change: Change::Rules { expected_revision: 1, rules }, reason: "a reason".to_owned() },
        Action::Propose { change: Change::Dictionary { difference: b"[]".to_vec() }, reason: String::new() },
        Action::Vote { id: [5; 32], in_favour: false },
        Action::AddEntries { difference: b"[]".to_vec() },
        Action::Attest(attestation),
        Action::Return,
    ]
}

/// A decoded value round-trips through its encoding.
fn codec(input: &[u8]) -> bool {
    let command = Command::from_bytes(input)
        .map(|command| assert_eq!(Command::from_bytes(&command.to_bytes()).ok(), Some(command)));
    let request = JoinRequest::from_bytes(input)
        .map(|request| assert_eq!(JoinRequest::from_bytes(&request.to_bytes()).ok(), Some(request)));
    let frame = open_frame(MemberId(7), input, |_| Err("not signed".to_owned()));
    [command.is_ok(), request.is_ok(), StatementBatch::from_bytes(input).is_ok(), frame.is_ok()].contains(&true)
}

/// An envelope verifies only if its key signed it with that kind, federation, epoch and sequence.
fn envelope(input: &[u8]) -> bool {
    let kinds = [StatementKind::RegistryCommand, StatementKind::Offer, StatementKind::Digest, StatementKind::Beacon];
    let opened: Vec<_> = kinds.into_iter().filter_map(|kind| Envelope::open(input, kind, &FEDERATION).ok()).collect();
    assert!(opened.len() <= 1 && opened.iter().all(|opened| SIGNED.contains(opened)), "forged: {opened:?}");
    !opened.is_empty()
}
