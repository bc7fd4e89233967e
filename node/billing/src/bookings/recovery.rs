//! After a restore, the provider takes back what it signed for its buyers, and sells nothing until it has heard them all.

use super::Bookings;
use super::selling::{Request, SOLD, Sold};
use consensus_billing::SignedBooking;
use consensus_core::negotiation::Booking;
use cpi::ids::MemberId;
use node_api::problem::{ApiError, Code};
use node_mesh::{CallError, Endpoint, StreamClass};
use std::error::Error;

const COPIES: Endpoint<(), Vec<SignedBooking>> = Endpoint::new("bookings.copies").bytes_max(1 << 10, 2 << 20);
/// Maximum number of copies that a buyer returns, those that end last.
const COPIES_MAX: usize = 1_000;

/// Orders the states of one booking: it is extended, and perhaps cancelled at last.
fn progress(booking: &Booking) -> (usize, bool) {
    (booking.periods.len(), booking.is_cancelled)
}

impl Bookings {
    pub(super) fn serve_copies(&self) {
        self.mesh.serve(COPIES, self.clone(), |this, provider, ()| async move {
            let rows = this.bought.lock().await;
            let mut found: Vec<_> = rows.values().filter(|row| row.provider == provider).collect();
            found.sort_by_key(|row| row.order.until);
            Ok::<_, String>(found.iter().rev().filter_map(|row| row.copy.clone()).take(COPIES_MAX).collect())
        });
    }

    /// Fails while a restored node may lack a sale that bears on the request. The buyer then repeats it.
    pub(super) fn check_caught_up(&self, buyer: Option<MemberId>, request: &Request) -> Result<(), ApiError> {
        let is_awaited = |member: &MemberId| {
            let matters = matches!(request, Request::Order(_)) || buyer == Some(*member);
            matters && *member != self.accounts.me && self.mesh.is_muted(*member, StreamClass::Billing)
        };
        let Some(member) = self.mesh.peers().into_iter().map(|peer| peer.member).find(is_awaited) else {
            return Ok(());
        };
        let region = self.accounts.members.region(member);
        Err(ApiError::new(Code::Unavailable, format!("the provider was restored, and has yet to hear from {region}")))
    }

    /// Fetches, verifies and stores the sales to `buyer` that are later than the stored ones. Call it before that
    /// region's receipts are recovered.
    ///
    /// # Errors
    /// The buyer does not respond, or the sales cannot be stored. The call can be repeated.
    pub async fn recover(&self, buyer: MemberId) -> Result<(), Box<dyn Error + Send + Sync>> {
        let copies = match self.mesh.call(COPIES, buyer, &()).await {
            Err(CallError::Unsupported { .. }) => return Ok(()),
            copies => copies?,
        };
        let (me, federation) = (self.accounts.me, self.accounts.federation);
        let mut rows = self.sold.lock().await;
        for copy in &copies {
            let Some(booking) = copy.verified(&federation, |key| self.accounts.members.may_sign(me, key)) else {
                continue;
            };
            let known = rows.get(&booking.id).and_then(|row| row.booking.as_ref());
            if booking.buyer == buyer && known.is_none_or(|known| progress(known) < progress(&booking)) {
                let (id, row) = (booking.id, Sold { booking: Some(booking), is_billed: false });
                SOLD.store(self.records(), &id, &row).await?;
                rows.insert(id, row);
            }
        }
        drop(rows);
        Ok(self.update_sales().await.map_err(|error| error.detail)?)
    }
}
