//! Prepaid accounts: a credit limit, vouchers, and how long the money lasts.
//!
//! An account follows its holder's *usage*, the total that it has ever been charged. Each increase is drawn from the
//! valid voucher that expires first, or else from money, and a decrease undoes the latest draws.

mod committed;
mod sales;

pub use sales::{OpenSale, Position, Redeemed, SignedAccount};

use crate::money::Currency;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::price_of;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The default notice: long enough for a bank transfer across a weekend.
pub const NOTICE_MS: u64 = 72 * 3_600_000;
const HOUR_MS: i128 = 3_600_000;

/// Who has an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// A region that buys here.
    Region(MemberId),
    /// A project of this region.
    Project(String),
}

/// Credit that expires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voucher {
    /// Its number, unique in the region that grants it.
    pub id: String,
    /// Who funds it.
    pub issuer: String,
    /// Its value, in millionths.
    pub amount_micro: u64,
    /// When it was granted. It pays only for later usage.
    pub granted_at: Timestamp,
    /// When it expires.
    pub expires_at: Timestamp,
    /// Whether an operator has ended it early.
    pub is_revoked: bool,
}

impl Voucher {
    /// Whether it pays for usage at `now`.
    pub fn is_valid(&self, now: Timestamp) -> bool {
        !self.is_revoked && now < self.expires_at
    }
}

/// The usage from the end of the previous draw to `until_micro`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Draw {
    /// `None` for money.
    voucher: Option<String>,
    until_micro: u64,
}

/// One holder's account in one currency. Amounts are millionths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Whose it is.
    pub holder: Holder,
    /// Its currency.
    pub currency: Currency,
    /// How far the balance may fall below zero. Without a limit, nothing is refused or stopped.
    pub credit_limit_micro: Option<u64>,
    /// How long before the money runs out running work gets notice.
    pub notice_ms: u64,
    /// A project's top-ups by reference. A region's are payments.
    pub top_ups: BTreeMap<String, i64>,
    /// Its vouchers. None is ever removed.
    pub vouchers: Vec<Voucher>,
    /// When an operator last changed it.
    pub changed_at: Timestamp,
    /// The usage when it was opened.
    opening_micro: u64,
    draws: Vec<Draw>,
}

/// A run that an account pays for.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    price_hour_micro: u64,
    stop_ms: u64,
    left_ms: u64,
}

impl Load {
    /// A run that needs `stop_ms` to stop, and ends by itself within `left_ms`.
    pub fn new(price_hour_micro: u64, stop_ms: u64, left_ms: u64) -> Self {
        Self { price_hour_micro, stop_ms: stop_ms.min(left_ms), left_ms }
    }
}

/// Whether an account's money lasts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Level {
    /// It does, or there is no limit.
    #[default]
    Ok,
    /// The runs must be stopped within the notice, unless they end first.
    Low,
    /// The rest pays at most for the runs to stop.
    UsedUp,
}

/// An account's figures at one instant, in millionths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Whether the money lasts.
    pub level: Level,
    /// The money paid in, less the usage that no voucher covers.
    pub balance_micro: i64,
    /// The unused value of the valid vouchers.
    pub vouchers_micro: u64,
    /// The balance, the vouchers and the credit limit together.
    pub available_micro: i64,
    /// The part of that which the current runs can spend before vouchers expire.
    pub usable_micro: i64,
    /// What those runs cost in an hour.
    pub hour_micro: u64,
    /// While it is used up: what was kept for its runs to stop.
    floor_micro: i64,
    /// When they must be stopped, if they could last that long.
    pub stop_at: Option<Timestamp>,
}

fn clamped(micro: i128) -> i64 {
    micro.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

impl Account {
    /// An account without a limit, for a holder that has been charged `usage_micro` so far.
    pub fn new(holder: Holder, currency: Currency, usage_micro: u64) -> Self {
        let (top_ups, vouchers, draws, changed_at) = Default::default();
        let (credit_limit_micro, notice_ms, opening_micro) = (None, NOTICE_MS, usage_micro);
        Self { holder, currency, credit_limit_micro, notice_ms, top_ups, vouchers, changed_at, opening_micro, draws }
    }

    /// Follows the usage. Returns whether that changed which voucher is drawn from.
    pub fn draw(&mut self, usage_micro: u64, now: Timestamp) -> bool {
        let count = self.draws.len();
        let kept = self.draws.partition_point(|draw| draw.until_micro < usage_micro);
        self.draws.truncate(if usage_micro > self.opening_micro { kept + 1 } else { 0 });
        let mut at = self.draws.last_mut().map_or(self.opening_micro, |last| {
            last.until_micro = last.until_micro.min(usage_micro);
            last.until_micro
        });
        while at < usage_micro {
            let next = self.valid_vouchers(now).first().map(|(voucher, left)| (voucher.id.clone(), *left));
            let (voucher, left) = next.unzip();
            at = at.saturating_add(left.unwrap_or(u64::MAX)).min(usage_micro);
            match self.draws.last_mut().filter(|last| last.voucher == voucher) {
                Some(last) => last.until_micro = at,
                None => self.draws.push(Draw { voucher, until_micro: at }),
            }
        }
        self.draws.len() != count
    }

    /// What each voucher has covered of the usage up to `usage_micro`.
    fn used_within(&self, usage_micro: u64) -> BTreeMap<&str, u64> {
        let (mut used, mut from) = (BTreeMap::<&str, u64>::new(), self.opening_micro);
        for Draw { voucher, until_micro } in &self.draws {
            if let Some(id) = voucher {
                *used.entry(id).or_default() += usage_micro.min(*until_micro).saturating_sub(from);
            }
            from = from.max(*until_micro);
        }
        used
    }

    /// What each voucher has covered, by its id.
    pub fn used(&self) -> BTreeMap<&str, u64> {
        self.used_within(u64::MAX)
    }

    /// The valid vouchers that have value left, with that value, in the order of their use.
    fn valid_vouchers(&self, now: Timestamp) -> Vec<(&Voucher, u64)> {
        let used = self.used();
        let left = |it: &Voucher| it.amount_micro.saturating_sub(used.get(it.id.as_str()).copied().unwrap_or(0));
        let mut valid: Vec<_> = self.vouchers.iter().filter(|it| it.is_valid(now)).map(|it| (it, left(it))).collect();
        valid.retain(|(_, left)| *left > 0);
        valid.sort_by_key(|(voucher, _)| voucher.expires_at);
        valid
    }

    /// The balance of a project whose usage is `usage_micro`.
    pub fn project_balance(&self, usage_micro: u64) -> i128 {
        let paid: i128 = self.top_ups.values().copied().map(i128::from).sum();
        let covered: i128 = self.used().into_values().map(i128::from).sum();
        paid + covered + i128::from(self.opening_micro) - i128::from(usage_micro)
    }

    /// The figures with this balance and these runs. An account that was used up `before` stays so until it has more
    /// money, although its runs may have stopped without spending their reserve.
    pub fn status(&self, balance: i128, loads: &[Load], before: Option<&Status>, now: Timestamp) -> Status {
        let sum = |ms: fn(&Load) -> u64| {
            loads.iter().map(|load| price_of(load.price_hour_micro, ms(load))).fold(0, u64::saturating_add)
        };
        let (hour_micro, reserve_micro) = (sum(|_| 3_600_000), sum(|load| load.stop_ms));
        let (rate, money) = (i128::from(hour_micro), balance + i128::from(self.credit_limit_micro.unwrap_or(0)));
        let (mut vouchers, mut spendable) = (0, 0);
        for (voucher, left) in self.valid_vouchers(now) {
            let by_expiry = i128::from(price_of(hour_micro, voucher.expires_at.0 - now.0));
            vouchers += i128::from(left);
            spendable = if rate == 0 { vouchers } else { by_expiry.min(spendable + i128::from(left)) };
        }
        let spare = money + spendable - i128::from(reserve_micro);
        let runs_out = self.credit_limit_micro.is_some() && rate > 0 && money + spendable < sum(|it| it.left_ms).into();
        let lasts_ms = runs_out.then(|| clamped(spare.max(0) * HOUR_MS / rate).unsigned_abs());
        let available_micro = clamped(money + vouchers);
        let floor_micro = before.map_or(0, |it| it.floor_micro).max(clamped(reserve_micro.into()));
        let stays_used_up = rate == 0 && available_micro <= floor_micro;
        let level = match lasts_ms {
            _ if self.credit_limit_micro.is_none() => Level::Ok,
            _ if stays_used_up => Level::UsedUp,
            Some(_) if spare <= 0 => Level::UsedUp,
            Some(ms) if ms <= self.notice_ms => Level::Low,
            _ => Level::Ok,
        };
        Status {
            level,
            balance_micro: clamped(balance),
            vouchers_micro: clamped(vouchers).unsigned_abs(),
            available_micro,
            usable_micro: clamped(money + spendable),
            hour_micro,
            floor_micro: if level == Level::UsedUp { floor_micro } else { 0 },
            stop_at: lasts_ms.map(|ms| Timestamp(now.0.saturating_add(ms))),
        }
    }
}
