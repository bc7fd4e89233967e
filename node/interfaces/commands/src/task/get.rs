//! `causeway get`: downloads what an address names, or the code that made it.

use super::TaskCommand;
use super::address::Address;
use super::files::fetch_uploads;
use super::recipe::load_document;
use crate::Context;
use crate::data::DataCommand;
use crate::exit::{CliError, Exit};
use clap::Args;
use std::path::{Path, PathBuf};

/// Arguments of `causeway get`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway get train results\n  causeway get task:train/out/metrics.json -\n  \
    causeway get data:raw/feb\n  causeway get data:model@2 ./then --code")]
pub struct GetArgs {
    /// A task's id or name, task:NAME/PATH, data:NAME@VERSION or data:NAME@VERSION/PATH.
    address: Address,
    /// Where to save it. Default: the current folder, or for a dataset a new folder with its name.
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Download the code and the other uploads of the task, or of the one that made it, into an empty DIR.
    #[arg(long, requires = "folder")]
    code: bool,
}

pub(crate) async fn run(GetArgs { address, folder, code }: GetArgs, context: &Context) -> Result<Exit, CliError> {
    match (address, folder) {
        (address, Some(folder)) if code => get_code(&address, &folder, context).await,
        (Address::Task { name, path }, folder) => {
            let output = Some(folder.unwrap_or_else(|| ".".into()));
            Box::pin(super::run(TaskCommand::Artifacts { id: name, name: path, output }, context)).await
        }
        (Address::Dataset(dataset), folder) => {
            Box::pin(crate::data::run(DataCommand::Get { dataset, folder, delete: false, dry_run: false }, context))
                .await
        }
        (Address::Service(name), _) => Err(CliError::Usage {
            message: "a service has no outputs; add --code for its code".to_owned(),
            hint: Some(format!("`causeway show service:{name}` names the datasets that it serves")),
        }),
    }
}

async fn get_code(address: &Address, folder: &Path, context: &Context) -> Result<Exit, CliError> {
    // Earlier code would replace the user's edits.
    if folder.read_dir().map_or_else(|_| folder.exists(), |mut entries| entries.next().is_some()) {
        return Err(CliError::usage(format!(
            "{} is not an empty folder: name a new one for the code",
            folder.display()
        )));
    }

    let id = address.task_id(context).await?;
    let client = context.client()?;
    let view = load_document(&client, &id).await?;

    if fetch_uploads(&client, &context.output, &view, folder).await? == 0 {
        return Err(CliError::NotFound(format!(
            "task {id} had no files of its own; `causeway show {id}` has its command"
        )));
    }
    context.output.say(format!("saved the code of task {id} in {}", folder.display()));
    Ok(Exit::Ok)
}
