//! A publisher and a subscriber, connected directly and through a faulty network.

use super::wire::{self, FetchResponse, Manifest, Pages};
use super::*;
use crate::negotiation::{DigestPace, Shape};
use bytes::Bytes;
use consensus_base::time::Monotonic;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::{ComputeClass, Firmness, GIB, PriceList, Quantity, VolumePlace};
use cpi::task::job::JobFeatures;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::sync::Arc;

const PEER: MemberId = MemberId(2);
const PACE: DigestPace = DigestPace { interval_ms: 2_000, ttl_ms: 30_000 };
const SERVER: Quantity =
    Quantity { cpu_milli: 64_000, memory_bytes: 512 * GIB, storage_bytes: 999 * GIB, chip_milli: 8_000 };

fn supply(pools: usize) -> Supply {
    let entry = |number: usize| PoolEntry {
        name: format!("pool-{number}").into(),
        class: ComputeClass::Intelligent,
        firmness: Firmness::Held,
        commands: true,
        images: true,
        volumes: VolumePlace::Platform,
        gangs: true,
        stops_on_lapse: false,
        job_features: JobFeatures(1),
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        identifiers: vec![(StableKey((number as u128).to_be_bytes()), "x".repeat(150))],
        classes: vec![ClassEntry { name: "c".into(), chip: None, per_server: SERVER, servers: 1 }],
        details: PoolDetails::default(),
        terms: PoolTerms { requires_chips: number == 1, ..PoolTerms::default() },
    };
    let class = ClassStatus {
        servers: 1,
        free: SERVER,
        largest_fit: SERVER,
        whole_chips: 1 << 8,
        chip_tenths: 5,
        reclaimable: None,
    };
    let status = PoolStatus { cordoned: false, down: false, waiting: 3, ready_in_s: Some(60), classes: vec![class] };
    let shape = |asked| ShapeStatus {
        shape: Shape::of(&SERVER),
        asked,
        best: Some(ShapePlace { added: 0, left: 0, class: 999 }),
    };
    let catalogue = Arc::new(Catalogue { pools: (0..pools).map(entry).collect() });
    Supply { catalogue, pools: vec![status; pools], shapes: (0..64).map(shape).collect(), ..Supply::default() }
}

fn pair() -> (Publisher, Subscriber) {
    let mut subscriber = Subscriber::default();
    subscriber.set_connected(Monotonic(0), PEER, true);
    (Publisher::new(1), subscriber)
}

/// Publishes `supply` and checks that it arrives. Returns the bytes that were gossiped and fetched.
fn transfer((publisher, subscriber): &mut (Publisher, Subscriber), second: u64, supply: &Supply) -> (usize, usize) {
    let (now, mut fetched) = (Monotonic(second * 1000), 0);
    let bytes = publisher.publish(now, supply, PACE).unwrap();
    let report = Report::from_bytes(&bytes).unwrap();
    let expected = Update::Listed(Listing::new(PEER, report.version, PACE.ttl_ms, supply));
    subscriber.handle_report(now, PEER, report).unwrap();
    while let Some((_, request)) = subscriber.poll_fetch(now) {
        let response = publisher.serve(&request).unwrap();
        fetched += response.len();
        subscriber.handle_response(now, PEER, &response).unwrap();
    }
    assert!(std::iter::from_fn(|| subscriber.poll_update()).last() == Some(expected));
    (bytes.len(), fetched)
}

#[test]
fn traffic_follows_the_changes_and_not_the_number_of_pools() {
    let (mut pair, mut supply) = (pair(), supply(1_000));
    let (idle, whole) = transfer(&mut pair, 0, &supply);
    assert!(idle < 50);
    assert_eq!(pair.0.publish(Monotonic(2_000), &supply, PACE), None);
    supply.pools[990..].iter_mut().for_each(|pool| pool.classes[0].free.chip_milli = 0);
    assert!(matches!(transfer(&mut pair, 4, &supply), (..1_000, 0)));
    assert_eq!(transfer(&mut pair, 14, &supply).0, idle, "lasting changes become the baseline");
    assert_eq!(transfer(&mut pair, 24, &supply), (idle, 0));
    Arc::make_mut(&mut supply.catalogue).pools.remove(3);
    supply.pools.remove(3);
    assert!(transfer(&mut pair, 26, &supply).1 < whole / 5, "the other pages are unchanged");
    pair.0 = Publisher::new(2);
    assert_eq!(transfer(&mut pair, 28, &supply), (idle, 0), "a restart keeps the hashes");
}

#[test]
fn the_smallest_and_the_largest_catalogues_arrive() {
    let mut one_pool = supply(1);
    let classes = &mut Arc::make_mut(&mut one_pool.catalogue).pools[0].classes;
    *classes =
        (0..20_000).map(|number| ClassEntry { name: format!("c{number}").into(), ..classes[0].clone() }).collect();
    one_pool.pools[0].classes = vec![one_pool.pools[0].classes[0].clone(); 20_000];
    for supply in [supply(0), supply(20_000), one_pool] {
        assert!(transfer(&mut pair(), 0, &supply).0 < 50);
    }
}

#[test]
fn listings_are_exact_and_converge_under_loss_reordering_and_restarts() {
    for seed in 0..40 {
        let (mut rng, (mut publisher, mut subscriber)) = (ChaCha8Rng::seed_from_u64(seed), pair());
        let (mut current, mut published, mut last) = (supply(50), BTreeMap::new(), None);
        let mut network: Vec<(u64, bool, Bytes)> = Vec::new();
        for second in 2..260 {
            let (now, is_faulty) = (Monotonic(second * 1000), second < 200);
            match if is_faulty { rng.random_range(0..30) } else { 30 } {
                0 => publisher = Publisher::new(second),
                1 => (subscriber, last) = (pair().1, None),
                2 => current = supply(rng.random_range(0..120)),
                step @ 3..12 => current.pools.iter_mut().step_by(step - 2).for_each(|pool| pool.waiting += 1),
                _ => {}
            }
            let report = publisher.publish(now, &current, PACE);
            published.extend(report.iter().map(|bytes| (Report::from_bytes(bytes).unwrap().version, current.clone())));
            let response = subscriber.poll_fetch(now).map(|(_, request)| publisher.serve(&request).unwrap());
            for (is_report, bytes) in report.map(|it| (true, it)).into_iter().chain(response.map(|it| (false, it))) {
                // For odd seeds gossip never recovers, so that polling has to do.
                let copies = if is_faulty { rng.random_range(0..3) } else { u32::from(!is_report || seed % 2 == 0) };
                network.extend((0..copies).map(|_| (second + rng.random_range(0..6), is_report, bytes.clone())));
            }
            for (_, is_report, bytes) in network.extract_if(.., |(at, ..)| *at <= second) {
                if is_report {
                    subscriber.handle_report(now, PEER, Report::from_bytes(&bytes).unwrap()).unwrap();
                } else {
                    subscriber.handle_response(now, PEER, &bytes).unwrap();
                }
            }
            while let Some(update) = subscriber.poll_update() {
                let Update::Listed(listing) = update else {
                    assert!(second < 240, "seed {seed}: still fetching");
                    continue;
                };
                let version = (listing.digest.incarnation, listing.digest.sequence);
                assert!(last.replace(version) < Some(version), "seed {seed}");
                assert!(listing == Listing::new(PEER, version, PACE.ttl_ms, &published[&version]), "seed {seed}");
            }
        }
        assert!(published[&last.unwrap()] == current, "seed {seed}");
    }
}

#[test]
fn a_damaged_response_never_yields_another_catalogue() {
    let ((mut publisher, mut subscriber), now, supply) = (pair(), Monotonic(0), supply(2));
    let (_, request) = subscriber.poll_fetch(now).unwrap();
    assert!(matches!(publisher.serve(&request), Err(CatalogueError::Unpublished)));
    publisher.publish(now, &supply, PACE);
    let response = publisher.serve(&request).unwrap();
    for at in 0..response.len() {
        let (mut damaged, mut subscriber) = (response.to_vec(), pair().1);
        assert!(subscriber.handle_response(now, PEER, &damaged[..at]).is_err());
        damaged[at] ^= 0x81;
        let _ = subscriber.handle_response(now, PEER, &damaged);
        assert!(!matches!(subscriber.poll_update(), Some(Update::Listed(it)) if it.catalogue != supply.catalogue));
        assert!(subscriber.poll_timeout().is_some());
    }
}

#[test]
fn a_newer_release_can_add_facts_and_an_unreadable_row_hides_only_its_pool() {
    let (supply, mut pages, mut subscriber) = (supply(2), Pages::new(), pair().1);
    let mut rows: Vec<_> = supply.catalogue.pools.iter().map(|entry| serde_json::json!(entry)).collect();
    rows[0]["firmness"] = "later".into();
    rows[1]["later"] = 7.into();
    let entries: Vec<Bytes> = rows.iter().map(|row| row.to_string().into()).collect();
    let statuses: Vec<Bytes> = supply.pools.iter().map(wire::encode).chain([wire::encode(&supply.shapes)]).collect();
    let [catalogue, baseline] = [entries, statuses].map(|rows| wire::write_table(&rows, |_| false, &mut pages));
    let manifest = wire::encode(&Manifest { catalogue, baseline });
    let report = Report::from_bytes(&pair().0.publish(Monotonic(0), &supply, PACE).unwrap()).unwrap();
    let report = wire::encode(&Report { manifest: wire::hash(&manifest), ..report });
    let response = wire::encode(&FetchResponse { report, manifest, pages: pages.into_values().collect() });
    subscriber.handle_response(Monotonic(0), PEER, &response).unwrap();
    let Some(Update::Listed(listing)) = subscriber.poll_update() else { panic!("it is listed") };
    assert_eq!(listing.catalogue.pools, supply.catalogue.pools[1..]);
    assert!(listing.digest.shapes.is_empty());
}

#[test]
fn coming_rates_travel_with_a_pools_row_unless_they_are_invalid() {
    let received = |spot_permille: u32| {
        let mut entry = supply(1).catalogue.pools[0].clone();
        let mut rates = coming::ComingRates::default();
        let rate = coming::ClassRate { spot_permille, ..Default::default() };
        rates.push(&entry.classes[0].name, consensus_base::time::Timestamp(0), rate);
        entry.terms.coming = Some(Arc::new(rates));

        wire::decode_entry(&wire::encode_entry(&entry)).unwrap().terms.coming
    };

    assert!(received(400).is_some());
    assert!(received(1001).is_none());
}
