//! Tests of changes to the dictionary: additions, proposals and whole releases.

use super::assembly::{id, key, needs};
use super::*;
use crate::governance::{Action, Change, ELECTORATE_FROM};
use cpi::dictionary::difference::Difference;
use cpi::dictionary::{Dictionary, ReleaseDocument};
use cpi::ids::ContentDigest;

fn edited(edit: impl FnOnce(&mut ReleaseDocument)) -> ReleaseDocument {
    let mut document = Dictionary::first().to_document();
    document.release = 2;
    edit(&mut document);
    document
}

pub(super) fn with_city(name: &str) -> ReleaseDocument {
    edited(|document| {
        let city = serde_json::json!({ "code": "UDEZZZ", "name": name, "valid_from": "2027-01-01", "country": "DE" });
        document.cities.push(serde_json::from_value(city).unwrap());
    })
}

fn with_beijing_in(country: &str) -> ReleaseDocument {
    edited(|document| country.clone_into(&mut document.cities[0].country))
}

pub(super) fn difference(document: ReleaseDocument) -> Vec<u8> {
    Difference::between(&Dictionary::first(), &Dictionary::from_document(document).unwrap()).to_bytes()
}

fn add(world: &mut World, document: ReleaseDocument) -> Response {
    world.govern(2, Action::AddEntries { difference: difference(document) })
}

fn publish_whole(world: &mut World, document: &ReleaseDocument) -> Response {
    let bytes = serde_json::to_vec(document).unwrap();
    let mut chunks = 0;
    for piece in bytes.chunks(command::RELEASE_CHUNK_BYTES_MAX) {
        world.command(&key(2), &Command::PublishRelease { release: 2, chunk: chunks, bytes: piece.to_vec() });
        chunks += 1;
    }
    world.command(&key(2), &Command::ActivateRelease { release: 2, chunks, sha256: ContentDigest::of(&bytes).0 })
}

fn release(world: &World, number: u32) -> Dictionary {
    Dictionary::load(&world.reader().release(number).unwrap()).unwrap()
}

#[test]
fn one_member_adds_an_entry_at_once() {
    let mut world = World::assembly(3);
    assert_eq!(add(&mut world, with_city("Newtown")), Response::ReleaseActive { release: 2 });
    assert_eq!(release(&world, 2).country("UDEZZZ"), Some("DE"));
    assert_eq!(world.reader().publication(2).unwrap().publisher, id(2));

    assert!(add(&mut world, with_city("Newtown")).refusal().is_some());
}

#[test]
fn a_change_an_expiry_or_a_claim_needs_a_vote_however_it_is_published() {
    let expiry = edited(|document| document.cities[0].code.valid_to = Some(jiff::civil::date(2099, 1, 1)));

    for document in [with_beijing_in("DE"), expiry, with_city("beijing")] {
        let mut world = World::assembly(3);
        assert_eq!(publish_whole(&mut world, &document), needs(1, 2));
        assert_eq!(add(&mut world, document.clone()), needs(1, 2));

        let change = Change::Dictionary { difference: difference(document.clone()) };
        world.propose(2, &change);
        assert_eq!(world.propose(3, &change), Response::ReleaseActive { release: 2 });
        assert_eq!(release(&world, 2).to_document().cities, document.cities);
        assert_eq!(world.reader().publication(2).unwrap().approvers, [id(2), id(3)].into());
    }
}

#[test]
fn a_proposal_survives_an_addition_but_not_a_change_of_its_entry() {
    let mut world = World::assembly(3);
    let [germany, france] = ["DE", "FR"].map(|it| Change::Dictionary { difference: difference(with_beijing_in(it)) });
    world.propose(1, &germany);
    world.propose(2, &france);
    add(&mut world, with_city("Newtown"));

    world.cast(&[3], germany.id(), true);
    assert_eq!(release(&world, 3).country("G110100"), Some("DE"));
    assert_eq!(release(&world, 3).country("UDEZZZ"), Some("DE"));
    assert!(world.reader().ballots().is_empty());
}

#[test]
fn a_whole_release_of_additions_needs_no_vote() {
    let mut world = World::assembly(3);
    assert_eq!(publish_whole(&mut world, &with_city("Newtown")), Response::ReleaseActive { release: 2 });
    assert_eq!(world.reader().publication(2).unwrap().publisher, id(2));
}

#[test]
fn before_ring_version_8_one_member_publishes_any_release() {
    let mut world = World::assembly_at(ELECTORATE_FROM - 1, 3);
    assert!(add(&mut world, with_city("Newtown")).refusal().is_some());

    assert_eq!(publish_whole(&mut world, &with_beijing_in("DE")), Response::ReleaseActive { release: 2 });
    assert_eq!(world.reader().publication(2), None);
}
