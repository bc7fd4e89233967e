//! Reads and uploads local folders for the Python SDK, so that it sends exactly what the command line would.
//!
//! The SDK's `_program.py` writes one [`Request`] as a line of JSON, and reads one [`Reply`]. Meanwhile it may get a
//! quote. If it then writes a further line, the parts are uploaded. Notes for the user go to standard error.

use super::dataset::prepare_folder;
use super::inputs::{LinkArgs, read_inputs_in};
use super::saved::{EarlierFiles, SdkRules};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::print;
use crate::task::git::commit_of;
use cpi::task::TaskDocument;
use data_encoding::BASE64;
use node_api::datasets::NewDataset;
use node_api::problem::Problem;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Request {
    Task {
        document: Box<TaskDocument>,
        /// The folder to which its paths are relative.
        base: PathBuf,
        follow_links: bool,
        rules: SdkRules,
        /// The file index of the task's plan, in Base64.
        planned_index: Option<String>,
    },
    Dataset {
        source: PathBuf,
        follow_links: bool,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Reply<'a> {
    Task { document: &'a TaskDocument, index: String, git_commit: Option<String> },
    Dataset(&'a NewDataset),
    Uploaded {},
    Problem(&'a Problem),
    Error { message: String, hint: Option<String>, is_unreachable: bool },
}

/// Serves one request.
pub(crate) async fn serve_sdk(context: &Context) -> Result<Exit, CliError> {
    let Err(error) = exchange(context).await else { return Ok(Exit::Ok) };

    if let CliError::Problem(problem) = &error {
        send(&Reply::Problem(problem))?;
    } else {
        let is_unreachable = matches!(error, CliError::Connect { .. });
        send(&Reply::Error { message: error.to_string(), hint: error.hint(), is_unreachable })?;
    }
    Ok(error.exit())
}

async fn exchange(context: &Context) -> Result<(), CliError> {
    let request = serde_json::from_str(&next_line().await?).map_err(|error| CliError::Usage {
        message: format!("this `causeway` does not understand the SDK's request: {error}"),
        hint: Some("install the same release of both".to_owned()),
    })?;
    let output = &context.output;
    let client = context.client()?;

    let inputs = match request {
        Request::Task { mut document, base, follow_links, rules, planned_index } => {
            let earlier = EarlierFiles::for_sdk(&document, rules);
            let code_folder = base.join(document.job.workdir.as_deref().unwrap_or_default());
            let mut inputs = read_inputs_in(&mut document, base, true, LinkArgs { follow_links }, earlier, output)?;
            let git_commit = commit_of(&code_folder, &|path| inputs.sends_as_code(&document, path));
            if let Some(index) = planned_index.filter(|_| inputs.index_bytes().is_some()) {
                inputs.set_index(&mut document, BASE64.decode(index.as_bytes()).map_err(anyhow::Error::new)?);
            }
            inputs.use_list_names(&client, &mut document).await;

            let index = BASE64.encode(inputs.index_bytes().unwrap_or_default());
            send(&Reply::Task { document: &document, index, git_commit })?;
            inputs
        }
        Request::Dataset { source, follow_links } => {
            let mut new = NewDataset::default();
            let folder = prepare_folder(&client, output, &source, follow_links, &mut new).await?;

            send(&Reply::Dataset(&new))?;
            folder.0
        }
    };

    if next_line().await?.is_empty() {
        return Ok(());
    }
    inputs.upload(&client, output).await?;
    send(&Reply::Uploaded {})
}

/// Empty at the end of standard input.
async fn next_line() -> Result<String, CliError> {
    let read = || {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).map(|_| line)
    };
    Ok(tokio::task::spawn_blocking(read).await.map_err(anyhow::Error::new)??)
}

fn send(reply: &Reply<'_>) -> Result<(), CliError> {
    print(&format!("{}\n", serde_json::to_string(reply).map_err(anyhow::Error::new)?))
}
