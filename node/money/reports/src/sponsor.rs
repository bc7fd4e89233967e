//! What a sponsor decides about a partner's money: its margins, and the payouts that it has made.

use crate::query::internal;
use crate::service::{Reports, now_ms};
use consensus_base::time::Timestamp;
use consensus_billing::money::{Currency, decimal};
use consensus_billing::period::{Calendar, Period};
use consensus_store::StoreError;
use jiff::civil::Date;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::{rfc3339, timestamp};
use node_billing::Accounts;
use node_http::caller::Caller;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// By partner, first month and pool. The pool is empty in a margin for all pools.
const MARGINS: Table<(String, (String, String)), PartnerMargin> =
    Table::versioned::<1>(tables::PARTNER_ACCOUNTS).under(b"m");
/// By partner and reference.
const PAYOUTS: Table<(String, String), PartnerPayout> = Table::versioned::<1>(tables::PARTNER_ACCOUNTS).under(b"p");
/// 100 %, in millionths of a percent.
pub(crate) const WHOLE: u64 = 100_000_000;
const REFERENCE_BYTES_MAX: usize = 128;

/// A margin to set.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPartnerMargin {
    /// The share of the revenue less rebates that the sponsor keeps, in millionths of a percent.
    percent_micro: u64,
    /// The month from whose first day it applies: the current one, which is the default, or a later one.
    from: Option<String>,
    /// Only this pool of the partner. Default: each pool that has no margin of its own.
    pool: Option<String>,
}

/// The share of a partner's revenue that its sponsor keeps.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct PartnerMargin {
    /// The month from whose first day it applies, such as `2026-03`.
    pub from: String,
    /// The pool; null for each pool that has no margin of its own.
    pub pool: Option<String>,
    /// The share of the revenue less rebates, in millionths of a percent.
    pub percent_micro: u64,
    /// The user who set it.
    pub set_by: String,
    /// When it was set, in RFC 3339.
    pub set_at: String,
}

/// A payout to record.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPartnerPayout {
    /// The amount. A negative one undoes a payout, or records a repayment.
    amount_micro: i64,
    /// ISO 4217 currency code. Needed unless the partner has earned in exactly one.
    currency: Option<String>,
    /// The bank's reference, 1 to 128 bytes. It counts once for each partner.
    reference: String,
    /// The day of the transfer, in the time zone of billing. Default: today.
    paid_on: Option<String>,
    /// Whether it may exceed the partner's balance.
    #[serde(default)]
    advance: bool,
}

/// A transfer from the sponsor to a partner.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct PartnerPayout {
    /// The bank's reference.
    pub reference: String,
    /// The amount; negative for a repayment.
    pub amount_micro: i64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The day of the transfer, such as `2026-04-10`.
    pub paid_on: String,
    /// The user who recorded it.
    pub recorded_by: String,
    /// When it was recorded, in RFC 3339.
    pub recorded_at: String,
}

/// The margin of a pool in a month, in millionths of a percent. `margins` are sorted by month.
pub(crate) fn margin_of(margins: &[PartnerMargin], pool: &str, month: &str) -> u64 {
    let latest = |pool| margins.iter().rfind(|it| it.pool.as_deref() == pool && it.from.as_str() <= month);
    latest(Some(pool)).or(latest(None)).map_or(0, |margin| margin.percent_micro)
}

fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message.into()))
}

fn unstored(error: StoreError) -> ApiError {
    ApiError::new(Code::DiskFull, format!("failed to store the change: {error}"))
}

impl Reports {
    /// A partner's margins, by month and pool.
    pub(crate) fn margins(&self, partner: &str) -> Result<Vec<PartnerMargin>, ApiError> {
        MARGINS.rows(&self.parts.records).within(partner).values().collect::<Result<_, _>>().map_err(internal)
    }

    /// A partner's payouts, by reference.
    pub(crate) fn payouts(&self, partner: &str) -> Result<Vec<PartnerPayout>, ApiError> {
        PAYOUTS.rows(&self.parts.records).within(partner).values().collect::<Result<_, _>>().map_err(internal)
    }

    /// Adds a margin, or replaces the one with the same month and pool.
    pub(crate) async fn set_margin(
        &self,
        caller: &Caller,
        partner: String,
        NewPartnerMargin { percent_micro, from, pool }: NewPartnerMargin,
    ) -> Result<PartnerMargin, ApiError> {
        self.parts.intake.check_statement_reader(caller, &partner)?;
        if percent_micro > WHOLE {
            return Err(invalid("percent_micro", "a margin is at most 100 %"));
        }
        let now = Timestamp(now_ms());
        let current = Calendar(self.parts.time_zone.clone()).period_of(now);
        let from = from.map_or(Ok(current), |text| text.parse::<Period>());
        let from = from.map_err(|error| invalid("from", error.to_string()))?;
        if from < current {
            return Err(invalid("from", format!("expected {current} or later: past statements keep their margin")));
        }
        if let Some(pool) = &pool
            && self.parts.intake.owner_at(pool, now.0).as_ref() != Some(&partner)
        {
            return Err(invalid("pool", format!("partner {partner} has no pool {pool:?}")));
        }
        let key = (partner, (from.to_string(), pool.clone().unwrap_or_default()));
        let (set_by, set_at) = (caller.user().to_owned(), rfc3339(now));
        let margin = PartnerMargin { from: from.to_string(), pool, percent_micro, set_by, set_at };
        MARGINS.store(&self.parts.records, &key, &margin).await.map_err(unstored)?;
        Ok(margin)
    }

    /// Records a payout. Repeating it changes nothing.
    pub(crate) async fn record_payout(
        &self,
        (caller, accounts): (&Caller, Accounts),
        partner: String,
        NewPartnerPayout { amount_micro, currency, reference, paid_on, advance }: NewPartnerPayout,
    ) -> Result<PartnerPayout, ApiError> {
        self.parts.intake.check_statement_reader(caller, &partner)?;
        let reference = reference.trim().to_owned();
        if !(1..=REFERENCE_BYTES_MAX).contains(&reference.len()) || reference.contains(char::is_control) {
            return Err(invalid("reference", format!("expected 1 to {REFERENCE_BYTES_MAX} bytes on one line")));
        }
        if amount_micro == 0 {
            return Err(invalid("amount_micro", "the amount is zero"));
        }
        let today = self.parts.time_zone.to_datetime(timestamp()).date();
        let day = paid_on.map_or(Some(today), |text| text.parse::<Date>().ok());
        let day = day.filter(|day| day.year() >= 2000 && *day <= today);
        let day = day.ok_or_else(|| invalid("paid_on", format!("expected a date from 2000-01-01 to {today}")))?;
        let given = currency.as_deref().map(Currency::parse).transpose().map_err(|error| invalid("currency", error))?;

        let _paying = self.paying.lock().await;
        let key = (partner.clone(), reference.clone());
        if let Some(known) = PAYOUTS.get(&self.parts.records, &key).map_err(internal)? {
            if known.amount_micro == amount_micro && given.is_none_or(|given| given.as_str() == known.currency) {
                return Ok(known);
            }
            let amount = format!("{} {}", decimal(known.amount_micro.into()), known.currency);
            return Err(ApiError::new(
                Code::Conflict,
                format!("the reference is already used for a payout of {amount}"),
            ));
        }
        let balances = self.balances(accounts, partner.clone()).await?;
        let earned: Vec<&str> = balances.keys().map(String::as_str).collect();
        let currency = match (given, &earned[..]) {
            (Some(given), _) if earned.is_empty() || earned.contains(&given.as_str()) => given,
            (None, [only]) => Currency::new(only),
            (None, []) => return Err(invalid("currency", format!("{partner} has earned nothing yet, so name one"))),
            _ => {
                return Err(invalid("currency", format!("expected {}, in which {partner} earns", earned.join(" or "))));
            }
        };
        let balance = balances.get(currency.as_str()).copied().unwrap_or_default();
        if !advance && amount_micro > 0 && i128::from(amount_micro) > currency.round(balance).max(balance) {
            let detail =
                format!("the payout exceeds the {} {currency} that {partner} is owed", currency.rounded(balance));
            return Err(ApiError::new(Code::Conflict, detail).hint("Check the amount, or record it with --advance."));
        }
        let payout = PartnerPayout {
            reference,
            amount_micro,
            currency: currency.to_string(),
            paid_on: day.to_string(),
            recorded_by: caller.user().to_owned(),
            recorded_at: rfc3339(Timestamp(now_ms())),
        };
        PAYOUTS.store(&self.parts.records, &key, &payout).await.map_err(unstored)?;
        Ok(payout)
    }
}

node_storage::stored_tables!(json: MARGINS, PAYOUTS);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_margin_applies_from_its_month_and_a_pools_own_takes_precedence() {
        let margins = [("2026-02", None, 10), ("2026-03", Some("a"), 5), ("2026-04", None, 20)].map(|it| {
            let (from, pool) = (it.0.to_owned(), it.1.map(str::to_owned));
            PartnerMargin { from, pool, percent_micro: it.2, set_by: String::new(), set_at: String::new() }
        });
        let of = |pool| ["2026-01", "2026-02", "2026-03", "2026-04"].map(|month| margin_of(&margins, pool, month));
        assert_eq!([of("a"), of("b")], [[0, 10, 5, 5], [0, 10, 10, 20]]);
    }
}
