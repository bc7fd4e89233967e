//! Tests of the totals of costs.

use super::kept::{self, Changes, Settled};
use super::spending::Groups;
use consensus_store::{RecordBatch, Records};
use cpi::ids::TaskId;
use cpi::run::RunId;
use node_api::tasks::table::{SpendingGroup, SpendingItem};
use node_testkit::{HOME, Network, Node, RUN};
use serde_json::json;

fn item(id: &str, user: &str, project: &str, micro: i64) -> SpendingItem {
    let cost = json!({ "amount_micro": micro, "agreed_micro": micro, "currency": "CNY", "state": "confirmed" });
    let item = json!({
        "kind": "workspace", "name": "lab", "id": id, "user": user, "project": project,
        "run_ms": 1000, "chip_ms": 0, "cost": cost,
    });
    serde_json::from_value(item).unwrap()
}

/// Two users share a workspace, which has a credit note. Its name is used again, and in another project.
fn grouped(by: SpendingGroup) -> Vec<(String, i64)> {
    let mut groups = Groups::new(by);
    groups.add(item("first", "ann", "vision", 200));
    groups.add(item("first", "bob", "vision", 700));
    groups.add(item("first", "bob", "vision", -100));
    groups.add(item("second", "ann", "vision", 30));
    groups.add(item("third", "ann", "speech", 4));

    let describe = |item: SpendingItem| {
        let owner = format!("{}/{}/{}", item.project, item.id.unwrap_or_default(), item.user.unwrap_or_default());
        (owner, item.cost.amount_micro)
    };
    groups.into_sorted().into_iter().map(describe).collect()
}

#[test]
fn each_grouping_gives_money_only_to_those_who_spent_it() {
    let check = |by, expected: &[(&str, i64)]| {
        let expected: Vec<_> = expected.iter().map(|(owner, micro)| ((*owner).to_owned(), *micro)).collect();
        assert_eq!(grouped(by), expected);
    };

    check(
        SpendingGroup::Item,
        &[("vision/first/bob", 600), ("vision/first/ann", 200), ("vision/second/ann", 30), ("speech/third/ann", 4)],
    );
    check(SpendingGroup::Object, &[("vision/first/", 800), ("vision/second/ann", 30), ("speech/third/ann", 4)]);
    check(SpendingGroup::User, &[("vision//bob", 600), ("//ann", 234)]);
    check(SpendingGroup::Project, &[("vision//", 830), ("speech//ann", 4)]);
}

const ARRAY: TaskId = TaskId([1; 16]);

fn element(number: u8) -> TaskId {
    let mut id = ARRAY;
    id.0[15] += number;
    id
}

/// Stores the confirmed amounts of some elements in one commit.
async fn confirm(records: &Records, array: Option<TaskId>, amounts: &[(u8, Option<u64>)]) {
    let mut changes = Changes::default();
    for (number, micro) in amounts {
        let figures = micro.map(|micro| {
            let figures = json!({ "currency": "CNY", "micro": micro, "run_ms": 1000, "chip_ms": 0 });
            serde_json::from_value::<Settled>(figures).unwrap()
        });
        changes.set(records, RunId { task: element(*number), ..RUN }, array, figures).unwrap();
    }

    let mut batch = RecordBatch::default();
    changes.write(&mut batch);
    records.commit(batch).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_arrays_total_follows_receipts_repetitions_and_credit_notes() {
    let network = Network::default();
    let node = Node::start(&network, HOME).await;
    let records = &node.records;
    let total = |id| kept::read(records, id).unwrap().iter().map(|settled| settled.micro).sum::<u64>();

    confirm(records, Some(ARRAY), &[(1, Some(100)), (2, Some(20))]).await;
    confirm(records, Some(ARRAY), &[(2, Some(20))]).await;
    assert_eq!([total(ARRAY), total(element(1))], [120, 100]);

    // While a correction is open, the run is read by itself.
    confirm(records, Some(ARRAY), &[(2, None)]).await;
    assert_eq!([total(ARRAY), total(element(2))], [100, 0]);

    confirm(records, None, &[(1, Some(60))]).await;
    assert_eq!([total(ARRAY), total(element(1))], [60, 60]);
}
