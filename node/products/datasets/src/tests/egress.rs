//! What a home pays for the transfer of a snapshot. A byte costs one millionth.

use super::{Region, regions};
use crate::egress::Cover;
use crate::rows::COPIES;
use cpi::ids::TaskId;
use node_api::volume_snapshots::{SnapshotOrder, VolumeSnapshotSettings};
use node_artifacts::Wanted;
use node_testkit::{HOME, HOST, HOUR, MINUTE, POOL, PROJECT, SECOND, run_for, skip};
use std::io::Cursor;

const DATASET: &str = "volume.home";
const BYTES: usize = 5_000;

/// Takes a snapshot at the host, which stays there until a copy is ordered.
async fn snapshot(home: &Region, host: &Region, number: u8) {
    let order = SnapshotOrder {
        id: TaskId([number; 16]),
        volume: TaskId([9; 16]),
        home: HOME,
        host: HOST,
        project: PROJECT.to_owned(),
        dataset: DATASET.to_owned(),
        is_automatic: false,
    };
    let archive = Box::new(Cursor::new(vec![7_u8; BYTES]));
    host.datasets.keep_snapshot(&order, POOL, BYTES as u64, archive).await.unwrap();

    let settings = VolumeSnapshotSettings { copies: Some(1), ..VolumeSnapshotSettings::default() };
    assert!(home.datasets.claim_snapshot(&order, &settings, "ada").await.unwrap());
}

async fn copy_home(home: &Region, index: usize) {
    home.datasets.order_copy(&home.versions(DATASET)[index], HOME).await.unwrap();
    run_for(5 * SECOND).await;
    assert!(home.versions(DATASET)[index].1.stored_in.contains(&HOME));
}

/// The amounts that both have signed for anything but time, from the lowest.
pub(super) fn egress(home: &Region, host: &Region) -> Vec<u64> {
    let [bought, sold] = [home, host].map(|region| {
        let mut agreed: Vec<_> = region.node.receipts().iter().filter_map(|it| it.agreed().cloned()).collect();
        agreed.retain(|receipt| receipt.terms.price_hour_micro == 0);
        agreed
    });
    assert_eq!(bought, sold);

    let mut amounts: Vec<u64> = bought.iter().map(|receipt| receipt.amount.micro()).collect();
    amounts.sort_unstable();
    amounts
}

#[tokio::test(start_paused = true)]
async fn unchanged_snapshots_cost_no_egress() {
    let (_network, home, host) = regions().await;

    // The second is quoted in full, because the first has not left yet.
    snapshot(&home, &host, 1).await;
    snapshot(&home, &host, 2).await;
    copy_home(&home, 0).await;
    copy_home(&home, 1).await;

    snapshot(&home, &host, 3).await;
    assert!(COPIES.rows(&host.node.records).values().all(|copy| copy.unwrap().egress.is_none()));
    copy_home(&home, 2).await;

    assert_eq!(egress(&home, &host).iter().sum::<u64>(), BYTES as u64);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_transfer_is_charged_after_a_restart_and_the_next_one_pays_the_rest() {
    let (_network, home, host) = regions().await;
    snapshot(&home, &host, 1).await;

    // Only the manifest is fetched.
    let (key, version) = home.versions(DATASET).remove(0);
    let content = version.content.unwrap();
    let access = home.datasets.access(&key, &version, content, HOME, Cover::Reservation).await.unwrap();
    let wanted = Wanted::new(access.ticket, content.digest, content.size_bytes);
    let sent = home.datasets.parts.fetcher.fetch_wanted(HOME, HOST, &wanted).await.unwrap().bytes;
    run_for(2 * SECOND).await;

    let host = host.restart_after(MINUTE).await;
    skip(HOUR).await;
    run_for(MINUTE).await;
    assert_eq!(egress(&home, &host), [sent]);

    copy_home(&home, 0).await;
    assert_eq!(egress(&home, &host), [sent, BYTES as u64 - sent]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_priced_with_its_first_egress_and_what_recurs() {
    let (_network, home, _host) = regions().await;
    let settings = VolumeSnapshotSettings { every_s: Some(43_200), keep: Some(7), ..VolumeSnapshotSettings::default() };
    let price = home.datasets.price_snapshots(HOST, POOL, 1_000, &settings).await;

    assert!(price.priced);
    assert_eq!(price.first_egress[0].total_micro, 1_000);
    assert_eq!(price.later_egress[0].day_micro, 2_000);

    let one = home.datasets.price_snapshots(HOST, POOL, 1_000, &VolumeSnapshotSettings::default()).await;
    assert_eq!(price.rent[0].day_micro, 7 * one.rent[0].day_micro);
    assert!(one.later_egress.is_empty());
}
