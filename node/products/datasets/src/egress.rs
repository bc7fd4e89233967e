//! Charges an output for the bytes that are sent when it first leaves the region that wrote it.
//!
//! ```text
//! home   --egress-->  writer   the quote: a price, and the output's size. The home records the purchase.
//! home   --grant--->  writer   names that purchase. The writer starts a meter.
//! reader --fetched->  writer   the writer signs one receipt for what it has sent, at most the quoted size
//! ```
//!
//! The reader requests only the chunks that it lacks, so a new version costs about its change. The meter's reading is
//! stored with the copy twice a second, and survives a restart. If no reader reports, the meter is closed after
//! [`IDLE`], and the rest of the size is quoted again under the next number. All receipts of a version together therefore
//! never exceed its first quote.

use crate::catalogue::reference;
use crate::protocol::{Access, EGRESS, EGRESS_PRICE, FETCHED, Grant, ticket};
use crate::rows::{COPIES, Content, StoredCopy, Version, VersionKey};
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use consensus_billing::rental::{Rental, RentalPeriod};
use consensus_core::negotiation::Negotiator;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::time::{now, now_ms};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A transfer that has sent nothing for this long is charged as it stands.
const IDLE: Duration = Duration::from_secs(1800);

/// A copy's home and version id.
type CopyKey = (MemberId, TaskId);

/// The open meters of this region's copies.
pub(crate) type Meters = BTreeMap<CopyKey, Meter>;

#[derive(Clone)]
pub(crate) struct Meter {
    /// The artifact server adds to it.
    sent_bytes: Arc<AtomicU64>,
    /// The reading that is on disk.
    stored_bytes: u64,
    /// When it last counted anything, or a reader got a ticket.
    active_ms: u64,
    /// The tickets whose transfers it counts.
    tickets: Vec<TaskId>,
}

/// How the home's budgets count a transfer until its receipt arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cover {
    /// A reservation holds the quote, so it does not count as spent.
    Reservation,
    /// The whole quote counts as spent.
    Estimate,
}

/// Names the receipts for the transfer of an output.
fn egress_id(version: TaskId) -> TaskId {
    crate::id_of(&format!("dataset egress {version}"))
}

impl Datasets {
    /// What it costs to send `size_bytes` from `pool` to another region. `None` if that is free.
    pub(crate) async fn egress_price(
        &self,
        home: MemberId,
        pool: &str,
        size_bytes: u64,
    ) -> Result<Option<RentalPeriod>, Reason> {
        let name = pool.to_owned();
        let price = move |machine: &Negotiator| machine.provider().egress_price(home, &name, now());
        let price = self.parts.negotiation.inspect(price).await.map_err(failed)?;
        let Some((gib_micro, currency)) = price else { return Ok(None) };

        let period = RentalPeriod {
            number: 1,
            pool: pool.to_owned(),
            size_bytes,
            egress_gib_micro: gib_micro,
            currency,
            ..Default::default()
        };
        Ok(Some(period))
    }

    /// The quote for a new output whose parts have `size_bytes`. It is free if the same content has left before.
    pub(crate) async fn quote_egress(
        &self,
        home: MemberId,
        pool: &str,
        content: Content,
        size_bytes: u64,
    ) -> Result<Option<RentalPeriod>, Reason> {
        let Some(period) = self.egress_price(home, pool, size_bytes).await? else { return Ok(None) };

        for copy in COPIES.rows(self.records()).within(&home).values() {
            let copy = copy.map_err(failed)?;
            let has_left = copy.egress.is_none()
                && copy.lent_from.is_none()
                && copy.readers.iter().any(|reader| *reader != self.me);
            if has_left && copy.content == content {
                return Ok(None);
            }
        }
        Ok(Some(period))
    }

    pub(crate) fn serve_egress(self: &Arc<Self>) {
        let mesh = &self.parts.mesh;
        mesh.serve(EGRESS_PRICE, self.clone(), |this, from, (pool, size_bytes): (String, u64)| async move {
            this.egress_price(from, &pool, size_bytes).await.map_err(|reason| reason.detail)
        });
        mesh.serve(FETCHED, self.clone(), |this, _, ticket| async move {
            this.note_fetched(ticket).await.map_err(|reason| reason.detail)
        });
    }

    /// Repeating it changes nothing.
    async fn report_egress(&self, version: TaskId, rental: Rental, mut period: RentalPeriod) -> Result<(), Reason> {
        period.began_at = now();
        period.ended_at = Some(period.began_at);
        self.report(egress_id(version), rental, &period).await
    }

    /// At the home: agrees to the quote for an output that is about to leave the region that wrote it. Returns the
    /// quote's number, or 0 if there is nothing to buy.
    pub(crate) async fn buy_egress(
        &self,
        key: &VersionKey,
        version: &Version,
        reader: MemberId,
        cover: Cover,
    ) -> Result<u32, Reason> {
        let Some(writer) = self.writer_of(version, reader).filter(|writer| self.is_reachable(*writer)) else {
            return Ok(0);
        };
        let due = self.parts.mesh.call(EGRESS, writer, &version.id).await;
        let due = due.map_err(|error| Reason::new(ReasonCode::PeerUnreachable, error.to_string()))?;
        let Some(mut period) = due else { return Ok(0) };

        let number = period.number;
        let Some(accounts) = self.accounts()? else { return Ok(number) };

        // A receipt for more than the version's size, or for any time, is disputed.
        period.size_bytes = period.size_bytes.min(version.content.map_or(0, |content| content.size_bytes));
        period.price_hour_micro = 0;
        period.stopped_at = None;
        period.sent_bytes = (cover == Cover::Reservation).then_some(0);

        let name = format!("data:{} (egress)", reference(key));
        let labelled = accounts.label_volume(egress_id(version.id), &name, &version.created_by).await;
        labelled.map_err(|error| failed(error.detail))?;

        self.report_egress(version.id, Rental::From(writer, key.0.clone()), period).await?;
        Ok(number)
    }

    /// At a reader: reports that it has a whole dataset. Only the region with the only copy can be metering it.
    pub(crate) async fn report_fetched(&self, access: &Access) {
        let &[source] = access.sources.as_slice() else { return };
        if source != self.me
            && self.is_reachable(source)
            && let Err(error) = self.parts.mesh.call(FETCHED, source, &access.ticket).await
        {
            // The source closes its meter when that has been idle.
            tracing::debug!(member = %source, %error, "failed to report a fetched dataset");
        }
    }

    /// Begins to meter `copy` if `grant` accepts its quote. Returns whether that has changed the copy.
    pub(crate) fn accept_egress(&self, copy: &mut StoredCopy, grant: &Grant) -> bool {
        let Some(period) = &mut copy.egress else { return false };

        let is_bought = grant.reader != self.me && grant.egress == Some(period.number);
        if !is_bought || period.sent_bytes.is_some() {
            return false;
        }
        period.sent_bytes = Some(0);
        true
    }

    /// Counts what the readers of `copy` fetch, if it is being metered.
    pub(crate) fn watch_egress(&self, (home, id): CopyKey, copy: &StoredCopy) {
        let Some(stored_bytes) = copy.egress.as_ref().and_then(|period| period.sent_bytes) else { return };

        let mut meters = lock(&self.meters);
        let meter = meters.entry((home, id)).or_insert_with(|| Meter {
            sent_bytes: Arc::new(AtomicU64::new(stored_bytes)),
            stored_bytes,
            active_ms: 0,
            tickets: Vec::new(),
        });

        meter.active_ms = now_ms();
        meter.tickets = copy.readers.iter().map(|reader| ticket(home, id, *reader)).collect();
        for ticket in &meter.tickets {
            self.store().count_sent(*ticket, &meter.sent_bytes);
        }
    }

    /// Continues the meters that were open when the node stopped. Blocking.
    pub(crate) fn restore_meters(&self) -> Result<(), Reason> {
        for row in COPIES.rows(self.records()) {
            let (key, copy) = row.map_err(failed)?;
            self.watch_egress(key, &copy);
        }
        Ok(())
    }

    async fn note_fetched(&self, ticket: TaskId) -> Result<(), Reason> {
        self.sealings.end(ticket);
        let found = lock(&self.meters).iter().find(|(_, meter)| meter.tickets.contains(&ticket)).map(|(key, _)| *key);
        let Some(key) = found else { return Ok(()) };

        let _lock = self.copies_lock.lock().await;
        self.close_meter(key, true).await
    }

    /// Stores the meters' readings, and closes those that are idle or have reached their quote.
    pub(crate) async fn read_meters(&self) -> Result<(), Reason> {
        let keys: Vec<CopyKey> = lock(&self.meters).keys().copied().collect();
        for key in keys {
            let _lock = self.copies_lock.lock().await;
            let Some(meter) = lock(&self.meters).get(&key).cloned() else { continue };

            if meter.sent_bytes.load(Ordering::Relaxed) != meter.stored_bytes {
                let period = self.store_reading(key).await?.and_then(|copy| copy.egress);
                if period.is_some_and(|period| period.sent_bytes >= Some(period.size_bytes)) {
                    self.close_meter(key, true).await?;
                }
            } else if Duration::from_millis(now_ms().saturating_sub(meter.active_ms)) >= IDLE {
                self.close_meter(key, false).await?;
            }
        }
        Ok(())
    }

    /// Returns the copy with its meter's reading, or `None` if it has no meter. The caller holds the lock of the copies.
    async fn store_reading(&self, key: CopyKey) -> Result<Option<StoredCopy>, Reason> {
        let reading = lock(&self.meters).get(&key).map(|meter| meter.sent_bytes.load(Ordering::Relaxed));
        let Some(sent_bytes) = reading else { return Ok(None) };
        let Some(mut copy) = self.copy(key.0, key.1)? else { return Ok(None) };
        let Some(period) = &mut copy.egress else { return Ok(None) };

        period.sent_bytes = Some(sent_bytes);
        COPIES.store(self.records(), &key, &copy).await.map_err(failed)?;

        if let Some(meter) = lock(&self.meters).get_mut(&key) {
            meter.stored_bytes = sent_bytes;
            meter.active_ms = now_ms();
        }
        Ok(Some(copy))
    }

    /// Charges what a copy's meter has counted, if it has one. Unless that `is_final`, the rest of the quote remains for a
    /// later transfer. The caller holds the lock of the copies.
    pub(crate) async fn close_meter(&self, key: CopyKey, is_final: bool) -> Result<(), Reason> {
        // The reading is stored first, so that a repetition after a crash leaves no more than the rest.
        if let Some(mut copy) = self.store_reading(key).await?
            && let Some(mut period) = copy.egress.take()
        {
            self.report_egress(key.1, Rental::To(key.0), period.clone()).await?;

            period.size_bytes = period.size_bytes.saturating_sub(period.sent_bytes.take().unwrap_or(0));
            period.number = period.number.saturating_add(1);
            copy.egress = match copy.lent_from {
                // Its owner has not asked for any transfer, so the reader pays for each.
                Some(_) => Some(RentalPeriod { size_bytes: copy.content.size_bytes, ..period }),
                None => (!is_final && period.size_bytes > 0).then_some(period),
            };
            COPIES.store(self.records(), &key, &copy).await.map_err(failed)?;
        }

        lock(&self.meters).remove(&key);
        Ok(())
    }
}
