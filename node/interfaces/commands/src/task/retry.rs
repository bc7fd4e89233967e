//! `task retry` and `--resume`: runs a task again from its checkpoint.

use super::arrays;
use super::checkpoint::when_arrived;
use super::failover::TaskClient;
use super::files::check_target;
use super::submit::{SubmitOptions, follow_submitted};
use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use crate::output::Output;
use crate::{Context, Reply, spending};
use clap::Args;
use cpi::task::TaskDocument;
use node_api::tasks::TaskView;
use node_api::tasks::checkpoint::RetryRequest;
use std::path::PathBuf;

/// How often a retry is quoted, if other tasks keep taking its offer.
const QUOTES_MAX: u32 = 5;

/// A task that may run longer than this should have a checkpoint.
const UNSAVED_MS_MAX: u64 = 4 * 3_600_000;

/// Runs a failed or cancelled task again from its checkpoint, or the failed and cancelled elements of an array.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway task retry ID --wait --logs\n  causeway task retry ID --time 48h --at 7")]
pub struct RetryArgs {
    /// The task's id, short id or name.
    id: String,
    /// A new time limit, as in 48h.
    #[arg(long, visible_alias = "time", value_name = "TIME")]
    max_runtime: Option<String>,
    /// A new amount of memory, as in 64G.
    #[arg(long, alias = "mem", value_name = "SIZE")]
    memory: Option<String>,
    /// A new amount of scratch storage.
    #[arg(long, value_name = "SIZE")]
    storage: Option<String>,
    /// Start from this checkpoint instead of the latest: a number or digest from `task checkpoint --list`.
    #[arg(long, value_name = "CHECKPOINT")]
    at: Option<String>,
    /// Start without a checkpoint.
    #[arg(long, conflicts_with = "at")]
    fresh: bool,
    /// Wait for the end; exit code 7 if the task or an element fails.
    #[arg(long)]
    wait: bool,
    /// With --wait, stream the task's standard output and standard error.
    #[arg(long, requires = "wait")]
    logs: bool,
    /// With --wait, download the outputs into this folder.
    #[arg(long, value_name = "DIR", requires = "wait")]
    output: Option<PathBuf>,
}

/// The checkpoint that a new task starts from.
#[derive(Debug, Default, Args)]
pub(super) struct ResumeArgs {
    /// Start from the latest checkpoint of this task, which must be in the same project. `run` takes its settings too.
    #[arg(long, value_name = "TASK")]
    resume: Option<String>,
    /// With --resume, start from this checkpoint: a number or digest from `task checkpoint --list`.
    #[arg(long, value_name = "CHECKPOINT", requires = "resume")]
    at: Option<String>,
}

impl ResumeArgs {
    /// The id of the task to continue, if any. It replaces the name, so that each later step means the same task.
    pub async fn resolve(&mut self, context: &Context) -> Result<Option<String>, CliError> {
        if let Some(name) = &mut self.resume {
            *name = arrays::id_of(name, context).await?;
        }
        Ok(self.resume.clone())
    }

    /// The parameters of the submission. A name is resolved now, because the new task may take it over.
    pub async fn query(&self, context: &Context) -> Result<Vec<(&'static str, Option<String>)>, CliError> {
        let Some(name) = &self.resume else { return Ok(Vec::new()) };
        Ok(vec![("resume", Some(arrays::id_of(name, context).await?)), ("checkpoint", self.at.clone())])
    }

    /// Warns of a long task that would lose all its work to one failure.
    pub fn warn_if_unsaved(&self, output: &Output, spec: &TaskDocument) {
        if self.resume.is_none() && spec.job.checkpoint.is_none() && spec.max_runtime.ms > UNSAVED_MS_MAX {
            output.say(format!(
                "warning: this task may run for {} and has no checkpoint, so it starts over if its machine is lost; \
                 name the folder that it saves to with --checkpoint DIR, or `checkpoint` in a document",
                spec.max_runtime
            ));
        }
    }
}

pub(super) async fn run(context: &Context, arguments: RetryArgs) -> Result<Exit, CliError> {
    let RetryArgs { id, max_runtime, memory, storage, at, fresh, wait, logs, output: folder } = arguments;
    folder.as_deref().map(check_target).transpose()?;
    let (id, client, output) = (arrays::id_of(&id, context).await?, context.client()?, &context.output);
    let mut request = RetryRequest::default();
    (request.max_runtime, request.memory, request.storage) = (max_runtime, memory, storage);
    (request.checkpoint, request.fresh) = (at, fresh);
    let task = retry_as_quoted(&client, output, &id, &request).await?;
    if task.id != id {
        let start = task.checkpoint.as_ref().map_or_else(
            || "the beginning".to_owned(),
            |saved| format!("checkpoint {}, saved at {}", saved.sequence, saved.saved_at),
        );
        output.say(format!("task {id} runs again as {}, from {start}", task.id));
    } else if wait && !logs && folder.is_none() {
        let task = super::wait_for_end(&TaskClient::open(context, &id)?, context.limit(), false).await?;
        super::array_logs::show_first_failure(context, &task).await;
        super::overview::print_plain(&output.refreshed(), &task)?;
        return super::verdict(&task);
    }
    follow_submitted(
        context,
        client,
        task,
        SubmitOptions { wait, logs, output: folder, ..SubmitOptions::default() },
        None,
    )
    .await
}

/// Shows the quote of a retry, and starts it at that price. If the offer is gone, it shows the next one.
async fn retry_as_quoted(
    client: &Client,
    output: &Output,
    id: &str,
    request: &RetryRequest,
) -> Result<Reply<TaskView>, CliError> {
    let path = format!("/v1/tasks/{}/retry", encode(id));
    let quote_path = format!("{path}:quote");

    let mut quotes = 0;
    loop {
        let quote = when_arrived(output, || spending::request_quote(client, &quote_path, request)).await;
        let quote = spending::unless_refused(quote)?;
        quote.iter().for_each(|quote| spending::announce_quote(output, quote, request));
        quotes += 1;

        let route = quote.map_or_else(|| path.clone(), |quote| spending::quoted_path(&path, &quote));
        match when_arrived(output, || client.post_as::<TaskView>(&route, request)).await {
            Err(refusal) if spending::is_offer_gone(&refusal) && quotes < QUOTES_MAX => {
                spending::warn_of_other_offer(output, &refusal);
            }
            retried => return retried,
        }
    }
}

/// The command that continues an unsuccessful task from its checkpoint, if it has one.
pub(super) fn command_for(task: &TaskView) -> Option<String> {
    let id = task.element.as_ref().map_or(&task.id, |element| &element.array);
    let is_unsuccessful = matches!(task.state.as_str(), "failed" | "cancelled");
    (is_unsuccessful && task.checkpoint.is_some()).then(|| format!("causeway task retry {id}"))
}
