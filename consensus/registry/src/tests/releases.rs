//! Tests of dictionary releases and ring versions.

use super::*;
use crate::command::RING_VERSION_MAX;
use cpi::dictionary::{Dictionary, ReleaseDocument};
use cpi::ids::ContentDigest;

#[test]
fn a_release_takes_effect_once_all_its_chunks_are_stored() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (a, b) = (vec![1u8; 100], vec![2u8; 50]);
    let sha256 = ContentDigest::of(&[a.clone(), b.clone()].concat()).0;
    let publish = |chunk, bytes: &Vec<u8>| Command::PublishRelease { release: 2, chunk, bytes: bytes.clone() };
    let activate = Command::ActivateRelease { release: 2, chunks: 2, sha256 };
    assert_eq!(world.command(&founder, &publish(0, &a)), Response::ChunkStored);
    assert!(matches!(world.command(&founder, &activate), Response::Refused(Refusal::NotFound { .. })));
    world.command(&founder, &publish(1, &b));
    assert_eq!(world.command(&founder, &activate), Response::ReleaseActive { release: 2 });
    assert_eq!(world.reader().release(2).unwrap().len(), 150);
}

/// Pins the refusal texts. They are part of the replica hash, so rewording them requires a new ring version.
#[test]
fn an_invalid_dictionary_is_not_activated() {
    let mut world = World::new();
    let founder = world.founder.clone();
    for version in 2..=4 {
        assert_eq!(world.command(&founder, &Command::RaiseRingVersion { version }), Response::RingVersion { version });
    }
    let mut publish = |document: &[u8]| {
        let pieces: Vec<&[u8]> = document.chunks(command::RELEASE_CHUNK_BYTES_MAX).collect();
        for (bytes, chunk) in pieces.iter().zip(0..) {
            let piece = Command::PublishRelease { release: 2, chunk, bytes: bytes.to_vec() };
            assert_eq!(world.command(&founder, &piece), Response::ChunkStored);
        }
        let sha256 = ContentDigest::of(document).0;
        let response =
            world.command(&founder, &Command::ActivateRelease { release: 2, chunks: pieces.len() as u32, sha256 });
        assert_eq!(world.reader().summary().unwrap().release, if response.refusal().is_some() { 1 } else { 2 });
        response.refusal().map(ToString::to_string)
    };
    let changed = |change: &dyn Fn(&mut ReleaseDocument)| {
        let mut document = Dictionary::first().to_document();
        document.release = 2;
        change(&mut document);
        serde_json::to_vec(&document).unwrap()
    };
    let cases: [(Vec<u8>, &str); 6] = [
        (b"no dictionary".to_vec(), "field pieces: expected the JSON document of a dictionary release"),
        (changed(&|document| document.release = 3), "field pieces.release: expected 2, not 3"),
        (
            changed(&|document| document.cities.push(document.cities[0].clone())),
            "field pieces.cities: expected the code G110100 once",
        ),
        (
            changed(&|document| document.resource_types[0].successor = Some("XX".to_owned())),
            "field pieces.resource_types: expected a code that holds, but of GC its successor is not in the table",
        ),
        (
            changed(&|document| document.resource_types[0].code = "gc".to_owned()),
            "field pieces.resource_types: expected a code that holds, but of gc a code has upper-case letters and digits \
             only",
        ),
        (
            changed(&|document| drop(document.resource_types.remove(0))),
            "field pieces: expected a release that follows release 1, but the code GC was removed or moved",
        ),
    ];
    for (document, wanted) in cases {
        assert_eq!(publish(&document).as_deref(), Some(wanted));
    }
    assert_eq!(publish(&changed(&|_| {})), None, "a valid release");
}

#[test]
fn a_release_with_an_invalid_chunk_count_is_not_activated() {
    let mut world = World::new();
    let founder = world.founder.clone();
    for chunk in 0..256 {
        let piece = Command::PublishRelease { release: 2, chunk, bytes: vec![7] };
        assert_eq!(world.command(&founder, &piece), Response::ChunkStored);
    }
    for (chunks, bytes) in [(0, 0), (257, 256), (u32::MAX, 256)] {
        let sha256 = ContentDigest::of(&vec![7; bytes]).0;
        let response = world.command(&founder, &Command::ActivateRelease { release: 2, chunks, sha256 });
        assert!(matches!(response, Response::Refused(Refusal::Invalid { field, .. }) if field == "chunks"));
    }
}

/// A replica must not apply a ring version that its release does not support.
#[test]
fn an_unsupported_ring_version_halts_the_replica() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let again = world.command(&founder, &Command::RaiseRingVersion { version: 1 });
    assert!(matches!(again.refusal(), Some(Refusal::Invalid { .. })), "it is the current release: {again:?}");
    let raise = |version| world.signed(&world.founder, 9, &Command::RaiseRingVersion { version });
    assert!(Statement::open(raise(RING_VERSION_MAX), &world.federation).is_ok());
    let error = Statement::open(raise(RING_VERSION_MAX + 1), &world.federation).unwrap_err();
    assert!(!error.is_a_refusal(), "a replica halts on it: {error}");
}
