//! Lets the end-to-end tests show that they detect a faulty node. Release builds do not contain this module.

use consensus_core::negotiation::Flaw;
use std::path::Path;

/// Under the name `causeway-flawed`, the node forgets its leases.
pub(crate) fn inject_if_named(program: &Path) {
    if program.ends_with("causeway-flawed") {
        node_tasks::negotiation::plant(Flaw::ForgetsLeases);
    }
}
