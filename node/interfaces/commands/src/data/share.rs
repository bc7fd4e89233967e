//! `data share` and `data accept`: a version that a project of another region reads.

use super::path;
use crate::client::{Client, Extra, encode};
use crate::exit::CliError;
use crate::output::{Column, Kind, Output, column, items, wide};
use crate::owner::work::list_all;
use crate::spending;
use clap::Args;
use cpi::task::job::DatasetRef;
use cpi::units::DurationText;
use node_api::dataset_shares::{DatasetOfferList, NewShare, OfferAcceptance};
use node_api::datasets::DatasetView;
use reqwest::Method;
use serde_json::{Value, json};

const SHARES: &[Column] = &[
    column("DATASET", "dataset", Kind::Text),
    column("SHARED WITH", "reader", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ENDS", "ends_at", Kind::Text),
    column("READ BY", "users", Kind::Text),
    column("LAST READ", "last_read_at", Kind::Age),
    column("SENT TO", "sent_to", Kind::Text),
    wide("BY", "shared_by", Kind::Text),
];

const OFFERS: &[Column] = &[
    column("SOURCE", "source", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("RESIDENCY", "residency", Kind::Text),
    column("ENDS", "ends_at", Kind::Text),
    column("BY", "shared_by", Kind::Text),
    column("ACCEPTED AS", "accepted_as", Kind::Text),
];

/// A project of another region.
#[derive(Debug, Clone)]
struct Reader {
    region: String,
    project: String,
}

fn parse_reader(text: &str) -> Result<Reader, &'static str> {
    let parts = text.split_once('/').filter(|(region, project)| !region.is_empty() && !project.is_empty());
    let (region, project) = parts.ok_or("expected REGION/PROJECT, such as dalian/default")?;
    Ok(Reader { region: region.to_owned(), project: project.to_owned() })
}

/// Arguments of `data share`.
#[derive(Debug, Args)]
pub struct ShareArgs {
    /// NAME@VERSION. NAME alone shares the latest version, and lists or revokes the shares of all versions.
    dataset: DatasetRef,
    /// The project that may read it.
    #[arg(long, value_name = "REGION/PROJECT", value_parser = parse_reader)]
    with: Option<Reader>,
    /// How long it may. Default: 90d.
    #[arg(long = "for", value_name = "DURATION", requires = "with")]
    duration: Option<DurationText>,
    /// End the share with this project.
    #[arg(long, value_name = "REGION/PROJECT", value_parser = parse_reader, conflicts_with = "with")]
    revoke: Option<Reader>,
}

/// One row for each share of `version`.
fn rows(version: &Value) -> Vec<Value> {
    let mut rows = version["shares"].as_array().cloned().unwrap_or_default();
    for row in &mut rows {
        let reads = row["read_by"].as_array().cloned().unwrap_or_default();
        row["dataset"] = version["reference"].clone();
        row["users"] = reads.iter().map(|read| read["user"].clone()).collect();
        row["last_read_at"] = reads.first().map(|read| read["last_at"].clone()).unwrap_or_default();
    }
    rows
}

impl ShareArgs {
    pub(super) async fn run(self, client: &Client, output: &Output) -> Result<(), CliError> {
        let share_path = |reader: &Reader| {
            format!("{}/shares/{}/{}", path(&self.dataset), encode(&reader.region), encode(&reader.project))
        };

        if let Some(reader) = &self.with {
            let terms = NewShare { duration_s: self.duration.map(|duration| duration.ms.div_ceil(1000)) };
            let view = client.call_as::<DatasetView>(Method::PUT, &share_path(reader), Extra::json(&terms)).await?;
            output.list(&json!({ "items": rows(&view.json) }), SHARES, "reader")?;

            let Reader { region, project } = reader;
            output.say(format!("a user of project {project} in {region} finds it with `causeway data accept`"));
            return Ok(());
        }

        if let Some(reader) = &self.revoke {
            client.call(Method::DELETE, &share_path(reader), Extra::default()).await?;
        }

        let version = client.get(&path(&self.dataset), Vec::new()).await?;
        let shares: Vec<Value> = if self.dataset.version.is_some() {
            rows(&version)
        } else {
            let query = vec![("name", Some(self.dataset.name.clone()))];
            let versions = list_all::<DatasetView>(client, "/v1/datasets", query).await?;
            items(&versions.json).iter().flat_map(rows).collect()
        };
        output.list(&json!({ "items": shares }), SHARES, "reader")
    }
}

/// Arguments of `data accept`.
#[derive(Debug, Args)]
pub struct AcceptArgs {
    /// REGION/PROJECT/NAME@VERSION. Without it, the offers are listed.
    source: Option<String>,
    /// Its name in this project. Default: the same.
    #[arg(long = "as", value_name = "NAME", requires = "source")]
    name: Option<String>,
}

impl AcceptArgs {
    pub(super) async fn run(self, client: &Client, output: &Output) -> Result<(), CliError> {
        let Some(source) = self.source else {
            let offers = client.get_as::<DatasetOfferList>("/v1/dataset-offers", Vec::new()).await?;
            output.list(&offers.json, OFFERS, "source")?;
            if !offers.unreachable.is_empty() {
                output.say(format!("no response from {}", offers.unreachable.join(", ")));
            }
            return Ok(());
        };

        let request = Extra::json(&OfferAcceptance { source, name: self.name });
        let view = client.call_as::<DatasetView>(Method::POST, "/v1/dataset-offers:accept", request).await?;
        output.one(&view.json, super::DETAILS, "reference")?;

        let dataset = DatasetRef { name: view.name.clone(), version: Some(view.version) };
        output.say(format!("read it as data:{dataset}; this project pays for each transfer from its owner's region"));
        spending::announce_for(client, output, &path(&dataset), Vec::new()).await;
        Ok(())
    }
}
