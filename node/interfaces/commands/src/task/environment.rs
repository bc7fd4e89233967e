//! What the command line shows of a task's environment.

use super::failover::TaskClient;
use super::files::usual_file;
use super::follow::wait_for_end;
use super::logs::{read_stderr, show_until_end};
use crate::Context;
use crate::exit::CliError;
use crate::output::Output;
use cpi::task::TaskDocument;
use node_api::spending::costs_in_words;
use serde_json::Value;
use std::path::Path;

/// Programs whose presence in a command suggests that it installs its own packages.
const INSTALLERS: [&str; 5] = ["pip", "pip3", "uv", "conda", "micromamba"];

/// Locks that a user may expect to apply.
const LOCKS: [&str; 7] =
    ["uv.lock", "poetry.lock", "pdm.lock", "Pipfile.lock", "pixi.lock", "conda-lock.yml", "pylock.toml"];

/// How a warning begins in a build's log.
const WARNING_PREFIX: &str = "environment: warning: ";

/// The locks next to an environment's `file` that its build does not read.
fn unused_locks(file: &Path) -> Vec<&'static str> {
    let mut locks: Vec<&str> = LOCKS.into_iter().filter(|lock| file.with_file_name(lock).is_file()).collect();
    if file.ends_with("pyproject.toml") && matches!(locks.first(), Some(&("uv.lock" | "poetry.lock"))) {
        locks.remove(0);
    }
    locks.retain(|lock| !file.ends_with(lock));
    locks
}

/// Points out a lock or a file of packages that `run` sends, but that nothing installs.
pub(super) fn suggest(task: &TaskDocument, output: &Output) {
    if let Some(file) = task.job.environment.as_ref().and_then(|environment| environment.file.as_deref()) {
        for lock in unused_locks(Path::new(file)) {
            output.say(format!("warning: {lock} is not used, because the environment is built from {file}"));
        }
    }

    let Some(workdir) = task.job.workdir.as_deref().filter(|_| task.job.environment.is_none()) else { return };
    let Some(name) = usual_file(Path::new(workdir)) else { return };

    let file = if workdir == "." { name.to_owned() } else { Path::new(workdir).join(name).display().to_string() };
    let installs = task.command.iter().flat_map(|part| part.split_whitespace()).any(|word| INSTALLERS.contains(&word));
    output.advise(if installs {
        format!("note: `--environment {file}` would install its packages once for all runs, and without chips")
    } else {
        format!("note: the packages in {file} are not installed; add `--environment {file}` to get them")
    });
}

/// Names the build that a new task waits for, if any. `task` is the node's response.
pub(super) async fn announce_build(context: &Context, task: &Value) {
    let Some(build) = task["environment_build"].as_str() else { return };
    let output = &context.output;
    output.say(format!("task {build} builds the environment first; later tasks reuse it"));

    if !output.quiet
        && !output.is_concise()
        && let Some(cost) = most_for(context, build).await
    {
        output.say(format!("cost of the build: at most {cost}, which is part of the task's total"));
    }
}

/// Follows the build that a new task waits for, if any, and shows its log. In concise mode, only the warnings of a
/// successful build are shown.
pub(super) async fn follow_build(context: &Context, task: &Value) -> Result<(), CliError> {
    let output = &context.output;
    let Some(build) = task["environment_build"].as_str().filter(|_| !output.quiet) else { return Ok(()) };
    let client = TaskClient::new(context.client()?, output, build);
    client.note_response();

    // The build writes only to standard error. If it fails or cannot be followed, the task itself reports that.
    let Ok(ended) = wait_for_end(&client, context.limit(), !output.is_concise()).await else { return Ok(()) };
    if !output.is_concise() || ended.runs == 0 {
        return Ok(());
    }

    let shown = if ended.state == "succeeded" {
        show_warnings(&client, context).await
    } else {
        show_until_end(&client, context.limit(), None).await
    };
    if let Err(error) = shown {
        output.say(format!("warning: cannot read the log of the environment's build: {error}"));
    }
    Ok(())
}

/// Shows the warnings of an ended build as the node words them for later submissions.
async fn show_warnings(build: &TaskClient<'_>, context: &Context) -> Result<(), CliError> {
    let log = read_stderr(build, context.limit()).await?;

    for (_, warning) in log.lines().filter_map(|line| line.split_once(WARNING_PREFIX)) {
        context.output.say(format!("warning: environment: {warning}"));
    }
    Ok(())
}

/// The most that a build costs, if it has a price.
async fn most_for(context: &Context, build: &str) -> Option<String> {
    let client = context.client().ok()?;
    let view = client.get(&format!("/v1/tasks/{build}/document"), Vec::new()).await.ok()?;
    let estimate = crate::spending::fetch(&client, "tasks", &view["document"]).await.ok()?;

    (!estimate.costs.is_empty()).then(|| costs_in_words(&estimate.costs))
}
