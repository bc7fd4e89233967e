//! `task checkpoint`: shows or downloads a task's latest checkpoint.

use super::failover::TaskClient;
use super::files::fetch_archive;
use crate::client::Client;
use crate::exit::CliError;
use crate::output::{Column, Kind, Output, bytes, column};
use crate::{Context, Reply};
use cpi::reason::ReasonCode;
use node_api::tasks::checkpoint::TaskCheckpointView;
use node_api::tasks::{ArtifactView, TaskView};
use std::path::Path;
use std::time::Duration;

pub(crate) const COLUMNS: &[Column] = &[
    column("CHECKPOINT", "sequence", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("FENCE", "fence", Kind::Text),
    column("SAVED", "saved_at", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("DIGEST", "digest", Kind::Text),
];

/// The line about a task's checkpoint in its status, or nothing.
pub(super) fn status_line(task: &TaskView) -> String {
    task.checkpoint.as_ref().map_or_else(String::new, |saved| {
        format!(
            "Checkpoint {} from {}: {}, saved at {}\n",
            saved.sequence,
            saved.region,
            bytes(saved.size_bytes),
            saved.saved_at
        )
    })
}

/// Shows the checkpoint, or unpacks it into `target`.
pub(super) async fn run(context: &Context, id: &str, target: Option<&Path>) -> Result<(), CliError> {
    let (task, output) = (TaskClient::open(context, id)?, &context.output);
    let known = task.status().await?.checkpoint.clone();
    let found = task
        .call(async |client| {
            let found = arrived(client, output, &task.path("/checkpoint")).await?;
            if let Some(target) = target {
                fetch_archive(client, output, &as_archive(&found), target).await?;
            }
            Ok(found)
        })
        .await?;
    let time = |checkpoint: &TaskCheckpointView| checkpoint.saved_at.parse::<jiff::Timestamp>().ok();
    if let Some(known) = known.filter(|known| time(known) > time(&found)) {
        let (sequence, region) = (known.sequence, &known.region);
        output.say(format!(
            "warning: checkpoint {sequence} from {region} is later, but no reachable custodian stores it"
        ));
    }
    if target.is_none() {
        output.one(&found.json, COLUMNS, "digest")?;
    }
    Ok(())
}

/// Returns the checkpoint once the node has its archive.
async fn arrived(client: &Client, output: &Output, path: &str) -> Result<Reply<TaskCheckpointView>, CliError> {
    let mut has_waited = false;
    loop {
        match client.get_as(path, Vec::new()).await {
            Err(CliError::Problem(problem)) if problem.reason.as_deref() == Some(ReasonCode::Busy.code()) => {
                if !std::mem::replace(&mut has_waited, true) {
                    output.say(&problem.detail);
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            response => return response,
        }
    }
}

fn as_archive(checkpoint: &TaskCheckpointView) -> ArtifactView {
    ArtifactView {
        path: "checkpoint.tar".to_owned(),
        digest: checkpoint.digest.clone(),
        size_bytes: checkpoint.size_bytes,
        archive_of: Some(".".to_owned()),
        unpack_into: Some(".".to_owned()),
        executable: false,
        expired: false,
    }
}
