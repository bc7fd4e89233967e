//! Prints the reports of a task's runs, and downloads the files that a run left behind.

use super::failover::TaskClient;
use super::files::{fetch_results, metrics_warning};
use crate::client::{Client, encode};
use crate::exit::CliError;
use crate::output::bytes;
use crate::terminal;
use cpi::reason::ReasonCode;
use node_api::page::Page;
use node_api::tasks::TaskView;
use node_api::tasks::report::{
    KilledProcessesView, LEFT_BEHIND, LeftBehindView, LeftFileView, OutputNoteView, RunReportView,
};
use std::path::Path;
use std::time::Duration;

/// Files left behind that are shown by name.
const NAMES_SHOWN: usize = 10;

/// Prints the reports on standard error. Prints nothing if the node has none for this caller.
pub(super) async fn show(client: &TaskClient<'_>, task: &TaskView) {
    let is_concise = client.output.is_concise();
    let read = async |node: &Client| match &task.array {
        Some(_) => array_lines(node, task, is_concise).await,
        None => task_lines(node, task, is_concise).await,
    };
    if task.array.is_some() || !task.ended_runs.is_empty() {
        client.call(read).await.unwrap_or_default().iter().for_each(|line| client.output.say(terminal::line(line)));
    }
}

async fn task_lines(node: &Client, task: &TaskView, is_concise: bool) -> Result<Vec<String>, CliError> {
    let reports = list(node, &task.id, None).await?;
    let mut checkpoint = None;
    if reports.iter().any(|report| report.left_behind.is_some()) {
        let view = node.get(&format!("/v1/tasks/{}/document", encode(&task.id)), Vec::new()).await.unwrap_or_default();
        checkpoint = view["document"]["checkpoint"]["path"].as_str().filter(|path| *path != ".").map(str::to_owned);
    }

    let of_run = |report: &RunReportView| lines(report, task, checkpoint.as_deref(), is_concise);
    let of_runs: Vec<String> = reports.iter().flat_map(of_run).collect();
    Ok([of_runs, Vec::from_iter(metrics_warning(node, task).await)].concat())
}

/// The reports of one ended element, as the elements of an array run the same command.
async fn array_lines(node: &Client, array: &TaskView, is_concise: bool) -> Result<Vec<String>, CliError> {
    let query = [("array", array.id.as_str()), ("state", "ended"), ("limit", "1")];
    let query = query.map(|(name, value)| (name, Some(value.to_owned()))).to_vec();
    let page = node.get_as::<Page<TaskView>>("/v1/tasks", query).await?;
    let Some(task) = page.items.first() else { return Ok(Vec::new()) };
    let mut lines = task_lines(node, task, is_concise).await?;

    let needs_heading = lines.iter().any(|line| !is_concise || line.starts_with("warning: "));
    if let Some(element) = task.element.as_ref().filter(|_| needs_heading) {
        let (index, id) = (element.index, &array.short_id);
        lines.insert(0, format!("element {index} (for the others: causeway task status {id}.INDEX):"));
    }
    Ok(lines)
}

/// Downloads files left behind, if `name` is such an archive, a path below its name, or a file that its report names.
/// Returns whether it was. An output of the same name takes precedence.
pub(super) async fn fetch(client: &TaskClient<'_>, name: Option<&str>, target: &Path) -> Result<bool, CliError> {
    let Some(name) = name else { return Ok(false) };
    let task = client.status().await?;
    let mut outputs = task.artifacts.iter().map(|output| output.archive_of.as_ref().unwrap_or(&output.path));
    if outputs.any(|output| Path::new(name).starts_with(output)) {
        return Ok(false);
    }
    let reports = match client.call(async |node| list(node, &task.id, None).await).await {
        Err(_) if !name.starts_with(LEFT_BEHIND) => return Ok(false),
        reports => reports?,
    };
    let (first, rest) = name.split_once('/').unwrap_or((name, ""));
    let selected = reports.iter().find_map(|report| {
        let (archive, left) = report.kept.first().zip(report.left_behind.as_ref())?;
        if archive.path == first {
            return Some((archive, Some(rest).filter(|rest| !rest.is_empty())));
        }
        (archive.path == LEFT_BEHIND && left.largest.iter().any(|file| file.path == name))
            .then_some((archive, Some(name)))
    });
    let Some((archive, inside)) = selected else { return Ok(false) };
    let download = async |node: &Client| {
        let mut has_waited = false;
        loop {
            match list(node, &task.id, Some(&archive.digest)).await {
                Err(CliError::Problem(problem)) if problem.reason.as_deref() == Some(ReasonCode::Busy.code()) => {
                    if !std::mem::replace(&mut has_waited, true) {
                        client.output.say(&problem.detail);
                    }
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                Err(error) => return Err(error),
                Ok(_) => break,
            }
        }
        fetch_results(node, client.output, &task.id, std::slice::from_ref(archive), inside, target).await
    };
    client.call(download).await.map(|_| true)
}

async fn list(node: &Client, id: &str, fetch: Option<&str>) -> Result<Vec<RunReportView>, CliError> {
    let query = vec![("fetch", fetch.map(str::to_owned))];
    Ok(node.get_as::<Page<RunReportView>>(&format!("/v1/tasks/{}/reports", encode(id)), query).await?.items.clone())
}

/// `checkpoint` is the task's checkpoint folder.
fn lines(report: &RunReportView, task: &TaskView, checkpoint: Option<&str>, is_concise: bool) -> Vec<String> {
    let (id, is_last) = (&task.short_id, report.run == task.runs);
    let note = |OutputNoteView { path, kind, detail, .. }: &OutputNoteView| match kind.as_str() {
        "entry_skipped" => format!("output {path:?} lacks an entry: {detail}"),
        "not_uploaded" => {
            format!("output {path:?} was not uploaded ({detail}); get it with: causeway task artifacts {id} --output .")
        }
        "unchanged" => format!("output {path:?} was not returned: {detail}"),
        "has_inputs" => format!("output {path:?} is not all new: {detail}"),
        "ranks_differ" => format!("output {path:?} differs between ranks: {detail}"),
        _ => format!("output {path:?} is lost: {detail}"),
    };
    // Only the last run's outputs count, and its reason may have named a limit already.
    let is_new = |message: &String| !task.reason.as_ref().is_some_and(|reason| reason.detail.contains(message));
    let limits = report.limits.iter().map(|hit| hit.message.clone()).filter(is_new);
    let warnings = report.outputs.iter().filter(|_| is_last).map(note).chain(limits);
    let warnings = warnings.chain(report.killed.as_ref().map(killed_warning));
    let prefix = if task.runs > 1 { format!("run {}: ", report.run) } else { String::new() };
    let mut lines: Vec<String> = warnings.map(|warning| format!("warning: {prefix}{warning}")).collect();
    let Some(left) = &report.left_behind else { return lines };
    // An earlier release does not count the files of the checkpoint folder, but may have named them all.
    let is_saved = |file: &&LeftFileView| checkpoint.is_some_and(|folder| Path::new(&file.path).starts_with(folder));
    let (saved, others): (Vec<_>, Vec<_>) = left.largest.iter().partition(is_saved);
    let count = left.files.saturating_sub(left.checkpoint_files.max(saved.len() as u64));
    let saved_bytes = saved.iter().map(|file| file.size_bytes).fold(0, u64::saturating_add).max(left.checkpoint_bytes);

    if is_concise && is_all_kept(left) {
        lines.extend(left_behind_summary(&others, count, id).map(|summary| format!("{prefix}{summary}")));
        return lines;
    }

    if let Some(folder) = checkpoint.filter(|_| count < left.files && is_last) {
        let kept = report.kept.first().filter(|archive| !archive.expired);
        let command = match (&task.checkpoint, kept) {
            (Some(_), _) => Some(format!("causeway task checkpoint {id} --output {folder}")),
            (None, Some(archive)) => Some(format!("causeway task artifacts {id} {}/{folder} --output .", archive.path)),
            (None, None) => None,
        };
        lines.extend(command.map(|command| format!("{prefix}to download the last state of {folder}: {command}")));
    }
    if count > 0 {
        let size = bytes(left.size_bytes.saturating_sub(saved_bytes));
        lines.push(format!("{prefix}new files that are not outputs of the task ({size}):"));
        lines.extend(file_lines(&others, count));
        lines.extend(keeping_lines(report, left, id));
    }
    lines
}

fn killed_warning(KilledProcessesView { count, commands }: &KilledProcessesView) -> String {
    let what =
        if *count == 1 { "a background process was".to_owned() } else { format!("{count} background processes were") };
    let commands: Vec<String> = commands.iter().map(|command| format!("`{command}`")).collect();
    format!(
        "{what} killed when the command ended: {}; to let such work finish, end the script with `wait`",
        commands.join(", ")
    )
}

fn is_all_kept(left: &LeftBehindView) -> bool {
    left.kept_files >= left.files && left.problem.is_none()
}

/// One line about `count` files that a run left behind, if there are any.
fn left_behind_summary(largest: &[&LeftFileView], count: u64, id: &str) -> Option<String> {
    let files = match (largest.first(), count) {
        (_, 0) => return None,
        (Some(file), 1) => file.path.clone(),
        (Some(file), _) => format!("{} and {} more", file.path, count - 1),
        (None, _) => count.to_string(),
    };
    Some(format!("new files that are not outputs: {files}; `causeway status {id}` shows how to get them"))
}

/// Names the largest of `count` files.
fn file_lines(largest: &[&LeftFileView], count: u64) -> Vec<String> {
    let mut lines = Vec::new();
    for file in largest.iter().take(NAMES_SHOWN) {
        lines.push(format!("  {}  {}{}", file.path, bytes(file.size_bytes), if file.kept { "" } else { "  not kept" }));
    }
    if count > lines.len() as u64 {
        lines.push(format!("  and {} more", count - lines.len() as u64));
    }
    lines
}

fn keeping_lines(report: &RunReportView, left: &LeftBehindView, id: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let limit = bytes(left.bytes_max);
    if !is_all_kept(left) {
        let why = left.problem.clone().unwrap_or_else(|| format!("the limit is {limit}"));
        lines.push(format!("warning: {} of {} were kept: {why}", left.kept_files, left.files));
    }
    let until = report.kept_until.as_ref().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    if let Some(archive) = report.kept.first() {
        if archive.expired {
            lines.push("they are no longer kept".to_owned());
        } else {
            let until = until.map_or("their download".to_owned(), |at| at.strftime("%Y-%m-%d %H:%M UTC").to_string());
            lines.push(format!("they are kept (up to {limit}) until {until}. To download them:"));
            lines.push(format!("  causeway task artifacts {id} {} --output .", archive.path));
        }
    }
    lines.push("to get files back at once, name them with --fetch or in `outputs`".to_owned());
    lines
}
