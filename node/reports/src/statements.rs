//! A partner's monthly statements: the rollups of this region's sales in its pools, without their buyers.

use crate::query::{internal, periods};
use crate::rollup::{Figure, Labels, Series, Sums};
use crate::rows::quotient;
use crate::service::{Reports, now_ms};
use consensus_billing::money::decimal;
use node_api::problem::ApiError;
use node_api::reports::{
    Interval, PartnerStatement, PartnerStatementLine, PartnerStatementQuery, PartnerStatementTotal, ReportQuery,
};
use node_http::caller::Caller;
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// One month's sums by pool and currency.
type Lines = BTreeMap<(SmolStr, SmolStr), Sums>;

fn line(((pool, currency), sums): ((SmolStr, SmolStr), Sums)) -> PartnerStatementLine {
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
    /// The statements of the months in which the partner's pools had receipts, oldest first.
    pub(crate) async fn statements(
        self,
        caller: &Caller,
        partner: String,
        PartnerStatementQuery { from, to, .. }: PartnerStatementQuery,
    ) -> Result<Vec<PartnerStatement>, ApiError> {
        self.parts.intake.check_statement_reader(caller, &partner)?;
        let query = ReportQuery { from, to, ..ReportQuery::default() };
        let months = periods(&query, Interval::Month, &self.rollups, now_ms() / 1000)?;
        self.refresh().await.map_err(internal)?;
        let read = tokio::task::spawn_blocking(move || {
            let mut all: BTreeMap<u64, Lines> = BTreeMap::new();
            let add = |month, labels: Labels, sums: Sums| {
                if labels.partner == partner {
                    all.entry(month).or_default().entry((labels.pool, labels.currency)).or_default().merge(&sums);
                }
                true
            };
            self.rollups.each(Series::Sold, Interval::Month, &months, add).map_err(internal)?;
            let statement = |(month, lines): (u64, Lines)| {
                let lines: Vec<_> = lines.into_iter().map(line).collect();
                let period = self.rollups.calendar.view(Interval::Month, month, month);
                PartnerStatement { partner: partner.clone(), period, totals: totals(&lines), lines }
            };
            Ok(all.into_iter().map(statement).collect())
        });
        read.await.map_err(internal)?
    }
}

/// Names of pools and partners have only letters, digits and hyphens, and currencies only letters, so none needs quotes.
pub(crate) fn to_csv(statements: &[PartnerStatement]) -> String {
    // A spreadsheet would take a leading hyphen for a formula.
    let text = |name: &str| if name.starts_with('-') { format!("'{name}") } else { name.to_owned() };
    let mut csv = "month,partner,pool,runs,core_hours,chip_hours,amount,currency\n".to_owned();
    for PartnerStatement { partner, period, lines, .. } in statements {
        for line in lines {
            let figures = [line.core_hours_micro.into(), line.chip_hours_micro.into(), line.amount_micro].map(decimal);
            let names = [period.name.clone(), text(partner), text(&line.pool), line.runs.to_string()];
            csv += &format!("{},{},{}\n", names.join(","), figures.join(","), line.currency);
        }
    }
    csv
}
