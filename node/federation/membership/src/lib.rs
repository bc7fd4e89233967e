//! Membership of the federation: founding and joining, votes on proposals, the roster that the mesh admits, and recovery of the
//! registry after a lost quorum.

mod dependants;
pub mod epochs;
pub mod first_start;
mod governance;
pub mod join;
pub mod known;
pub mod location;
mod paths;
pub mod proposals;
pub mod recovery;
pub mod roster;
pub mod rotation;
pub mod routes;
pub mod service;
pub mod status;
pub mod witness;

pub use epochs::superseded::check_not_superseded;
pub use governance::{Governance, GovernanceParts, router as governance_router};
pub use join::initial_policy::{InitialRules, apply_initial_rules, request_rules};
pub use recovery::canvass::{CanvassError, follow_recoveries, recover_with_members};
pub use recovery::consent::ConsentHandler;
