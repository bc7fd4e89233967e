//! Lets the end-to-end tests run a faulty or a prying node. Release builds do not contain this module.

use consensus_core::negotiation::Flaw;
use std::path::Path;

/// Under the name `causeway-flawed`, the node forgets its leases. As `causeway-prying`, it logs what its peers send.
pub(crate) fn inject_if_named(program: &Path) {
    if program.ends_with("causeway-flawed") {
        node_tasks::negotiation::plant(Flaw::ForgetsLeases);
    }
    if program.ends_with("causeway-prying") {
        node_mesh::testing::record_received(|payload| tracing::info!(payload = %payload.escape_ascii(), "received"));
    }
}
