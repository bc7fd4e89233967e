//! What a home pays for its copies in another region.

use super::copies::lose_file;
use super::{NAME, regions};
use crate::protocol::Rent;
use crate::random_id;
use crate::rows::{DROPS, PURCHASES};
use consensus_core::negotiation::Input;
use node_testkit::{
    DAY, HOME, HOST, HOUR, MINUTE, MONTH_END, POOL, PROJECT, SECOND, agreed_receipts, assert_charged, run_for, skip,
};

#[tokio::test(start_paused = true)]
async fn two_weeks_are_charged_by_month_through_restarts_of_both_regions() {
    let (_network, home, host) = regions().await;
    home.put(NAME).await;
    home.copy_to(HOST).await;

    let host = host.restart_after(9 * DAY).await;
    let home = home.restart_after(5 * DAY).await;
    home.delete().await;
    run_for(MINUTE).await;

    assert_charged(&home.node, &host.node, &[14 * DAY]);
    assert_eq!(agreed_receipts(&home.node, &host.node)[0].earlier[0].until, MONTH_END);
    assert_eq!(PURCHASES.rows(&home.node.records).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_rental_whose_first_response_was_lost_is_paid_for_once() {
    let (network, home, host) = regions().await;
    home.put(NAME).await;
    network.cut_off_after("datasets.rent");
    home.copy_to(HOST).await;
    skip(DAY).await;
    home.delete().await;

    network.reconnect(HOST);
    run_for(MINUTE).await;
    assert_charged(&home.node, &host.node, &[DAY]);
}

#[tokio::test(start_paused = true)]
async fn no_rental_begins_for_a_copy_whose_files_are_missing() {
    let (_network, home, host) = regions().await;
    home.put(NAME).await;
    home.copy_to(HOST).await;

    // As after the host's restore: the escrow returns the copy's row, but not its files.
    lose_file(&host);
    let project = home.datasets.project_for(HOST, PROJECT).unwrap();
    let rent = Rent { id: random_id(), version: home.entry().1.id, is_new: true, project, has_other_copy: true };
    assert!(host.datasets.sell(HOME, rent).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_region_that_names_no_price_is_asked_again_with_back_off() {
    let (network, home, host) = regions().await;
    let pools = host.node.backends.pools();
    host.node.backends.set_pools(Vec::new());
    home.put(NAME).await;
    home.copy_to(HOST).await;

    run_for(130 * SECOND).await;
    let times = network.request_times("datasets.rent");
    let pauses: Vec<_> = times.windows(2).map(|pair| (pair[1].0 - pair[0].0) / 1000).collect();
    assert!(pauses.is_sorted() && matches!(pauses.last(), Some(32..=62)), "{pauses:?}");
    assert!(pauses[0] <= 4, "the first retry is prompt: {pauses:?}");
    assert!(home.view().charges.is_empty());

    host.node.backends.set_pools(pools);
    skip(MINUTE + 5 * SECOND).await;
    assert_eq!(home.view().charges.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_arrives_while_the_priced_pool_is_cordoned_pays_rent_at_once() {
    let (_network, home, host) = regions().await;
    let mut unpriced = node_testkit::pool();
    unpriced.spec.name = "unpriced".into();
    let pools = vec![node_testkit::pool(), unpriced];
    host.node.backends.set_pools(pools.iter().map(|pool| pool.spec.clone()).collect());
    host.node.negotiation.feed(Input::Pools(pools)).await.unwrap();

    host.node.negotiation.feed(Input::Cordon { pool: POOL.into(), cordoned: true }).await.unwrap();
    home.put(NAME).await;
    home.copy_to(HOST).await;

    run_for(2 * MINUTE).await;
    assert_eq!(home.view().charges.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_charge_ends_when_the_hosts_operator_deletes_the_copy_and_begins_again_with_its_repair() {
    let (_network, home, host) = regions().await;
    home.put(NAME).await;
    home.copy_to(HOST).await;
    skip(DAY).await;

    host.datasets.drop_guest(HOME).await.unwrap();
    skip(HOUR).await;
    assert!(home.view().charges.is_empty());

    home.copy_to(HOST).await;
    skip(2 * DAY).await;
    home.delete().await;
    run_for(MINUTE).await;
    assert_charged(&home.node, &host.node, &[DAY, 2 * DAY]);
}

#[tokio::test(start_paused = true)]
async fn nothing_stays_pending_for_an_expelled_region() {
    let (network, home, _host) = regions().await;
    home.put(NAME).await;
    home.copy_to(HOST).await;
    assert_eq!(PURCHASES.rows(&home.node.records).count(), 1);

    network.expel(HOST);
    skip(HOUR).await;
    assert_eq!(PURCHASES.rows(&home.node.records).count(), 0);

    home.delete().await;
    run_for(SECOND).await;
    assert_eq!(DROPS.rows(&home.node.records).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_counts_from_when_it_was_made_although_the_host_is_absent() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;
    skip(DAY).await;

    network.cut_off(HOST);
    home.delete().await;
    run_for(3 * SECOND).await;
    let home = home.restart_after(14 * DAY).await;

    network.reconnect(HOST);
    run_for(MINUTE).await;
    assert!(!host.datasets.stores(HOME, &content.digest));
    assert_charged(&home.node, &host.node, &[DAY]);
}

#[tokio::test(start_paused = true)]
async fn a_guests_only_copy_returns_to_its_home_before_it_is_dropped() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap();

    network.cut_off(HOME);
    host.datasets.return_guest(HOME).await.unwrap_err();
    assert!(host.datasets.stores(HOME, &content.digest));

    network.reconnect(HOME);
    host.datasets.return_guest(HOME).await.unwrap();
    assert!(home.has(content) && !host.datasets.stores(HOME, &content.digest));
    assert_eq!(home.entry().1.stored_in, [HOME]);
}
