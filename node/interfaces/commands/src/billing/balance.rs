//! `balance`: prepaid balances and credit limits.

use super::{print_readable_page, with_readable};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, ListArgs, confirm, duration};
use clap::{ArgGroup, Args, Subcommand};
use consensus_billing::money::{Currency, MoneyError, decimal, parse_micro};
use node_api::billing::prepaid::{CreditLimit, PrepaidView, TopUp};
use std::time::Duration;

const COLUMNS: &[Column] = &[
    column("SELLER", "seller", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("HOLDER", "holder", Kind::Text),
    column("BALANCE", "balance", Kind::Text),
    column("VOUCHERS", "vouchers", Kind::Text),
    column("CREDIT LIMIT", "credit_limit", Kind::Text),
    column("COMMITTED", "committed", Kind::Text),
    column("AVAILABLE", "available", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("STOPS AT", "stop_at", Kind::Text),
    wide("PER HOUR", "hour", Kind::Text),
    wide("AS OF", "as_of", Kind::Text),
];

/// Selects the account of a buyer region or, with `--project`, of a project.
#[derive(Debug, Args)]
pub struct Holder {
    /// The region that buys here. For a project, give --project instead.
    #[arg(long, value_name = "REGION")]
    partner: Option<String>,
    /// The account's currency, such as CNY.
    #[arg(long, value_name = "CODE", value_parser = Currency::parse)]
    currency: Currency,
}

impl Holder {
    /// The partner, the project and the currency. A context's default project must not receive money by accident.
    pub(super) fn resolve(self, context: &Context) -> Result<(Option<String>, Option<String>, String), CliError> {
        let project = context.project_flag().filter(|project| !project.is_empty());
        if self.partner.is_some() == project.is_some() {
            return Err(CliError::usage("give either --partner REGION or --project NAME"));
        }
        Ok((self.partner, project, self.currency.to_string()))
    }
}

/// The `balance` subcommands.
#[derive(Debug, Subcommand)]
pub enum BalanceCommand {
    /// Lists the balances of buyers and projects here, and this region's at its sellers.
    List {
        /// Only the accounts with this region.
        #[arg(long, value_name = "REGION")]
        partner: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Sets how far a balance may fall below zero. Beyond that, runs are declined and stopped.
    #[command(after_help = "Example:\n  causeway balance limit --partner shenzhen --currency CNY --credit 0")]
    #[command(group = ArgGroup::new("kind").required(true))]
    Limit {
        #[command(flatten)]
        holder: Holder,
        /// The credit limit. 0 requires payment in advance.
        #[arg(long, value_name = "AMOUNT", value_parser = parse_micro, allow_negative_numbers = true, group = "kind")]
        credit: Option<u64>,
        /// Remove the limit. The balance and the vouchers stay.
        #[arg(long, group = "kind")]
        unlimited: bool,
        /// How long before the money runs out running work gets notice. Default: unchanged, at first 3d.
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        notice: Option<Duration>,
    },
    /// Records money that was paid in. A region's is a received payment, which cannot be undone.
    #[command(visible_alias = "top-up")]
    #[command(
        after_help = "Example:\n  causeway balance add --project vision --currency CNY --amount 5000 --reference TX-1042"
    )]
    Add {
        #[command(flatten)]
        holder: Holder,
        /// The amount. For a project, a negative one takes money out.
        #[arg(long, value_parser = parse_signed, allow_negative_numbers = true)]
        amount: i64,
        /// The bank's reference, or another name for the transfer. It counts once.
        #[arg(long, value_name = "TEXT")]
        reference: String,
        /// Do not ask before recording a region's payment.
        #[arg(short, long)]
        yes: bool,
    },
}

fn parse_signed(text: &str) -> Result<i64, MoneyError> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    Ok(sign * i64::try_from(parse_micro(digits)?).map_err(|_| MoneyError::Overflow)?)
}

/// Runs a subcommand.
pub async fn run(command: BalanceCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let account = match command {
        BalanceCommand::List { partner, list } => {
            let query = [list.query(), vec![("partner", partner), ("project", context.project_flag())]].concat();
            print_readable_page(output, client.list("/v1/prepaid", query, list.all).await?, COLUMNS, "holder")?;
            return Ok(Exit::Ok);
        }
        BalanceCommand::Limit { holder, credit, unlimited: _, notice } => {
            let mut request = CreditLimit::default();
            (request.partner, request.project, request.currency) = holder.resolve(context)?;
            (request.credit_limit_micro, request.notice_s) = (credit, notice.map(|notice| notice.as_secs()));
            client.post_as::<PrepaidView>("/v1/prepaid:limit", &request).await?
        }
        BalanceCommand::Add { holder, amount, reference, yes } => {
            let mut request = TopUp::default();
            (request.partner, request.project, request.currency) = holder.resolve(context)?;
            (request.amount_micro, request.reference) = (amount, reference);
            if let Some(partner) = request.partner.as_ref().filter(|_| amount > 0) {
                let (amount, currency) = (decimal(amount.into()), &request.currency);
                confirm(&format!("sign {amount} {currency} as received from {partner}"), yes)?;
            }
            client.post_as("/v1/prepaid:top-up", &request).await?
        }
    };
    output.one(&with_readable(output, account.json.clone()), COLUMNS, "holder")?;
    if account.credit_limit_micro.is_none() {
        output.say("the account has no limit, so nothing is declined or stopped; `causeway balance limit` sets one");
    } else if account.state == "used_up" {
        output.say("the balance is used up: priced runs are stopped, and new ones do not start");
    }
    Ok(Exit::Ok)
}
