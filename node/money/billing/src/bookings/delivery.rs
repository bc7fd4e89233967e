//! Whether bookings have their servers. The provider notifies the buyer of each change, and both raise alerts.

use super::Bookings;
use super::buying::Bought;
use super::selling::{Request, SOLD, current};
use crate::inbox::now;
use crate::rows::unstored;
use consensus_base::time::Timestamp;
use consensus_billing::money::Currency;
use consensus_core::negotiation::Booking;
use cpi::ids::{MemberId, TaskId};
use node_alerts::{Alerts, Fault, NewAlert};
use node_api::problem::ApiError;
use node_api::time::rfc3339;
use node_mesh::Endpoint;
use node_supply::plugins::Plugins;
use node_telemetry::background::{self, Ticks};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Asks a buyer to read a booking now. If the call is lost, its periodic read finds the change.
const CHANGED: Endpoint<TaskId, ()> = Endpoint::new("bookings.changed").timeout(Duration::from_secs(2));
const PERIOD: Duration = Duration::from_secs(2);
/// Missing servers matter from this many ms before a booking begins.
pub(super) const NOTICE_MS: u64 = 86_400_000;
/// A booking ends once its pool has been out of the configuration for this long, which leaves time to undo a mistake.
const POOL_GONE_MAX: Duration = Duration::from_secs(600);

/// The state of a booking's servers.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Delivery {
    /// How many of them its tasks cannot use.
    pub missing: usize,
    pub workers: Vec<String>,
}

impl Delivery {
    fn shortage(&self, booking: &Booking) -> Option<String> {
        let is_due = !booking.is_over(now()) && booking.from().0 <= now().0 + NOTICE_MS;
        (is_due && self.missing > 0)
            .then(|| format!("it lacks {} of its {} servers", self.missing, booking.servers.len()))
    }
}

impl Bought {
    /// Describes the servers that it lacks, if any.
    pub fn shortage(&self) -> Option<String> {
        self.delivery.as_ref()?.shortage(self.booking.as_ref()?)
    }
}

fn announcement(sale: &Booking, buyer: &str) -> NewAlert {
    let amount = |micro: u64| format!("{} {}", Currency::new(&sale.currency).rounded(micro.into()), sale.currency);
    let servers = format!("{} servers of pool {} from {}", sale.servers.len(), sale.pool, rfc3339(sale.from()));

    let (kind, summary) = if sale.is_cancelled {
        let fee = amount(sale.cancellation.map_or(0, |cancellation| cancellation.fee_micro));
        ("booking_withdrawn", format!("{buyer} has cancelled its booking of {servers}, for a fee of {fee}"))
    } else {
        let price = amount(sale.price_after(Timestamp::default()));
        ("booking_sold", format!("{buyer} has booked {servers} until {}, for {price}", rfc3339(sale.until())))
    };
    let next_step = "`causeway booking list` shows the sales, and `causeway booking terms` their terms.".to_owned();
    NewAlert { kind, subject: sale.id.to_string(), summary, next_step, ..NewAlert::default() }
}

struct DeliveryWatch {
    bookings: Bookings,
    plugins: Arc<Plugins>,
    alerts: Alerts,
    /// The servers of each open sale, in the last round.
    previous: BTreeMap<TaskId, Delivery>,
    pool_gone_since: BTreeMap<TaskId, Instant>,
}

impl Bookings {
    /// Reports bookings that have lacked servers for `delay`, or that others have ended, until `stop` is cancelled.
    pub fn watch_delivery(&self, plugins: Arc<Plugins>, alerts: Alerts, delay: Duration, stop: &CancellationToken) {
        self.mesh.serve(CHANGED, self.clone(), |this, provider, id| async move {
            let is_known = this.bought.lock().await.get(&id).is_some_and(|row| row.provider == provider);
            if is_known { this.exchange(id).await.map(drop).map_err(|error| error.detail) } else { Ok(()) }
        });

        let mut watch = DeliveryWatch {
            bookings: self.clone(),
            plugins,
            alerts,
            previous: BTreeMap::new(),
            pool_gone_since: BTreeMap::new(),
        };
        let mut ticks = Ticks::new(PERIOD, stop);
        let rounds = async move {
            while ticks.next().await {
                if let Err(error) = watch.round(delay).await {
                    tracing::warn!(error = error.detail, "failed to check the servers of bookings; will retry");
                }
            }
        };
        background::spawn("booking_delivery", stop.clone().run_until_cancelled_owned(rounds));
    }

    /// The state of the servers of each of these sales.
    pub(super) async fn deliveries(&self, sales: Vec<Booking>) -> Result<Vec<Delivery>, ApiError> {
        if sales.is_empty() {
            return Ok(Vec::new());
        }
        self.negotiate(move |machine, now| {
            let provider = machine.provider();
            let delivery =
                |sale| Delivery { missing: provider.missing_servers(now, sale), workers: provider.workers_of(sale) };
            sales.iter().map(delivery).collect()
        })
        .await
    }

    /// Ends a sale as its provider.
    pub(super) async fn end_sale(&self, id: TaskId) -> Result<Option<Booking>, ApiError> {
        let sale = self.respond(None, Request::Cancel(id), None).await?.booking;
        if let Some(sale) = &sale {
            tracing::info!(booking = %id, buyer = %sale.buyer, "ended a sold booking");
            self.notify_buyer(sale.buyer, id).await;
        }
        Ok(sale)
    }

    async fn notify_buyer(&self, buyer: MemberId, id: TaskId) {
        if self.reaches(buyer) {
            let _ = self.mesh.call(CHANGED, buyer, &id).await;
        }
    }

    fn reaches(&self, member: MemberId) -> bool {
        member == self.accounts.me || self.mesh.is_connected(member)
    }
}

impl DeliveryWatch {
    async fn round(&mut self, delay: Duration) -> Result<(), ApiError> {
        let sales = current(&*self.bookings.sold.lock().await);
        self.end_without_pool(&sales).await?;
        self.announce_sales().await?;

        let mut faults = self.check_sales(sales).await?;
        faults.extend(self.check_purchases().await?);
        self.alerts.observe("booking_unserved", (delay, delay), PERIOD, faults);
        Ok(())
    }

    /// Nothing can refuse the removal of a pool from the configuration file, so its bookings end afterwards.
    async fn end_without_pool(&mut self, sales: &[Booking]) -> Result<(), ApiError> {
        let earlier = std::mem::take(&mut self.pool_gone_since);
        if sales.is_empty() {
            return Ok(());
        }

        let pools: BTreeSet<String> = self.plugins.backends().pools().into_iter().map(|pool| pool.name).collect();
        for sale in sales {
            if pools.contains(&sale.pool) {
                continue;
            }
            let since = earlier.get(&sale.id).copied().unwrap_or_else(Instant::now);
            self.pool_gone_since.insert(sale.id, since);

            if since.elapsed() >= POOL_GONE_MAX {
                tracing::warn!(booking = %sale.id, pool = sale.pool, "ending a booking whose pool no longer exists");
                self.bookings.end_sale(sale.id).await?;
            }
        }
        Ok(())
    }

    /// Alerts the operators of what other regions have bought or cancelled.
    async fn announce_sales(&self) -> Result<(), ApiError> {
        let mut rows = self.bookings.sold.lock().await;
        for (id, row) in rows.iter_mut().filter(|(_, row)| row.is_alert_due) {
            if let Some(sale) = &row.booking {
                self.alerts.raise(announcement(sale, &self.bookings.accounts.members.region(sale.buyer)));
            }
            row.is_alert_due = false;
            SOLD.store(self.bookings.records(), id, row).await.map_err(unstored)?;
        }
        Ok(())
    }

    /// Notifies buyers of changes, and returns the faults of the sales to other regions.
    async fn check_sales(&mut self, sales: Vec<Booking>) -> Result<Vec<Fault>, ApiError> {
        let bookings = &self.bookings;
        let deliveries = bookings.deliveries(sales.clone()).await?;
        let mut faults = Vec::new();
        let mut latest = BTreeMap::new();

        for (sale, delivery) in sales.iter().zip(deliveries) {
            if let Some(why) = delivery.shortage(sale).filter(|_| sale.buyer != bookings.accounts.me) {
                let buyer = bookings.accounts.members.region(sale.buyer);
                let summary = format!("booking {} of {buyer} in pool {}: {why}", sale.id, sale.pool);
                let next_step = "Return servers to service or add some, or end it with `causeway booking cancel`.";
                faults.push(Fault::new(&sale.id.to_string(), summary, next_step, Vec::new()));
            }
            if self.previous.get(&sale.id) != Some(&delivery) {
                bookings.notify_buyer(sale.buyer, sale.id).await;
            }
            latest.insert(sale.id, delivery);
        }

        self.previous = latest;
        Ok(faults)
    }

    /// Alerts the projects whose bookings others have ended, and returns the faults of the open ones.
    async fn check_purchases(&self) -> Result<Vec<Fault>, ApiError> {
        let mut rows = self.bookings.bought.lock().await;
        let summary = |row: &Bought, why: &str| format!("booking {} of project {}: {why:.300}", row.name, row.project);

        let ended: Vec<Bought> = rows.values().filter(|row| row.is_alert_due).cloned().collect();
        for row in ended {
            let by_user = row.cancelled_by.as_ref().map(|user| format!("{user} cancelled it"));
            let alert = NewAlert {
                kind: "booking_cancelled",
                subject: row.order.id.to_string(),
                summary: summary(&row, by_user.as_deref().or(row.problem.as_deref()).unwrap_or("it has ended")),
                next_step: "Its tasks wait, and continue on a new booking of the same name.".to_owned(),
                user: Some(row.user.clone()),
                ..NewAlert::default()
            };
            self.alerts.raise_for(&row.project, alert);
            self.bookings.store_purchase(&mut rows, Bought { is_alert_due: false, ..row }).await?;
        }

        let mut faults = Vec::new();
        for row in rows.values() {
            let is_active = row.booking.as_ref().is_some_and(|it| it.from() <= now() && !it.is_over(now()));
            let is_cut_off = is_active && !self.bookings.reaches(row.provider);
            let why = if is_cut_off { Some("its provider is unreachable".to_owned()) } else { row.shortage() };
            let Some(why) = why else { continue };

            let next_step = "It gets the next free servers. Those that are out of service are not charged, nor is a fee for them if you cancel.";
            let fault = Fault::new(&format!("{}/{}", row.project, row.name), summary(row, &why), next_step, Vec::new());
            faults.push(fault.owned_by(&row.project, Some(&row.user)));
        }
        Ok(faults)
    }
}

#[cfg(test)]
golden::calls!(CHANGED);
