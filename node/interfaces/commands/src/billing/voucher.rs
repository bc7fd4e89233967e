//! `voucher`: grants expiring credit, and reports its use.

use super::balance::Holder;
use super::{print_page, with_decimals};
use crate::client::encode;
use crate::output::{Column, Kind, column, print_stream, wide};
use crate::{CliError, Context, Exit, ListArgs, spreadsheet};
use clap::{Args, Subcommand};
use consensus_billing::money::{decimal, parse_micro};
use node_api::billing::prepaid::{NewVoucher, VoucherTotal, VoucherView};
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    column("VOUCHER", "id", Kind::Text),
    column("ISSUER", "issuer", Kind::Text),
    column("SELLER", "seller", Kind::Text),
    wide("KIND", "kind", Kind::Text),
    column("HOLDER", "holder", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("USED", "used", Kind::Text),
    column("LEFT", "left", Kind::Text),
    wide("LAPSED", "lapsed", Kind::Text),
    wide("REDEEMED", "redeemed", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
    column("STATE", "state", Kind::Text),
];

const ISSUERS: &[Column] = &[
    column("ISSUER", "issuer", Kind::Text),
    column("SELLER", "seller", Kind::Text),
    column("VOUCHERS", "vouchers", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("USED", "used", Kind::Text),
    column("LEFT", "left", Kind::Text),
    column("LAPSED", "lapsed", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The fields of a CSV row. One that ends in `_micro` is written as a decimal amount.
const VOUCHER_FIELDS: &str = "id issuer seller kind holder currency amount_micro used_micro left_micro lapsed_micro \
    redeemed_micro granted_at expires_at state";
const ISSUER_FIELDS: &str = "issuer seller currency vouchers amount_micro used_micro left_micro lapsed_micro";

/// Selects vouchers.
#[derive(Debug, Args)]
pub struct Filter {
    /// Only the vouchers of this region, and this region's at it.
    #[arg(long, value_name = "REGION")]
    partner: Option<String>,
}

impl Filter {
    fn query(self, context: &Context) -> Vec<(&'static str, Option<String>)> {
        vec![("partner", self.partner), ("project", context.project_flag())]
    }
}

/// The `voucher` subcommands.
#[derive(Debug, Subcommand)]
pub enum VoucherCommand {
    /// Grants a voucher to a buyer region or a project. It pays for later usage before money does.
    #[command(
        after_help = "Example:\n  causeway voucher grant LF-0042 --partner shenzhen --issuer Langfang --amount 50000 \
        --currency CNY --expires 2027-06-30"
    )]
    Grant {
        /// The voucher's number.
        id: String,
        #[command(flatten)]
        holder: Holder,
        /// Who funds it.
        #[arg(long, value_name = "NAME")]
        issuer: String,
        /// Its value.
        #[arg(long, value_parser = parse_micro, allow_negative_numbers = true)]
        amount: u64,
        /// Its last day in the billing time zone, or an RFC 3339 time.
        #[arg(long, value_name = "DAY")]
        expires: String,
    },
    /// Lists the vouchers that this region has granted or holds.
    List {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Ends a voucher now. What it has covered stays covered.
    Revoke {
        /// The voucher's number.
        id: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Reports what was used, is left and has lapsed.
    #[command(after_help = "Example:\n  causeway voucher report --by voucher --issuer Langfang --csv > vouchers.csv")]
    Report {
        #[command(flatten)]
        filter: Filter,
        /// Only the vouchers of this issuer.
        #[arg(long, value_name = "NAME")]
        issuer: Option<String>,
        /// One row for each issuer, or for each voucher.
        #[arg(long, value_parser = ["issuer", "voucher"], default_value = "issuer")]
        by: String,
        /// Write CSV, in UTF-8 with a byte order mark.
        #[arg(long)]
        csv: bool,
    },
}

fn as_csv(rows: &[Value], fields: &str) -> anyhow::Result<Vec<u8>> {
    // Without the mark, Excel reads the file in the system's legacy encoding.
    let mut writer = csv::Writer::from_writer("\u{feff}".as_bytes().to_vec());
    writer.write_record(fields.split(' ').map(|field| field.trim_end_matches("_micro")))?;
    for row in rows {
        writer.write_record(fields.split(' ').map(|field| match (&row[field], row[field].as_u64()) {
            (_, Some(micro)) if field.ends_with("_micro") => decimal(micro.into()),
            (_, Some(count)) => count.to_string(),
            (Value::String(text), _) => spreadsheet::text(&text.replace(char::is_control, " ")),
            _ => String::new(),
        }))?;
    }
    Ok(writer.into_inner()?)
}

/// Runs a subcommand.
pub async fn run(command: VoucherCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    match command {
        VoucherCommand::Grant { id, holder, issuer, amount, expires } => {
            let mut request = NewVoucher::default();
            (request.partner, request.project, request.currency) = holder.resolve(context)?;
            (request.id, request.issuer, request.amount_micro, request.expires) = (id, issuer, amount, expires);
            let voucher = client.post_as::<VoucherView>("/v1/vouchers", &request).await?;
            output.one(&with_decimals(output, voucher.json), COLUMNS, "id")?;
        }
        VoucherCommand::List { filter, list } => {
            let query = [list.query(), filter.query(context)].concat();
            print_page(output, client.list("/v1/vouchers", query, list.all).await?, COLUMNS, "id")?;
        }
        VoucherCommand::Revoke { id, yes } => {
            crate::confirm(&format!("revoke voucher {id:?} and stop the runs that depend on it"), yes)?;
            let voucher = client.post(&format!("/v1/vouchers/{}/revoke", encode(&id)), json!({})).await?;
            output.one(&with_decimals(output, voucher), COLUMNS, "id")?;
        }
        VoucherCommand::Report { filter, issuer, by, csv } => {
            let page = client.list_as::<VoucherView>("/v1/vouchers", filter.query(context), true).await?;
            let is_wanted = |it: &&VoucherView| issuer.as_ref().is_none_or(|issuer| *issuer == it.issuer);
            let vouchers: Vec<&VoucherView> = page.items.iter().filter(is_wanted).collect();
            let (rows, fields, columns, name): (Vec<Value>, _, _, _) = match by.as_str() {
                "issuer" => {
                    (VoucherTotal::of(vouchers).iter().map(|it| json!(it)).collect(), ISSUER_FIELDS, ISSUERS, "issuer")
                }
                _ => (vouchers.iter().map(|it| json!(it)).collect(), VOUCHER_FIELDS, COLUMNS, "id"),
            };
            match csv {
                true => print_stream(&as_csv(&rows, fields)?)?,
                false => print_page(output, json!({ "items": rows }), columns, name)?,
            }
        }
    }
    Ok(Exit::Ok)
}
