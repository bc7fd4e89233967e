//! Automatic copies in other regions are ciphertext.

use super::copies::lose_file;
use super::runs::{stage_reader, submit_writer_with, write_output};
use super::{NAME, Region, regions};
use crate::keepers::Note;
use crate::rows::{COPIES, PURCHASES, VERSIONS};
use consensus_core::negotiation::TaskState;
use consensus_store::RecordBatch;
use cpi::reason::ReasonCode;
use node_api::backups::RESTORED_PROJECT;
use node_api::datasets::OneCopyCause;
use node_storage::restore::Restore;
use node_tasks::copies::ONE_COPY;
use node_testkit::{HOME, HOST, MINUTE, PROJECT, SECOND, THIRD, run_for, skip};
use std::sync::atomic::Ordering;

async fn next_check() {
    skip(MINUTE + 5 * SECOND).await;
    run_for(10 * SECOND).await;
}

async fn put_twice(home: &Region) {
    home.put_with(NAME, NAME.as_bytes(), 2).await;
    next_check().await;
    assert_eq!(home.view().encrypted_in, ["host"]);
}

#[tokio::test(start_paused = true)]
async fn a_keeper_learns_neither_the_name_nor_the_digest_even_from_a_purge() {
    let (_network, home, host) = regions().await;
    put_twice(&home).await;
    assert!(host.keeps(&home));

    let version = home.entry().1;
    let content = version.content.unwrap();
    let row = serde_json::to_string(&host.datasets.copy(HOME, version.id).unwrap()).unwrap();
    assert!(!row.contains(NAME) && !row.contains(PROJECT) && !row.contains(&content.digest.hex()), "{row}");
    assert_eq!(home.view().charges[0].size_bytes, content.size_bytes);

    assert_ne!(version.content_for(HOST).unwrap().digest, content.digest);
    home.datasets.delete_with(PROJECT, &NAME.parse().unwrap(), true).await.unwrap();
    run_for(30 * SECOND).await;
    assert_eq!((COPIES.rows(&host.node.records).count(), host.datasets.store().stats().count), (0, 0));
    assert!(crate::holdings::read(home.datasets.records(), HOME, PROJECT).unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_run_waits_while_the_home_restores_the_last_copy() {
    let (_network, home, host) = regions().await;
    put_twice(&home).await;
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap();

    // The executor repeats a staging that ends so.
    let waiting = stage_reader(&home, &host).await.await.unwrap().unwrap_err();
    assert_eq!(waiting.code, ReasonCode::WaitingForInputs, "{waiting}");

    run_for(5 * SECOND).await;
    assert_eq!(stage_reader(&home, &host).await.await.unwrap().unwrap(), NAME);
    assert_eq!(home.view().encrypted_in, ["host"]);
}

#[tokio::test(start_paused = true)]
async fn an_owners_order_makes_a_copy_readable_at_its_price_and_its_repair_keeps_it_so() {
    let (_network, home, host) = regions().await;
    put_twice(&home).await;
    let charges = home.view().charges;
    let content = home.entry().1.content.unwrap();

    home.copy_to(HOST).await;
    assert!(host.has(content) && home.view().encrypted_in.is_empty());
    assert_eq!(host.datasets.store().stats().count, 2, "the ciphertext is gone");

    lose_file(&host);
    next_check().await;
    assert!(host.has(content));
    assert_eq!(home.view().charges, charges);
}

#[tokio::test(start_paused = true)]
async fn a_readable_copy_of_an_earlier_release_stays_until_its_replacement_is_complete() {
    let (network, home, host) = regions().await;
    let content = home.put(NAME).await;
    home.copy_to(HOST).await;

    // What the migration records.
    home.datasets.update(&home.entry().0, |version, _| version.add_keeper(HOST)).await.unwrap();
    network.cut_off_after("datasets.keep");
    next_check().await;
    let host = host.restart_after(MINUTE).await;
    assert!(host.has(content));

    network.reconnect(HOST);
    next_check().await;
    assert!(host.keeps(&home));
    assert_eq!((home.view().state.as_str(), home.view().charges.len()), ("stored", 1));
}

#[tokio::test(start_paused = true)]
async fn keepers_repair_each_other_without_a_readable_copy() {
    let (_network, home, host) = regions().await;
    let third = home.add_peer(THIRD).await;
    home.put_with(NAME, NAME.as_bytes(), 3).await;
    next_check().await;
    home.datasets.remove_copy(&home.entry(), HOME).await.unwrap();

    third.lose_part(&home);
    home.datasets.update(&home.entry().0, |version, _| version.copies = 1).await.unwrap();
    next_check().await;
    assert!(host.keeps(&home) && third.keeps(&home));
    assert_eq!(home.view().stored_in.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_writer_encrypts_its_output_under_a_key_that_opens_nothing_else() {
    let (_network, home, host) = regions().await;
    let third = home.add_peer(THIRD).await;
    let task = submit_writer_with(&home, Some(1)).await;
    write_output(&host, &task).await;
    home.node.store_task(&task, TaskState::Succeeded);
    run_for(5 * SECOND).await;

    // As if the home had no room.
    home.datasets.update(&home.entry().0, |version, _| version.copies = 2).await.unwrap();
    home.datasets.place_order(&home.entry(), THIRD, Some(Default::default()), None).await.unwrap();
    run_for(5 * SECOND).await;
    assert!(third.keeps(&home));

    let of_project = home.datasets.store().seal_key(&format!("datasets of {PROJECT}"));
    assert_ne!(home.entry().1.encrypted_in(THIRD).unwrap().key, of_project);

    lose_file(&host);
    home.copy_to(HOME).await;
    assert!(home.has(home.entry().1.content.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_home_whose_backup_has_only_its_keys_gets_the_dataset_back() {
    let (_network, home, _host) = regions().await;
    put_twice(&home).await;
    let (key, version) = home.entry();
    let content = version.content.unwrap();

    home.datasets.drop_copy(HOME, version.id, content).await.unwrap();
    let mut batch = RecordBatch::default();
    VERSIONS.delete(&mut batch, &key);
    PURCHASES.delete(&mut batch, &(version.id, HOST));
    Restore { backup_at_ms: 0, restored_at_ms: 1, is_caught_up: true }.put(&mut batch);
    home.node.records.commit(batch).await.unwrap();

    let home = home.restart_after(MINUTE).await;
    run_for(10 * SECOND).await;
    let adopted = home.datasets.versions(RESTORED_PROJECT, &NAME.parse().unwrap()).unwrap().remove(0);
    assert_eq!(adopted.1.content, Some(content));

    home.datasets.order_copy(&adopted, HOME).await.unwrap();
    run_for(5 * SECOND).await;
    assert!(home.has(content));
}

#[tokio::test(start_paused = true)]
async fn a_copy_counts_only_while_a_trustee_or_a_backup_has_its_key() {
    let (network, home, host) = regions().await;
    home.has_backup.store(false, Ordering::Relaxed);
    put_twice(&home).await;

    let cause = || home.view().one_copy.map(|obstacle| obstacle.cause);
    let alerts = || home.node.negotiation.read_model().repairs().faults(ONE_COPY).len();
    assert_eq!((home.view().state.as_str(), cause(), alerts()), ("one_copy", Some(OneCopyCause::NoKey), 1));

    let third = home.add_peer(THIRD).await;
    next_check().await;
    assert_eq!((home.view().state.as_str(), cause(), alerts()), ("stored", None, 0));

    // The keeper has the note, and only the trustee has its key.
    let id = home.entry().1.id;
    let note = host.datasets.copy(HOME, id).unwrap().unwrap().encryption.unwrap().note;
    assert!(Note::open(&note, id, &third.datasets.deposited(HOME, HOST).unwrap()[0]).is_some());
    assert!(host.datasets.deposited(HOME, HOST).unwrap().is_empty());
    assert!(host.datasets.withdraw_keys(HOST).await.is_empty());
    assert_ne!(home.datasets.note_key(HOST), home.datasets.note_key(THIRD));

    network.expel(THIRD);
    assert_eq!(cause(), Some(OneCopyCause::NoKey));
    home.has_backup.store(true, Ordering::Relaxed);
    assert_eq!(cause(), None);
}
