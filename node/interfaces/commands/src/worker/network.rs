//! `worker change`: where a worker is in the network, for gangs.

use super::{COLUMNS, path};
use crate::exit::{CliError, Exit};
use crate::output::Column;
use crate::{Context, Extra};
use node_api::workers::{WorkerNetwork, WorkerView};
use reqwest::Method;

pub async fn change(
    worker: &str,
    domain: Option<String>,
    address: Option<String>,
    context: &Context,
) -> Result<Exit, CliError> {
    let client = context.client()?;
    let current = client.get_as::<WorkerView>(&path(worker), Vec::new()).await?;
    let network = WorkerNetwork {
        domain: domain.or_else(|| current.domain.clone()).filter(|name| !name.is_empty()),
        rank_address: address.or_else(|| current.rank_address.clone()).filter(|address| !address.is_empty()),
    };
    let changed = client.call(Method::PUT, &format!("{}/network", path(worker)), Extra::json(&network)).await?;
    let every: Vec<Column> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
    context.output.one(&changed, &every, "name").map(|()| Exit::Ok)
}
