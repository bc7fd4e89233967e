//! The quote that `data put` shows for automatic copies, and `data protect`, which confirms one later.

use super::path;
use crate::client::{Client, Extra};
use crate::output::Output;
use crate::owner::work::list_all;
use crate::{CliError, confirm};
use clap::Args;
use cpi::task::job::DatasetRef;
use node_api::datasets::{CopyConfirmation, CopyQuote, DatasetView, NewDataset, OneCopyCause};
use node_api::spending::{CostEstimate, costs_in_words};
use reqwest::Method;

/// Arguments of `data protect`.
#[derive(Debug, Args)]
pub struct ProtectArgs {
    /// NAME for its versions that lack a wanted copy, or NAME@VERSION for that one in any case. Default: all datasets.
    dataset: Vec<DatasetRef>,
    /// Only show the prices.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

/// `None` if no region is quoted.
fn price_text(quote: &CopyQuote) -> Option<String> {
    let first = quote.regions.first()?;
    let subject = if quote.copies > 2 { "each further copy" } else { "second copy" };
    if quote.costs.is_empty() {
        return Some(format!("{subject}: no charge, in {first}"));
    }

    let expected = if quote.expected.is_empty() { "no charge".to_owned() } else { costs_in_words(&quote.expected) };
    let mut text = format!("{subject}: {expected} in {first}");
    if quote.costs != quote.expected {
        text.push_str(&format!(", or up to {} if another region must take it", costs_in_words(&quote.costs)));
    }
    Some(text)
}

/// Shows the quote for the version `new`, and holds its copies to that.
pub(super) async fn quote_upload(
    client: &Client,
    output: &Output,
    name: &DatasetRef,
    new: &mut NewDataset,
    is_dry_run: bool,
) -> Result<(), CliError> {
    let quote = client.post_as::<CopyQuote>(&format!("{}/versions:estimate", path(name)), &*new).await?;

    match price_text(&quote) {
        Some(text) if quote.costs.is_empty() => output.say(text),
        Some(text) => output
            .say(format!("{text}; what it shares with other versions is charged once, and `--copies 1` turns it off")),
        None if !quote.priced => output.say("second copy: no price is known now; `--copies 1` turns it off"),
        None if is_dry_run => output.say("cost: no charge"),
        None => {}
    }
    if let Some(obstacle) = quote.one_copy.as_ref().filter(|_| is_dry_run) {
        output.say(format!("it would have one copy: {}", obstacle.detail));
    }

    new.up_to = (quote.priced && new.copies.is_none()).then(|| quote.costs.clone());
    Ok(())
}

pub(super) fn show_one_copy(output: &Output, view: &DatasetView) {
    if let Some(obstacle) = &view.one_copy {
        let so_far = if obstacle.cause == OneCopyCause::Copying { " so far" } else { "" };
        output.say(format!("{} has one copy{so_far}: {}", view.reference, obstacle.detail));
    }
}

impl ProtectArgs {
    /// Asks once for all versions.
    pub(super) async fn run(self, client: &Client, output: &Output) -> Result<(), CliError> {
        let mut quotes = Vec::new();
        for reference in self.references(client).await? {
            let quote = client.get_as::<CopyQuote>(&format!("{}/copies", path(&reference)), Vec::new()).await?;
            match (price_text(&quote), &quote.one_copy) {
                (Some(text), _) => {
                    output.say(format!("{reference}: {text}"));
                    quotes.push((reference, (*quote).clone()));
                }
                (None, Some(obstacle)) => output.say(format!("{reference} has one copy: {}", obstacle.detail)),
                (None, None) => {}
            }
        }
        if quotes.is_empty() {
            output.say("no version waits for a confirmation");
            return Ok(());
        }

        let costs = CostEstimate::sum(quotes.iter().flat_map(|(_, quote)| quote.costs.clone()));
        let total = if costs.is_empty() { "no charge".to_owned() } else { format!("up to {}", costs_in_words(&costs)) };
        if self.dry_run {
            output.say(format!("cost: {total}"));
            return Ok(());
        }
        confirm(&format!("copy {} version(s) for {total}", quotes.len()), self.yes)?;

        for (reference, quote) in quotes {
            let confirmation = CopyConfirmation { up_to: quote.costs };
            client.call(Method::PUT, &format!("{}/copies", path(&reference)), Extra::json(&confirmation)).await?;
            output.say(format!("{reference} is copied in the background"));
        }
        Ok(())
    }

    async fn references(&self, client: &Client) -> Result<Vec<String>, CliError> {
        let mut references = Vec::new();
        let mut names = Vec::new();
        for dataset in &self.dataset {
            // An unknown name is an error.
            let view = client.get_as::<DatasetView>(&path(dataset), Vec::new()).await?;
            match dataset.version {
                Some(_) => references.push(view.reference.clone()),
                None => names.push(view.name.clone()),
            }
        }
        if self.dataset.is_empty() {
            let latest = list_all::<DatasetView>(client, "/v1/datasets", Vec::new()).await?;
            names.extend(latest.items.iter().map(|view| view.name.clone()));
        }

        for name in names {
            let versions = list_all::<DatasetView>(client, "/v1/datasets", vec![("name", Some(name))]).await?;
            let lacks_copy =
                |view: &DatasetView| view.one_copy.as_ref().is_some_and(|it| it.cause != OneCopyCause::NoKey);
            let lacking = versions.items.iter().filter(|view| lacks_copy(view) && view.copies > 1);
            references.extend(lacking.map(|view| view.reference.clone()));
        }
        Ok(references)
    }
}
