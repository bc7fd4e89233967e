//! The second copy of an upload: its quote, where it may go, and the rent for shared chunks.

use super::{NAME, Region, regions};
use crate::quote::accepted;
use crate::rows::{COPIES, SALES};
use node_api::datasets::{DatasetCacheSettings, OneCopyCause};
use node_api::spending::CostEstimate;
use node_tasks::copies::ONE_COPY;
use node_testkit::{DAY, HOME, HOST, MINUTE, PRICE_HOUR_MICRO, SECOND, THIRD, run_for, skip};
use rand::{Rng as _, SeedableRng as _};

async fn next_check() {
    skip(MINUTE + 5 * SECOND).await;
    run_for(10 * SECOND).await;
}

fn cause(home: &Region) -> Option<OneCopyCause> {
    home.view().one_copy.map(|obstacle| obstacle.cause)
}

/// The hourly rent of each version, oldest first.
fn rents(home: &Region) -> Vec<u64> {
    let views = home.versions(NAME).into_iter().map(|entry| home.datasets.view(&entry).unwrap());
    views.map(|view| view.charges.iter().map(|charge| charge.price_hour_micro).sum()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_version_that_was_never_quoted_is_charged_nothing_until_its_owner_confirms() {
    let (_network, home, host) = regions().await;
    home.put_with(NAME, b"old", 0).await;
    skip(DAY).await;
    next_check().await;

    assert_eq!((home.view().state.as_str(), cause(&home)), ("one_copy", Some(OneCopyCause::Unconfirmed)));
    assert_eq!(home.node.negotiation.read_model().repairs().faults(ONE_COPY).len(), 1);
    assert_eq!(host.datasets.store().stats().count, 0);

    let quote = home.datasets.quote_stored(&home.entry(), "ada").await;
    assert_eq!(quote.costs, [CostEstimate::hourly("CNY", PRICE_HOUR_MICRO)]);
    home.datasets.confirm_copies(&home.entry(), &[CostEstimate::hourly("CNY", 1)], "ada").await.unwrap_err();

    home.datasets.confirm_copies(&home.entry(), &quote.costs, "ada").await.unwrap();
    run_for(10 * SECOND).await;
    assert_eq!(home.view().stored_in, ["home", "host"]);
    assert_eq!(rents(&home), [PRICE_HOUR_MICRO]);
}

#[tokio::test(start_paused = true)]
async fn a_region_of_its_own_shows_one_copy_and_accepts_no_later_price() {
    let (network, home, _host) = regions().await;
    network.expel(HOST);
    network.expel(THIRD);
    home.put_with(NAME, b"alone", 2).await;
    next_check().await;

    assert_eq!(cause(&home), Some(OneCopyCause::NoRegion));
    assert!(home.node.negotiation.read_model().repairs().faults(ONE_COPY).is_empty());
    assert_eq!(accepted(&home.datasets.quote_stored(&home.entry(), "ada").await, None), Some(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_full_region_is_passed_over_and_one_outside_the_residency_is_never_asked() {
    let (_network, home, host) = regions().await;
    let third = home.add_peer(THIRD).await;
    let full = DatasetCacheSettings { guest_bytes_max: Some(1), ..Default::default() };
    host.datasets.clone().set_settings(full).await.unwrap();

    home.put(NAME).await;
    let restrict = |members: &[_]| members.iter().map(|member| format!("@{member}")).collect::<Vec<_>>();
    let (key, _) = home.entry();
    home.datasets.update(&key, |version, _| version.residency = restrict(&[HOME, HOST])).await.unwrap();
    home.datasets.set_copies(&home.entry(), 2, None).await.unwrap();
    next_check().await;
    assert_eq!(cause(&home), Some(OneCopyCause::Refused));
    assert_eq!(third.datasets.store().stats().count, 0);

    home.datasets.update(&key, |version, _| version.residency = restrict(&[HOME, HOST, THIRD])).await.unwrap();
    next_check().await;
    assert_eq!(home.entry().1.stored_in, [HOME, THIRD]);
}

#[tokio::test(start_paused = true)]
async fn a_region_that_has_lost_its_disk_gets_the_copy_again() {
    let (_network, home, host) = regions().await;
    home.put_with(NAME, b"kept", 2).await;
    next_check().await;

    host.datasets.drop_guest(HOME).await.unwrap();
    for key in SALES.rows(&host.node.records).keys().collect::<Vec<_>>() {
        SALES.remove(&host.node.records, &key.unwrap()).await.unwrap();
    }
    assert_eq!(COPIES.rows(&host.node.records).count(), 0);

    next_check().await;
    assert_eq!(home.view().state, "stored");
    assert!(host.keeps(&home));
}

#[tokio::test(start_paused = true)]
async fn deleting_a_copy_does_not_turn_off_the_copies_of_later_versions() {
    let (_network, home, _host) = regions().await;
    home.put_with(NAME, b"first", 2).await;
    next_check().await;

    home.datasets.remove_copy(&home.entry(), HOST).await.unwrap();
    next_check().await;
    assert_eq!(home.view().stored_in, ["home"]);
    assert_eq!(home.entry().1.inherited_copies(), 2);
}

#[tokio::test(start_paused = true)]
async fn shared_chunks_are_charged_once_and_pass_to_the_next_version() {
    let (_network, home, host) = regions().await;
    let mut bytes = vec![0; 24 << 20];
    rand::rngs::StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    home.put_with(NAME, &bytes, 2).await;
    next_check().await;

    bytes.extend_from_slice(b"one more row");
    home.put_with(NAME, &bytes, 2).await;
    next_check().await;
    let rent = rents(&home);
    assert!(rent[0] == PRICE_HOUR_MICRO && (1..PRICE_HOUR_MICRO / 2).contains(&rent[1]), "{rent:?}");
    assert!(host.datasets.cache_view().unwrap().guest_bytes < 36 << 20);

    home.datasets.delete(node_testkit::PROJECT, &format!("{NAME}@1").parse().unwrap()).await.unwrap();
    run_for(20 * SECOND).await;
    assert_eq!(rents(&home), [PRICE_HOUR_MICRO]);
}
