//! `ledger`: this region's balances and entries.

use super::export::{ExportFormat, export};
use super::print_page;
use crate::output::{Column, Kind, column, wide};
use crate::{CliError, Context, Exit, ListArgs};
use clap::Subcommand;

const BALANCES: &[Column] = &[
    column("ACCOUNT", "account", Kind::Text),
    wide("DEBITS", "debits", Kind::Text),
    wide("CREDITS", "credits", Kind::Text),
    column("BALANCE", "balance", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The `ledger` subcommands.
#[derive(Debug, Subcommand)]
pub enum LedgerCommand {
    /// Lists the balance of each account. A partner's balance is positive if it owes this region.
    Balances {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Writes all entries to standard output, oldest first.
    #[command(after_help = "Example:\n  causeway ledger export --as hledger > causeway.journal")]
    Export {
        /// The file format. Default: csv, or json with `-o json`.
        #[arg(long = "as", value_name = "FORMAT", value_enum)]
        kind: Option<ExportFormat>,
    },
}

/// Runs a subcommand.
pub async fn run(command: LedgerCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        LedgerCommand::Balances { list } => {
            let mut query = list.query();
            query.push(("project", context.project()));
            print_page(
                &context.output,
                client.list("/v1/ledger/balances", query, list.all).await?,
                BALANCES,
                "account",
            )?;
        }
        LedgerCommand::Export { kind } => {
            let default =
                if context.output.format == crate::Format::Json { ExportFormat::Json } else { ExportFormat::Csv };
            export(&client, kind.unwrap_or(default)).await?;
        }
    }
    Ok(Exit::Ok)
}
