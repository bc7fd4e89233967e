//! `partner margin`, `margins`, `payout` and `payouts`: the money between a sponsor and its partners.

use super::{print_page, with_decimals};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, ListArgs, encode};
use clap::Subcommand;
use consensus_billing::money::{Currency, MoneyError, parse_micro};
use consensus_billing::period::Period;
use jiff::civil::Date;
use serde_json::json;

const MARGINS: &[Column] = &[
    column("FROM", "from", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("PERCENT", "percent", Kind::Text),
    column("SET BY", "set_by", Kind::Text),
    wide("SET AT", "set_at", Kind::Text),
];

const PAYOUTS: &[Column] = &[
    column("DATE", "paid_on", Kind::Text),
    column("REFERENCE", "reference", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("RECORDED BY", "recorded_by", Kind::Text),
    wide("RECORDED AT", "recorded_at", Kind::Text),
];

/// The `partner` subcommands for margins and payouts.
#[derive(Debug, Subcommand)]
pub enum SponsorCommand {
    /// Sets the share of a partner's revenue that this region keeps. Past months keep their margin.
    #[command(after_help = "Example:\n  causeway partner margin acme --percent 15")]
    Margin {
        /// The partner.
        partner: String,
        /// The share of the revenue less rebates, from 0 to 100.
        #[arg(long, value_parser = percent)]
        percent: u64,
        /// The month from whose first day it applies. Default: the current one.
        #[arg(long, value_name = "YYYY-MM")]
        from: Option<Period>,
        /// Only this pool. Default: each pool that has no margin of its own.
        #[arg(long, value_name = "NAME")]
        pool: Option<String>,
    },
    /// Lists the margins on a partner's pools, oldest first.
    Margins {
        /// The partner.
        partner: String,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Records a transfer to a partner.
    #[command(after_help = "Example:\n  causeway partner payout acme --amount 8500 --reference TX-2051")]
    Payout {
        /// The partner.
        partner: String,
        /// The amount. A negative one undoes a payout, or records a repayment.
        #[arg(long, value_parser = signed, allow_negative_numbers = true)]
        amount: i64,
        /// Its currency. Needed unless the partner has earned in exactly one.
        #[arg(long, value_name = "CODE", value_parser = Currency::parse)]
        currency: Option<Currency>,
        /// The bank's reference. It counts once.
        #[arg(long, value_name = "TEXT")]
        reference: String,
        /// The day of the transfer. Default: today.
        #[arg(long, value_name = "YYYY-MM-DD")]
        date: Option<Date>,
        /// Allow more than the partner is owed.
        #[arg(long)]
        advance: bool,
    },
    /// Lists the payouts to a partner, oldest first.
    Payouts {
        /// The partner.
        partner: String,
        #[command(flatten)]
        list: ListArgs,
    },
}

fn percent(text: &str) -> Result<u64, &'static str> {
    let micro = parse_micro(text.trim_end_matches('%')).ok();
    micro.filter(|micro| *micro <= 100_000_000).ok_or("expected a number from 0 to 100, as in 12.5")
}

fn signed(text: &str) -> Result<i64, MoneyError> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    Ok(sign * parse_micro(digits)?.cast_signed())
}

/// Runs a subcommand.
pub async fn run(command: SponsorCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let path = |partner: &str, rows: &str| format!("/v1/partners/{}/{rows}", encode(partner));
    match command {
        SponsorCommand::Margin { partner, percent, from, pool } => {
            let request = json!({ "percent_micro": percent, "from": from.map(|from| from.to_string()), "pool": pool });
            let margin = client.post(&path(&partner, "margins"), request).await?;
            output.one(&with_decimals(output, margin), MARGINS, "from")?;
        }
        SponsorCommand::Margins { partner, list } => {
            print_page(
                output,
                client.list(&path(&partner, "margins"), list.query(), list.all).await?,
                MARGINS,
                "from",
            )?;
        }
        SponsorCommand::Payout { partner, amount, currency, reference, date, advance } => {
            let request = json!({
                "amount_micro": amount, "currency": currency, "reference": reference,
                "paid_on": date.map(|date| date.to_string()), "advance": advance,
            });
            let payout = client.post(&path(&partner, "payouts"), request).await?;
            output.one(&with_decimals(output, payout), PAYOUTS, "reference")?;
            output.next(format!("causeway partner statement {partner}"));
        }
        SponsorCommand::Payouts { partner, list } => {
            let page = client.list(&path(&partner, "payouts"), list.query(), list.all).await?;
            print_page(output, page, PAYOUTS, "reference")?;
        }
    }
    Ok(Exit::Ok)
}
