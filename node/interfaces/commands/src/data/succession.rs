//! `data hand-over` and `data recover`: return the datasets of a region that has lost its disk without a backup.

use crate::client::{Client, Extra, encode};
use crate::confirm;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, Output, column};
use clap::Args;
use node_api::datasets::{DatasetRecoveryView, HandOver, HandOverView};
use node_api::members::MemberView;
use reqwest::Method;
use serde_json::json;

const HANDED_OVER: &[Column] = &[
    column("COPIES", "copies", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("KEYS FOR COPIES IN", "keys_for", Kind::Text),
];

const RECOVERED: &[Column] = &[
    column("DATASET", "reference", Kind::Text),
    column("FORMER PROJECT", "former_project", Kind::Text),
    column("FORMER NAME", "former_reference", Kind::Text),
];

/// Arguments of `data hand-over`.
#[derive(Debug, Args)]
pub struct HandOverArgs {
    /// The region that has joined again.
    #[arg(value_name = "REGION")]
    successor: String,
    /// The name or id of the expelled member. Default: the same name.
    #[arg(long, value_name = "MEMBER")]
    from: Option<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

impl HandOverArgs {
    pub(super) async fn run(self, client: &Client, output: &Output) -> Result<(), CliError> {
        let region = &self.successor;
        let name = self.from.as_ref().unwrap_or(region);
        let members = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await?;

        let is_former =
            |member: &&MemberView| member.state == "expelled" && [&member.region, &member.id].contains(&name);
        let formers: Vec<_> = members.items.iter().filter(is_former).map(|member| member.id.as_str()).collect();
        if formers.is_empty() {
            return Err(CliError::usage(format!(
                "no expelled member is named {name}; `causeway member list` shows them"
            )));
        }

        if !members.items.iter().any(|member| member.state != "expelled" && member.region == *region) {
            return Err(CliError::usage(format!("{region} is no member now; it must first join again")));
        }

        let question = format!(
            "let the present member {region} read the datasets of the expelled {name} ({}); \
            do this only if you know that the same organisation runs both",
            formers.join(", ")
        );
        confirm(&question, self.yes)?;

        let path = format!("/v1/dataset-cache/guests/{}/hand-over", encode(region));
        let mut total = HandOverView::default();
        for former in formers {
            let request = Extra::json(&HandOver { former_member: former.to_owned() });
            let view = client.call_as::<HandOverView>(Method::POST, &path, request).await?;
            total.copies += view.copies;
            total.size_bytes += view.size_bytes;
            total.keys_for.extend(view.keys_for.iter().cloned());
        }

        output.one(&json!(total), HANDED_OVER, "copies")?;
        output.say(format!("the operator of {region} gets them with `causeway data recover`"));
        Ok(())
    }
}

/// Fails if there is more to recover.
pub(super) async fn recover(client: &Client, output: &Output) -> Result<Exit, CliError> {
    let view = client.call_as::<DatasetRecoveryView>(Method::POST, "/v1/datasets:recover", Extra::default()).await?;
    output.list(&view.json, RECOVERED, "reference")?;

    output.say(match view.items.first() {
        Some(first) => format!("download one with `causeway data get {} --project _restored`", first.reference),
        None => "nothing new was found; each other region's operator must first run `causeway data hand-over`".into(),
    });
    for keyless in &view.without_key {
        output.say(format!(
            "encrypted copies in {} that lack their key: {}; the other regions must run `causeway data hand-over` too",
            keyless.region, keyless.copies
        ));
    }
    if !view.unreachable.is_empty() {
        output.say(format!("no list came from {}; try again later", view.unreachable.join(", ")));
    }

    let is_complete = view.without_key.is_empty() && view.unreachable.is_empty();
    Ok(if is_complete { Exit::Ok } else { Exit::Failed })
}
