//! `task checkpoint`: lists, shows or downloads a task's checkpoints.

use super::failover::TaskClient;
use super::files::{fetch_archive, is_stdout, lost_copy, names_for};
use crate::Context;
use crate::client::Extra;
use crate::exit::CliError;
use crate::output::{Column, Format, Kind, Output, age, bytes, column};
use adapter_files::folder::SAVED_OUTPUTS;
use cpi::reason::ReasonCode;
use node_api::tasks::checkpoint::{CheckpointTierView, TaskCheckpointList, TaskCheckpointView};
use node_api::tasks::{ArtifactView, TaskView};
use reqwest::Method;
use std::path::PathBuf;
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

/// Reports the age of the newest checkpoint in each tier.
fn report_tiers(output: &Output, list: &TaskCheckpointList) {
    let describe = |tier: &CheckpointTierView| {
        format!("{} in {}, {} old", tier.sequence, tier.region, age(tier.age_s.cast_signed()))
    };
    if let Some(newest) = &list.at_provider {
        let copy = list.in_other_region.as_ref().map_or_else(|| "none".to_owned(), describe);
        output.say(format!("newest checkpoint: {}; copy in another region: {copy}", describe(newest)));
    }
}

/// Adds to a task's status the age of its checkpoints, why nothing is being saved, or how the task continues.
pub(super) async fn report_state(client: &TaskClient<'_>, task: &TaskView) {
    let is_restarting = task.checkpoint.is_some() && task.ended_at.is_none();
    if !is_restarting && !matches!(task.state.as_str(), "running" | "failed" | "cancelled") {
        return;
    }
    // The user may lack the permission.
    let path = client.path("/checkpoints");
    let Ok(list) = client.call(async |client| client.get_as::<TaskCheckpointList>(&path, Vec::new()).await).await
    else {
        return;
    };
    report_tiers(client.output, &list);
    list.warning.iter().for_each(|warning| client.output.say(format!("warning: {warning}")));
    if let Some(retry) = &list.retried_as {
        client.output.say(format!("this task was retried as {retry}"));
    } else if let Some(command) = super::retry::command_for(task).filter(|_| !list.items.is_empty()) {
        client.output.say(format!("to continue from its checkpoint: {command}"));
    }
}

/// Shows or lists a task's checkpoints, or downloads one.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  causeway task checkpoint ID --list\n  causeway task checkpoint ID --output state")]
pub struct CheckpointArgs {
    /// The task's id, short id or name.
    id: String,
    /// List all that are kept, newest first.
    #[arg(long, conflicts_with_all = ["at", "output"])]
    list: bool,
    /// This checkpoint instead of the latest: its number, or at least 8 digits of its digest.
    #[arg(long, value_name = "CHECKPOINT")]
    at: Option<String>,
    /// Unpack it into this folder; `-` prints the tar archive.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

pub(super) async fn run(context: &Context, arguments: CheckpointArgs) -> Result<(), CliError> {
    let CheckpointArgs { id, list, at, output: target } = arguments;
    let id = super::arrays::id_of(&id, context).await?;
    let (task, output) = (TaskClient::open(context, &id)?, &context.output);
    let path = task.path(if list { "/checkpoints" } else { "/checkpoint" });
    if list {
        let list = task.call(async |client| client.get_as::<TaskCheckpointList>(&path, Vec::new()).await).await?;
        list.warning.iter().for_each(|warning| output.say(format!("warning: {warning}")));
        if matches!(output.format, Format::Table | Format::Wide) {
            report_tiers(output, &list);
        }
        return output.list(&list.json, COLUMNS, "digest");
    }
    let request = || {
        let query = vec![("checkpoint", at.clone())];
        // Without a download, the digest is printed for a program to fetch and verify.
        if target.is_some() { names_for(target.as_deref(), query) } else { Extra { query, ..Extra::default() } }
    };
    let status = task.status().await?;
    let known = status.checkpoint.clone();
    let found = task
        .call(async |client| {
            let found =
                when_arrived(output, || client.call_as::<TaskCheckpointView>(Method::GET, &path, request())).await?;
            if let Some(target) = &target {
                match fetch_archive(client, output, &as_archive(&found), target).await {
                    // The request makes the node fetch another region's copy.
                    Err(error) if lost_copy(&error).is_some() && !is_stdout(target) => {
                        let repeat = || client.call_as::<TaskCheckpointView>(Method::GET, &path, request());
                        let found = when_arrived(output, repeat).await.map_err(|_| error)?;
                        return fetch_archive(client, output, &as_archive(&found), target).await.map(|()| found);
                    }
                    fetched => fetched?,
                }
            }
            Ok(found)
        })
        .await?;
    if let Some(target) = target.as_ref().filter(|target| !is_stdout(target)) {
        // This download starts the checkpoint's expiry, so its outputs stay unless the task has returned later ones.
        let saved = target.join(SAVED_OUTPUTS);
        if !status.artifacts.is_empty() {
            let _ = std::fs::remove_dir_all(saved);
        } else if saved.is_dir() {
            output.say(format!("the outputs at that save are in {}, by rank", saved.display()));
        }
    }

    let time = |checkpoint: &TaskCheckpointView| checkpoint.saved_at.parse::<jiff::Timestamp>().ok();
    if let Some(known) = known.filter(|known| at.is_none() && time(known) > time(&found)) {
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

/// Repeats a request while the node fetches a checkpoint from another custodian.
pub(super) async fn when_arrived<T, F: Future<Output = Result<T, CliError>>>(
    output: &Output,
    request: impl Fn() -> F,
) -> Result<T, CliError> {
    let mut has_waited = false;
    loop {
        match request().await {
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
