//! Starts credit scores, appeals and probes, once the features that supply their evidence are running.

use super::placement::Placement;
use crate::http::Extensions;
use anyhow::{Context as _, anyhow};
use consensus_store::Records;
use node_alerts::Alerts;
use node_config::NodeConfig;
use node_credit::{Credit, CreditParts};
use node_identity::Identity;
use node_membership::join::Membership;
use node_mesh::MeshHandle;
use node_registry::dictionary::DictionaryService;
use node_registry::interface::Registry;
use node_telemetry::metrics::Metrics;
use std::sync::Arc;

/// The other features that credit uses.
pub(super) struct Dependencies<'a> {
    pub placement: &'a Placement,
    pub records: &'a Records,
    pub mesh: &'a MeshHandle,
    pub registry: &'a Arc<dyn Registry>,
    pub dictionary: &'a DictionaryService,
    pub intake: &'a node_intake::Intake,
    pub disputes: &'a node_intake::disputes::Disputes,
    pub alerts: &'a Alerts,
    pub metrics: &'a Metrics,
}

/// Loads the service and installs it for the routes. Billing must be in `extensions`. The caller runs the service and
/// lets it serve peers.
pub(super) fn open(
    config: &NodeConfig,
    (membership, identity): (&Membership, &Identity),
    with: Dependencies<'_>,
    extensions: &mut Extensions,
) -> anyhow::Result<Credit> {
    let placement = with.placement;
    let parts = CreditParts {
        me: membership.member,
        federation: membership.federation.id,
        signing_key: identity.signing_key().clone(),
        probes: config.probes.clone(),
        records: with.records.clone(),
        queue: Arc::clone(&placement.evidence),
        members: placement.members.clone(),
        mesh: with.mesh.clone(),
        negotiation: placement.negotiation.clone(),
        tasks: placement.tasks.service(),
        plugins: Arc::clone(&placement.plugins),
        intake: with.intake.clone(),
        disputes: with.disputes.clone(),
        orders: placement.orders.clone(),
        settlements: extensions.get().cloned().context("billing has not started")?,
        registry: Arc::clone(with.registry),
        dictionary: with.dictionary.clone(),
        alerts: with.alerts.clone(),
    };
    let credit = Credit::open(parts, with.metrics).map_err(|error| anyhow!(error.detail))?;
    extensions.insert(credit.clone());
    Ok(credit)
}
