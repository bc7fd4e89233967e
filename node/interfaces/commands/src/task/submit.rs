//! `task run`: uploads a task's inputs, submits it and optionally follows it to its end.

use super::document::read_task;
use super::failover::TaskClient;
use super::files::{LinkArgs, SavedState, check_target, fetch_outputs_since, is_stdout, read_inputs, warn_of_missing};
use super::follow::{Logs, wait_showing};
use super::work::WorkArgs;
use super::{COLUMNS, permissions, show_plan, verdict};
use crate::client::{Client, Extra};
use crate::exit::{CliError, Exit};
use crate::output::{Format, Output};
use crate::{Context, Reply, spending};
use clap::Args;
use cpi::task::TaskDocument;
use cpi::units::DurationText;
use node_api::access::Permission;
use node_api::members::MemberView;
use node_api::problem::Code;
use node_api::quotes::QuoteView;
use node_api::tasks::table::{GIT_COMMIT_HEADER, NAME_SEPARATOR};
use node_api::tasks::ticket::TICKET_HEADER;
use node_api::tasks::{PlanView, TaskView, key_for_origin};
use reqwest::Method;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Arguments of `task run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The document, YAML or JSON, or `-`.
    file: String,
    #[command(flatten)]
    work: WorkArgs,
    #[command(flatten)]
    options: SubmitOptions,
}

/// How to submit a task, and what to do afterwards.
#[derive(Debug, Default, Args)]
pub(super) struct SubmitOptions {
    /// Place the task exactly as in this plan, or not at all.
    #[arg(long, value_name = "ID")]
    pub plan: Option<String>,
    /// Wait for the task to end; exit code 7 if it fails.
    #[arg(long)]
    pub wait: bool,
    /// With --wait, stream the task's standard output and standard error.
    #[arg(long, requires = "wait")]
    pub logs: bool,
    /// With --wait, download the outputs into this folder, also those of a task that fails.
    #[arg(long, value_name = "DIR", requires = "wait")]
    pub output: Option<PathBuf>,
    #[arg(skip)]
    pub links: LinkArgs,
    #[arg(skip)]
    pub saved: SavedState,
    #[command(flatten)]
    pub resume: super::retry::ResumeArgs,
    /// Validate and plan only; nothing is submitted.
    #[arg(long)]
    pub dry_run: bool,
    /// Repeating a submission with the same key at the same node returns the same task. A key of the form
    /// `origin:REGION:TEXT` is refused by all other nodes.
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// Leaves out the final table, so that standard output has only what the task wrote.
    #[arg(skip)]
    pub no_summary: bool,
    /// The document has a `sweep`.
    #[arg(skip)]
    pub is_sweep: bool,
    /// Set by `causeway run` without `--time`.
    #[arg(skip)]
    pub has_default_time_limit: bool,
    /// Set by `causeway run` without `--name`. The name then gets an end that tells the task from others.
    #[arg(skip)]
    pub has_default_name: bool,
    /// The id of the task whose code this one runs again.
    #[arg(skip)]
    pub repeats: Option<String>,
}

/// What to show and fetch of a task that is followed to its end.
pub(super) struct Following {
    pub logs: Logs,
    /// Where its outputs go.
    pub folder: Option<PathBuf>,
    /// When its inputs were read, if this command submitted it.
    pub submitted: Option<SystemTime>,
    /// As in [`SubmitOptions`].
    pub no_summary: bool,
    /// It is a sweep that this command submitted. Programs read the summary of other arrays.
    pub is_sweep: bool,
}

/// Query parameters; absent values are left out.
type Parameters = Vec<(&'static str, Option<String>)>;

/// `resumed` are the parameters of `--resume`. A task that is submitted at once needs no `hold`.
async fn quote_task(
    client: &Client,
    output: &Output,
    spec: &TaskDocument,
    resumed: &[(&'static str, Option<String>)],
    hold: bool,
) -> Result<Reply<QuoteView>, CliError> {
    let mut query = resumed.to_vec();
    query.push(("hold", Some(hold.to_string())));

    let extra = || Extra { query: query.clone(), ..Extra::json(spec) };
    let request = || client.call_as(Method::POST, "/v1/tasks:quote", extra());
    if resumed.is_empty() { request().await } else { super::checkpoint::when_arrived(output, request).await }
}

/// `task run`.
pub(super) async fn run(context: &Context, arguments: RunArgs) -> Result<Exit, CliError> {
    let spec = read_task(&arguments.file, &arguments.work, context).await?;
    let options = SubmitOptions { links: arguments.work.links, ..arguments.options };
    submit(context, spec, &arguments.file, options).await
}

/// Uploads the inputs, which are relative to the document `file`, and submits the task.
pub(super) async fn submit(
    context: &Context,
    mut spec: TaskDocument,
    file: &str,
    mut arguments: SubmitOptions,
) -> Result<Exit, CliError> {
    let output = &context.output;
    arguments.output.as_deref().map(check_target).transpose()?;
    // With the user's key, the task may be from an earlier submission.
    let submitted = arguments.idempotency_key.is_none().then(SystemTime::now);
    let code_folder = code_folder(&spec, file);
    let environment_file = environment_file(&spec, file);
    let mut inputs = read_inputs(&mut spec, file, arguments.links, arguments.saved, output)?;
    let client = context.client()?;
    let git_commit = match &arguments.repeats {
        Some(id) => super::recipe::recorded_commit(&client, id).await?,
        None => super::git::commit_of(&code_folder, &|path| inputs.sends_as_code(&spec, path)),
    };
    inputs.restore_times(&mut spec, arguments.plan.as_deref());
    let origin = own_member(&client).await?;
    inputs.use_list_names(&client, &mut spec).await;
    arguments.resume.warn_if_unsaved(output, &spec);
    let resumed = arguments.resume.query(context).await?;
    if arguments.dry_run {
        let quote = quote_task(&client, output, &spec, &resumed, true).await?;
        let plan = Reply::<PlanView>::parse(quote.json["plan"].clone())?;
        inputs.save_times(&plan.id, output);
        spending::preview_quote(output, &quote, &spec);
        show_plan(output, &plan, file)?;
        return Ok(Exit::Ok);
    }

    check_permissions(context, &client, &mut arguments).await?;

    let key = arguments.idempotency_key.clone().unwrap_or_else(|| new_key(origin.as_ref()));
    if arguments.has_default_name {
        spec.name = format!("{}{NAME_SEPARATOR}{}", spec.name, name_suffix(&key));
    }

    // A new quote would end the hold of the plan. If there is no quote, the submission reports why.
    let quote = match arguments.plan.is_some() || output.quiet {
        true => None,
        false => quote_task(&client, output, &spec, &resumed, false).await.ok(),
    };
    if quote.is_none() {
        spending::check_residency(&client, &spec).await?;
    }
    let up_to = match &quote {
        Some(quote) => {
            spending::announce_quote(output, quote, &spec);
            quote.estimate.up_to()
        }
        None => spending::announce_estimate(&client, output, "tasks", &spec).await.and_then(|it| it.up_to()),
    };
    inputs.upload(&client, output).await?;

    let post = async |terms: Parameters| {
        let query = [resumed.clone(), terms].concat();
        let post = || post_task(&client, &spec, &query, &key, git_commit.as_deref());
        if resumed.is_empty() { post().await } else { super::checkpoint::when_arrived(output, post).await }
    };
    let ceiling = vec![("plan", arguments.plan.clone()), ("up_to", up_to)];
    let posted = match &quote {
        Some(quote) => match post(vec![("quote", Some(quote.id.clone()))]).await {
            Err(refusal) if spending::is_offer_gone(&refusal) => {
                spending::warn_of_other_offer(output, &refusal);
                post(ceiling).await
            }
            posted => posted,
        },
        None => post(ceiling).await,
    };
    let task = posted.inspect_err(|error| {
        if may_be_taken(error) {
            output.say(format!(
                "the node may still have accepted the task: repeat the command with --idempotency-key {key} to find it; \
                 without the key, a second task may be created"
            ));
        }
    })?;
    // The warnings about paths were shown when the document was read.
    let shown: Vec<String> = cpi::task::path_warnings(&spec).iter().map(ToString::to_string).collect();
    for warning in crate::output::items(&task.json["warnings"]).iter().filter_map(|warning| warning.as_str()) {
        if !shown.iter().any(|known| known == warning) {
            output.say(format!("warning: {warning}"));
        }
    }

    // The build reports a stale lock, but too late for a command that does not follow it.
    if !arguments.logs
        && task.json["environment_build"].is_string()
        && let Some(warning) = environment_file.as_deref().and_then(super::uv_lock::warning)
    {
        output.say(warning);
    }

    let arguments = SubmitOptions { is_sweep: !spec.job.sweep.is_empty(), ..arguments };
    follow_submitted(context, client, task, arguments, submitted).await
}

/// Refuses to start a task whose outputs this command could not download, and leaves out a log that it could not read.
async fn check_permissions(context: &Context, client: &Client, arguments: &mut SubmitOptions) -> Result<(), CliError> {
    let downloads = arguments.wait && arguments.output.is_some();
    if !downloads && !arguments.logs {
        return Ok(());
    }

    let Some(rights) = permissions::rights_of_caller(client).await else { return Ok(()) };
    let project = context.project().unwrap_or_else(|| permissions::default_project(&rights).to_owned());
    let held = rights.in_project(&project);
    // The submission reports this.
    if !held.has(Permission::Submit) {
        return Ok(());
    }

    if downloads {
        permissions::check_downloads(&rights, &project)?;
    }
    if arguments.logs && !held.has(Permission::Logs) {
        context
            .output
            .warn_always(&format!("the log is not shown: that needs the permission `logs` in project {project}"));
        arguments.logs = false;
    }
    Ok(())
}

/// Prints an accepted task, or follows it and downloads its outputs. `submitted` is when its inputs were read, if known.
pub(super) async fn follow_submitted(
    context: &Context,
    client: Client,
    mut task: Reply<TaskView>,
    arguments: SubmitOptions,
    submitted: Option<SystemTime>,
) -> Result<Exit, CliError> {
    let (id, output) = (task.id.clone(), &context.output);
    let time_limit = super::purchase::announce(&client, output, &id).await;
    if arguments.has_default_time_limit {
        output.detail("the run is stopped at its time limit; raise it with --time, as in --time 12h");
    }
    let client = TaskClient::new(client, output, &id);
    // The ticket is a secret, so it must not be printed with the task.
    client.keep(task.json.as_object_mut().and_then(|fields| fields.remove("ticket")).unwrap_or_default());
    if let Some(folder) = &arguments.output {
        super::attach::remember_folder(&id, folder);
    }
    if !arguments.wait {
        super::environment::announce_build(context, &task.json).await;
        // This command will not see a failure.
        output.release_advice();
        super::overview::print(output, &task)?;
        output.next(format!("causeway attach {}", task.short_id));
        return Ok(Exit::Ok);
    }

    if output.is_concise() {
        output.say(concise_acceptance(&task, time_limit.filter(|_| arguments.has_default_time_limit)));
    } else {
        explain_acceptance(output, &task, arguments.logs);
        super::environment::announce_build(context, &task.json).await;
    }
    if arguments.logs {
        super::environment::follow_build(context, &task.json).await?;
    }

    let logs = if arguments.logs && task.array.is_none() { Logs::All } else { Logs::None };
    let is_sweep = arguments.is_sweep;
    let following = Following { logs, folder: arguments.output, submitted, no_summary: arguments.no_summary, is_sweep };
    follow_to_end(context, &client, following).await
}

/// The one line before the log of an accepted task.
fn concise_acceptance(task: &Reply<TaskView>, default_time_limit: Option<DurationText>) -> String {
    let mut parts = vec![format!("task {} accepted by {}", task.id, task.origin)];

    parts.extend(default_time_limit.map(|limit| format!("time limit {limit}")));
    parts.extend(task.json["environment_build"].as_str().map(|id| format!("task {id} builds the environment first")));
    if task.array.is_some() {
        parts.push(format!("to compare its elements: causeway ps --array {}", task.short_id));
    }
    parts.join("; ")
}

fn explain_acceptance(output: &Output, task: &TaskView, shows_logs: bool) {
    let short = &task.short_id;
    output.say(format!("task {} accepted by {}", task.id, task.origin));

    if output.draws() {
        output.say(format!("after Ctrl-C it keeps running, and is charged; to stop it: causeway cancel {short}"));
        output.say(format!("to come back to it: causeway attach {short}"));
    }
    if shows_logs && task.array.is_some() {
        output.say(format!("to follow the logs of its elements: causeway logs -f {short}"));
        output.say(format!("to compare the elements: causeway ps --array {short}"));
    }
}

/// Waits for a task that the node is known to have, and downloads its outputs.
pub(super) async fn follow_to_end(
    context: &Context,
    client: &TaskClient<'_>,
    following: Following,
) -> Result<Exit, CliError> {
    let Following { logs, folder, submitted, no_summary, is_sweep } = following;
    let id = client.id;
    let output = &context.output;

    // Also with --quiet, because the results would otherwise expire unfetched.
    let explain_return = |error: &CliError| {
        let login = if error.exit() == Exit::Denied { "log in again, and run " } else { "" };
        let command = if folder.is_some() { "attach" } else { "task wait" };
        let loud = Output { quiet: output.quiet && folder.is_none(), ..output.clone() };
        loud.say(format!(
            "the task continues, and keeps its results; to come back to it: {login}causeway {command} {id}"
        ));
    };

    client.note_response();
    let mut task = wait_showing(client, context.limit(), logs).await.inspect_err(explain_return)?;
    if task.state != "succeeded" {
        super::array_logs::show_first_failure(context, &task).await;
        output.release_advice();
    }
    super::overview::report_end(client, &task).await;

    if let Some(folder) = &folder
        && (task.state == "succeeded" || !task.artifacts.is_empty() || task.array.is_some())
    {
        let fetch = async |client: &Client| fetch_outputs_since(client, output, id, None, folder, submitted).await;
        match client.persist(context.limit(), fetch).await {
            // The task's own failure decides the exit code.
            Err(error) if task.state != "succeeded" => output.say(format!("error: {error}")),
            Err(error) => {
                output.say(format!("to try the download again: causeway attach {id}"));
                return Err(error);
            }
            Ok(()) => super::attach::forget_folder(id),
        }
    } else if !task.artifacts.is_empty() {
        output.say(format!("to download its outputs: causeway task artifacts {id} --output ."));
    }
    warn_of_missing(output, &task);
    super::report::show(client, &task).await;
    let output = output.refreshed();
    if matches!(output.format, Format::Json | Format::Yaml) {
        super::overview::add_row(client, &mut task).await;
    }
    match output.format {
        _ if folder.as_deref().is_some_and(is_stdout) => {}
        Format::Table if task.array.is_none() && no_summary => {}
        Format::Table if is_sweep && output.is_concise() => {}
        Format::Table if task.array.is_none() => output.list(&task.json, COLUMNS, "id")?,
        _ => super::overview::print_plain(&output, &task)?,
    }
    verdict(&task)
}

/// The folder with a task's code: its workdir, or else that of its document.
fn code_folder(spec: &TaskDocument, file: &str) -> PathBuf {
    let base = Path::new(file).parent().unwrap_or(Path::new(""));
    Path::new(".").join(base).join(spec.job.workdir.as_deref().unwrap_or_default())
}

/// Where the file of a task's environment is on this machine. Reading the inputs replaces its name.
fn environment_file(spec: &TaskDocument, file: &str) -> Option<PathBuf> {
    let name = spec.job.environment.as_ref()?.file.as_deref()?;
    Some(Path::new(file).parent().unwrap_or(Path::new("")).join(name))
}

/// Four letters and digits. They follow from the idempotency key, so that a repeated submission has the same name.
fn name_suffix(key: &str) -> String {
    const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    let digest = cpi::ids::ContentDigest::of(key.as_bytes());
    digest.0[..4].iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect()
}

/// This node's own member. `None` until the node has learned of its admission.
async fn own_member(client: &Client) -> Result<Option<MemberView>, CliError> {
    let page =
        reconnecting(|| client.list_as::<MemberView>("/v1/members", vec![("limit", Some("1000".to_owned()))], true))
            .await?;
    Ok(page.items.iter().find(|member| member.connection == "self").cloned())
}

/// Generates an idempotency key that only this origin accepts. It contains the member id, which is never reused.
pub(crate) fn new_key(origin: Option<&MemberView>) -> String {
    let key = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 16]>());
    origin.map(|origin| key_for_origin(&origin.id, &key)).unwrap_or(key)
}

/// Submits a task. Retries after a lost connection use the same key, so they cannot create a duplicate.
async fn post_task(
    client: &Client,
    spec: &TaskDocument,
    query: &[(&'static str, Option<String>)],
    key: &str,
    git_commit: Option<&str>,
) -> Result<Reply<TaskView>, CliError> {
    let mut headers = vec![("idempotency-key", key.to_owned()), (TICKET_HEADER, "true".to_owned())];
    headers.extend(git_commit.map(|commit| (GIT_COMMIT_HEADER, commit.to_owned())));

    let extra = || Extra { query: query.to_vec(), headers: headers.clone(), ..Extra::json(spec) };
    reconnecting(|| client.call_as(Method::POST, "/v1/tasks", extra())).await
}

/// Makes an idempotent call, and retries up to three times if the node is unreachable.
pub(crate) async fn reconnecting<T, F: Future<Output = Result<T, CliError>>>(
    call: impl Fn() -> F,
) -> Result<T, CliError> {
    let mut attempt = 0;
    loop {
        match call().await {
            Err(CliError::Connect { .. }) if attempt < 3 => {
                attempt += 1;
                tokio::time::sleep(Duration::from_millis(250 << attempt)).await;
            }
            other => return other,
        }
    }
}

/// Whether the node may have stored the submission despite this error.
pub(crate) fn may_be_taken(error: &CliError) -> bool {
    match error {
        CliError::Connect { .. } | CliError::TimedOut { .. } => true,
        CliError::Problem(problem) => problem.code == Code::Timeout.text(),
        _ => false,
    }
}
