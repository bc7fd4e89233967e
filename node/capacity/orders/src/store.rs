//! The tables of work orders.

use crate::order::Order;
use crate::templates::Template;
use consensus_store::StoreError;
use node_api::orders::OrderNotice;
use node_storage::{Table, tables};

/// Why the orders cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The records cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Not returned: a damaged row is a [`StoreError::Damaged`].
    #[error("the stored work order or template {0} is damaged or was written by a later release")]
    Row(String),
}

/// Orders, by id. Skipping a damaged one could open it a second time.
pub(crate) const ORDER_ROWS: Table<String, Order> = Table::json(tables::ORDERS).under(b"o");
/// Templates, by pool and kind.
pub(crate) const TEMPLATE_ROWS: Table<String, Template> = Table::json(tables::ORDERS).under(b"t");
/// Events that have not been turned into mail, webhook requests and alerts, oldest first.
pub(crate) const NOTICE_ROWS: Table<String, OrderNotice> = Table::json(tables::ORDERS).under(b"n").skipping_damaged();
pub(crate) const ATTACHMENTS: Table<String, Vec<u8>> = Table::plain(tables::ORDER_ATTACHMENTS);

pub(crate) fn attachment_key(order: &str, id: u64) -> String {
    format!("{order}/{id}")
}

node_storage::stored_tables!(json: ORDER_ROWS, TEMPLATE_ROWS, NOTICE_ROWS; binary: ATTACHMENTS);
