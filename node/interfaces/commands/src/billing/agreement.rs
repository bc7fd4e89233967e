//! `receipt agreement`: shows and verifies what a run's provider signed before its receipt.

use super::receipt::{self, ReceiptCommand, check_keys, find};
use super::{credit_note, print_page};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, Output, encode};
use clap::Subcommand;
use node_api::billing::agreement::AgreementView;
use serde_json::json;

const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("KIND", "kind", Kind::Text),
    column("POOL", "pool", Kind::Text),
    wide("CORES", "cpu_milli", Kind::Milli),
    wide("MEMORY", "memory_bytes", Kind::Bytes),
    column("CHIPS", "chip_milli", Kind::Milli),
    column("ONLY DECLARED", "charging.declared_chips", Kind::Text),
    column("PRICE/H", "price_hour", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("SPOT NOTICE", "spot.notice_ms", Kind::Millis),
    wide("SPOT MIN RUNTIME", "spot.min_runtime_ms", Kind::Millis),
    column("RAN", "wall_ms", Kind::Millis),
    column("RESULT", "result", Kind::Text),
    wide("PROVIDER KEY", "provider_key", Kind::Text),
];

/// All `receipt` subcommands.
#[derive(Debug, Subcommand)]
pub enum ReceiptVerb {
    /// The verbs on receipts themselves.
    #[command(flatten)]
    Receipt(ReceiptCommand),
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
pub async fn run(verb: ReceiptVerb, context: &Context) -> Result<Exit, CliError> {
    let id = match verb {
        ReceiptVerb::Receipt(command) => return receipt::run(command, context).await,
        ReceiptVerb::Dispute(arguments) => return credit_note::dispute(arguments, context).await,
        ReceiptVerb::Credit(arguments) => return credit_note::credit(arguments, context).await,
        ReceiptVerb::Agreement { id } => id,
    };
    let client = context.client()?;
    let id = if node_api::billing::parse_receipt_id(&id).is_none() { find(&client, &id).await?.id.clone() } else { id };
    let reply = client.get_as::<AgreementView>(&format!("/v1/receipts/{}/agreement", encode(&id)), Vec::new()).await?;
    print_page(&context.output, reply.json, COLUMNS, "id")?;
    Ok(Exit::Ok)
}

pub(super) fn verify(
    output: &Output,
    file: &str,
    agreement: &AgreementView,
    trusted: [&[String]; 2],
) -> Result<(), CliError> {
    let invalid =
        |why: String| CliError::Failed { message: format!("{file} does not verify: {why}"), exit: Exit::Failed };
    agreement.verify().map_err(|error| invalid(error.to_string()))?;
    let keys = agreement.items.iter().map(|item| item.provider_key.clone()).collect();
    check_keys(&[keys, Default::default()], trusted).map_err(invalid)?;
    print_page(output, json!(agreement), COLUMNS, "id")?;
    output.say(match trusted[0] {
        [] => "the signatures are valid; to check who made them, give --provider-key",
        _ => "the signatures are valid, and by the key given",
    });
    Ok(())
}
