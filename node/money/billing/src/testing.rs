//! Starts billing in the regions that tests simulate in one process.

use crate::driver::{DriverParts, start_driver};
use crate::index::ReceiptIndex;
use crate::store::NodeStore;
use crate::{Accounts, Inbox};
use bytes::Bytes;
use consensus_billing::Identity;
use cpi::ids::MemberId;
use node_config::Config;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::background;
use node_telemetry::metrics::Metrics;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Spawns the driver with the default settings, on the records of `negotiation`. It meters no machines.
pub fn spawn(
    identity: Identity,
    negotiation: &NegotiationHandle,
    members: &KnownMembers,
    mesh: &MeshHandle,
    stop: &CancellationToken,
) -> Accounts {
    let tasks = negotiation.read_model();
    let store = NodeStore {
        records: tasks.records().records().clone(),
        tasks: Arc::clone(tasks),
        basis: Arc::new(|_, _| None),
        index: Arc::new(ReceiptIndex::new(identity.me)),
    };
    let parts = DriverParts {
        inbox: Inbox::new(identity.me),
        identity,
        store,
        negotiation: negotiation.clone(),
        members: members.clone(),
        mesh: mesh.clone(),
        allocations: None,
    };

    let mut config = Config::default();
    config.billing.time_zone = "UTC".to_owned();

    let (accounts, driver) = start_driver(parts, &config, &Metrics::new(), stop.clone());
    background::spawn("billing", driver);
    accounts
}

/// Takes other members' frames for the driver of `accounts`.
pub fn frame_receiver(accounts: &Accounts) -> Box<dyn Fn(MemberId, Bytes) + Send> {
    let inbox = accounts.inbox.clone();
    Box::new(move |from, frame| inbox.receive(from, frame))
}
