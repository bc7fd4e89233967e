//! Finds out what was sent with a task and when, so that a download can tell local changes from the run's.

use super::download::receive_digest;
use crate::client::{Client, Extra, encode};
use crate::exit::{CliError, Exit};
use crate::reply::Reply;
use adapter_files::archive::Merge;
use adapter_files::folder::FileIndex;
use indicatif::ProgressBar;
use jiff::{SignedDuration, Timestamp};
use node_api::tasks::{DocumentView, TaskView};
use reqwest::Method;
use std::path::Path;
use std::time::SystemTime;

/// A smaller difference between the clocks cannot be measured with a `Date` header.
const SKEW_MIN: SignedDuration = SignedDuration::from_secs(3);

/// Prepares a download of the task's results into `folder`. `submitted` is known if this command submitted it.
pub(super) async fn merge_into(
    client: &Client,
    id: &str,
    folder: &Path,
    submitted: Option<SystemTime>,
) -> Result<Merge, CliError> {
    let (path, asked) = (format!("/v1/tasks/{}", encode(id)), Timestamp::now());
    let (task, headers) = client.call_with_headers(Method::GET, &path, Extra::default()).await?;
    let task = Reply::<TaskView>::parse(task)?;
    let date = headers.get("date").and_then(|date| jiff::fmt::rfc2822::parse(date.to_str().ok()?).ok());
    let node_time = date.map(|date| date.timestamp());
    let is_skewed =
        |time: &Timestamp| asked.duration_since(*time).max(time.duration_since(Timestamp::now())) > SKEW_MIN;
    let skew = node_time.filter(is_skewed).map(|time| asked.duration_since(time)).unwrap_or_default();
    let at_node = task.submitted_at.parse::<Timestamp>().and_then(|at| at.checked_add(skew)).unwrap_or_default();
    let sent = match sent_files(client, &path).await {
        Err(error) if error.exit() == Exit::Unavailable => return Err(error),
        // The inputs may be deleted, or hidden from this caller. Every recent local change then counts as a conflict.
        sent => sent.unwrap_or_default(),
    };
    let label = task.id.get(task.id.len().saturating_sub(8)..).unwrap_or_default();
    let at_node = SystemTime::UNIX_EPOCH + at_node.as_duration().unsigned_abs();
    Ok(Merge::new(folder, sent, submitted.unwrap_or(at_node), label))
}

async fn sent_files(client: &Client, task_path: &str) -> Result<FileIndex, CliError> {
    let view = client.get(&format!("{task_path}/document"), Vec::new()).await?;
    let DocumentView { document: spec, stated_sha256, .. } =
        serde_json::from_value(view).map_err(anyhow::Error::new)?;
    // The origin appends the outputs of other tasks, so the index need not be last.
    for folder in spec.job.folders.iter().rev().filter(|folder| folder.path == ".") {
        let bar = ProgressBar::hidden();
        if let Some(index) =
            receive_digest(client, folder.digest, &bar, |content| Ok(FileIndex::read(content)?)).await?
        {
            return Ok(index);
        }
    }
    let mut index = FileIndex::default();
    for (path, digest) in spec.inputs.iter().filter_map(|input| Some((&input.path, input.digest?))) {
        let stated = stated_sha256.get(&digest.to_string()).and_then(|text| text.parse().ok());
        index.add_file(path, stated.unwrap_or(digest), None);
    }
    Ok(index)
}
