//! `volume save` and `volume restore`: tasks that copy a lasting volume to a dataset and back.

use super::document::check_task;
use super::submit::{SubmitOptions, submit};
use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::{Context, Reply, confirm};
use clap::Args;
use cpi::task::job::DatasetRef;
use cpi::task::{Format, ParsedTask, Places};
use node_api::datasets::DatasetView;
use node_api::volume_snapshots::ARCHIVE;
use node_api::volumes::VolumeView;
use serde_json::{Value, json};

/// The time limit is an hour, plus the time that a copy takes at this many bytes per second.
const RATE_MIN: u64 = 20 << 20;
/// Space beyond the files' lengths, for their headers: this much, and a quarter.
const SPARE_BYTES: u64 = 64 << 20;

/// Arguments of `volume save` and `volume restore`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    /// The volume's name.
    name: String,
    /// The dataset: NAME or, to restore, also NAME@VERSION.
    dataset: DatasetRef,
    /// A container image with `sh` and `tar`, if the volume's pool needs one.
    #[arg(long)]
    image: Option<String>,
    /// The task's scratch storage. Default, to save: enough for the volume's files.
    #[arg(long, value_name = "SIZE")]
    storage: Option<String>,
    /// Return once the task is accepted, instead of following it.
    #[arg(short, long)]
    detach: bool,
}

impl CopyArgs {
    async fn volume(&self, context: &Context) -> Result<Reply<VolumeView>, CliError> {
        let path = format!("/v1/volumes/{}", encode(&self.name));
        context.client()?.get_as(&path, Vec::new()).await
    }

    /// Runs `script`, with the volume at `volume` and the further fields of `document`.
    async fn run(
        &self,
        context: &Context,
        (verb, script): (&str, String),
        size_bytes: u64,
        mut document: Value,
    ) -> Result<Exit, CliError> {
        document["name"] = json!(format!("{verb}-{}", self.name));
        document["command"] = json!(["sh", "-c", script]);
        document["volumes"] = json!([format!("{}:volume", self.name)]);
        document["max_runtime"] = json!(format!("{}s", 3600 + size_bytes / RATE_MIN));
        if let Some(image) = &self.image {
            document["image"] = json!(image);
        }
        if let Some(storage) = &self.storage {
            document["resources"] = json!({ "storage": storage });
        }
        let mut parsed = ParsedTask::parse(document.to_string().as_bytes(), Format::Json)
            .map_err(|error| CliError::usage(error.to_string()))?;
        parsed.places = Places::default();
        let task = check_task(&format!("causeway volume {verb}"), parsed, context).await?;
        let wait = !self.detach;
        submit(context, task, "", SubmitOptions { wait, logs: wait, no_summary: true, ..SubmitOptions::default() })
            .await
    }

    pub(crate) async fn save(&self, context: &Context) -> Result<Exit, CliError> {
        let volume = self.volume(context).await?;
        let bytes = volume.used_bytes.unwrap_or(volume.size_bytes);
        let document = json!({
            "outputs": [{ "path": ARCHIVE, "to": format!("data:{}", self.dataset) }],
            "resources": { "storage": bytes.saturating_add(bytes / 4 + SPARE_BYTES) },
        });
        // A task that fails returns its outputs, so an incomplete archive has another name.
        let script = format!("tar -C volume -cf part . && mv part {ARCHIVE}");
        self.run(context, ("save", script), bytes, document).await
    }

    pub(crate) async fn restore(&self, context: &Context, yes: bool) -> Result<Exit, CliError> {
        let (volume, path) =
            (self.volume(context).await?, format!("/v1/datasets/{}", encode(&self.dataset.to_string())));
        let dataset = context.client()?.get_as::<DatasetView>(&path, Vec::new()).await?;
        confirm(
            &format!("write {} into the volume {}, over files of the same names", dataset.reference, volume.name),
            yes,
        )?;
        let document = json!({ "inputs": [{ "path": "data", "from": format!("data:{}", dataset.reference) }] });
        let script = format!(
            "if [ -f data/{ARCHIVE} ]; then tar -C volume -xpof data/{ARCHIVE}; \
             else cp -RPf data/. volume/ && chmod -R u+w volume/.; fi"
        );
        self.run(context, ("restore", script), dataset.size_bytes.unwrap_or(volume.size_bytes), document).await
    }
}
