//! `receipt`: lists, shows, verifies and settles the receipts of runs.

use super::{agreement, credit_note, measure, print_readable_page, with_decimals};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Client, Context, Exit, Format, ListArgs, Output, Reply, encode, read_text};
use clap::Subcommand;
use consensus_billing::is_cancellation_fee;
use consensus_billing::money::{decimal, parse_micro};
use cpi::ids::TaskId;
use data_encoding::HEXLOWER;
use node_api::billing::{Correction, ReceiptApproval, ReceiptView, parse_receipt_id};
use node_api::tasks::TaskView;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const FILE_BYTES_MAX: u64 = 2 << 20;

const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    wide("KIND", "kind", Kind::Text),
    wide("RESOURCE", "resource", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("BUYER", "buyer", Kind::Text),
    column("PROVIDER", "provider", Kind::Text),
    wide("POOL", "pool", Kind::Text),
    wide("PRICE/H", "price_hour", Kind::Text),
    column("BILLED", "billed|billed_ms", Kind::Text),
    wide("MEASURE", "measured", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    wide("AGREED", "agreed", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("STATE", "state", Kind::Text),
    wide("DISPUTE", "dispute.ground", Kind::Text),
];

const DETAILS: &[Column] = &[
    column("CORRECTION", "correction", Kind::Text),
    column("CHARGED", "charged", Kind::Text),
    column("RATES", "rates", Kind::Text),
    column("FREE", "free_time", Kind::Text),
    column("UNTIL", "metered.until", Kind::Text),
    column("CORES", "metered.cpu_milli", Kind::Milli),
    column("MEMORY", "metered.memory_bytes", Kind::Bytes),
    column("CHIPS", "metered.chip_milli", Kind::Milli),
    column("DEVICES", "devices", Kind::Text),
    column("STORAGE", "metered.storage_bytes", Kind::Bytes),
    column("CORE TIME", "core_time", Kind::Text),
    column("MEMORY TIME", "memory_time", Kind::Text),
    column("CHIP TIME", "chip_time", Kind::Text),
    column("STORAGE TIME", "storage_time", Kind::Text),
    column("PROCESSOR USED", "processor_used", Kind::Text),
    column("MEMORY PEAK", "memory_peak", Kind::Bytes),
    column("RESULTS", "metered.result_bytes", Kind::Bytes),
    column("EGRESS", "metered.egress_bytes", Kind::Bytes),
    column("MEASURED BY", "measured_by", Kind::Notes),
    column("AWARDED PRICE/H", "awarded_price", Kind::Text),
    column("AWARDED", "dispute.awarded_at", Kind::Text),
    column("END RECORDED", "dispute.ended_at", Kind::Text),
    column("REPORTED TIME", "dispute.reported_ms", Kind::Millis),
];

/// Only what the signatures cover: member ids, but no names of regions or projects.
const VERIFIED: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("AMOUNT", "amount", Kind::Text),
    column("AGREED", "agreed", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("MEASURE", "measured", Kind::Text),
    column("PROVIDER", "provider_member", Kind::Text),
    column("PROVIDER KEY", "provider_keys", Kind::Text),
    column("BUYER", "buyer_member", Kind::Text),
    column("BUYER KEY", "buyer_keys", Kind::Text),
];

/// The `receipt` subcommands.
#[derive(Debug, Subcommand)]
pub enum ReceiptCommand {
    /// Lists what each run cost, the newest task first.
    #[command(after_help = "Example:\n  causeway receipt list --state disputed")]
    List {
        /// Only the runs of this task, or the periods of this machine or reservation.
        #[arg(long, value_name = "ID")]
        task: Option<String>,
        /// Only the runs that this region bought, or provided.
        #[arg(long, value_parser = ["buyer", "provider"])]
        side: Option<String>,
        /// Only receipts in this state.
        #[arg(long, value_parser = ["running", "interim", "unconfirmed", "confirmed", "disputed"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows a run's receipt: what is charged, what is free and why. With `-o json` it includes the signatures.
    #[command(after_help = "Example:\n  causeway receipt show ID -o json > receipt.json")]
    Show {
        /// The receipt's id; or a task's id or name, or the id of a machine or reservation, for its last receipt.
        id: String,
    },
    /// Checks the signatures and figures of a saved receipt, agreement or booking. Needs no node.
    Verify {
        /// The output of `receipt show`, `receipt agreement` or `booking get`, with `-o json`; - reads standard input.
        file: String,
        /// Require that the provider signed with this key, as `member list -o json` shows it. May be repeated.
        #[arg(long, value_name = "HEX", value_parser = key)]
        provider_key: Vec<String>,
        /// Require that the buyer signed with this key. May be repeated.
        #[arg(long, value_name = "HEX", value_parser = key)]
        buyer_key: Vec<String>,
    },
    /// As the provider, signs a new total for an ended run, to settle a dispute or to refund.
    #[command(after_help = "Example:\n  causeway receipt correct ID --amount 12.50 --note outage")]
    Correct {
        /// The receipt's id, or a task's id for its last run.
        id: String,
        /// The new total, in the receipt's currency.
        #[arg(long, value_parser = parse_micro, allow_negative_numbers = true)]
        amount: u64,
        /// The reason, which both parties sign.
        #[arg(long, value_name = "TEXT")]
        note: String,
    },
    /// As the buyer, accepts a disputed total.
    Approve {
        /// The receipt's id, or a task's id for its last run.
        id: String,
        /// The total that the provider claims, in the receipt's currency.
        #[arg(long, value_parser = parse_micro, allow_negative_numbers = true)]
        amount: u64,
    },
    /// Shows the offer, acceptance and outcome that a run's provider signed. With `-o json` it includes the signatures.
    #[command(after_help = "Example:\n  causeway receipt agreement ID -o json > agreement.json")]
    Agreement {
        /// The receipt's id, or a task's id for its last run.
        id: String,
    },
    /// As the buyer, contests a charge and asks its provider for a credit note.
    #[command(
        after_help = "Example:\n  causeway receipt dispute ID --credit 120 --note 'two of the chips were faulty'"
    )]
    Dispute(credit_note::DisputeArgs),
    /// As the provider, credits all runs and machines for the time of an incident.
    #[command(after_help = "Example:\n  causeway receipt credit --pool h800 --from 2026-01-31T09:30+08:00 \
        --until 2026-01-31T14:00+08:00 --note 'storage outage'")]
    Credit(credit_note::IncidentArgs),
}

/// Runs a subcommand.
pub async fn run(command: ReceiptCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match command {
        ReceiptCommand::List { task, side, state, list } => {
            let task = match task {
                Some(name) => Some(task_id(&context.client()?, &name).await?),
                None => None,
            };
            if let Some(id) = &task
                && crate::task::is_array(context, id).await
            {
                output.say("an array's receipts belong to its elements: use --task NAME.INDEX, or leave --task out");
            }
            let mut query = list.query();
            query.extend([("task", task), ("side", side), ("state", state), ("project", context.project())]);
            let mut page = context.client()?.list("/v1/receipts", query, list.all).await?;
            for item in page["items"].as_array_mut().into_iter().flatten() {
                measure::describe(output, item);
                describe_time(output, item);
            }
            print_readable_page(output, page, COLUMNS, "id")?;
        }
        ReceiptCommand::Show { id } => show(output, &find(&context.client()?, &id).await?)?,
        ReceiptCommand::Agreement { id } => agreement::show(id, context).await?,
        ReceiptCommand::Dispute(arguments) => return credit_note::dispute(arguments, context).await,
        ReceiptCommand::Credit(arguments) => return credit_note::credit(arguments, context).await,
        ReceiptCommand::Verify { file, provider_key, buyer_key } => {
            crate::active_dictionary::load(context).await;
            verify(output, &file, [&provider_key, &buyer_key])?;
        }
        ReceiptCommand::Correct { id, amount, note } => {
            let body = |currency| json!(Correction { amount_micro: amount, currency, note });
            let receipt = decide(&context.client()?, &id, "correct", body).await?;
            output.say(format!("signed the correction; it takes effect once {} has countersigned", receipt.buyer));
        }
        ReceiptCommand::Approve { id, amount } => {
            let body = |currency| json!(ReceiptApproval { amount_micro: amount, currency });
            let receipt = decide(&context.client()?, &id, "approve", body).await?;
            output.say(format!("approved; it is countersigned when {} next sends it", receipt.provider));
        }
    }
    Ok(Exit::Ok)
}

/// The id of the task with this id, short id or name.
async fn task_id(client: &Client, name: &str) -> Result<String, CliError> {
    if name.parse::<TaskId>().is_ok() {
        return Ok(name.to_owned());
    }
    Ok(client.get_as::<TaskView>(&format!("/v1/tasks/{}", encode(name)), Vec::new()).await?.id.clone())
}

pub(super) async fn find(client: &Client, id: &str) -> Result<Reply<ReceiptView>, CliError> {
    let mut id = if parse_receipt_id(id).is_some() { id.to_owned() } else { task_id(client, id).await? };
    if id.parse::<TaskId>().is_ok() {
        let query = vec![("task", Some(id.clone())), ("limit", Some("1".to_owned()))];
        let page = client.list_as::<ReceiptView>("/v1/receipts", query, false).await?;
        let absent = || CliError::NotFound(format!("task {id} has no run that you may see the cost of at this node"));
        id = page.items.first().ok_or_else(absent)?.id.clone();
    }
    client.get_as(&format!("/v1/receipts/{}", encode(&id)), Vec::new()).await
}

async fn decide(
    client: &Client,
    id: &str,
    verb: &str,
    body: impl FnOnce(String) -> Value,
) -> Result<Reply<ReceiptView>, CliError> {
    let receipt = find(client, id).await?;
    client.post(&format!("/v1/receipts/{}/{verb}", encode(&receipt.id)), body(receipt.currency.clone())).await?;
    Ok(receipt)
}

/// For tables, adds the time that is charged as `billed`: `0.4s`, `67.1s`, `3m20s`, `336h0m0s`.
fn describe_time(output: &Output, item: &mut Value) {
    let Some(ms) = item["billed_ms"].as_u64().filter(|_| super::is_table(output)) else { return };
    let is_fee = item["id"].as_str().and_then(parse_receipt_id).is_some_and(is_cancellation_fee);

    let seconds = ms.saturating_add(500) / 1000;
    item["billed"] = json!(match seconds {
        _ if is_fee => "cancellation fee".to_owned(),
        ..120 => format!("{:.1}s", ms as f64 / 1000.0),
        120..3600 => format!("{}m{}s", seconds / 60, seconds % 60),
        _ => format!("{}h{}m{}s", seconds / 3600, seconds / 60 % 60, seconds % 60),
    });
}

fn show(output: &Output, receipt: &Reply<ReceiptView>) -> Result<(), CliError> {
    let mut item = with_decimals(output, receipt.json.clone());
    describe_time(output, &mut item);
    measure::describe(output, &mut item);
    if matches!(output.format, Format::Table | Format::Wide) {
        super::charging::describe(&mut item, receipt);
        if let Some(metered) = &receipt.metered {
            let seconds = |ms: u64, unit: &str| json!(format!("{}.{:03} {unit}-s", ms / 1000, ms % 1000));
            item["core_time"] = seconds(metered.core_ms, "core");
            item["memory_time"] = seconds(metered.memory_gib_ms, "GiB");
            item["chip_time"] = seconds(metered.chip_ms, "chip");
            item["storage_time"] = seconds(metered.storage_gib_ms, "GiB");
            // Zero means that the backend has reported nothing.
            item["processor_used"] = json!((metered.cpu_ms > 0).then(|| seconds(metered.cpu_ms, "core")));
            item["memory_peak"] = json!(Some(metered.memory_peak_bytes).filter(|bytes| *bytes > 0));
        }
        item["awarded_price"] = json!(receipt.dispute.as_ref().and_then(|dispute| {
            Some(format!("{} {}", decimal(dispute.price_hour_micro?.into()), dispute.currency.as_ref()?))
        }));
    }
    let columns: Vec<Column> = COLUMNS.iter().chain(DETAILS).map(|column| Column { wide: false, ..*column }).collect();
    output.one(&item, &columns, "id")
}

/// `trusted` has the keys required of the provider and of the buyer; an empty list requires none.
fn verify(output: &Output, file: &str, trusted: [&[String]; 2]) -> Result<(), CliError> {
    let text = read_text(file, FILE_BYTES_MAX)?;
    let document: Value = serde_json::from_str(&text).unwrap_or_default();
    if let Some(signed_sale) = document["signed_sale"].as_str() {
        return super::booking_terms::verify(output, file, signed_sale, trusted);
    }
    if let Ok(agreement) = serde_json::from_str(&text) {
        return agreement::verify(output, file, &agreement, trusted);
    }
    let receipt: ReceiptView = serde_json::from_str(&text).map_err(|error| {
        CliError::usage(format!("{file}: expected the output of `causeway receipt show ID -o json`: {error}"))
    })?;
    let invalid =
        |why: String| CliError::Failed { message: format!("{file} does not verify: {why}"), exit: Exit::Failed };
    let signed = receipt.verify().map_err(|error| invalid(error.to_string()))?;
    let providers = signed.iter().map(|signed| HEXLOWER.encode(&signed.provider.signature.key));
    let buyers = signed.iter().filter_map(|signed| Some(HEXLOWER.encode(&signed.buyer.as_ref()?.signature.key)));
    let keys: [BTreeSet<String>; 2] = [providers.collect(), buyers.collect()];
    let verdict = check_keys(&keys, trusted).map_err(invalid)?;
    let ReceiptView { id, state, amount_micro, agreed_micro, currency, provider_member, buyer_member, .. } = receipt;
    let mut item = json!({
        "measure": receipt.measure,
        "id": id, "state": state, "amount_micro": amount_micro, "agreed_micro": agreed_micro, "currency": currency,
        "provider_member": provider_member, "provider_keys": keys[0], "buyer_member": buyer_member, "buyer_keys": keys[1],
    });
    measure::describe(output, &mut item);
    output.one(&with_decimals(output, item), VERIFIED, "id")?;
    measure::check_figures(output, &signed);
    output.say(verdict);
    output.say("the names of regions and projects in the file are not signed");
    if document.get("charging").is_some() {
        output.say("nor is `charging`; `causeway receipt agreement` has the signed terms");
    }
    Ok(())
}

/// Compares the keys that the provider and the buyer signed with to the `trusted` ones. Returns what that proves.
pub(super) fn check_keys(used: &[BTreeSet<String>; 2], trusted: [&[String]; 2]) -> Result<&'static str, String> {
    for ((party, used), trusted) in ["provider", "buyer"].into_iter().zip(used).zip(trusted) {
        if trusted.is_empty() {
            continue;
        }
        if used.is_empty() {
            return Err(format!("the {party} has not signed"));
        }
        if let Some(key) = used.iter().find(|key| !trusted.iter().any(|trusted| trusted.eq_ignore_ascii_case(key))) {
            return Err(format!("the {party}'s signature is by another key, {key}"));
        }
    }
    Ok(match trusted.iter().all(|keys| !keys.is_empty()) {
        true => "the signatures are valid, and by the keys given",
        false => "the signatures are valid; to check who made them, give both --provider-key and --buyer-key",
    })
}

pub(super) fn key(text: &str) -> Result<String, &'static str> {
    let is_key = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_key.then(|| text.to_owned()).ok_or("expected 64 hexadecimal digits, from `causeway member get REGION -o json`")
}
