//! Downloads the files that were uploaded with a task.

use super::download::receive_digest;
use super::{Checkout, download_folder, fetch_archive};
use crate::client::Client;
use crate::exit::{CliError, Exit};
use crate::output::Output;
use adapter_files::folder::FileIndex;
use adapter_files::portable::local_path;
use cpi::task::is_run_path;
use indicatif::ProgressBar;
use node_api::tasks::{ArtifactView, DocumentView};
use std::path::Path;

/// Saves the uploads of a task below `target`, at their paths in the run's folder. Returns their number.
pub(crate) async fn fetch_uploads(
    client: &Client,
    output: &Output,
    view: &DocumentView,
    target: &Path,
) -> Result<usize, CliError> {
    let is_upload =
        |path: &str| !view.task_inputs.keys().any(|place| place != "." && Path::new(path).starts_with(place));
    let mut count = 0;
    std::fs::create_dir_all(target)?;

    for folder in view.document.job.folders.iter().filter(|folder| is_upload(&folder.path)) {
        let path = &folder.path;
        if path != "." && !is_run_path(path) {
            return Err(anyhow::anyhow!("the task has an input with the invalid path {path:?}").into());
        }

        let bar = ProgressBar::hidden();
        let index = receive_digest(client, folder.digest, &bar, |content| Ok(FileIndex::read(content)?)).await;
        if index.map_err(|error| explain_absence(error, path))?.is_some() {
            continue;
        }

        // An input's folder may lie within the code, whose links must not lead a download out of the target.
        let place = target.join(local_path(path.as_bytes()));
        if place.ancestors().take_while(|above| *above != target).any(Path::is_symlink) {
            return Err(anyhow::anyhow!("cannot save the input {path:?}: a link has its place").into());
        }

        let checkout = Checkout::begin(&place, &folder.digest.to_string(), false)?;
        download_folder(client, output, (folder.digest, folder.size_bytes), None, None, checkout).await?;
        count += 1;
    }

    for file in view.document.inputs.iter().filter(|file| is_upload(&file.path)) {
        let Some(digest) = file.digest else { continue };
        let item = ArtifactView {
            path: file.path.clone(),
            digest: digest.to_string(),
            size_bytes: file.size_bytes.unwrap_or_default(),
            archive_of: None,
            unpack_into: None,
            executable: file.executable,
            expired: false,
        };

        fetch_archive(client, output, &item, target).await.map_err(|error| explain_absence(error, &file.path))?;
        count += 1;
    }
    Ok(count)
}

fn explain_absence(error: CliError, path: &str) -> CliError {
    if error.exit() != Exit::NotFound {
        return error;
    }
    CliError::NotFound(format!("the input {path:?} has expired or was deleted, or you lack the permission `outputs`"))
}
