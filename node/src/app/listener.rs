//! The API's listener, which opens before the node's other parts so that the status can be read throughout the start.

use super::{node_file, shown_certificate};
use crate::http::starting::{SelectRouter, Start};
use anyhow::Context as _;
use node_api::auth::ApiKey;
use node_api::node_file::Published;
use node_config::Config;
use node_http::server::HttpServer;
use node_http::status::StatusHandle;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The listener of a starting node.
pub(super) struct Listener {
    pub http: HttpServer,
    /// The copy of its certificate for local clients.
    pub ca_file: Option<PathBuf>,
    published: Published,
    start: Arc<Start>,
}

impl Listener {
    /// Listens, and lets the CLI find this node.
    pub async fn open(
        config: &Config,
        status: StatusHandle,
        is_paired: bool,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let start = Start::new(status, config.region.name.to_string(), is_paired);

        // The CLI reads the key as soon as it finds the node.
        ApiKey::open_or_create(&config.api_key_file())?;
        let http = node_http::server::serve_selected(config.http.clone(), start.selector()).await?;
        let ca_file = shown_certificate(config, &http, stop)?;

        // A file that is left shows that the node did not stop cleanly. A start that fails does not change that.
        let has_crashed = config.node_file().exists();
        let mut published =
            node_file(config, &http, Vec::new(), ca_file.clone())?.publish().context("writing node.json")?;
        if has_crashed {
            published.keep_in_data_folder();
        }
        Ok(Self { http, ca_file, published, start })
    }

    /// Publishes the mesh's addresses, and passes all requests to `api` from now on.
    pub fn finish(
        self,
        config: &Config,
        mesh: Vec<String>,
        api: SelectRouter,
    ) -> anyhow::Result<(HttpServer, Published)> {
        let file = node_file(config, &self.http, mesh, self.ca_file)?;
        let published = self.published.replace(&file).context("writing node.json")?;

        self.start.finish(api);
        Ok((self.http, published))
    }
}
