//! The repair loop: listings and rent follow what the regions really have.

use super::copies::lose_file;
use super::{NAME, Region, regions};
use node_tasks::copies::{DATASET_LOST, ONE_COPY};
use node_testkit::{DAY, HOME, HOST, HOUR, MINUTE, SECOND, THIRD, assert_charged, run_for, skip};

fn faults(home: &Region, kind: &str) -> usize {
    home.node.negotiation.read_model().repairs().faults(kind).len()
}

async fn next_check() {
    skip(MINUTE + 5 * SECOND).await;
    run_for(5 * SECOND).await;
}

async fn put_twice(home: &Region) {
    home.put(NAME).await;
    home.datasets.update(&home.entry().0, |version, _| version.copies = 2).await.unwrap();
    next_check().await;
    assert_eq!(home.view().stored_in, ["home", "host"]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_only_copy_is_shown_and_no_longer_charged_until_it_is_uploaded_again() {
    let (_network, home, host) = regions().await;
    home.put(NAME).await;
    home.copy_to(HOST).await;
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap();

    lose_file(&host);
    skip(DAY).await;
    run_for(MINUTE).await;
    let view = home.view();
    assert_eq!((view.state.as_str(), view.stored_in.len(), view.charges.len()), ("lost", 0, 0));
    assert_eq!(faults(&home, DATASET_LOST), 1);
    assert_charged(&home.node, &host.node, &[DAY]);

    home.put(NAME).await;
    next_check().await;
    assert_eq!(home.view().stored_in, ["home", "host"]);
    assert_eq!(faults(&home, DATASET_LOST), 0);
}

#[tokio::test(start_paused = true)]
async fn either_copy_is_repaired_from_the_other_until_its_owner_deletes_it() {
    let (_network, home, host) = regions().await;
    put_twice(&home).await;
    let content = home.entry().1.content.unwrap();

    lose_file(&home);
    next_check().await;
    assert!(home.has(content));
    assert_eq!(home.view().state, "stored");

    host.lose_part(&home);
    next_check().await;
    assert!(host.keeps(&home));
    assert_eq!(home.view().state, "stored");
    assert_eq!(home.view().copied_bytes, 3 * content.size_bytes);

    home.datasets.remove_copy(&home.entry(), HOST).await.unwrap();
    next_check().await;
    assert_eq!(home.view().stored_in, ["home"]);
    assert_eq!(faults(&home, ONE_COPY), 0);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_its_hosts_operator_deleted_is_made_elsewhere() {
    let (_network, home, host) = regions().await;
    put_twice(&home).await;

    host.datasets.drop_guest(HOME).await.unwrap();
    next_check().await;
    assert_eq!(home.view().state, "one_copy");
    assert_eq!(faults(&home, ONE_COPY), 1);

    let _third = home.add_peer(THIRD).await;
    next_check().await;
    assert_eq!(home.entry().1.stored_in, [HOME, THIRD]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_deletion_of_a_guests_copies_outlasts_its_request() {
    let (_network, home, host) = regions().await;
    put_twice(&home).await;

    let obstacle = host.datasets.copies_lock.lock().await;
    let pending = host.datasets.drop_guest(HOME).await.unwrap_err();
    assert!(pending.detail.contains("continues in the background"), "{pending:?}");

    drop(obstacle);
    next_check().await;
    assert_eq!(host.datasets.cache_view().unwrap().guest_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_region_stays_listed_and_gets_a_stand_in_after_a_day() {
    let (network, home, _host) = regions().await;
    put_twice(&home).await;
    let _third = home.add_peer(THIRD).await;

    network.cut_off(HOST);
    next_check().await;
    skip(23 * HOUR).await;
    assert_eq!(home.entry().1.stored_in, [HOME, HOST]);

    skip(HOUR).await;
    next_check().await;
    assert_eq!(home.entry().1.stored_in, [HOME, HOST, THIRD]);
}
