//! `receipt agreement`: shows and verifies what a run's provider signed before its receipt.

use super::print_page;
use super::receipt::{check_keys, find};
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, Output, encode};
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

/// Shows the agreement of the run with this receipt's or task's id.
pub(super) async fn show(id: String, context: &Context) -> Result<(), CliError> {
    let client = context.client()?;
    let id = if node_api::billing::parse_receipt_id(&id).is_none() { find(&client, &id).await?.id.clone() } else { id };
    let reply = client.get_as::<AgreementView>(&format!("/v1/receipts/{}/agreement", encode(&id)), Vec::new()).await?;
    print_page(&context.output, reply.json, COLUMNS, "id")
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
