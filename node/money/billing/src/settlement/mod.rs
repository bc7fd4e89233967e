//! Settlement for users: statements, invoices, a month's charges, payments and netting.
//!
//! The protocol is in `consensus-billing`. This module reads what the driver has stored, and passes it decisions.

mod alerts;
mod charges;
mod detail;
mod evidence;
mod html;
mod itemised;
mod netting;
mod parts;
mod payments;
pub(crate) mod routes;
mod statements;

use crate::service::{Accounts, internal};
use consensus_billing::month::MonthKey;
use consensus_billing::period::{Calendar, Period};
use consensus_billing::run::Side;
use cpi::ids::MemberId;
use node_api::billing::ReceiptSide;
use node_api::billing::statement::StatementId;
use node_api::problem::ApiError;
use node_config::Config;
use node_mesh::MeshHandle;
use node_telemetry::spawn::spawn_blocking;

/// The service behind the settlement routes, and the handler of the mesh's billing class. Its queries block.
#[derive(Clone)]
pub struct Settlements {
    accounts: Accounts,
    calendar: Calendar,
    takes_part_in_netting: bool,
    mesh: MeshHandle,
}

/// Selects months. An absent field selects all.
#[derive(Debug, Default)]
struct Selection {
    period: Option<Period>,
    side: Option<ReceiptSide>,
    partner: Option<MemberId>,
}

fn side_of(side: Side) -> ReceiptSide {
    match side {
        Side::Provider => ReceiptSide::Provider,
        Side::Buyer => ReceiptSide::Buyer,
    }
}

impl Settlements {
    /// The service for the records of `accounts`.
    pub fn new(accounts: Accounts, config: &Config, mesh: MeshHandle) -> Self {
        let calendar = Calendar(config.time_zone());
        Self { accounts, calendar, takes_part_in_netting: config.billing.netting, mesh }
    }

    /// Runs a query on a blocking thread.
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Self) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let this = self.clone();
        spawn_blocking(move || query(&this)).await.map_err(internal)?
    }

    fn region(&self, member: MemberId) -> String {
        self.accounts.members.region(member)
    }

    fn member(&self, name: &str) -> Result<MemberId, ApiError> {
        self.accounts.member(name)
    }

    fn id_of(&self, key: MonthKey) -> StatementId {
        let (provider, buyer) = match key.side {
            Side::Provider => (self.accounts.me, key.partner),
            Side::Buyer => (key.partner, self.accounts.me),
        };
        StatementId { provider, buyer, period: key.period }
    }

    /// A month in this region's own pools is selected once, as a purchase, unless sales are asked for.
    fn selects(&self, selection: &Selection, key: MonthKey) -> bool {
        let is_listed = key.side == Side::Buyer || key.partner != self.accounts.me;
        selection.side.map_or(is_listed, |side| side == side_of(key.side))
            && selection.period.is_none_or(|period| period == key.period)
            && selection.partner.is_none_or(|partner| partner == key.partner)
    }
}
