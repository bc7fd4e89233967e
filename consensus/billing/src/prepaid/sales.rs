//! A buyer region's account at its seller, derived from the months, the payments and the meters.
//!
//! What a voucher has covered of the agreed receipts is redeemed as a payment from the buyer, which the seller records.
//! Both regions then post it, also those of earlier releases, and a restore gets it back.

use super::{Account, Holder};
use crate::machine::Billing;
use crate::money::{Currency, Money};
use crate::month::MonthKey;
use crate::payment::{Payment, PaymentKey, PaymentState};
use crate::period::Calendar;
use crate::proof::{self, Hash, Role, Signature};
use crate::run::Side;
use crate::statement::PPM;
use crate::store::{self, ReadError, Store, Table};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::price_of;
use cpi::ids::MemberId;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Starts the reference of a redemption, which continues with `ID/TIME`.
const REDEMPTION: &str = "voucher/";
/// The longest pause between two redemptions of a voucher.
const PAUSE_MS_MAX: u64 = crate::DAY_MS;
const OUTBOX_PAGE: usize = 64;

/// A priced run whose meter has not stopped.
#[derive(Debug, Clone, Copy)]
pub struct OpenSale {
    /// The run.
    pub run: RunId,
    /// The price of its lease, in millionths.
    pub price_hour_micro: u64,
    /// How long it has run.
    pub running_ms: u64,
}

/// The redemptions of one voucher.
#[derive(Debug, Clone, Copy, Default)]
pub struct Redeemed {
    /// Their total, in millionths.
    pub micro: u64,
    count: u64,
    last_at: Timestamp,
}

/// The trade with one buyer in one currency. Amounts are millionths, with tax.
#[derive(Debug, Clone, Default)]
pub struct Position {
    /// All that the buyer has been charged, including what has no agreed receipt yet.
    pub usage_micro: u64,
    /// Its open runs.
    pub runs: Vec<OpenSale>,
    /// The redemptions, by voucher.
    pub redeemed: BTreeMap<String, Redeemed>,
    /// The part of the usage that both have signed.
    agreed_micro: u64,
    /// The usage, less payments and what this region has bought from the buyer.
    owed_micro: i128,
}

/// An account as its seller signed it. The buyer keeps it, and returns it after the seller's restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedAccount {
    json: String,
    signature: Signature,
}

impl SignedAccount {
    /// The account, unverified.
    pub fn account(&self) -> Option<Account> {
        serde_json::from_str(&self.json).ok()
    }

    /// The account, if it is signed with a key that `is_own` accepts.
    pub fn verified(&self, federation: &Hash, is_own: impl Fn(&[u8; 32]) -> bool) -> Option<Account> {
        let covers = self.signature.covers(Role::Account, federation, &proof::leaf(&self.json));
        self.account().filter(|_| covers && is_own(&self.signature.key))
    }
}

fn unsigned(micro: i128) -> u64 {
    super::clamped(micro.max(0)).unsigned_abs()
}

impl<S: Store> Billing<S> {
    /// The months and days of this region's billing.
    pub fn calendar(&self) -> &Calendar {
        &self.buyer.config.settlement.calendar
    }

    /// Signs an account that this region keeps.
    pub fn sign_account(&self, account: &Account) -> SignedAccount {
        let json = serde_json::to_string(account).expect("an account has only plain fields");
        SignedAccount { signature: self.identity.sign_hash(Role::Account, &proof::leaf(&json)), json }
    }

    /// The trade with `buyer` up to `now`. Valid after a commit has been written.
    pub fn position(&mut self, buyer: MemberId, currency: &Currency, now: Timestamp) -> Result<Position, ReadError> {
        let mut position = Position::default();
        let unagreed = self.unagreed_sales(buyer, currency, now, &mut position.runs)?;
        let (book, me, tax_ppm) = (&self.book, self.identity.me, self.buyer.config.settlement.tax_ppm);
        let taxed = |micro: i128| micro + micro * i128::from(tax_ppm) / i128::from(PPM);
        // The invoiced total, and the receipts of open months.
        let totals = |side| {
            let (mut invoiced, mut open) = (0, 0);
            for (_, month) in book.months.range(MonthKey::all(side, buyer)) {
                if let Some(statement) = month.agreed() {
                    let invoices = statement.invoices().into_iter().filter(|it| it.currency == *currency);
                    invoiced += invoices.map(|invoice| invoice.total_micro).sum::<i128>();
                } else {
                    let lines = month.summary().lines.into_iter().filter(|line| line.item.currency == *currency);
                    open += lines.map(|line| line.sums.amount_micro).sum::<i128>();
                }
            }
            (invoiced, open)
        };
        let ((invoiced, open), bought) = (totals(Side::Provider), totals(Side::Buyer));
        let usage = invoiced + taxed(open + unagreed);
        (position.usage_micro, position.agreed_micro) = (unsigned(usage), unsigned(invoiced + taxed(open)));
        position.owed_micro = usage - bought.0 - bought.1;
        for (payer, payee, sign) in [(buyer, me, -1), (me, buyer, 1)] {
            let payments = book.payments.range(PaymentKey { payer, payee, reference: "".into() }..);
            for (key, signed) in payments.take_while(|(key, _)| (key.payer, key.payee) == (payer, payee)) {
                let Payment { amount, paid_at, .. } = &signed.payment;
                if signed.state != PaymentState::Received || amount.currency() != currency {
                    continue;
                }
                position.owed_micro += sign * i128::from(amount.micro());
                let voucher = key.reference.strip_prefix(REDEMPTION).and_then(|rest| rest.split_once('/'));
                if let Some((id, _)) = voucher.filter(|_| payee == me) {
                    let sum = position.redeemed.entry(id.to_owned()).or_default();
                    let (micro, last_at) = (sum.micro.saturating_add(amount.micro()), sum.last_at.max(*paid_at));
                    *sum = Redeemed { micro, count: sum.count + 1, last_at };
                }
            }
        }
        Ok(position)
    }

    /// What the buyer's open runs, and its receipts that are unanswered or disputed, add to the agreed amounts.
    fn unagreed_sales(
        &mut self,
        buyer: MemberId,
        currency: &Currency,
        now: Timestamp,
        open: &mut Vec<OpenSale>,
    ) -> Result<i128, ReadError> {
        let (book, prefix, mut total) = (&mut self.book, buyer.0.to_be_bytes(), 0);
        let mut runs: BTreeSet<RunId> = book.live(Side::Provider).collect();
        let mut next = book.state.awaited.contains_key(&buyer).then(|| prefix.to_vec());
        while let Some(from) = next.take() {
            let mut rows = book.store.scan(Table::Outbox, &from, OUTBOX_PAGE)?;
            rows.retain(|(key, _)| key.starts_with(&prefix));
            next = rows.get(OUTBOX_PAGE - 1).map(|(key, _)| [key.as_slice(), &[0]].concat());
            for (key, _) in rows {
                let key = store::parse_key(&key)?;
                book.load(key)?;
                runs.insert(key.0);
            }
        }
        for run in runs {
            let Some(sale) = book.sale(run).filter(|it| it.buyer == buyer && it.terms.currency == *currency) else {
                continue;
            };
            let (usage, price_hour_micro) = (sale.usage(now), sale.terms.price_hour_micro);
            let latest = sale.receipts.latest().map(|signed| &signed.receipt);
            let (signed_micro, signed_ms) = latest.map_or((0, 0), |it| (it.amount.micro(), it.usage.billed_ms()));
            let metered_ms = if sale.is_settled { 0 } else { usage.billed_ms().saturating_sub(signed_ms) };
            let streams_micro = if sale.is_settled { 0 } else { sale.streams_micro() };
            let micro =
                signed_micro.saturating_add(price_of(price_hour_micro, metered_ms)).saturating_add(streams_micro);
            total += i128::from(micro.saturating_sub(sale.receipts.agreed().map_or(0, |it| it.amount.micro())));
            if (price_hour_micro > 0 || sale.prices_egress()) && !sale.is_ended() {
                open.push(OpenSale { run, price_hour_micro, running_ms: usage.running_ms });
            }
        }
        Ok(total)
    }
}

impl Account {
    /// The balance of a region. What a valid voucher has redeemed for usage that was refunded since returns to it.
    pub fn region_balance(&self, position: &Position, now: Timestamp) -> i128 {
        let used = self.used();
        let unredeemed = self.vouchers.iter().map(|voucher| {
            let redeemed = position.redeemed.get(&voucher.id).map_or(0, |sum| sum.micro);
            let rest = i128::from(used.get(voucher.id.as_str()).copied().unwrap_or(0)) - i128::from(redeemed);
            if voucher.is_valid(now) { rest } else { rest.max(0) }
        });
        unredeemed.sum::<i128>() - position.owed_micro
    }

    /// The payments to `seller` that are due from a region's vouchers. The pause between two grows with their number, so
    /// the first show at once and a year of use has a few hundred.
    pub fn redemptions(&self, seller: MemberId, position: &Position, now: Timestamp) -> Vec<Payment> {
        let (Holder::Region(payer), used) = (&self.holder, self.used_within(position.agreed_micro)) else {
            return Vec::new();
        };
        let due = self.vouchers.iter().filter_map(|voucher| {
            let (used, redeemed) =
                (*used.get(voucher.id.as_str())?, position.redeemed.get(&voucher.id).copied().unwrap_or_default());
            let pause_ms = redeemed.count.saturating_pow(2).saturating_mul(1000).min(PAUSE_MS_MAX);
            let is_last = used >= voucher.amount_micro || !voucher.is_valid(now);
            let is_due = is_last || now.0.abs_diff(redeemed.last_at.0) >= pause_ms;
            let micro = used.checked_sub(redeemed.micro).filter(|micro| *micro > 0 && is_due)?;
            let reference = format!("{REDEMPTION}{}/{}", voucher.id, now.0).into();
            let amount = Money::new(micro.into(), self.currency.clone()).ok()?;
            Some(Payment { key: PaymentKey { payer: *payer, payee: seller, reference }, amount, paid_at: now })
        });
        due.collect()
    }
}
