//! The host shares a version with the home's project.

use super::egress::egress;
use super::{NAME, Region, regions};
use crate::catalogue::Entry;
use crate::protocol::Grant;
use crate::rows::COPIES;
use cpi::reason::ReasonCode;
use node_api::access::Owner;
use node_api::dataset_shares::{OfferAcceptance, ShareState};
use node_api::problem::ApiError;
use node_api::time::now_ms;
use node_tasks::service::datasets::DatasetCatalogue as _;
use node_testkit::{DAY, HOME, HOST, MINUTE, PROJECT, SECOND, THIRD, run_for, skip};

const READER: Owner<'_> = Owner { user: "bo", project: PROJECT };

async fn share(host: &Region, entry: &Entry) {
    host.datasets.share(entry, (HOME, PROJECT), now_ms() + DAY.as_millis() as u64, "ada").await.unwrap();
}

async fn accept(home: &Region, owner: Owner<'_>, name: Option<&str>) -> Result<Entry, ApiError> {
    let request = OfferAcceptance { source: format!("host/{PROJECT}/{NAME}"), name: name.map(str::to_owned) };
    home.datasets.accept_offer(owner, &request).await
}

async fn shared(home: &Region, host: &Region) -> Entry {
    host.put(NAME).await;
    share(host, &host.entry()).await;
    accept(home, READER, None).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_reader_pays_for_each_transfer_and_no_rent_and_the_owner_sees_who_read() {
    let (_network, home, host) = regions().await;
    let entry = shared(&home, &host).await;
    let content = entry.1.content.unwrap();
    assert_eq!(accept(&home, READER, None).await.unwrap().0, entry.0);

    let unpaid = Grant { id: entry.1.id, reader: HOME, egress: Some(0) };
    assert_eq!(host.datasets.grant(HOME, unpaid).await.unwrap_err().code, ReasonCode::NotPermitted);

    home.datasets.confirm_read(&entry, "bo", 0).await.unwrap();
    for transfers in 1..=2 {
        home.copy_to(HOME).await;
        assert!(home.has(content));
        assert_eq!(egress(&home, &host), vec![content.size_bytes; transfers]);

        home.datasets.drop_copy(HOME, entry.1.id, content).await.unwrap();
        home.datasets.update(&entry.0, |version, _| version.stored_in = vec![HOST]).await.unwrap();
    }

    skip(2 * MINUTE).await;
    assert!(home.view().charges.is_empty() && home.view().task.is_none());
    assert_eq!(host.datasets.guest_bytes().unwrap().0, 0);

    let share = host.view().shares.remove(0);
    assert_eq!((share.state, share.read_by[0].user.as_str()), (ShareState::Accepted, "bo"));
    assert_eq!(share.sent_to, ["home"]);
}

#[tokio::test(start_paused = true)]
async fn every_end_of_a_share_removes_the_readers_files_within_thirty_seconds() {
    for end in ["revocation", "date", "deletion"] {
        let (_network, home, host) = regions().await;
        let entry = shared(&home, &host).await;
        home.copy_to(HOME).await;

        match end {
            "revocation" => assert!(host.datasets.revoke(&host.entry().0, HOME, PROJECT).await.unwrap()),
            "date" => skip(DAY).await,
            _ => host.delete().await,
        }
        let refused = home.datasets.confirm_read(&entry, "bo", 0).await.unwrap_err();
        assert!(refused.detail.contains("no longer shared"), "{end}: {refused}");

        run_for(30 * SECOND).await;
        assert!(!home.has(entry.1.content.unwrap()), "{end}");
        assert_eq!(
            (home.view().state.as_str(), COPIES.rows(&host.node.records).within(&HOME).count()),
            ("unshared", 0)
        );
        assert!(home.datasets.resolve(PROJECT, &NAME.parse().unwrap()).await.is_err(), "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_reaches_an_idle_reader_once_the_link_is_back() {
    let (network, home, host) = regions().await;
    let entry = shared(&home, &host).await;
    home.copy_to(HOME).await;

    network.cut_off(HOST);
    host.datasets.revoke(&host.entry().0, HOME, PROJECT).await.unwrap();
    assert_eq!(home.datasets.confirm_read(&entry, "bo", 0).await.unwrap_err().code, ReasonCode::PeerUnreachable);

    network.reconnect(HOST);
    run_for(30 * SECOND).await;
    assert!(!home.has(entry.1.content.unwrap()));

    // A new share becomes a new version.
    share(&host, &host.entry()).await;
    assert_eq!(accept(&home, READER, None).await.unwrap().0.1, (NAME.to_owned(), 2));
}

#[tokio::test(start_paused = true)]
async fn a_share_is_for_one_project_within_its_residency_and_replaces_nothing() {
    let (_network, home, host) = regions().await;
    let third = home.add_peer(THIRD).await;
    home.put_with(NAME, b"the reader's own", 1).await;
    host.put(NAME).await;

    let residency = vec![format!("@{HOME}"), format!("@{HOST}")];
    host.datasets.update(&host.entry().0, |version, _| version.residency = residency).await.unwrap();
    assert!(host.datasets.share(&host.entry(), (THIRD, PROJECT), u64::MAX, "ada").await.is_err());
    share(&host, &host.entry()).await;

    assert!(third.datasets.offers_to(PROJECT).await.unwrap().items.is_empty());
    assert!(accept(&home, Owner { user: "bo", project: "other" }, None).await.is_err());
    assert!(accept(&home, READER, None).await.unwrap_err().detail.contains("other or newer data"));

    let entry = accept(&home, READER, Some("theirs")).await.unwrap();
    assert_eq!(home.datasets.offers_to(PROJECT).await.unwrap().items[0].accepted_as.as_deref(), Some("theirs@1"));

    let abroad = Grant { id: entry.1.id, reader: THIRD, egress: Some(1) };
    assert!(host.datasets.grant(HOME, abroad).await.unwrap_err().detail.contains("cannot be in third"));
    assert!(home.datasets.share(&entry, (HOST, "other"), u64::MAX, "bo").await.is_err());

    let too_long = home.datasets.confirm_read(&entry, "bo", now_ms() + 2 * DAY.as_millis() as u64).await.unwrap_err();
    assert!(too_long.detail.contains("could not continue from a checkpoint"), "{too_long}");
}
