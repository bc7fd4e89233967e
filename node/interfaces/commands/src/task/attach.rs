//! `causeway attach`: follows a task that was submitted earlier, and fetches what `run` would have.
//!
//! A submission with `--output DIR` leaves that folder's path in `$XDG_STATE_HOME/causeway/outputs`, until the outputs
//! have been fetched.

use super::arrays::id_of;
use super::failover::TaskClient;
use super::files::{check_target, is_stdout};
use super::follow::{Logs, is_ended};
use super::submit::{Following, follow_to_end};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::installed::user_folder;
use adapter_contract::platform::create_private_folder;
use clap::Args;
use cpi::ids::TaskId;
use std::path::{Path, PathBuf};

/// Arguments of `causeway attach`.
#[derive(Debug, Args)]
#[command(after_help = "The exit code is 7 if the task fails. Ctrl-C leaves it running.\n\n\
    Example:\n  causeway run -d --time 14d --fetch tuned/ -- python train.py\n  causeway attach train.py")]
pub struct AttachArgs {
    /// The task's id, short id or name.
    #[arg(value_name = "TASK")]
    id: String,
    /// Download into this folder. Default: the one given to `run --output` on this machine, or else the current one.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Start with the last N lines of the log.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100)]
    tail: u32,
    /// Also show every event, each downloaded file and advice.
    #[arg(short, long)]
    verbose: bool,
}

pub(crate) async fn run(arguments: AttachArgs, context: &Context) -> Result<Exit, CliError> {
    let id = id_of(&arguments.id, context).await?;
    let folder = arguments.output.or_else(|| remembered_folder(&id)).unwrap_or_else(|| ".".into());
    check_target(&folder)?;

    let client = TaskClient::open(context, &id)?;
    let task = client.status().await?;
    context.output.say(format!("attached to {} ({}, {})", task.name, task.short_id, task.state));

    // A task that never ran has no log, and standard output may be wanted for a file.
    let has_log = task.array.is_none() && !(is_ended(&task.state) && task.runs == 0) && !is_stdout(&folder);
    let logs = match task.runs {
        _ if !has_log => Logs::None,
        0 => Logs::All,
        _ => Logs::Last(arguments.tail),
    };
    let following = Following { logs, folder: Some(folder), submitted: None, no_summary: true, is_sweep: false };
    context.output.concisely(arguments.verbose, Box::pin(follow_to_end(context, &client, following))).await
}

fn record_of(id: &str) -> Option<PathBuf> {
    let state = user_folder("XDG_STATE_HOME", ".local/state")?;
    Some(state.join("causeway/outputs").join(id.parse::<TaskId>().ok()?.to_string()))
}

fn remembered_folder(id: &str) -> Option<PathBuf> {
    std::fs::read_to_string(record_of(id)?).ok().filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Notes where a task's outputs belong. After a failure, `attach` uses its own current folder.
pub(super) fn remember_folder(id: &str, folder: &Path) {
    let write = || {
        let record = record_of(id)?;
        create_private_folder(record.parent()?).ok()?;
        std::fs::write(record, std::path::absolute(folder).ok()?.to_str()?).ok()
    };

    if folder != Path::new(".") && !is_stdout(folder) {
        write();
    }
}

pub(super) fn forget_folder(id: &str) {
    if let Some(record) = record_of(id) {
        let _ = std::fs::remove_file(record);
    }
}
