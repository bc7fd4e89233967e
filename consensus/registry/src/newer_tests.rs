//! Identifiers of versions that the members cannot decode are stored verbatim, identically on every replica.

use super::command::NewerRegistration;
use super::tests::{BEIJING, DALIAN, World};
use super::*;
use cpi::dictionary::Dictionary;
use cpi::identifier::{Cpi, NewerCpi, Relayed};
use cpi::ids::StableKey;

const KEY: StableKey = StableKey([7; 16]);

fn newer(body: &str) -> String {
    NewerCpi::seal(body).unwrap().as_str().to_owned()
}

fn register(text: &str, key: StableKey) -> Command {
    Command::RegisterNewer(vec![NewerRegistration { key, text: text.to_owned() }])
}

fn one(response: &Response) -> &ItemOutcome {
    let Response::Registered(items) = response else { panic!("{response:?}") };
    &items[0]
}

/// A registry in which Beijing and Dalian may register, at ring version 2.
fn raised() -> (World, ed25519_dalek::SigningKey, ed25519_dalek::SigningKey) {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (dalian, _) = world.admit("dalian", 2, &["C91210231MA00CP027A"]);
    let raised = world.command(&founder, &Command::RaiseRingVersion { version: 2 });
    assert_eq!(raised, Response::RingVersion { version: 2 });
    (world, founder, dalian)
}

#[test]
fn newer_identifiers_are_refused_before_ring_version_2() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let text = newer("cpi:2:C91110108MA00CP019A-NEW.FIELD");
    let early = world.command(&founder, &register(&text, KEY));
    assert!(matches!(early, Response::Refused(Refusal::Invalid { .. })), "{early:?}");
    let ItemOutcome::Refused(refusal) = world.register(&founder, &text) else { panic!("taken") };
    let words = Cpi::parse(&text).unwrap_err().to_string();
    assert_eq!(
        refusal,
        Refusal::Invalid { field: "text".to_owned(), expected: words },
        "the wording of the first release"
    );
}

#[test]
fn a_newer_identifier_is_stored_verbatim_and_found_by_key_text_and_prefix() {
    let (mut world, founder, dalian) = raised();
    world.register(&founder, BEIJING);
    let sums = world.reader().statistics(StatisticsDimension::All);
    let text = newer("cpi:2:C91110108MA00CP019A-New.Field/x~ZZ9");
    assert_eq!(
        one(&world.command(&founder, &register(&text, KEY))),
        &ItemOutcome::Registered { key: KEY, revision: 1 }
    );
    let again = world.command(&founder, &register(&text, KEY));
    assert_eq!(one(&again), &ItemOutcome::Unchanged { key: KEY, revision: 1 });
    let foreign = world.command(&dalian, &register(&text, StableKey([8; 16])));
    assert!(matches!(one(&foreign), ItemOutcome::Refused(Refusal::ForeignEnterprise { .. })));

    let reader = world.reader();
    assert_eq!(reader.identifier(&KEY).unwrap().text, text, "stored verbatim");
    assert_eq!(reader.key_of_text(&text), Some(KEY));
    let prefix = Some("cpi:2:C91110108MA00CP019A-New".to_owned());
    let found = reader.search(&SearchQuery { prefix, limit: 9, ..SearchQuery::default() }, &Dictionary::first());
    assert_eq!(found.items.iter().map(|item| item.key).collect::<Vec<_>>(), [KEY]);
    assert_eq!(reader.statistics(StatisticsDimension::All), sums, "statistics exclude undecodable identifiers");

    let next = newer("cpi:2:C91110108MA00CP019A-New.Field/y");
    let revise = Command::Revise { key: KEY, expected_revision: 1, text: next.clone(), release: 0 };
    assert_eq!(world.command(&founder, &revise).refusal(), None);
    assert_eq!((world.reader().key_of_text(&text), world.reader().key_of_text(&next)), (None, Some(KEY)));
    let retire = Command::Retire { key: KEY, expected_revision: 2, successor: None };
    assert_eq!(world.command(&founder, &retire).refusal(), None);
    assert_eq!(world.reader().history(&KEY).len(), 3);
    assert_eq!(world.reader().statistics(StatisticsDimension::All), sums);
}

#[test]
fn an_unverified_key_yields_to_its_real_owner() {
    let (mut world, founder, dalian) = raised();
    let key = Cpi::parse(DALIAN).unwrap().stable_key();
    let squat = newer("cpi:2:C91110108MA00CP019A-SQUAT");
    assert_eq!(one(&world.command(&founder, &register(&squat, key))), &ItemOutcome::Registered { key, revision: 1 });
    assert_eq!(world.register(&dalian, DALIAN), ItemOutcome::Registered { key, revision: 2 });
    let reader = world.reader();
    assert_eq!((reader.identifier(&key).unwrap().text.as_str(), reader.key_of_text(&squat)), (DALIAN, None));
    assert_eq!(reader.statistics(StatisticsDimension::All)[0].totals.identifiers, 1);
    // The reverse is refused.
    let late = world.command(&founder, &register(&squat, key));
    assert!(matches!(one(&late), ItemOutcome::Refused(Refusal::OwnedByOther { .. })));
}

/// Which texts `apply` decodes and which it only stores is fixed by ring version 2. A release that can decode more must
/// keep this behaviour until a later ring version is active.
#[test]
fn what_is_decoded_is_pinned_by_the_ring_version() {
    let body = DALIAN.rsplit_once('~').unwrap().0;
    let kept = [
        newer(&body.replacen("cpi:1:", "cpi:2:", 1)),
        newer(&body.replacen("/GPU/", "/XPU/", 1)),
        newer(&body.replacen("-128/", "-128-NEW.FIELD/", 1)),
    ];
    for text in kept {
        assert!(matches!(Relayed::parse(&text), Ok(Relayed::Newer(_))), "{text}");
    }
    for text in [BEIJING.to_owned(), DALIAN.to_owned(), newer(&format!("{body}~ZZ9"))] {
        assert!(matches!(Relayed::parse(&text), Ok(Relayed::Known(_))), "{text}");
    }
}
