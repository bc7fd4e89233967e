//! Writes the ledger as CSV, JSON or an hledger journal, one page at a time.

use crate::output::print_stream;
use crate::{CliError, Client, terminal};
use clap::ValueEnum;
use consensus_billing::money::decimal;
use node_api::billing::LedgerEntryView;
use node_api::page::{LIMIT_MAX, Page};
use serde_json::json;

/// The types of the top-level accounts, for hledger's reports. The last three hold estimates that cancel each other out.
const ACCOUNT_TYPES: &str = "\
account supplier  ; type: R
account rebates  ; type: R
account adjustments  ; type: R
account project  ; type: X
account partner  ; type: A
account cash  ; type: C
account tax  ; type: L
account reserved  ; type: E
account unconfirmed  ; type: E
account commitments  ; type: E

";

/// A file format of the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ExportFormat {
    /// One row for each entry, with decimal amounts.
    Csv,
    /// An array of the API's entries.
    Json,
    /// A journal for hledger, dated in the time zone of billing.
    Hledger,
}

pub(super) async fn export(client: &Client, format: ExportFormat) -> Result<(), CliError> {
    let (mut text, tail) = match format {
        ExportFormat::Csv => {
            ("number,written_at,effective_at,source,debit,credit,amount,currency,date\n".to_owned(), "")
        }
        ExportFormat::Json => ("[".to_owned(), "\n]\n"),
        ExportFormat::Hledger => (ACCOUNT_TYPES.to_owned(), ""),
    };
    let mut token = None;
    loop {
        let is_first = token.is_none();
        let query = vec![("limit", Some(LIMIT_MAX.to_string())), ("page_token", token)];
        let page = client.get_as::<Page<LedgerEntryView>>("/v1/ledger/entries", query).await?;
        if is_first && format == ExportFormat::Csv {
            crate::spreadsheet::mark_utf8()?;
        }
        for entry in &page.items {
            text += &match format {
                ExportFormat::Csv => csv_row(entry)?,
                ExportFormat::Json => {
                    format!(
                        "{}\n{}",
                        if entry.number > 1 { "," } else { "" },
                        terminal::json(&json!(entry).to_string())
                    )
                }
                ExportFormat::Hledger => transaction(entry),
            };
        }
        print_stream(std::mem::take(&mut text).as_bytes())?;
        token = page.next_page_token.clone();
        if token.is_none() {
            return print_stream(tail.as_bytes());
        }
    }
}

fn csv_row(entry: &LedgerEntryView) -> anyhow::Result<String> {
    // Another region chooses the currency.
    let currency = crate::spreadsheet::text(&entry.currency);
    let (number, amount) = (entry.number.to_string(), decimal(entry.amount_micro.into()));
    let LedgerEntryView { written_at, effective_at, source, debit, credit, date, .. } = entry;
    let mut writer = csv::WriterBuilder::new().buffer_capacity(256).from_writer(Vec::new());
    writer.write_record([&number, written_at, effective_at, source, debit, credit, &amount, &currency, date])?;
    Ok(String::from_utf8(writer.into_inner()?)?)
}

/// Percent-encodes whatever has a meaning in a journal, which has no escapes of its own.
fn journal_name(name: &str) -> String {
    let escape = |c: char| match c.is_alphanumeric() || ":-_.".contains(c) {
        true => c.to_string(),
        false => crate::encode(&c.to_string()),
    };
    name.chars().map(escape).collect()
}

fn transaction(entry: &LedgerEntryView) -> String {
    let amount = format!("{} \"{}\"", decimal(entry.amount_micro.into()), journal_name(&entry.currency));
    let (debit, credit) = (journal_name(&entry.debit), journal_name(&entry.credit));
    format!(
        "{} ({}) {}\n    {debit}  {amount}\n    {credit}  -{amount}\n\n",
        entry.date,
        entry.number,
        journal_name(&entry.source)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        let entry = LedgerEntryView {
            number: 7,
            written_at: "2026-02-01T00:00:01Z".to_owned(),
            effective_at: "2026-01-31T23:59:59Z".to_owned(),
            source: "T-1.m1.1".to_owned(),
            debit: "partner:dalian".to_owned(),
            credit: "supplier:a  ;b".to_owned(),
            amount_micro: 1_500_000,
            currency: "=\"1\",2".to_owned(),
            date: "2026-02-01".to_owned(),
        };
        assert!(csv_row(&entry).unwrap().ends_with(",supplier:a  ;b,1.500000,\"'=\"\"1\"\",2\",2026-02-01\n"));
        let amount = "1.500000 \"%3D%221%22%2C2\"";
        let expected =
            format!("2026-02-01 (7) T-1.m1.1\n    partner:dalian  {amount}\n    supplier:a%20%20%3Bb  -{amount}\n\n");
        assert_eq!(transaction(&entry), expected);
    }
}
