//! Signed refusals, and the status that follows from them.

use super::message::{SignedRefusal, caller_of, request};
use super::*;

const FEDERATION: [u8; 32] = [7; 32];

fn key(member: u8) -> SigningKey {
    SigningKey::from_bytes(&[member; 32])
}

fn public(member: u8) -> [u8; 32] {
    key(member).verifying_key().to_bytes()
}

fn refusal(refusal: Refusal, about: u8, by: u8) -> SignedRefusal {
    SignedRefusal::new(refusal, &FEDERATION, &public(about), &key(by))
}

/// What member 1 concludes, if two of the members 2 to 4 must agree.
fn conclusion(statements: Vec<SignedRefusal>) -> Option<Refusal> {
    let client = StatusClient { me: MemberId(1), federation: FEDERATION, key: key(1), config: Config::default() };
    let signers = Signers { by_key: (2..=4).map(|n| (public(n), MemberId(n.into()))).collect(), need: 2 };

    let count = statements.len();
    let responses = statements.into_iter().map(|statement| ("region".to_owned(), Ok(Response::Refused(statement))));
    let survey = client.count(responses.collect(), &signers);
    assert_eq!(survey.refusals.claims.len(), count, "every claim is shown");
    survey.refusals.proven
}

#[test]
fn a_refusal_is_proven_by_as_many_members_as_could_expel() {
    for kind in [Refusal::Expelled, Refusal::KeysRetired] {
        assert_eq!(conclusion(vec![refusal(kind, 1, 2)]), None);
        assert_eq!(conclusion(vec![refusal(kind, 1, 2), refusal(kind, 1, 3)]), Some(kind));
    }
}

#[test]
fn only_valid_signatures_of_distinct_counted_members_add_up() {
    let mut altered = refusal(Refusal::KeysRetired, 1, 3);
    altered.refusal = Refusal::Expelled;

    for (case, second) in [
        ("the same member", refusal(Refusal::Expelled, 1, 2)),
        ("a member that is not counted", refusal(Refusal::Expelled, 1, 5)),
        ("about another key", refusal(Refusal::Expelled, 4, 3)),
        ("another reason", refusal(Refusal::KeysRetired, 1, 3)),
        ("another federation", SignedRefusal::new(Refusal::Expelled, &[8; 32], &public(1), &key(3))),
        ("altered", altered),
    ] {
        assert_eq!(conclusion(vec![refusal(Refusal::Expelled, 1, 2), second]), None, "{case}");
    }
}

#[test]
fn a_request_counts_only_from_its_connection() {
    let request = request(&key(1), &FEDERATION, &[3; 32]);

    assert_eq!(caller_of(&request, &FEDERATION, &[3; 32]), Some(public(1)));
    assert_eq!(caller_of(&request, &FEDERATION, &[4; 32]), None);
    assert_eq!(caller_of(&request[..40], &FEDERATION, &[3; 32]), None);
}
