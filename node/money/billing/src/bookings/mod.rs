//! Bookings at a node: sells this region's servers, buys those of any region, and has both billed.
//!
//! ```text
//! buyer: store the request -> call the provider ---------> provider: choose servers -> store -> respond
//!        store the response <-----------------------------------------------------------------'
//! ```
//!
//! Only the provider's disk says whose a server is. The buyer repeats a request until it has the response, and a
//! request states its result, so a crash or a partition can neither sell a server twice nor lose a sale.

mod buying;
mod cancelling;
pub(crate) mod committed;
mod delivery;
mod dependants;
mod deposit;
mod recovery;
mod reserving;
pub(crate) mod routes;
mod selling;
mod views;

use crate::inbox::{Decision, now};
use crate::service::Accounts;
use crate::store::NodeStore;
use buying::{BOUGHT, Bought};
use consensus_base::time::{Now, Timestamp};
use consensus_billing::store::ReadError;
use consensus_billing::{Billing, Identity, SettleError};
use consensus_core::negotiation::Negotiator;
use consensus_store::{Records, StoreError};
use cpi::ids::TaskId;
use node_api::problem::ApiError;
use node_mesh::MeshHandle;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::background;
use selling::{SOLD, Sold};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// Interval at which requests are repeated, and bookings reported to billing.
const ROUND: Duration = Duration::from_secs(2);

type Rows<T> = BTreeMap<TaskId, T>;

fn load(records: &Records) -> Result<(Rows<Sold>, Rows<Bought>), StoreError> {
    Ok((SOLD.rows(records).collect::<Result<_, _>>()?, BOUGHT.rows(records).collect::<Result<_, _>>()?))
}

/// Whether this region has sold or bought a booking with this id. Blocking.
pub(crate) fn is_booking(records: &Records, id: TaskId) -> Result<bool, StoreError> {
    Ok(SOLD.contains(records, &id)? || BOUGHT.contains(records, &id)?)
}

/// Whether the booking `id` is charged `price_hour_micro` as the mean of several rates. Blocking.
pub(crate) fn is_average_price(records: &Records, id: TaskId, price_hour_micro: u64) -> Result<bool, StoreError> {
    let sold = SOLD.get(records, &id)?.and_then(|sold| sold.booking);
    let bought = BOUGHT.get(records, &id)?.and_then(|bought| bought.booking);

    let mut periods = sold.iter().chain(&bought).flat_map(|booking| &booking.periods);
    Ok(periods.any(|period| period.is_average && period.price_hour_micro == price_hour_micro))
}

/// Reads the stored bookings. Apply the result to the negotiator before it handles any ask.
///
/// # Errors
/// The records cannot be read.
pub fn restore_bookings(records: &Records) -> Result<impl FnOnce(&mut Negotiator) + use<>, StoreError> {
    let (sold, bought) = load(records)?;
    Ok(move |machine: &mut Negotiator| {
        machine.set_sold(now(), selling::current(&sold));
        machine.set_bought(now(), buying::by_name(&bought));
    })
}

/// The service behind the booking routes. Clones share it.
#[derive(Clone)]
pub struct Bookings {
    accounts: Accounts,
    identity: Arc<Identity>,
    mesh: MeshHandle,
    negotiation: NegotiationHandle,
    /// Copies of the tables. A lock is held from a change until it is on disk, and never during a call to a peer.
    sold: Arc<Mutex<Rows<Sold>>>,
    bought: Arc<Mutex<Rows<Bought>>>,
    started_at: Timestamp,
    /// When the sales were last metered, in ms.
    metered_at: Arc<AtomicU64>,
}

impl Bookings {
    /// Serves buyers, and keeps the bookings up to date until `stop`.
    ///
    /// # Errors
    /// The records cannot be read.
    pub fn start(
        accounts: Accounts,
        identity: Identity,
        mesh: MeshHandle,
        negotiation: NegotiationHandle,
        stop: &CancellationToken,
    ) -> Result<Self, StoreError> {
        recovery::reopen_escrowed(&accounts.store.records)?;
        let (sold, bought) = load(&accounts.store.records)?;
        let (sold, bought) = (Arc::new(Mutex::new(sold)), Arc::new(Mutex::new(bought)));
        let bookings = Self {
            accounts,
            identity: Arc::new(identity),
            mesh,
            negotiation,
            sold,
            bought,
            started_at: now(),
            metered_at: Arc::new(AtomicU64::new(now().0)),
        };
        bookings.serve();
        bookings.serve_copies();
        let warn = |result: Result<(), ApiError>| {
            if let Err(error) = result {
                tracing::warn!(error = error.detail, "failed to update the bookings; will retry");
            }
        };
        background::every("sold_bookings", ROUND, stop, bookings.clone(), move |it| async move {
            warn(it.update_sales().await);
        });
        background::every("bought_bookings", ROUND, stop, bookings.clone(), move |it| async move {
            warn(it.update_purchases().await);
        });
        Ok(bookings)
    }

    fn records(&self) -> &Records {
        &self.accounts.store.records
    }

    /// Applies a change to billing. Returns whether it is on disk, which it never is if billing is turned off.
    async fn bill(
        &self,
        change: impl FnOnce(&mut Billing<NodeStore>) -> Result<(), ReadError> + Send + 'static,
    ) -> bool {
        let change = move |billing: &mut Billing<NodeStore>| change(billing).map_err(SettleError::from);
        self.accounts.decide(Decision::Recover(Box::new(change))).await.is_ok()
    }

    async fn negotiate<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Negotiator, Now) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        Ok(self.negotiation.update(change).await?)
    }
}

node_storage::stored_tables!(json: SOLD, BOUGHT);
