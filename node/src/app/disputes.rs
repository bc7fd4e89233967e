//! Starts the disputes of identifiers.

use super::placement::Placement;
use anyhow::Context as _;
use consensus_store::Records;
use node_alerts::Alerts;
use node_intake::disputes::{DisputeParts, Disputes};
use node_mesh::MeshHandle;
use node_registry::dictionary::DictionaryService;
use node_registry::interface::Registry;
use std::sync::Arc;

/// Loads the disputes. The caller runs the service and lets it serve supply notices.
pub(super) fn open(
    placement: &Placement,
    records: &Records,
    registry: &Arc<dyn Registry>,
    dictionary: &DictionaryService,
    mesh: &MeshHandle,
    alerts: &Alerts,
) -> anyhow::Result<Disputes> {
    let parts = DisputeParts {
        records: records.clone(),
        registry: Arc::clone(registry),
        dictionary: dictionary.clone(),
        members: placement.members.clone(),
        mesh: mesh.clone(),
        plugins: Arc::clone(&placement.plugins),
        pools: Arc::clone(&placement.pools),
        alerts: alerts.clone(),
    };
    Disputes::open(parts).context("reading the disputes of identifiers")
}
