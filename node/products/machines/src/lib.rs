//! Rented machines: virtual machines and bare servers that a project has in any region until it deletes them.
//!
//! ```text
//! /v1/machines -> Machines (the project's region: name, choice, quota, purchase)
//!                    | offers, orders
//!                    v
//! /v1/operations -> Hosting (the machine's region: admission, price, sale) -> operations, polls -> platform
//! ```
//!
//! The exchange is that of lasting volumes. Each side stores its intent before it acts, and the owner repeats its order
//! until it is confirmed. The same call renews the lease, and returns the state that the provider's polls have found.
//! The negotiator admits and prices machines, and billing charges their periods as rent.
//!
//! A machine holds a tenant's data, so only a person's request deletes one. A lapsed lease, a spent budget, a drain
//! or a ban at most stops it.

#![doc(hidden)]

mod boot;
mod dependants;
mod due;
mod hosting;
mod operations;
mod owned;
mod protocol;
mod rent;
mod routes;
mod store;
mod terms;

pub use owned::Machines;
pub use routes::router;

use consensus_store::Records;
use cpi::reason::{Reason, ReasonCode};
use node_alerts::Alerts;
use node_api::problem::{ApiError, Code};
use node_billing::Accounts;
use node_billing::budgets::Budgets;
use node_guests::Guests;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_orders::Orders;
use node_streams::Streams;
use node_supply::hosts::Hosts;
use node_supply::operations::service::OperationService;
use node_tasks::negotiation::{HandleError, NegotiationHandle};
use std::sync::Arc;

/// For how long the record of a machine that no longer exists is kept, so that its owner learns what became of it.
const REMEMBERED_MS: u64 = 30 * 86_400_000;

/// The dependencies of the service.
pub struct MachineParts {
    /// The node's records.
    pub records: Records,
    /// Carries the calls between a machine's two regions.
    pub mesh: MeshHandle,
    /// The members and their names.
    pub members: KnownMembers,
    /// Knows prices, policy, quotas and free capacity.
    pub negotiation: NegotiationHandle,
    /// Acts on this region's platforms.
    pub operations: Arc<OperationService>,
    /// Knows how bare servers were handed over.
    pub orders: Orders,
    /// Knows the drains.
    pub hosts: Arc<Hosts>,
    /// `None` if billing is turned off.
    pub accounts: Option<Accounts>,
    /// Knows whose money is spent.
    pub budgets: Budgets,
    /// Carries SSH and ports.
    pub streams: Streams,
    /// Traces and bans the users of other regions.
    pub guests: Arc<Guests>,
    /// Reaches owners and operators.
    pub alerts: Alerts,
}

fn failed(error: impl std::fmt::Display) -> Reason {
    Reason::new(ReasonCode::Internal, format!("failed to access the stored machines: {error}"))
}

fn busy(error: HandleError) -> Reason {
    Reason::new(ReasonCode::Busy, error.to_string())
}

/// The general sentences of reason codes are about tasks, so the detail stands alone.
fn words(reason: &Reason) -> String {
    if reason.detail.is_empty() { reason.to_string() } else { reason.detail.clone() }
}

/// Rewords a quota's refusal of a resize, whose amount is what the machine would gain.
fn of_growth(reason: Reason) -> Reason {
    if reason.code == ReasonCode::QuotaExceeded {
        return Reason::new(reason.code, format!("{} (beyond what the machine has now)", reason.detail));
    }
    reason
}

fn refused(reason: Reason) -> ApiError {
    let (code, hint) = match reason.code {
        ReasonCode::QuotaExceeded => {
            (Code::Refused, "Stopped machines count too. `causeway quota show` has the project's quota.")
        }
        ReasonCode::Contended => (Code::Conflict, "`causeway machine list` shows the states."),
        ReasonCode::BudgetExceeded => (Code::Refused, "See `causeway budget list` and `causeway balance list`."),
        _ => (ApiError::from(reason.clone()).code, "`causeway pool list` shows the pools and what is free."),
    };
    ApiError::new(code, words(&reason)).reason(reason.code).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quotas_refusal_of_a_resize_speaks_of_growth() {
        let detail = "the quota of project lab on cores is 3, with 2 in use; the machine needs 2";
        let refusal = of_growth(Reason::new(ReasonCode::QuotaExceeded, detail));
        assert!(refusal.detail.ends_with("the machine needs 2 (beyond what the machine has now)"), "{refusal}");

        let cordoned = Reason::new(ReasonCode::PoolCordoned, "pool vms is cordoned");
        assert_eq!(of_growth(cordoned.clone()), cordoned);
    }
}
