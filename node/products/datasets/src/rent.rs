//! Charges for the copies that one region stores for another, like lasting volumes of their size.
//!
//! A rental has one period. It begins in response to the home's call, so the home knows the earliest time at which it can
//! have begun. It ends when the copy is deleted, even if the region learns of that later. It also ends when
//! the copy's share of common chunks changes (`sharing`), and the home then begins another.

use crate::catalogue::reference;
use crate::copies::health;
use crate::protocol::{CopyHealth, DROP, LATE_DROP, RENT, Rent};
use crate::rows::{COPIES, Content, PURCHASES, Purchase, SALES, Sale, StoredCopy, VERSIONS, Version, VersionKey};
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_billing::rental::{Rental, RentalPeriod};
use consensus_core::negotiation::Negotiator;
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use futures::StreamExt as _;
use node_api::time::now;
use node_billing::Accounts;
use node_mesh::CallError;
use node_storage::gate::{self, Action};
use node_storage::restore::is_catching_up;
use node_telemetry::background;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between calls about a rental that is beginning or ending, and about any other, in ms.
const SYNC_EVERY_MS: (u64, u64) = (1_000, 600_000);
/// The longest wait for a region that names no price, in ms.
const RETRY_MS_MAX: u64 = 60_000;
const SYNCS_AT_ONCE: usize = 8;
/// How long an ended rental is remembered, so that its home learns of the end.
const REMEMBERED_MS: u64 = 30 * 86_400_000;

/// The lowest hourly price above zero with its currency, and its pool.
///
/// A pool without a price for storage does not make storage free. A rental keeps its first price, so it is free only if
/// no other pool lacks a price for a reason that can pass, such as a gap between its tariffs.
fn lowest_price(
    machine: &Negotiator,
    home: MemberId,
    pools: Vec<String>,
    size_bytes: u64,
) -> Result<((u64, String), String), Reason> {
    let mut offers = Vec::new();
    let mut refusal = None;
    let mut unpaid = None;
    for pool in pools {
        match machine.provider().storage_price(home, &pool, size_bytes, now()) {
            Ok(price) => offers.push((price, pool)),
            Err(reason) if reason.code == ReasonCode::PolicyRefused => {}
            Err(reason) if reason.code == ReasonCode::BudgetExceeded => unpaid = Some(reason),
            Err(reason) => refusal = Some(format!("pool {pool} names no price now: {reason}")),
        }
    }

    let lowest = offers.into_iter().min_by_key(|((price, _), _)| (*price == 0, *price));
    if let (Some(((0, _), _)) | None, Some(reason)) = (&lowest, unpaid) {
        return Err(reason);
    }
    match (lowest, refusal) {
        (Some(((0, _), _)) | None, Some(detail)) => Err(Reason::new(ReasonCode::Busy, detail)),
        (Some(lowest), _) => Ok(lowest),
        (None, None) => Err(Reason::new(ReasonCode::Busy, "no pool is on offer")),
    }
}

impl Purchase {
    fn new(dataset: VersionKey) -> Self {
        let (mut id, asked_at) = (TaskId(rand::random()), now());
        id.0[..6].copy_from_slice(&asked_at.0.to_be_bytes()[2..]);
        Self { id, dataset, asked_at, synced_at: Timestamp(0), period: None, stopped_at: None }
    }
}

impl Datasets {
    /// Starts buying and selling. `accounts` is `None` if billing is turned off.
    pub fn start_billing(self: &Arc<Self>, accounts: Option<Accounts>) {
        let _ = self.accounts.set(accounts);
        background::every("dataset_rent", CHECK_INTERVAL, &self.parts.stop, self.clone(), |this| async move {
            this.sync_purchases().await
        });
    }

    pub(crate) fn accounts(&self) -> Result<Option<&Accounts>, Reason> {
        self.accounts.get().map(Option::as_ref).ok_or_else(|| Reason::new(ReasonCode::Busy, "the node is starting"))
    }

    pub(crate) async fn report(&self, id: TaskId, rental: Rental, period: &RentalPeriod) -> Result<(), Reason> {
        let Some(accounts) = self.accounts()? else { return Ok(()) };
        accounts.rent(id, rental, vec![period.clone()]).await.map_err(|error| failed(error.detail))
    }

    /// The period that a copy of `home` would have, at the lowest price for storage among this region's pools.
    pub(crate) async fn price(&self, home: MemberId, size_bytes: u64) -> Result<RentalPeriod, Reason> {
        let pools: Vec<String> = self.parts.backends.pools().iter().map(|pool| pool.name.to_string()).collect();
        let lowest = move |machine: &Negotiator| lowest_price(machine, home, pools, size_bytes);
        let ((price_hour_micro, currency), pool) = self.parts.negotiation.inspect(lowest).await.map_err(failed)??;
        let mut period = RentalPeriod::default();
        (period.number, period.began_at, period.pool, period.size_bytes) = (1, now(), pool, size_bytes);
        (period.price_hour_micro, period.currency) = (price_hour_micro, currency);
        Ok(period)
    }

    /// Begins a rental, or returns its state. `None` if there is no such copy or rental.
    pub(crate) async fn sell(&self, home: MemberId, rent: Rent) -> Result<Option<RentalPeriod>, Reason> {
        let _lock = self.copies_lock.lock().await;
        let copy = self.note_rented(home, &rent).await?;
        let key = (home, rent.id);

        let sale = match (SALES.get(self.records(), &key).map_err(failed)?, copy) {
            (Some(sale), Some(copy)) if sale.period.ended_at.is_none() => {
                let whole = self.whole_rent(home, rent.version, copy, Some(&sale)).await?;
                if self.due_rent(home, &rent, &whole).await?.price_hour_micro != sale.period.price_hour_micro {
                    // The home responds with a new rental.
                    self.end_sales(home, rent.version).await?;
                    return Ok(SALES.get(self.records(), &key).map_err(failed)?.map(|ended| ended.period));
                }
                sale
            }
            (Some(sale), _) => sale,
            (None, Some(copy)) if rent.is_new => {
                // A home that was restored from a backup may have forgotten a rental.
                self.end_sales(home, rent.version).await?;

                // A restore here may have returned the copy's row without its files. Its repair begins a rental.
                let checked = copy.clone();
                if self.with_store(move |store| Ok(health(store, Some(&checked)))).await? != CopyHealth::Whole {
                    return Ok(None);
                }

                let whole = self.whole_rent(home, rent.version, copy, None).await?;
                let sale = Sale { version: rent.version, period: self.due_rent(home, &rent, &whole).await? };
                SALES.store(self.records(), &key, &sale).await.map_err(failed)?;
                sale
            }
            (None, _) => return Ok(None),
        };
        self.report(rent.id, Rental::To(home), &sale.period).await?;
        Ok(Some(sale.period))
    }

    /// The rent for the whole of a copy. If it has none yet, it gets that of its `open` sale, or else today's.
    async fn whole_rent(
        &self,
        home: MemberId,
        version: TaskId,
        mut copy: StoredCopy,
        open: Option<&Sale>,
    ) -> Result<RentalPeriod, Reason> {
        let whole = match (&copy.whole_rent, open) {
            (Some(whole), _) => return Ok(whole.clone()),
            (None, Some(sale)) => sale.period.clone(),
            (None, None) => self.price(home, copy.priced_bytes()).await?,
        };

        copy.whole_rent = Some(whole.clone());
        COPIES.store(self.records(), &(home, version), &copy).await.map_err(failed)?;
        Ok(whole)
    }

    /// Ends the charge for a copy, and forgets old rentals. The caller holds the lock of the copies.
    pub(crate) async fn end_sales(&self, home: MemberId, version: TaskId) -> Result<(), Reason> {
        self.end_sales_at(home, version, now()).await
    }

    async fn end_sales_at(&self, home: MemberId, version: TaskId, ended_at: Timestamp) -> Result<(), Reason> {
        let sales: Vec<_> = SALES.rows(self.records()).within(&home).collect::<Result<_, _>>().map_err(failed)?;
        for (key, mut sale) in sales {
            match sale.period.ended_at {
                None if sale.version == version => {
                    sale.period.ended_at = Some(ended_at);
                    self.report(key.1, Rental::To(home), &sale.period).await?;

                    // It is remembered from now on.
                    sale.period.ended_at = Some(now());
                    SALES.store(self.records(), &key, &sale).await.map_err(failed)?;
                }
                Some(at) if now().0.saturating_sub(at.0) > REMEMBERED_MS && gate::allows(Action::ExpireRecords) => {
                    SALES.remove(self.records(), &key).await.map_err(failed)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes a copy that its home deleted `age_ms` ago, and ends its charge at that time.
    pub(crate) async fn drop_late(
        &self,
        home: MemberId,
        id: TaskId,
        content: Content,
        age_ms: u64,
        is_purge: bool,
    ) -> Result<(), Reason> {
        let guard = self.copies_lock.lock().await;
        self.end_sales_at(home, id, Timestamp(now().0.saturating_sub(age_ms))).await?;
        drop(guard);

        self.drop_copy_with(home, id, content, is_purge).await
    }

    /// How long ago this home stopped paying for a copy, if it has.
    pub(crate) fn deletion_age_ms(&self, member: MemberId, id: TaskId) -> Option<u64> {
        let purchase = PURCHASES.get(self.records(), &(id, member)).ok()??;
        Some(now().0.saturating_sub(purchase.stopped_at?.0))
    }

    /// Has `member` delete its copy. The time since this home stopped paying for it is not charged.
    pub(crate) async fn send_drop(&self, member: MemberId, id: TaskId, content: Content) -> Result<(), CallError> {
        if let Some(age_ms) = self.deletion_age_ms(member, id) {
            return self.parts.mesh.call(LATE_DROP, member, &(id, content, age_ms)).await;
        }
        self.parts.mesh.call(DROP, member, &(id, content)).await
    }

    /// Adds to `batch` the purchase of a complete copy. The caller holds the lock of the catalogue.
    pub(crate) fn buy(&self, batch: &mut RecordBatch, dataset: &VersionKey, version: TaskId, member: MemberId) {
        if member != self.me && !PURCHASES.contains(self.records(), &(version, member)).unwrap_or(true) {
            PURCHASES.put(batch, &(version, member), &Purchase::new(dataset.clone()));
        }
    }

    /// The version of a purchase, unless its copy in `member` was deleted.
    fn still_stored(&self, purchase: &Purchase, member: MemberId) -> Result<Option<Version>, Reason> {
        let version = VERSIONS.get(self.records(), &purchase.dataset).map_err(failed)?;
        Ok(version.filter(|version| version.stored_in.contains(&member)))
    }

    /// Stops counting a rental once its copy is deleted, and continues if the copy is wanted again.
    async fn follow_deletion(&self, key: (TaskId, MemberId), purchase: &mut Purchase) -> Result<(), Reason> {
        let is_deleted = self.still_stored(purchase, key.1)?.is_none();
        if is_deleted == purchase.stopped_at.is_some() {
            return Ok(());
        }

        purchase.stopped_at = is_deleted.then(now);
        if let Some(period) = &mut purchase.period {
            period.stopped_at = purchase.stopped_at;
            self.report(purchase.id, Rental::From(key.1, purchase.dataset.0.clone()), period).await?;
        }
        PURCHASES.store(self.records(), &key, &*purchase).await.map_err(failed)
    }

    async fn sync_purchases(&self) -> Result<(), Reason> {
        let purchases: Vec<_> = PURCHASES.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        let mut due = Vec::new();
        for (key, mut purchase) in purchases {
            if let Err(reason) = self.follow_deletion(key, &mut purchase).await {
                tracing::warn!(member = %key.1, %reason, "failed to stop the rent of a deleted copy; will retry");
                continue;
            }

            let ended_at = lock(&self.rentals_ended).get(&(key.1, purchase.dataset.0.clone())).copied();
            let may_share_less = ended_at.is_some_and(|at| at >= purchase.synced_at);
            let has_left = self.has_left(key.1);
            let interval_ms = match purchase.period {
                // Each pause is as long as all earlier ones together.
                None => purchase.synced_at.0.saturating_sub(purchase.asked_at.0).clamp(SYNC_EVERY_MS.0, RETRY_MS_MAX),
                Some(_) if purchase.stopped_at.is_some() || may_share_less || has_left => SYNC_EVERY_MS.0,
                Some(_) => SYNC_EVERY_MS.1,
            };
            let may_respond = self.is_reachable(key.1) || has_left;
            if may_respond && now().0.abs_diff(purchase.synced_at.0) >= interval_ms {
                due.push((key, purchase));
            }
        }
        let sync = |(key, purchase): ((TaskId, MemberId), Purchase)| async move {
            if let Err(reason) = self.sync_purchase(key, purchase).await {
                tracing::warn!(member = %key.1, %reason, "failed to meter the copy of a dataset; will retry");
            }
        };
        futures::stream::iter(due).for_each_concurrent(SYNCS_AT_ONCE, sync).await;
        Ok(())
    }

    /// A replica of the registry that is empty or was restored may lack a member.
    pub(crate) fn has_left(&self, member: MemberId) -> bool {
        let members = self.parts.members.load();
        !members.is_empty() && !members.contains_key(&member) && !is_catching_up(self.records())
    }

    async fn sync_purchase(&self, key: (TaskId, MemberId), mut purchase: Purchase) -> Result<(), Reason> {
        let (version, member) = key;
        let stored = self.still_stored(&purchase, member)?;
        let rent = Rent {
            id: purchase.id,
            version,
            is_new: purchase.period.is_none(),
            project: self.project_for(member, &purchase.dataset.0)?,
            has_other_copy: stored.is_none_or(|version| version.stored_in.len() > 1),
        };
        let response = if self.has_left(member) { Ok(None) } else { self.parts.mesh.call(RENT, member, &rent).await };
        purchase.synced_at = now();
        let Ok(sold) = response else { return PURCHASES.store(self.records(), &key, &purchase).await.map_err(failed) };
        let is_over = sold.as_ref().is_none_or(|period| period.ended_at.is_some());
        if let Some(mut period) = sold.filter(|_| rent.is_new) {
            (period.number, period.began_at, period.ended_at) = (1, purchase.asked_at, None);
            let stored = VERSIONS.get(self.records(), &purchase.dataset).map_err(failed)?;
            if let Some(accounts) = self.accounts()? {
                let (name, user) = (format!("data:{}", reference(&purchase.dataset)), stored.map(|it| it.created_by));
                let labelled = accounts.label_volume(purchase.id, &name, &user.unwrap_or_default()).await;
                labelled.map_err(|error| failed(error.detail))?;
            }
            purchase.period = Some(period);
        }
        if let Some(period) = &mut purchase.period {
            period.ended_at = is_over.then_some(purchase.synced_at);
            period.stopped_at = purchase.stopped_at;
            self.report(purchase.id, Rental::From(member, purchase.dataset.0.clone()), period).await?;
        }
        let _lock = self.catalogue_lock.lock().await;
        let next = if !is_over {
            Some(purchase)
        } else if purchase.period.is_some() && self.still_stored(&purchase, member)?.is_some() {
            // The region may have a new copy by now.
            Some(Purchase::new(purchase.dataset))
        } else {
            lock(&self.rentals_ended).insert((member, purchase.dataset.0), now());
            None
        };
        PURCHASES.write(self.records(), &key, next.as_ref()).await.map_err(failed)
    }
}
