//! `region`: cordons, uncordons and drains all pools of this region.

use crate::client::EmptyBody;
use crate::drain::DrainArgs;
use crate::exit::{CliError, Exit};
use crate::output::Format;
use crate::pool::{COLUMNS, by_class, wait_until_empty};
use crate::{Client, Context};
use clap::Subcommand;
use node_api::page::Page;
use node_api::pools::PoolView;

/// The `region` subcommands.
#[derive(Debug, Subcommand)]
pub enum RegionCommand {
    /// Stops all pools of this region from accepting new work. Existing runs continue.
    Cordon,
    /// Lets the region accept new work again. Pools that were cordoned individually stay cordoned.
    Uncordon,
    /// Cordons the region and waits for its runs to end and its machines to be stopped; --timeout limits the wait.
    #[command(after_help = "Example, before maintenance:\n  causeway region drain --deadline 2h")]
    Drain {
        #[command(flatten)]
        drain: DrainArgs,
    },
}

/// Runs a subcommand.
pub async fn run(command: RegionCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        RegionCommand::Cordon => act(context, &client, "cordon", &EmptyBody {}).await?,
        RegionCommand::Uncordon => act(context, &client, "uncordon", &EmptyBody {}).await?,
        RegionCommand::Drain { drain } => {
            act(context, &client, "drain", &drain.request()).await?;
            wait_until_empty(context, &client, None).await?;
        }
    }
    Ok(Exit::Ok)
}

async fn act(context: &Context, client: &Client, verb: &str, body: &impl serde::Serialize) -> Result<(), CliError> {
    let page = client.post_as::<Page<PoolView>>(&format!("/v1/region/{verb}"), body).await?;
    match context.output.format {
        Format::Table | Format::Wide => {
            let pools = crate::prices::with_terms(client, &page.items).await;
            context.output.list(&by_class(&pools, page.next_page_token.as_deref()), COLUMNS, "name")
        }
        _ => context.output.list(&page.json, COLUMNS, "name"),
    }
}
