//! Keeps a copy of each region's account at that region, which shows it and raises its own alerts. After a start, a seller
//! first fetches those copies, so a restore loses no limit or voucher.

use super::{ACCOUNTS, Figures, Key, row_key};
use crate::budgets::Budgets;
use crate::inbox::now;
use crate::store::failed;
use consensus_base::time::Timestamp;
use consensus_billing::money::Currency;
use consensus_billing::prepaid::{Account, Holder, SignedAccount};
use consensus_billing::store::ReadError;
use consensus_store::Records;
use cpi::ids::MemberId;
use futures::future::join_all;
use node_mesh::{Endpoint, MeshHandle};
use node_storage::{Table, tables};
use node_telemetry::background::Ticks;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const UPDATE: Endpoint<Update, ()> = Endpoint::new("prepaid.update").bytes_max(2 << 20, 1 << 10);
const FETCH: Endpoint<(), Vec<SignedAccount>> = Endpoint::new("prepaid.copies").bytes_max(1 << 10, 2 << 20);
/// The seller sends a lost copy again.
const COPIES: Table<String, SellerCopy> = Table::versioned::<1>(tables::PREPAID_COPIES).skipping_damaged();
/// Maximum number of currencies at one seller.
const COPIES_MAX: usize = 32;
/// The shortest interval between updates of an account, which is also the delay after a failed call, and the longest.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));

#[derive(Serialize, Deserialize)]
struct Update {
    signed: SignedAccount,
    figures: Figures,
}

/// This region's account at a seller.
#[derive(Serialize, Deserialize)]
pub(super) struct SellerCopy {
    seller: MemberId,
    currency: Currency,
    pub signed: SignedAccount,
    pub figures: Figures,
    pub received_at: Timestamp,
}

pub(super) fn load(records: &Records) -> Result<BTreeMap<(MemberId, Currency), SellerCopy>, ReadError> {
    COPIES
        .rows(records)
        .values()
        .map(|row| row.map(|it| ((it.seller, it.currency.clone()), it)).map_err(failed))
        .collect()
}

/// What a buyer last acknowledged.
type Sent = BTreeMap<Key, (Instant, Account, Figures)>;

impl Budgets {
    /// Serves and sends the copies of accounts until `stop` is cancelled. Call it before the mesh has finished starting.
    pub fn share_accounts(self, mesh: MeshHandle, stop: CancellationToken) -> impl Future<Output = ()> {
        mesh.serve(UPDATE, self.clone(), |this, from, update| async move { this.store_copy(from, update).await });
        mesh.serve(FETCH, self.clone(), |this, from, ()| async move {
            let stored = this.stored.lock().await;
            Ok(stored.prepaid.copies.values().filter(|it| it.seller == from).map(|it| it.signed.clone()).collect())
        });
        async move {
            let (mut ticks, mut fetched, mut sent) = (Ticks::new(INTERVAL.0, &stop), BTreeSet::new(), Sent::new());
            while ticks.next().await {
                let round = async {
                    self.fetch_copies(&mesh, &mut fetched).await;
                    self.send_updates(&mesh, &fetched, &mut sent).await;
                };
                stop.run_until_cancelled(round).await;
            }
        }
    }

    async fn store_copy(&self, seller: MemberId, Update { signed, figures }: Update) -> Result<(), String> {
        let account = signed.account().filter(|account| account.holder == Holder::Region(self.accounts.me));
        let currency = Currency::parse(account.ok_or("that is not an account of this region")?.currency.as_str())?;
        let (mut stored, key) = (self.stored.lock().await, (seller, currency.clone()));
        let others = stored.prepaid.copies.keys().filter(|other| other.0 == seller && **other != key);
        if others.count() >= COPIES_MAX {
            return Err(format!("a region keeps at most {COPIES_MAX} accounts with one seller"));
        }
        let (name, copy) =
            (format!("{seller}/{currency}"), SellerCopy { seller, currency, signed, figures, received_at: now() });
        let written = COPIES.store(&stored.records, &name, &copy);
        stored.prepaid.copies.insert(key, copy);
        drop(stored);
        written.await.map_err(|error| error.to_string())
    }

    /// Fetches the copies from each member that has not responded yet.
    async fn fetch_copies(&self, mesh: &MeshHandle, fetched: &mut BTreeSet<MemberId>) {
        let is_due = |it: &MemberId| *it != self.accounts.me && !fetched.contains(it) && mesh.is_greeted(*it);
        let members: Vec<MemberId> = self.accounts.members.load().keys().copied().filter(is_due).collect();
        let responses = join_all(members.iter().map(|member| mesh.call(FETCH, *member, &()))).await;
        for (member, response) in members.into_iter().zip(responses) {
            if let Ok(copies) = response
                && self.take_back(member, &copies).await.is_ok()
            {
                fetched.insert(member);
            }
        }
    }

    /// Stores what this region signed for `buyer` and has lost.
    async fn take_back(&self, buyer: MemberId, copies: &[SignedAccount]) -> Result<(), consensus_store::StoreError> {
        let is_own = |key: &[u8; 32]| self.accounts.members.may_sign(self.accounts.me, key);
        let verified = copies.iter().filter_map(|signed| signed.verified(&self.accounts.federation, is_own));
        for copy in verified.filter(|copy| copy.holder == Holder::Region(buyer)).collect::<Vec<_>>() {
            let mut stored = self.stored.lock().await;
            let own = stored.prepaid.accounts.get(&(copy.holder.clone(), copy.currency.clone())).map(|it| &it.account);
            let (mut merged, older) = match own {
                Some(own) if own.changed_at >= copy.changed_at => (own.clone(), copy.vouchers),
                _ => (copy, own.map(|own| own.vouchers.clone()).unwrap_or_default()),
            };
            for voucher in older {
                match merged.vouchers.iter_mut().find(|known| known.id == voucher.id) {
                    Some(known) => known.is_revoked |= voucher.is_revoked,
                    None => merged.vouchers.push(voucher),
                }
            }
            if own != Some(&merged) {
                tracing::info!(member = %buyer, currency = %merged.currency, "recovered a prepaid account from its buyer");
                ACCOUNTS.store(&stored.records, &row_key(&merged), &merged).await?;
                stored.prepaid.insert(merged);
            }
        }
        Ok(())
    }

    async fn send_updates(&self, mesh: &MeshHandle, fetched: &BTreeSet<MemberId>, sent: &mut Sent) {
        let mut due = Vec::new();
        for (key, entry) in &self.stored.lock().await.prepaid.accounts {
            let (Holder::Region(buyer), Some((_, figures))) = (&key.0, &entry.figures) else { continue };
            let is_current = |(at, account, known): &(Instant, Account, Figures)| {
                at.elapsed() < INTERVAL.1 && *account == entry.account && known == figures
            };
            if fetched.contains(buyer) && mesh.is_greeted(*buyer) && !sent.get(key).is_some_and(is_current) {
                due.push((key.clone(), *buyer, entry.account.clone(), figures.clone()));
            }
        }
        let calls = due.into_iter().map(|(key, buyer, account, figures)| async move {
            let copy = account.clone();
            let signed = self.accounts.read(move |billing| billing.sign_account(&copy)).await.ok()?;
            let response = mesh.call(UPDATE, buyer, &Update { signed, figures: figures.clone() }).await;
            response.is_ok().then(|| (key, (Instant::now(), account, figures)))
        });
        sent.extend(join_all(calls).await.into_iter().flatten());
    }
}

node_storage::stored_tables!(json: COPIES);

#[cfg(test)]
golden::calls!(UPDATE, FETCH);
