//! Prepaid accounts at a node: stores them and changes them for operators. `check` acts on them, and `peers` keeps a copy
//! of each region's account at that region.

mod check;
mod peers;
pub(crate) mod routes;
mod views;

use super::Budgets;
use super::snapshot::Snapshot;
use crate::inbox::Decision;
use crate::rows::{self, quoted};
use crate::service::internal;
use crate::store::failed;
use consensus_base::time::Timestamp;
use consensus_billing::money::{Currency, Money, decimal};
use consensus_billing::payment::{Payment, PaymentKey, REFERENCE_BYTES_MAX};
use consensus_billing::prepaid::{Account, Holder, Status, Voucher};
use consensus_billing::store::ReadError;
use consensus_core::negotiation::RunTime;
use consensus_store::Records;
use cpi::ids::MemberId;
use cpi::run::RunId;
use node_api::billing::prepaid::{CreditLimit, NewVoucher, TopUp};
use node_api::problem::{ApiError, Code, FieldError};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const ACCOUNTS: Table<String, Account> = Table::versioned::<1>(tables::PREPAID_ACCOUNTS);
/// Limits of one account, which is stored and sent whole.
const VOUCHERS_MAX: usize = 1_000;
const TOP_UPS_MAX: usize = 10_000;
const VOUCHER_ID_BYTES_MAX: usize = 64;
const ISSUER_BYTES_MAX: usize = 200;
const NOTICE_S_MAX: u64 = 90 * 86_400;

pub(super) type Key = (Holder, Currency);

/// The result of an account's last check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Figures {
    status: Status,
    /// What each voucher of a region has redeemed.
    redeemed: BTreeMap<String, u64>,
}

/// An account that this region keeps.
struct Entry {
    account: Account,
    /// Absent until its first check.
    figures: Option<(Timestamp, Figures)>,
    /// When it was last stored, and the usage then.
    stored: (Timestamp, u64),
}

/// The accounts, and what was last done about them.
pub(super) struct Prepaid {
    accounts: BTreeMap<Key, Entry>,
    /// This region's accounts at its sellers.
    copies: BTreeMap<(MemberId, Currency), peers::SellerCopy>,
    /// The open runs of buyers that have a limit.
    guests: BTreeMap<RunId, RunTime>,
    /// When each run was last given notice.
    warned: BTreeMap<RunId, Timestamp>,
}

fn row_key(Account { holder, currency, .. }: &Account) -> String {
    match holder {
        Holder::Project(project) => format!("project/{project}/{currency}"),
        Holder::Region(member) => format!("region/{member}/{currency}"),
    }
}

fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message.into()))
}

fn check_text(field: &str, text: &str, bytes_max: usize) -> Result<(), ApiError> {
    let is_valid = (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control);
    if is_valid {
        Ok(())
    } else {
        Err(invalid(field, format!("expected 1 to {bytes_max} bytes, and no control characters")))
    }
}

fn amount(field: &str, micro: u64, currency: &Currency) -> Result<Money, ApiError> {
    Money::new(micro.into(), currency.clone()).map_err(|error| invalid(field, error.to_string()))
}

/// The currencies in which this region and `partner` have an account with each other. Blocks.
pub(crate) fn currencies(records: &Records, partner: MemberId) -> Result<Vec<String>, ApiError> {
    let Prepaid { accounts, copies, .. } = Prepaid::load(records).map_err(internal)?;
    let kept = accounts.into_keys().filter(|key| key.0 == Holder::Region(partner)).map(|key| key.1);
    Ok(kept
        .chain(copies.into_keys().filter(|key| key.0 == partner).map(|key| key.1))
        .map(|it| it.to_string())
        .collect())
}

impl Snapshot {
    fn usage(&self, key: &Key) -> u64 {
        match &key.0 {
            Holder::Project(project) => self.spending.of(project, &key.1, None),
            Holder::Region(_) => self.positions.get(key).map_or(0, |position| position.usage_micro),
        }
    }
}

impl Prepaid {
    pub fn load(records: &Records) -> Result<Self, ReadError> {
        let (guests, warned) = Default::default();
        let mut prepaid = Self { accounts: BTreeMap::new(), copies: peers::load(records)?, guests, warned };
        for account in ACCOUNTS.rows(records).values() {
            prepaid.insert(account.map_err(failed)?);
        }
        Ok(prepaid)
    }

    fn insert(&mut self, account: Account) {
        let key = (account.holder.clone(), account.currency.clone());
        let figures = self.accounts.remove(&key).and_then(|entry| entry.figures);
        self.accounts.insert(key, Entry { account, figures, stored: Default::default() });
    }

    pub fn keys(&self) -> Vec<Key> {
        self.accounts.keys().cloned().collect()
    }

    /// The accounts that have a limit.
    pub fn limited(&self) -> impl Iterator<Item = &Key> {
        self.accounts.iter().filter(|(_, entry)| entry.account.credit_limit_micro.is_some()).map(|(key, _)| key)
    }

    fn voucher(&self, id: &str) -> Option<(&Key, &Voucher)> {
        self.accounts.iter().find_map(|(key, entry)| {
            Some((key, entry.account.vouchers.iter().find(|voucher| voucher.id.eq_ignore_ascii_case(id))?))
        })
    }
}

impl Budgets {
    /// The account that a request names.
    fn key(&self, partner: Option<String>, project: Option<String>, currency: &str) -> Result<Key, ApiError> {
        let currency = Currency::parse(currency).map_err(|why| invalid("currency", why))?;
        let holder = match (partner, project) {
            (None, Some(project)) => self.require_project(&project).map(|()| Holder::Project(project))?,
            (Some(partner), None) => Holder::Region(self.accounts.member(&partner)?),
            _ => return Err(invalid("partner", "name either a partner or a project")),
        };
        if holder == Holder::Region(self.accounts.me) {
            return Err(invalid("partner", "that is this region; limit its projects instead"));
        }
        Ok((holder, currency))
    }

    /// Changes an account, which is opened if it is new. The change is on disk and enforced when this returns.
    async fn change(
        &self,
        key: &Key,
        change: impl FnOnce(&mut Account, &Prepaid) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let mut stored = self.stored.lock().await;
        let mut keys = stored.prepaid.keys();
        keys.extend((!keys.contains(key)).then(|| key.clone()));
        let snapshot = self.snapshot_with(&mut stored, keys).await?;
        let (known, usage) = (stored.prepaid.accounts.get(key), snapshot.usage(key));
        let mut account =
            known.map_or_else(|| Account::new(key.0.clone(), key.1.clone(), usage), |it| it.account.clone());
        account.draw(usage, snapshot.at);
        change(&mut account, &stored.prepaid)?;
        account.changed_at = snapshot.at.max(Timestamp(account.changed_at.0 + 1));
        ACCOUNTS.store(&stored.records, &row_key(&account), &account).await.map_err(rows::unstored)?;
        stored.prepaid.insert(account);
        self.enforce(&mut stored, Some(snapshot)).await
    }

    async fn set_limit(&self, request: CreditLimit) -> Result<Key, ApiError> {
        let key = self.key(request.partner, request.project, &request.currency)?;
        amount("credit_limit_micro", request.credit_limit_micro.unwrap_or(0), &key.1)?;
        if request.notice_s > Some(NOTICE_S_MAX) {
            return Err(invalid("notice_s", "the notice is at most 90 days"));
        }
        let set = |account: &mut Account, prepaid: &Prepaid| {
            if request.credit_limit_micro.is_none() && !prepaid.accounts.contains_key(&key) {
                return Err(
                    ApiError::not_found(format!("such account in {}", key.1)).hint("See `causeway balance list`.")
                );
            }
            account.credit_limit_micro = request.credit_limit_micro;
            account.notice_ms = request.notice_s.map_or(account.notice_ms, |seconds| seconds * 1000);
            Ok(())
        };
        self.change(&key, set).await?;
        Ok(key)
    }

    async fn top_up(&self, request: TopUp) -> Result<Key, ApiError> {
        let key = self.key(request.partner, request.project, &request.currency)?;
        let (reference, micro) = (request.reference.trim(), request.amount_micro);
        check_text("reference", reference, REFERENCE_BYTES_MAX)?;
        match key.0 {
            _ if micro == 0 => return Err(invalid("amount_micro", "the amount must not be zero")),
            Holder::Region(_) if micro < 0 => {
                return Err(invalid("amount_micro", "to pay a region back, use `causeway payment record --to`"));
            }
            Holder::Region(payer) => {
                let named = PaymentKey { payer, payee: self.accounts.me, reference: reference.into() };
                let amount = amount("amount_micro", micro.unsigned_abs(), &key.1)?;
                let payment = Payment { key: named, amount, paid_at: crate::inbox::now() };
                self.accounts.decide(Decision::RecordPayment(payment)).await?;
            }
            Holder::Project(_) => {}
        }
        let add = |account: &mut Account, _: &Prepaid| match account.top_ups.get(reference).copied() {
            _ if matches!(account.holder, Holder::Region(_)) => Ok(()),
            Some(known) if known == micro => Ok(()),
            Some(known) => {
                let message = format!("that reference is already used for a top-up of {}", decimal(known.into()));
                Err(ApiError::new(Code::Conflict, message))
            }
            None if account.top_ups.len() >= TOP_UPS_MAX => {
                Err(ApiError::new(Code::Invalid, format!("an account has at most {TOP_UPS_MAX} top-ups")))
            }
            None => {
                account.top_ups.insert(reference.to_owned(), micro);
                Ok(())
            }
        };
        self.change(&key, add).await?;
        Ok(key)
    }

    /// The end of a day in the billing time zone, or an instant.
    async fn expiry(&self, text: &str) -> Result<Timestamp, ApiError> {
        let zone = self.accounts.read(|billing| billing.calendar().0.clone()).await?;
        let end_of_day = || {
            let day = jiff::civil::Date::strptime("%Y-%m-%d", text).ok()?;
            zone.to_timestamp(day.tomorrow().ok()?.at(0, 0, 0, 0)).ok()
        };
        let at = text.parse::<jiff::Timestamp>().ok().or_else(end_of_day);
        let at = at.ok_or_else(|| invalid("expires", "expected a last day such as 2027-06-30, or an RFC 3339 time"))?;
        Ok(Timestamp(at.as_millisecond().max(0).unsigned_abs()))
    }

    async fn grant(&self, request: NewVoucher) -> Result<String, ApiError> {
        let key = self.key(request.partner, request.project, &request.currency)?;
        let mut voucher = Voucher::default();
        (voucher.id, voucher.issuer) = (request.id, request.issuer.trim().to_owned());
        voucher.amount_micro = amount("amount_micro", request.amount_micro, &key.1)?.micro();
        (voucher.granted_at, voucher.expires_at) = (crate::inbox::now(), self.expiry(&request.expires).await?);
        check_text("issuer", &voucher.issuer, ISSUER_BYTES_MAX)?;
        let id = voucher.id.clone();
        let is_plain =
            id.starts_with(char::is_alphanumeric) && id.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
        if !is_plain || id.len() > VOUCHER_ID_BYTES_MAX {
            return Err(invalid(
                "id",
                "expected up to 64 bytes of letters and digits, with `.`, `_` or `-` between them",
            ));
        }
        let add = |account: &mut Account, prepaid: &Prepaid| {
            let terms = |it: &Voucher| (it.issuer.clone(), it.amount_micro, it.expires_at);
            match prepaid.voucher(&id) {
                Some((holder, known)) if *holder == key && terms(known) == terms(&voucher) => Ok(()),
                Some(_) => {
                    Err(ApiError::new(Code::Conflict, format!("voucher {} exists with other terms", quoted(&id))))
                }
                None if voucher.amount_micro == 0 => Err(invalid("amount_micro", "the amount must be above zero")),
                None if !voucher.is_valid(voucher.granted_at) => Err(invalid("expires", "that time has passed")),
                None if account.vouchers.len() >= VOUCHERS_MAX => {
                    Err(ApiError::new(Code::Invalid, format!("an account has at most {VOUCHERS_MAX} vouchers")))
                }
                None => {
                    account.vouchers.push(voucher);
                    Ok(())
                }
            }
        };
        self.change(&key, add).await?;
        Ok(id)
    }

    async fn revoke(&self, id: &str) -> Result<(), ApiError> {
        let key = self.stored.lock().await.prepaid.voucher(id).map(|(key, _)| key.clone());
        let key = key.ok_or_else(|| ApiError::not_found(format!("voucher {} that this region granted", quoted(id))))?;
        let revoke = |account: &mut Account, _: &Prepaid| {
            account.vouchers.iter_mut().for_each(|voucher| voucher.is_revoked |= voucher.id.eq_ignore_ascii_case(id));
            Ok(())
        };
        self.change(&key, revoke).await
    }
}

node_storage::stored_tables!(json: ACCOUNTS);
