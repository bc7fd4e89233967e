//! `payment` and `netting`: records transfers of money, and proposes fewer of them.

use super::{is_table, print_page, print_table, with_decimals};
use crate::output::{Column, Kind, column, items, wide};
use crate::{CliError, Context, Exit, ListArgs, confirm};
use clap::{ArgGroup, Args, Subcommand};
use consensus_billing::money::Currency;
use consensus_billing::money::{decimal, parse_micro};
use node_api::billing::payment::{
    NettingProposal, NewPayment, PartnerBalance, PaymentClaim, PaymentDirection, PaymentStatus, PaymentView,
};

const COLUMNS: &[Column] = &[
    column("REFERENCE", "reference", Kind::Text),
    column("PAYER", "payer", Kind::Text),
    column("PAYEE", "payee", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("PAID", "paid_at", Kind::Text),
    column("STATE", "state", Kind::Text),
    wide("COUNTERSIGNED", "countersigned", Kind::Text),
];

const PROPOSAL: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("MEMBERS", "members", Kind::Text),
    column("UNREACHABLE", "unreachable", Kind::Text),
];

const TRANSFERS: &[Column] = &[
    column("PAYER", "payer", Kind::Text),
    column("PAYEE", "payee", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

const MISMATCHES: &[Column] = &[column("REGIONS", "regions", Kind::Text), column("CURRENCY", "currency", Kind::Text)];

/// Names a payment to this region.
#[derive(Debug, Args)]
pub struct ClaimArgs {
    /// The payment's reference.
    reference: String,
    /// The region that paid.
    #[arg(long, value_name = "REGION")]
    from: String,
}

/// The `payment` subcommands.
#[derive(Debug, Subcommand)]
pub enum PaymentCommand {
    /// Records a transfer that has taken place. One received counts at once, one sent when the payee confirms it.
    #[command(group(ArgGroup::new("partner").required(true).args(["to", "from"])))]
    #[command(after_help = "Example:\n  causeway payment record --to dalian --amount 12.50 --reference TX-1042")]
    Record {
        /// The region that this one paid.
        #[arg(long, value_name = "REGION")]
        to: Option<String>,
        /// The region that paid this one.
        #[arg(long, value_name = "REGION")]
        from: Option<String>,
        /// The amount.
        #[arg(long, value_parser = parse_micro, allow_negative_numbers = true)]
        amount: u64,
        /// Its currency. Needed if the two regions have charges in several.
        #[arg(long, value_name = "CODE")]
        currency: Option<String>,
        /// The bank's reference. A transfer that both parties record under one reference counts once.
        #[arg(long, value_name = "TEXT")]
        reference: String,
        /// The day of the transfer, such as 2026-02-10. Default: today.
        #[arg(long, value_name = "DAY")]
        date: Option<String>,
        /// Do not ask for confirmation if a received amount exceeds what the region owes.
        #[arg(short, long)]
        yes: bool,
    },
    /// As the payee, confirms a payment that the payer has recorded. This cannot be undone.
    #[command(after_help = "Example:\n  causeway payment confirm TX-1042 --from beijing")]
    Confirm(ClaimArgs),
    /// As the payee, states that a payment has not arrived. It can still be confirmed later.
    Reject(ClaimArgs),
    /// Lists the recorded payments, the latest first.
    #[command(after_help = "Example:\n  causeway payment list --state claimed")]
    List {
        /// Only payments to and from this region.
        #[arg(long, value_name = "REGION")]
        partner: Option<String>,
        /// Only payments in this state.
        #[arg(long, value_parser = ["claimed", "received", "rejected"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
}

/// The `netting` subcommands.
#[derive(Debug, Subcommand)]
pub enum NettingCommand {
    /// Shows transfers that would settle the debts among the members with `billing.netting = true`. Changes nothing.
    Propose,
}

/// Runs a subcommand of `payment`.
pub async fn run(command: PaymentCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let claim = |ClaimArgs { reference, from }| PaymentClaim { payer: from, reference };
    let payment = match command {
        PaymentCommand::List { partner, state, list } => {
            let query = [list.query(), vec![("partner", partner), ("state", state)]].concat();
            print_page(output, client.list("/v1/payments", query, list.all).await?, COLUMNS, "reference")?;
            return Ok(Exit::Ok);
        }
        PaymentCommand::Record { to, from, amount, currency, reference, date, yes } => {
            let direction = if to.is_some() { PaymentDirection::Sent } else { PaymentDirection::Received };
            let partner = to.or(from).unwrap_or_default();
            let request = NewPayment { partner, direction, amount_micro: amount, currency, reference, paid_on: date };
            if request.direction == PaymentDirection::Received {
                review(context, &request, yes).await?;
            }
            client.post_as::<PaymentView>("/v1/payments", &request).await?
        }
        PaymentCommand::Confirm(args) => client.post_as("/v1/payments:confirm", &claim(args)).await?,
        PaymentCommand::Reject(args) => client.post_as("/v1/payments:reject", &claim(args)).await?,
    };
    output.one(&with_decimals(output, payment.json.clone()), COLUMNS, "reference")?;
    if payment.state == PaymentStatus::Claimed {
        output.say(format!("it counts once {} has confirmed it", payment.payee));
    }
    Ok(Exit::Ok)
}

/// Checks a received payment for typing errors, because only the payer can undo it.
async fn review(context: &Context, payment: &NewPayment, yes: bool) -> Result<(), CliError> {
    let (client, NewPayment { partner, amount_micro, currency, reference, .. }) = (context.client()?, payment);
    let query = vec![("partner", Some(partner.clone()))];
    let known = client.list_as::<PaymentView>("/v1/payments", query, true).await?;
    match known.items.iter().find(|known| known.payer == *partner && known.reference == reference.trim()) {
        Some(known) if known.state == PaymentStatus::Received => return Ok(()),
        Some(claim) if claim.amount_micro != *amount_micro => {
            let claimed = decimal(claim.amount_micro.into());
            context.output.say(format!("note: {partner} recorded {claimed} under this reference; your amount counts"));
        }
        _ => {}
    }
    let balances = client.list_as::<PartnerBalance>("/v1/partner-balances", Vec::new(), true).await?;
    let owed = balances.items.iter().filter(|it| it.partner == *partner);
    let owed = owed.filter(|it| currency.as_ref().is_none_or(|code| *code == it.currency));
    // The partner may pay its invoices in full, without offsetting.
    let most =
        owed.map(|it| (it.net_micro.max(it.sold_micro.saturating_sub(it.received_micro)), it.currency.as_str())).max();
    let (most, currency) = most.map_or((0, ""), |(most, currency)| (i128::from(most.max(0)), currency));
    if i128::from(*amount_micro) >= most + Currency::new(currency).payable_micro_min() {
        confirm(&format!("record more than the {} that {partner} owes", decimal(most)), yes)?;
    }
    Ok(())
}

/// Runs a subcommand of `netting`.
pub async fn run_netting(command: NettingCommand, context: &Context) -> Result<Exit, CliError> {
    let (NettingCommand::Propose, output) = (command, &context.output);
    let proposal = context.client()?.get_as::<NettingProposal>("/v1/netting", Vec::new()).await?;
    output.one(&proposal.json, PROPOSAL, "id")?;
    print_table(output, "Debts", items(&proposal.json["debts"]), TRANSFERS)?;
    print_table(output, "Transfers that settle them", items(&proposal.json["transfers"]), TRANSFERS)?;
    if !proposal.mismatches.is_empty() {
        print_table(output, "Left out, because their figures differ", items(&proposal.json["mismatches"]), MISMATCHES)?;
    }
    if is_table(output) && !proposal.debts.is_empty() {
        output.say("once all transfers are made, the payee of each debt records that debt as paid:");
        // The same debts can recur, and a reference counts once.
        let reference = format!("{}-{}", proposal.id, jiff::tz::TimeZone::UTC.to_datetime(output.now).date());
        output.say(format!("  causeway payment record --from PAYER --amount AMOUNT --reference {reference}"));
    }
    Ok(Exit::Ok)
}
