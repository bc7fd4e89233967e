//! A partner's monthly statements: the rollups of this region's sales in its pools, without their buyers, less rebates,
//! the sponsor's margin and payouts.

use crate::query::{internal, periods};
use crate::rollup::{Figure, Labels, Series, Sums};
use crate::rows::quotient;
use crate::service::{Reports, now_ms};
use crate::sponsor::{WHOLE, margin_of};
use consensus_billing::money::{Currency, decimal};
use consensus_billing::period::Period;
use consensus_billing::rounding::divide;
use node_api::billing::statement::saturate;
use node_api::problem::ApiError;
use node_api::reports::{
    Interval, PartnerStatement, PartnerStatementLine, PartnerStatementQuery, PartnerStatementTotal, ReportQuery,
};
use node_billing::Accounts;
use node_http::caller::Caller;
use node_telemetry::spawn::spawn_blocking;
use serde::Serialize;
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// A pool and a currency.
type Item = (SmolStr, SmolStr);

/// A partner's month: what its pools earned, and what its sponsor owes it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SponsorStatement {
    /// The revenue.
    #[serde(flatten)]
    pub revenue: PartnerStatement,
    /// How each of the lines is divided, in their order.
    pub shares: Vec<PartnerShare>,
    /// The partner's account in each currency.
    pub accounts: Vec<PartnerAccount>,
}

/// How one pool's revenue in one currency is divided.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PartnerShare {
    /// The volume rebates that buyers got. They are known once the month's statements are agreed.
    pub rebate_micro: i64,
    /// The sponsor's margin, in millionths of a percent.
    pub margin_percent_micro: u64,
    /// That share of the revenue less rebates.
    pub margin_micro: i64,
    /// What is left for the partner.
    pub earned_micro: i64,
}

/// A month of a partner's account in one currency.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PartnerAccount {
    /// ISO 4217 currency code.
    pub currency: String,
    /// The balance at the start of the month.
    pub opening_micro: i64,
    /// What the pools earned, before tax.
    pub revenue_micro: i64,
    /// The volume rebates that buyers got.
    pub rebate_micro: i64,
    /// The sponsor's margin.
    pub margin_micro: i64,
    /// The payouts.
    pub payout_micro: i64,
    /// What the sponsor owes at the end of the month: the opening balance and the revenue, less the other figures.
    pub balance_micro: i64,
}

/// The sources of one statement.
#[derive(Default)]
struct Month {
    sales: BTreeMap<Item, Sums>,
    rebates: BTreeMap<Item, i128>,
    /// By currency.
    payouts: BTreeMap<String, i128>,
}

fn line(((pool, currency), sums): (Item, Sums)) -> PartnerStatementLine {
    PartnerStatementLine {
        pool: pool.into(),
        runs: quotient(sums.get(Figure::Runs), 1),
        // Thousandths times milliseconds are 3600 times the millionths of an hour.
        core_hours_micro: quotient(sums.get(Figure::Cores), 3_600),
        chip_hours_micro: quotient(sums.get(Figure::Chips), 3_600),
        amount_micro: sums.get(Figure::Amount),
        currency: currency.into(),
    }
}

fn totals(lines: &[PartnerStatementLine]) -> Vec<PartnerStatementTotal> {
    let mut sums: BTreeMap<&str, i128> = BTreeMap::new();
    lines.iter().for_each(|line| *sums.entry(&line.currency).or_default() += line.amount_micro);
    let total =
        |(currency, amount_micro): (&str, _)| PartnerStatementTotal { amount_micro, currency: currency.to_owned() };
    sums.into_iter().map(total).collect()
}

impl Reports {
    /// The statements of the months in which the partner had receipts or payouts, oldest first.
    pub(crate) async fn statements(
        &self,
        (caller, accounts): (&Caller, Accounts),
        partner: String,
        PartnerStatementQuery { from, to, .. }: PartnerStatementQuery,
    ) -> Result<Vec<SponsorStatement>, ApiError> {
        self.parts.intake.check_statement_reader(caller, &partner)?;
        let query = ReportQuery { from, to, ..ReportQuery::default() };
        self.statements_in(accounts, partner, periods(&query, Interval::Month, &self.rollups, now_ms() / 1000)?).await
    }

    /// What the sponsor owes now, in each currency in which the partner has earned or was paid.
    pub(crate) async fn balances(
        &self,
        accounts: Accounts,
        partner: String,
    ) -> Result<BTreeMap<String, i128>, ApiError> {
        let current = self.rollups.calendar.period(Interval::Month, now_ms() / 1000);
        let statements = self.statements_in(accounts, partner, 0..=current).await?;
        let all = statements.into_iter().flat_map(|statement| statement.accounts);
        let priced = all.filter(|account| !Currency::new(&account.currency).is_none());
        Ok(priced.map(|account| (account.currency, account.balance_micro.into())).collect())
    }

    async fn statements_in(
        &self,
        accounts: Accounts,
        partner: String,
        shown: RangeInclusive<u64>,
    ) -> Result<Vec<SponsorStatement>, ApiError> {
        self.refresh().await.map_err(internal)?;
        let (this, rebates) = (self.clone(), accounts.rebates_granted().await?);
        let read = spawn_blocking(move || {
            let mut months = this.months(&partner, *shown.end(), rebates)?;
            // A balance is shown even if nothing has changed it for a long time.
            if months.range(shown.clone()).next().is_none() {
                months.insert(*shown.end(), Month::default());
            }
            let (margins, mut balances, mut statements) = (this.margins(&partner)?, BTreeMap::new(), Vec::new());
            for (number, month) in months {
                let period = this.rollups.calendar.view(Interval::Month, number, number);
                let margin = |pool: &str| margin_of(&margins, pool, &period.name);
                let (lines, shares, accounts) = settle(month, margin, &mut balances);
                if shown.contains(&number) && !accounts.is_empty() {
                    let revenue = PartnerStatement { partner: partner.clone(), period, totals: totals(&lines), lines };
                    statements.push(SponsorStatement { revenue, shares, accounts });
                }
            }
            Ok(statements)
        });
        read.await.map_err(internal)?
    }

    /// The partner's months from the first to `last`.
    fn months(
        &self,
        partner: &str,
        last: u64,
        rebates: BTreeMap<(Period, String, Currency), i128>,
    ) -> Result<BTreeMap<u64, Month>, ApiError> {
        let (calendar, mut months) = (&self.rollups.calendar, BTreeMap::<u64, Month>::new());
        let mut of_all_owners: BTreeMap<(u64, Item), i128> = BTreeMap::new();
        let add = |month, labels: Labels, sums: Sums| {
            let item = (labels.pool, labels.currency);
            *of_all_owners.entry((month, item.clone())).or_default() += sums.get(Figure::Amount);
            if labels.partner == partner {
                months.entry(month).or_default().sales.entry(item).or_default().merge(&sums);
            }
            true
        };
        self.rollups.each(Series::Sold, Interval::Month, &(0..=last), add).map_err(internal)?;
        for ((period, pool, currency), rebate) in rebates {
            let Some((_, end_s)) = calendar.parse(&period.to_string()) else { continue };
            let (number, item): (_, Item) =
                (calendar.period(Interval::Month, end_s), (pool.into(), currency.as_str().into()));
            let own = months.get(&number).and_then(|month| month.sales.get(&item)).map(|sums| sums.get(Figure::Amount));
            // The owners of a pool that changed hands share its rebate by their revenue.
            let share = match of_all_owners.get(&(number, item.clone())).copied().unwrap_or_default() {
                total @ 1.. => divide(rebate.saturating_mul(own.unwrap_or_default().clamp(0, total)), total),
                _ if self.parts.intake.owner_at(&item.0, end_s * 1000).as_deref() == Some(partner) => rebate,
                _ => 0,
            };
            if share != 0 {
                let month = months.entry(number).or_default();
                month.sales.entry(item.clone()).or_default();
                month.rebates.insert(item, share);
            }
        }
        for payout in self.payouts(partner)? {
            let Some((at_s, _)) = calendar.parse(&payout.paid_on) else { continue };
            let month = months.entry(calendar.period(Interval::Month, at_s)).or_default();
            *month.payouts.entry(payout.currency).or_default() += i128::from(payout.amount_micro);
        }
        Ok(months)
    }
}

/// Divides a month's revenue, and advances the `balances` by currency to the end of the month.
fn settle(
    Month { sales, rebates, payouts }: Month,
    margin_of: impl Fn(&str) -> u64,
    balances: &mut BTreeMap<String, i128>,
) -> (Vec<PartnerStatementLine>, Vec<PartnerShare>, Vec<PartnerAccount>) {
    // For each currency: revenue, rebates, margin and payouts.
    let mut figures: BTreeMap<String, [i128; 4]> =
        payouts.into_iter().map(|(currency, micro)| (currency, [0, 0, 0, micro])).collect();
    for (currency, _) in balances.iter().filter(|(_, balance)| **balance != 0) {
        figures.entry(currency.clone()).or_default();
    }
    let mut shares = Vec::new();
    for (item, sums) in &sales {
        let (revenue, rebate) = (sums.get(Figure::Amount), rebates.get(item).copied().unwrap_or_default());
        let margin_percent_micro = margin_of(&item.0);
        let margin = divide((revenue - rebate) * i128::from(margin_percent_micro), WHOLE.into());
        let of_currency = figures.entry(item.1.to_string()).or_default();
        of_currency.iter_mut().zip([revenue, rebate, margin]).for_each(|(sum, part)| *sum += part);
        let [rebate_micro, margin_micro, earned_micro] = [rebate, margin, revenue - rebate - margin].map(saturate);
        shares.push(PartnerShare { rebate_micro, margin_percent_micro, margin_micro, earned_micro });
    }
    let account = |(currency, figures @ [revenue, rebate, margin, payout]): (String, [i128; 4])| {
        let balance = balances.entry(currency.clone()).or_default();
        let opening_micro = saturate(*balance);
        *balance += revenue - rebate - margin - payout;
        let ([revenue_micro, rebate_micro, margin_micro, payout_micro], balance_micro) =
            (figures.map(saturate), saturate(*balance));
        PartnerAccount {
            currency,
            opening_micro,
            revenue_micro,
            rebate_micro,
            margin_micro,
            payout_micro,
            balance_micro,
        }
    };
    (sales.into_iter().map(line).collect(), shares, figures.into_iter().map(account).collect())
}

/// Names of pools and partners have only letters, digits and hyphens, and currencies only letters, so none needs quotes.
pub(crate) fn to_csv(statements: &[SponsorStatement]) -> String {
    // A spreadsheet would take a leading hyphen for a formula.
    let text = |name: &str| if name.starts_with('-') { format!("'{name}") } else { name.to_owned() };
    let mut csv = "month,partner,pool,runs,core_hours,chip_hours,amount,currency,rebate,margin,earned\n".to_owned();
    for SponsorStatement { revenue: PartnerStatement { partner, period, lines, .. }, shares, .. } in statements {
        for (line, share) in lines.iter().zip(shares) {
            let parts = [share.rebate_micro, share.margin_micro, share.earned_micro].map(|micro| decimal(micro.into()));
            let figures = [line.core_hours_micro.into(), line.chip_hours_micro.into(), line.amount_micro].map(decimal);
            let names = [period.name.clone(), text(partner), text(&line.pool), line.runs.to_string()];
            csv += &format!("{},{},{},{}\n", names.join(","), figures.join(","), line.currency, parts.join(","));
        }
    }
    csv
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_follows_rebates_and_a_balance_is_carried_into_later_months() {
        let (item, mut sums): (Item, _) = (("a".into(), "CNY".into()), Sums::default());
        sums.add(Figure::Amount, 1_000);
        let sold = Month { sales: [(item.clone(), sums)].into(), rebates: [(item, 200)].into(), ..Month::default() };
        let paid = Month { payouts: [("CNY".to_owned(), 450)].into(), ..Month::default() };
        let mut balances = BTreeMap::new();
        let accounts = [sold, Month::default(), paid].map(|month| {
            let it = settle(month, |_| WHOLE / 4, &mut balances).2.remove(0);
            [it.opening_micro, it.revenue_micro, it.rebate_micro, it.margin_micro, it.payout_micro, it.balance_micro]
        });
        assert_eq!(accounts, [[0, 1_000, 200, 200, 0, 600], [600, 0, 0, 0, 0, 600], [600, 0, 0, 0, 450, 150]]);
    }
}
