//! After a restore, a region takes back what it signed: its sales from the buyers, and its purchases from the providers.
//! It sells nothing until every buyer has responded.

use super::Bookings;
use super::buying::BOUGHT;
use super::deposit::Deposit;
use super::selling::{Request, Response, SOLD, replacing};
use consensus_billing::{SignedBooking, SignedPurchase};
use consensus_core::negotiation::Booking;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_api::problem::{ApiError, Code};
use node_mesh::{Endpoint, StreamClass};
use node_storage::restore;
use std::error::Error;

const COPIES: Endpoint<(), Vec<SignedBooking>> = Endpoint::new("bookings.copies").bytes_max(1 << 10, 2 << 20);
/// Maximum number of copies that a buyer returns, those that end last.
const COPIES_MAX: usize = 1_000;
/// The caller's purchases after an id, each with the present state of its booking.
const PURCHASES: Endpoint<Option<TaskId>, Vec<(TaskId, SignedPurchase, Response)>> =
    Endpoint::new("bookings.purchases").bytes_max(1 << 10, 2 << 20);
const PURCHASES_PER_PAGE: usize = 10;
/// A booking is billed within this time after its end, in ms.
const BILLED_WITHIN_MS: u64 = 3_600_000;

type Failure = Box<dyn Error + Send + Sync>;

/// Orders the states of one booking: it is extended, and perhaps cancelled at last.
fn progress(booking: &Booking) -> (usize, bool) {
    (booking.periods.len(), booking.is_cancelled)
}

/// After a restore, the bookings from the escrow are newer than the ledger. Has those billed again that were not over at
/// the time of the backup; billing counts each period once. Blocking.
pub(super) fn reopen_escrowed(records: &Records) -> Result<(), StoreError> {
    let Some(last) = restore::last(records)?.filter(|last| !last.is_caught_up) else { return Ok(()) };
    let since_ms = last.backup_at_ms.saturating_sub(BILLED_WITHIN_MS);
    let mut batch = RecordBatch::default();

    for row in SOLD.rows(records) {
        let (id, mut sold) = row?;
        if sold.booking.as_ref().is_some_and(|booking| booking.until().0 >= since_ms) {
            sold.is_billed = false;
            SOLD.put(&mut batch, &id, &sold);
        }
    }

    for row in BOUGHT.rows(records) {
        let (id, mut bought) = row?;
        if bought.booking.is_some() && bought.order.until.0 >= since_ms {
            bought.is_billed = false;
            BOUGHT.put(&mut batch, &id, &bought);
            crate::labels::put_booking(&mut batch, id, bought.user.clone(), &bought.name);
        }
    }
    records.write_unsynced(batch)
}

impl Bookings {
    pub(super) fn serve_copies(&self) {
        self.mesh.serve(COPIES, self.clone(), |this, provider, ()| async move {
            let rows = this.bought.lock().await;
            let mut found: Vec<_> = rows.values().filter(|row| row.provider == provider).collect();
            found.sort_by_key(|row| row.order.until);
            Ok::<_, String>(found.iter().rev().filter_map(|row| row.copy.clone()).take(COPIES_MAX).collect())
        });
        self.mesh.serve(PURCHASES, self.clone(), |this, buyer, after: Option<TaskId>| async move {
            let (rows, mut page) = (this.sold.lock().await, Vec::new());
            for (id, row) in rows.iter() {
                let is_own = row.booking.as_ref().is_some_and(|booking| booking.buyer == buyer);
                if let Some(purchase) = &row.purchase
                    && is_own
                    && Some(*id) > after
                    && page.len() < PURCHASES_PER_PAGE
                {
                    page.push((*id, purchase.clone(), this.response(row.booking.clone(), None)));
                }
            }
            Ok::<_, String>(page)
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

    /// Fetches, verifies and stores the bookings with `member` that are later than the stored ones. Call it before that
    /// region's receipts are recovered.
    ///
    /// # Errors
    /// It does not respond, or the bookings cannot be stored. The call can be repeated.
    pub async fn recover(&self, member: MemberId) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.recover_sales(member).await?;
        self.recover_purchases(member).await
    }

    async fn recover_purchases(&self, provider: MemberId) -> Result<(), Failure> {
        let mut after: Option<TaskId> = None;
        loop {
            let page = self.mesh.call(PURCHASES, provider, &after).await?;
            let last = page.last().map(|(id, ..)| *id);
            if last <= after {
                break;
            }
            after = last;
            for (_, purchase, response) in page {
                self.recover_purchase(provider, &purchase, response).await?;
            }
        }
        if after.is_some() {
            self.update_purchases().await.map_err(|error| error.detail)?;
        }
        Ok(())
    }

    /// The booking counts only as far as this region's own signed order covers it.
    async fn recover_purchase(
        &self,
        provider: MemberId,
        purchase: &SignedPurchase,
        response: Response,
    ) -> Result<(), Failure> {
        let (me, federation) = (self.accounts.me, self.accounts.federation);
        let signed = purchase.verified::<Deposit>(&federation, |key| self.accounts.members.may_sign(me, key));
        let signed = signed.and_then(|deposit| deposit.open(&self.identity));
        let Some(mut row) = signed.filter(|row| row.provider == provider) else { return Ok(()) };
        let (id, mut rows) = (row.order.id, self.bought.lock().await);
        if let Some(known) = rows.get(&id) {
            let is_current =
                |booking: &Booking| booking.is_cancelled || (!row.is_cancelled && booking.until() >= row.order.until);
            if known.booking.as_ref().is_some_and(is_current) {
                return Ok(());
            }
            // It was confirmed, extended or cancelled since the backup. A cancellation that is still pending stays.
            row.pending = known.pending.clone().filter(|_| known.is_cancelled);
            row.is_cancelled |= known.is_cancelled;
            row.cancelled_at = row.cancelled_at.or(known.cancelled_at);
        }
        row.apply(&Request::Read(id), Ok(response));
        crate::labels::note_booking(self.records(), id, row.user.clone(), &row.name).await?;
        Ok(self.store_purchase(&mut rows, row).await.map_err(|error| error.detail)?)
    }

    async fn recover_sales(&self, buyer: MemberId) -> Result<(), Failure> {
        let copies = self.mesh.call(COPIES, buyer, &()).await?;
        let (me, federation) = (self.accounts.me, self.accounts.federation);
        let mut rows = self.sold.lock().await;
        for copy in &copies {
            let Some(booking) = copy.verified(&federation, |key| self.accounts.members.may_sign(me, key)) else {
                continue;
            };
            let known = rows.get(&booking.id).and_then(|row| row.booking.as_ref());
            if booking.buyer == buyer && known.is_none_or(|known| progress(known) < progress(&booking)) {
                let (id, row) = (booking.id, replacing(&rows, booking));
                SOLD.store(self.records(), &id, &row).await?;
                rows.insert(id, row);
            }
        }
        drop(rows);
        Ok(self.update_sales().await.map_err(|error| error.detail)?)
    }
}

#[cfg(test)]
golden::calls!(COPIES, PURCHASES);
