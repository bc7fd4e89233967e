//! `webhook`: sends a test message.

use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column};
use clap::Subcommand;

/// The `webhook` subcommands.
#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// Sends a message now, and reports the receiver's error if it refuses.
    #[command(after_help = "Examples:\n  causeway webhook test alerts\n  causeway webhook test TEAM_CHAT")]
    Test {
        /// `alerts` or `orders` for the node's own webhooks, or a name as in a task's `notify`.
        name: String,
    },
}

/// Runs a subcommand.
pub async fn run(WebhookCommand::Test { name }: WebhookCommand, context: &Context) -> Result<Exit, CliError> {
    let path = if matches!(name.as_str(), "alerts" | "orders") { "/v1/alerts:test" } else { "/v1/notifications:test" };
    let result = context.client()?.post(path, serde_json::json!({ "webhook": name })).await?;
    let columns = [column("DELIVERED TO", "webhook", Kind::Text), column("FORMAT", "format", Kind::Text)];
    context.output.one(&result, &columns, "webhook")?;
    Ok(Exit::Ok)
}
