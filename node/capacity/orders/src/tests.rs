//! The service on real records: what is stored, and what a restart keeps.

use crate::order::tests::key;
use crate::service::now;
use crate::store::{ATTACHMENTS, NOTICE_ROWS, ORDER_ROWS, attachment_key};
use crate::{NewOrder, OrderKey, Orders, OrdersParts};
use adapter_contract::vault::Vault;
use consensus_store::Records;
use cpi::resource::Quantity;
use jiff::SignedDuration;
use node_access::Access;
use node_api::orders::{OrderKind, OrderState, OrderView};
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;
use node_storage::tables::ORDERS;
use serde_json::{Value, json};
use std::sync::Arc;

const RETENTION: SignedDuration = SignedDuration::from_hours(24);

struct Node {
    folder: tempfile::TempDir,
    records: Records,
}

impl Node {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { records: Records::open(&folder.path().join("records")).unwrap(), folder }
    }

    /// A service that knows only what is stored.
    fn restart(&self) -> Orders {
        let vault = Arc::new(Vault::open(&self.folder.path().join("vault"), &self.folder.path().join("key")).unwrap());
        let (region, records) = ("east".to_owned(), self.records.clone());
        let time_zone = "UTC".to_owned();
        Orders::open(OrdersParts { region, time_zone, records, vault, stored_pools: Arc::new(Arc::default) }).unwrap()
    }
}

fn task_order() -> NewOrder {
    let new = NewOrder::new(key(OrderKind::Task, 1), "rack", "gpu", Quantity::default());
    NewOrder { command: Some("run with-canary".to_owned()), ..new }
}

async fn act(orders: &Orders, id: &str, request: Value) -> Result<OrderView, ApiError> {
    let access = Access::open("east", None).unwrap();
    orders.act(&access, &Caller::operator(), id, serde_json::from_value(request).unwrap()).await
}

#[tokio::test]
async fn an_order_is_opened_once_and_its_command_is_stored_encrypted() {
    let (node, id) = (Node::new(), task_order().key.id());
    let orders = node.restart();
    let (first, second) = tokio::join!(orders.open_order(task_order()), orders.open_order(task_order()));
    let again = node.restart().open_order(task_order()).await;
    assert!(first == second && first == again);
    assert_eq!(NOTICE_ROWS.rows(&node.records).page(9).unwrap().len(), 1);

    let orders = node.restart();
    assert_eq!(orders.command(&Caller::operator(), &id).err().map(|error| error.code), Some(Code::Conflict));
    act(&orders, &id, json!({ "action": "claim" })).await.unwrap();
    assert_eq!(node.restart().command(&Caller::operator(), &id).unwrap().command, "run with-canary");
    let rows = node.records.scan(ORDERS, &[], None, 9).unwrap();
    assert!(rows.iter().all(|(_, row)| !String::from_utf8_lossy(row).contains("canary")));
}

#[tokio::test]
async fn of_two_changes_at_one_revision_one_gets_a_conflict() {
    let node = Node::new();
    let orders = node.restart();
    let id = orders.open_order(task_order()).await.unwrap().view.id.clone();
    let (claim, reject) =
        (json!({ "action": "claim", "revision": 1 }), json!({ "action": "reject", "revision": 1, "reason": "no" }));
    let (first, second) = tokio::join!(act(&orders, &id, claim), act(&orders, &id, reject));
    assert_eq!((first.unwrap().state, second.unwrap_err().code), (OrderState::InProgress, Code::Conflict));
}

#[tokio::test]
async fn begun_work_is_torn_down_and_only_ended_orders_are_removed() {
    let (node, key, operator) = (Node::new(), task_order().key, Caller::operator());
    let orders = node.restart();
    orders.open_order(task_order()).await.unwrap();
    act(&orders, &key.id(), json!({ "action": "claim" })).await.unwrap();
    let attached = orders.attach(&operator, &key.id(), "rack.png", b"picture").await.unwrap().attachments[0].id;
    let content = || ATTACHMENTS.get(&node.records, &attachment_key(&key.id(), attached)).unwrap();

    let due_at = orders.get(&key).unwrap().view.due_at;
    orders.handle_timeouts(due_at, RETENTION).await.unwrap();
    let orders = node.restart();
    assert_eq!(orders.get(&key).unwrap().view.state, OrderState::Overdue);
    assert!(content().is_some());

    orders.handle_timeouts(now() + RETENTION * 2, RETENTION).await.unwrap();
    let left = ORDER_ROWS.rows(&node.records).page(9).unwrap();
    assert!(matches!(&left[..], [(_, one)] if matches!(one.key(), OrderKey::TaskTearDown(_)) && one.view.late));
    assert!(content().is_none() && orders.get(&key).is_none());
}
