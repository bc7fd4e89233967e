//! Renders the outputs of a task: which are archives, which are executable, and which were not returned.

use adapter_files::outputs::gang::{VARIANTS_FOLDER, VARIANTS_OUTPUT};
use adapter_files::outputs::{archive_folder, archived_output, executable_outputs, is_result_of};
use consensus_core::negotiation::{FileRef, RunOutcome};
use cpi::task::OutputFile;
use cpi::task::job::Upload;
use node_api::tasks::{ArtifactView, MissingOutputView};

pub(crate) fn file_view(file: &FileRef) -> ArtifactView {
    ArtifactView {
        path: file.path.clone(),
        digest: file.digest.to_string(),
        size_bytes: file.size_bytes,
        archive_of: None,
        unpack_into: None,
        executable: false,
        expired: false,
    }
}

/// An upload that did not arrive is returned like any other output.
pub(crate) fn outputs_view(declared: &[OutputFile], uploads: &[Upload], outcome: &RunOutcome) -> Vec<ArtifactView> {
    let paths = declared.iter().map(|output| &output.path).chain(uploads.iter().map(|upload| &upload.path));
    let executable: Vec<usize> = outcome.logs.iter().flat_map(|log| executable_outputs(&log.path)).collect();
    let view = |(index, file): (usize, &FileRef)| {
        let variants = (file.path == VARIANTS_OUTPUT).then_some(VARIANTS_FOLDER);
        let archive_of = archived_output(paths.clone().map(String::as_str), &file.path).or(variants);
        ArtifactView {
            archive_of: archive_of.map(str::to_owned),
            unpack_into: archive_of.map(|path| archive_folder(path).to_owned()),
            executable: executable.contains(&index),
            ..file_view(file)
        }
    };
    outcome.outputs.iter().enumerate().map(view).collect()
}

/// Lists the declared outputs that a run did not return. This needs nothing from the backend, so it covers all of them.
pub(crate) fn missing(declared: &[OutputFile], returned: &[FileRef]) -> Vec<MissingOutputView> {
    let view = |output: &OutputFile| MissingOutputView {
        path: output.path.clone(),
        detail: "the run did not create it, or the end of the run's standard error explains why it was skipped"
            .to_owned(),
    };
    let is_missing = |output: &&OutputFile| !returned.iter().any(|file| is_result_of(&output.path, &file.path));
    declared.iter().filter(is_missing).map(view).collect()
}
