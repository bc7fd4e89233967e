//! A volume's owner and its host on paused time, each with its loops, its records and billing.

mod automatic;
mod snapshots;

use crate::hosting::HOSTED_VOLUMES;
use crate::owned::VOLUMES;
use crate::quotas::Holder;
use crate::{VolumeParts, Volumes};
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use cpi::resource::GIB;
use node_api::access::Owner;
use node_api::backups::RESTORED_PROJECT;
use node_api::volumes::{NewVolume, VolumeState, VolumeView};
use node_billing::testing as billing;
use node_storage::restore::Restore;
use node_testkit::{
    DAY, HOME, HOST, HOUR, MINUTE, MONTH_END, Network, Node, PROJECT, SECOND, agreed_receipts, assert_charged, run_for,
    skip,
};
use std::time::Duration;

const NAME: &str = "scratch";

struct Region {
    node: Node,
    volumes: Volumes,
}

impl Region {
    /// Returns after the first round of maintenance.
    async fn start(node: Node) -> Self {
        let accounts =
            billing::spawn(node.identity(), &node.negotiation, &node.network.members, &node.mesh, &node.stop);
        node.network.receive_frames(node.mesh.me(), billing::frame_receiver(&accounts));

        let parts = VolumeParts {
            records: node.records.clone(),
            mesh: node.mesh.clone(),
            members: node.network.members.clone(),
            backends: node.backends.clone(),
            negotiation: node.negotiation.clone(),
            accounts: Some(accounts),
        };
        let volumes = Volumes::start(parts, &node.stop);

        run_for(3 * SECOND).await;
        Self { node, volumes }
    }

    async fn restart_after(self, downtime: Duration) -> Self {
        Self::start(self.node.restart_after(downtime).await).await
    }

    /// Creates a volume of 1 GiB at the host.
    async fn create(&self) -> VolumeView {
        let mut new = NewVolume::new(NAME, GIB);
        new.region = Some("host".into());
        self.volumes.create_as(&Owner { user: "ada", project: PROJECT }, new, NAME).await.unwrap()
    }

    /// Deletes the volume, and lets the regions agree on its last receipt.
    async fn delete(&self) {
        self.volumes.delete(PROJECT, NAME).await.unwrap();
        run_for(MINUTE).await;
    }

    /// The volume as it is stored, without a call to its host.
    fn stored(&self) -> VolumeView {
        self.volumes.list(PROJECT).unwrap().remove(0)
    }
}

async fn regions() -> (Network, Region, Region) {
    let network = Network::default();
    let home = Region::start(Node::start(&network, HOME).await).await;
    let host = Region::start(Node::start(&network, HOST).await).await;
    (network, home, host)
}

#[tokio::test(start_paused = true)]
async fn two_weeks_are_charged_by_size_and_month_through_restarts_of_both_regions() {
    let (_network, home, host) = regions().await;
    home.create().await;
    skip(4 * DAY).await;

    home.volumes.resize(PROJECT, NAME, 2 * GIB).await.unwrap();
    let host = host.restart_after(5 * DAY).await;
    let home = home.restart_after(5 * DAY).await;
    assert_eq!(home.stored().state, VolumeState::Ready);
    assert_eq!(host.node.backend.sizes(), [2 * GIB]);

    home.delete().await;
    assert_charged(&home.node, &host.node, &[4 * DAY, 2 * 10 * DAY]);
    assert_eq!(agreed_receipts(&home.node, &host.node)[1].earlier[0].until, MONTH_END);
    assert!(host.node.backend.sizes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_creation_whose_response_was_lost_is_finished_after_a_restart() {
    let (network, home, host) = regions().await;
    network.cut_off_after("keep");
    assert_eq!(home.create().await.state, VolumeState::Creating);

    let home = home.restart_after(DAY).await;
    network.reconnect(HOST);
    run_for(12 * SECOND).await;
    assert_eq!(home.stored().state, VolumeState::Ready);
    assert_eq!(host.node.backend.sizes(), [GIB]);

    home.delete().await;
    assert_charged(&home.node, &host.node, &[DAY + 15 * SECOND]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_is_deleted_before_its_creation_was_confirmed_is_paid_for() {
    let (network, home, host) = regions().await;
    network.cut_off_after("keep");
    home.create().await;
    skip(DAY).await;
    home.volumes.delete(PROJECT, NAME).await.unwrap_err();

    network.reconnect(HOST);
    run_for(MINUTE).await;
    assert!(host.node.backend.sizes().is_empty());
    assert_charged(&home.node, &host.node, &[DAY]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_is_deleted_before_its_growth_was_confirmed_is_paid_for() {
    let (network, home, host) = regions().await;
    home.create().await;
    skip(HOUR).await;

    network.cut_off_after("keep");
    home.volumes.resize(PROJECT, NAME, 2 * GIB).await.unwrap_err();
    skip(DAY).await;
    home.volumes.delete(PROJECT, NAME).await.unwrap_err();

    network.reconnect(HOST);
    run_for(MINUTE).await;
    assert_charged(&home.node, &host.node, &[HOUR, 2 * DAY]);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_counts_from_when_it_was_made_although_its_host_is_absent_past_the_months_end() {
    let (network, home, host) = regions().await;
    home.create().await;
    skip(DAY).await;
    network.cut_off(HOST);
    home.volumes.delete(PROJECT, NAME).await.unwrap_err();

    let home = home.restart_after(14 * DAY).await;
    assert_eq!(home.stored().state, VolumeState::Deleting);

    let host = host.restart_after(HOUR).await;
    network.reconnect(HOST);
    run_for(MINUTE).await;
    assert!(home.volumes.list(PROJECT).unwrap().is_empty());
    assert!(host.node.backend.sizes().is_empty());
    assert_charged(&home.node, &host.node, &[DAY]);
    assert_eq!(agreed_receipts(&home.node, &host.node)[0].earlier, []);
}

#[tokio::test(start_paused = true)]
async fn no_deletion_counts_from_before_a_receipt_that_both_have_signed() {
    let (_network, home, host) = regions().await;
    let id = home.create().await.id.parse().unwrap();
    let created_at = node_api::time::now();
    skip(DAY).await;
    run_for(5 * SECOND).await;

    host.volumes.hosting.delete_at(Some(HOME), id, created_at).await.unwrap();
    home.delete().await;
    assert_charged(&home.node, &host.node, &[DAY]);
}

#[tokio::test(start_paused = true)]
async fn a_ready_volume_is_checked_every_ten_minutes() {
    let (network, home, _host) = regions().await;
    home.create().await;

    skip(9 * MINUTE).await;
    assert_eq!(network.request_times("keep").len(), 1);
    skip(2 * MINUTE).await;
    assert_eq!(network.request_times("keep").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_lost_volume_is_neither_created_again_nor_charged_until_it_is_found() {
    let (_network, home, host) = regions().await;
    home.create().await;

    let files = std::mem::take(&mut *host.node.backend.volumes.lock().unwrap());
    skip(HOUR).await;
    skip(3 * DAY).await;
    assert_eq!(home.stored().state, VolumeState::Lost);
    assert!(host.node.backend.sizes().is_empty());

    *host.node.backend.volumes.lock().unwrap() = files;
    skip(HOUR).await;
    assert_eq!(home.stored().state, VolumeState::Ready);

    skip(DAY).await;
    home.delete().await;
    assert_charged(&home.node, &host.node, &[HOUR, DAY]);
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_is_down_delays_the_removal_of_the_files_but_not_the_end_of_the_charge() {
    let (_network, home, host) = regions().await;
    home.create().await;

    host.node.backend.set_down(true);
    skip(DAY).await;
    assert_eq!(home.stored().state, VolumeState::Ready);
    assert_eq!(home.stored().problem.as_deref(), Some("the backend is down"));

    home.delete().await;
    let host = host.restart_after(DAY).await;
    host.node.backend.set_down(false);
    run_for(20 * SECOND).await;
    assert_eq!(host.node.backend.sizes(), [GIB], "attempts are 30 s apart");

    run_for(15 * SECOND).await;
    assert!(host.node.backend.sizes().is_empty());
    assert_charged(&home.node, &host.node, &[DAY]);
}

#[tokio::test(start_paused = true)]
async fn a_host_remembers_its_operators_deletion_for_thirty_days() {
    let (network, home, host) = regions().await;
    let id = home.create().await.id.parse().unwrap();
    skip(DAY).await;

    network.cut_off(HOME);
    host.volumes.hosting.delete(None, id).await.unwrap();
    run_for(5 * SECOND).await;
    skip(29 * DAY).await;

    network.reconnect(HOME);
    run_for(2 * MINUTE).await;
    assert_eq!(home.stored().state, VolumeState::Deleted);
    assert_charged(&home.node, &host.node, &[DAY]);

    home.delete().await;
    skip(DAY).await;
    assert_eq!(host.volumes.hosting.all().unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn two_rounds_of_maintenance_at_once_keep_the_record_of_a_deletion() {
    let (_network, home, host) = regions().await;
    let id = home.create().await.id.parse().unwrap();

    let hosting = &host.volumes.hosting;
    hosting.delete(None, id).await.unwrap();
    tokio::try_join!(hosting.maintain(false), hosting.maintain(false)).unwrap();
    assert_eq!(home.volumes.get(PROJECT, NAME).await.unwrap().state, VolumeState::Deleted);
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_lost_if_its_host_knows_neither_it_nor_its_pool() {
    let (_network, home, host) = regions().await;
    let id: TaskId = home.create().await.id.parse().unwrap();
    HOSTED_VOLUMES.remove(&host.node.records, &id).await.unwrap();

    let key = (PROJECT.to_owned(), NAME.to_owned());
    let mut owned = VOLUMES.get(&home.node.records, &key).unwrap().unwrap();
    owned.status.pool = "retired".to_owned();
    VOLUMES.store(&home.node.records, &key, &owned).await.unwrap();

    assert_eq!(home.volumes.get(PROJECT, NAME).await.unwrap().state, VolumeState::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_growth_that_the_host_refuses_on_its_return_is_given_up() {
    let (network, home, host) = regions().await;
    Holder::Partner(HOME).set_limit(&host.node.records, Some(GIB)).await.unwrap();
    home.create().await;

    network.cut_off(HOST);
    home.volumes.resize(PROJECT, NAME, 2 * GIB).await.unwrap_err();
    assert_eq!(home.volumes.sizes_of(PROJECT).unwrap(), [2 * GIB]);

    network.reconnect(HOST);
    skip(MINUTE).await;
    assert!(home.stored().problem.unwrap().contains("do not fit"));
    assert_eq!(home.volumes.sizes_of(PROJECT).unwrap(), [GIB]);
    assert_eq!(host.node.backend.sizes(), [GIB]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_in_an_expelled_region_is_lost_and_can_be_deleted() {
    let (network, home, _host) = regions().await;
    home.create().await;

    network.expel(HOST);
    skip(HOUR).await;
    assert_eq!(home.stored().state, VolumeState::Lost);

    home.volumes.delete(PROJECT, NAME).await.unwrap();
    assert!(home.volumes.list(PROJECT).unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_period_that_began_and_ended_in_lost_responses_is_paid_for() {
    let (network, home, host) = regions().await;
    home.create().await;
    let files = std::mem::take(&mut *host.node.backend.volumes.lock().unwrap());
    skip(HOUR).await;

    *host.node.backend.volumes.lock().unwrap() = files;
    network.cut_off_after("keep");
    assert_eq!(home.volumes.get(PROJECT, NAME).await.unwrap().state, VolumeState::Lost);
    skip(DAY).await;
    home.volumes.delete(PROJECT, NAME).await.unwrap_err();

    network.reconnect(HOST);
    network.cut_off_after("delete");
    run_for(MINUTE).await;
    let host = host.restart_after(HOUR).await;

    network.reconnect(HOST);
    run_for(5 * MINUTE).await;
    assert!(home.volumes.list(PROJECT).unwrap().is_empty());
    assert_charged(&home.node, &host.node, &[HOUR, DAY]);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_volume_is_adopted_only_after_a_restore_and_can_then_be_deleted() {
    let (_network, home, host) = regions().await;
    let id = home.create().await.id;
    VOLUMES.remove(&home.node.records, &(PROJECT.to_owned(), NAME.to_owned())).await.unwrap();
    run_for(MINUTE).await;
    assert_eq!(home.volumes.list(RESTORED_PROJECT).unwrap(), []);

    let mut batch = RecordBatch::default();
    Restore { backup_at_ms: 0, restored_at_ms: node_api::time::now_ms(), is_caught_up: true }.put(&mut batch);
    home.node.records.commit(batch).await.unwrap();
    let home = home.restart_after(DAY).await;
    run_for(10 * SECOND).await;

    let adopted = home.volumes.list(RESTORED_PROJECT).unwrap().remove(0);
    assert_eq!((adopted.id, adopted.state), (id, VolumeState::Ready));
    home.volumes.delete(RESTORED_PROJECT, &adopted.name).await.unwrap();
    run_for(MINUTE).await;
    assert!(host.node.backend.sizes().is_empty());
    assert_charged(&home.node, &host.node, &[DAY + MINUTE + 13 * SECOND]);
}
