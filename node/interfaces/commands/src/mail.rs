//! `mail`: checks the node's mail relay.

use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column};
use clap::Subcommand;
use node_api::mail::MailTest;

/// The `mail` subcommands.
#[derive(Debug, Subcommand)]
pub enum MailCommand {
    /// Sends a mail now, and prints the relay's reply.
    #[command(after_help = "Example:\n  causeway mail test operations@example.com")]
    Test {
        /// The recipient's address.
        to: String,
    },
}

/// Runs a subcommand.
pub async fn run(MailCommand::Test { to }: MailCommand, context: &Context) -> Result<Exit, CliError> {
    let result = context.client()?.post("/v1/mail:test", serde_json::json!(MailTest { to })).await?;
    let columns = [column("RELAY", "relay", Kind::Text), column("REPLY", "reply", Kind::Text)];
    context.output.one(&result, &columns, "relay")?;
    Ok(Exit::Ok)
}
