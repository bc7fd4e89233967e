//! Ordering, repairing and deleting copies.

use super::{NAME, Region, regions};
use crate::orders::ORDERS_AT_ONCE;
use crate::rows::{DROPS, Version};
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, TaskId};
use node_api::datasets::DatasetCacheSettings;
use node_api::time::system_time;
use node_artifacts::Retention;
use node_testkit::{DAY, HOME, HOST, HOUR, MINUTE, PROJECT, SECOND, THIRD, run_for, skip};

pub(super) fn lose_file(region: &Region) {
    let hex = ContentDigest::of(NAME.as_bytes()).hex();
    std::fs::remove_file(region.node.dir().join(format!("artifacts/sha256/{}/{hex}.sealed", &hex[..2]))).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_completes_while_it_is_being_listed_does_not_look_withdrawn() {
    let (_network, home, _host) = regions().await;
    home.put(NAME).await;
    let listed = home.entry();
    home.copy_to(HOST).await;

    let view = home.datasets.view(&listed).unwrap();
    assert!(view.copying.is_empty());
    assert_eq!(view.stored_in, ["home", "host"]);
}

#[tokio::test(start_paused = true)]
async fn an_order_waits_two_weeks_for_its_region_and_survives_a_restart() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    network.cut_off(HOST);
    home.copy_to(HOST).await;

    let home = home.restart_after(HOUR).await;
    skip(14 * DAY).await;
    assert_eq!(home.view().copying[0].detail.as_deref(), Some("host cannot be reached"));

    network.reconnect(HOST);
    run_for(2 * SECOND).await;
    assert_eq!(home.view().stored_in, ["home", "host"]);
    assert_eq!(home.view().copying, []);
    assert!(host.has(content));
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_completed_after_its_region_crashed_while_fetching() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    network.cut_off_after("datasets.keep");
    home.copy_to(HOST).await;
    assert!(!host.datasets.copy(HOME, home.entry().1.id).unwrap().unwrap().is_complete);

    let host = host.restart_after(HOUR).await;
    network.reconnect(HOST);
    run_for(3 * SECOND).await;
    assert_eq!(home.view().stored_in, ["home", "host"]);
    assert!(host.has(content));
}

#[tokio::test(start_paused = true)]
async fn orders_that_wait_for_an_absent_source_do_not_block_others() {
    let (_network, home, _host) = regions().await;
    let content = home.put(NAME).await;

    // Outputs that only the absent region has. Their ids sort first.
    for number in 0..ORDERS_AT_ONCE {
        let id = TaskId((number as u128).to_be_bytes());
        let version = Version { stored_in: vec![THIRD], ..Version::new(id, Some(content), "ada") };
        let mut batch = RecordBatch::default();
        let key = home.datasets.append(&mut batch, PROJECT, "stranded", &version).unwrap();
        home.node.records.commit(batch).await.unwrap();
        home.datasets.order_copy(&(key, version), HOST).await.unwrap();
    }

    home.copy_to(HOST).await;
    assert_eq!(home.view().stored_in, ["home", "host"]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_copy_is_repaired_while_a_whole_one_is_left() {
    let (_network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;

    lose_file(&home);
    home.copy_to(HOME).await;
    assert!(home.has(content));
    assert_eq!(home.view().copying, []);

    lose_file(&home);
    lose_file(&host);
    home.copy_to(HOME).await;
    let order = home.view().copying.remove(0);
    assert!(order.failed);
    assert_eq!(order.detail.as_deref(), Some("no region has a whole copy any more"));
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_removed_only_if_another_region_confirms_a_whole_one() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;

    network.cut_off(HOST);
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap_err();
    network.reconnect(HOST);
    lose_file(&host);
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap_err();

    home.copy_to(HOST).await;
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap();
    assert_eq!(home.view().stored_in, ["host"]);
    assert!(host.has(content) && !home.has(content));
}

#[tokio::test(start_paused = true)]
async fn a_purge_is_listed_until_an_absent_region_confirms_it() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;
    let listed = || {
        let holdings = crate::holdings::read(home.datasets.records(), HOME, PROJECT).unwrap();
        holdings.iter().map(|holding| holding.describe("host")).collect::<Vec<_>>()
    };
    assert_eq!(listed(), [format!("dataset {NAME}@1 in host")]);

    network.cut_off(HOST);
    home.datasets.delete_with(PROJECT, &NAME.parse().unwrap(), true).await.unwrap();
    run_for(5 * SECOND).await;
    assert_eq!(listed(), [format!("dataset {NAME}@1 in host (being removed)")]);

    network.reconnect(HOST);
    run_for(60 * SECOND).await;
    assert!(listed().is_empty() && !host.has(content) && !home.has(content));
}

#[tokio::test(start_paused = true)]
async fn a_purge_that_is_ordered_while_a_deletion_is_in_flight_is_sent_too() {
    let (_network, home, host) = regions().await;
    home.put(NAME).await;
    home.copy_to(HOST).await;

    // The host cannot respond to the deletion while this lock is held.
    let busy = host.datasets.copies_lock.lock().await;
    home.datasets.remove_copy(&home.entry(), HOST).await.unwrap();
    run_for(SECOND).await;
    home.datasets.remove_copy_with(&home.entry(), HOST, true).await.unwrap();
    drop(busy);

    run_for(60 * SECOND).await;
    let holdings = crate::holdings::read(home.datasets.records(), HOME, PROJECT).unwrap();
    assert_eq!(holdings.iter().map(|holding| holding.describe("host")).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_order_is_not_repeated() {
    let (network, home, host) = regions().await;
    let settings = DatasetCacheSettings { guest_bytes_max: Some(1), ..Default::default() };
    host.datasets.clone().set_settings(settings).await.unwrap();

    home.put(NAME).await;
    home.copy_to(HOST).await;
    skip(DAY).await;
    assert!(home.view().copying[0].failed);
    assert_eq!(network.request_times("datasets.keep").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_reaches_a_region_that_was_away_for_two_weeks() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;

    network.cut_off(HOST);
    home.delete().await;
    let home = home.restart_after(HOUR).await;
    skip(14 * DAY).await;
    assert!(host.has(content) && !home.has(content));

    network.reconnect(HOST);
    run_for(2 * SECOND).await;
    assert!(!host.has(content));
    assert_eq!(DROPS.rows(&home.node.records).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_restart_pins_exactly_the_recorded_copies() {
    let (_network, home, _host) = regions().await;
    let content = home.put(NAME).await;

    let store = home.datasets.store();
    store.unpin_lasting(store.lasting_pins()[0]).unwrap();
    let leftover = store.put_bytes("leftover".into()).await.unwrap().digest;
    store.pin_lasting(crate::random_id(), [leftover]).unwrap();

    let home = home.restart_after(MINUTE).await;
    home.datasets.store().collect(system_time() + 14 * DAY, Retention::default()).unwrap();
    assert!(home.has(content));
    assert!(!home.datasets.store().has(&leftover));
}
