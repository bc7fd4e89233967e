//! `data cache`: what a region caches and stores for others.

use crate::client::{Client, Extra, encode};
use crate::confirm;
use crate::exit::CliError;
use crate::output::{Column, Kind, Output, bytes, column};
use clap::Args;
use cpi::units::ByteSize;
use node_api::datasets::{DatasetCacheSettings, DatasetCacheView};
use reqwest::Method;

const PATH: &str = "/v1/dataset-cache";

const COLUMNS: &[Column] = &[
    column("DATASET", "label", Kind::Text),
    column("PLACE", "place", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("RUNS", "runs", Kind::Text),
    column("LAST USED", "used_at", Kind::Age),
];

/// Arguments of `data cache`.
#[derive(Debug, Args)]
pub struct CacheArgs {
    /// The size of the cache on the node's disk. Default: half of the disk.
    #[arg(long, value_name = "SIZE")]
    size: Option<ByteSize>,
    /// An empty folder for a second cache, which the node and the shared pools see at the same path.
    #[arg(long, value_name = "DIR")]
    shared_dir: Option<String>,
    /// The pools whose runs read that cache in place.
    #[arg(long, value_name = "POOLS", value_delimiter = ',')]
    shared_pools: Vec<String>,
    /// The size of that cache. Default: half of its file system.
    #[arg(long, value_name = "SIZE")]
    shared_size: Option<ByteSize>,
    /// The most that other regions' stored datasets may take together. Default: a quarter of the disk.
    #[arg(long, value_name = "SIZE")]
    guest_size: Option<ByteSize>,
    /// Return the other settings to their defaults.
    #[arg(long)]
    reset: bool,
    /// Delete the datasets that are stored for this region, once it has fetched those with no other copy.
    #[arg(long, value_name = "REGION")]
    drop_guest: Option<String>,
    /// Delete them at once, even if they are its only copies.
    #[arg(long, requires = "drop_guest")]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

impl CacheArgs {
    pub(super) async fn run(self, client: &Client, output: &Output) -> Result<(), CliError> {
        if let Some(region) = &self.drop_guest {
            confirm(&format!("delete all datasets that are stored for {region}"), self.yes)?;
            let extra = Extra { query: vec![("force", self.force.then(|| "true".to_owned()))], ..Extra::default() };
            client.call(Method::DELETE, &format!("{PATH}/guests/{}", encode(region)), extra).await?;
        }
        let mut view = client.get_as::<DatasetCacheView>(PATH, Vec::new()).await?;
        let mut settings = if self.reset { DatasetCacheSettings::default() } else { view.settings.clone() };
        settings.size_bytes = self.size.map(|size| size.0).or(settings.size_bytes);
        settings.shared_size_bytes = self.shared_size.map(|size| size.0).or(settings.shared_size_bytes);
        settings.guest_bytes_max = self.guest_size.map(|size| size.0).or(settings.guest_bytes_max);
        settings.shared_dir = self.shared_dir.or(settings.shared_dir);
        if !self.shared_pools.is_empty() {
            settings.shared_pools = self.shared_pools;
        }
        if settings != view.settings {
            view = client.call_as(Method::PUT, PATH, Extra::json(&settings)).await?;
        }
        output.list(&view.json, COLUMNS, "label")?;
        output.say(format!("the cache: {} of {}", bytes(view.used_bytes), bytes(view.limit_bytes)));
        if let Some(dir) = &view.settings.shared_dir {
            output.say(format!("the shared cache: {dir}, for {}", view.settings.shared_pools.join(", ")));
        }
        output.say(format!(
            "stored for other regions: {} of {}",
            bytes(view.guest_bytes),
            bytes(view.guest_limit_bytes)
        ));
        Ok(())
    }
}
