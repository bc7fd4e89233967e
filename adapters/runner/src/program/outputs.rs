//! Collects what the run returns to the gateway.

use super::sandbox;
use crate::proto;
use adapter_builtin::SandboxHolder;
use adapter_contract::contract::RunOutput;
use adapter_contract::job::RunOptions;
use adapter_files::outputs::report::{KEEP_UPLOADS_VARIABLE, REPORT_OUTPUT};
use adapter_files::outputs::{Collected, Ending, TemporaryFolder, is_result_of};
use cpi::reason::{Reason, ReasonCode};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Each output for the gateway, with the file that holds it.
pub(super) type Outputs = Vec<(proto::OutputFound, PathBuf)>;

/// Describes the run in the subfolder `work` of `folder`.
pub(super) fn ending(folder: &Path, order: &proto::Order, options: &RunOptions) -> Ending {
    let output = |output: &proto::Output| RunOutput { path: output.path.clone(), optional: output.optional };
    let wanted = order.outputs.iter().map(output).collect();
    let mut ending = Ending::new(folder.join("work"), folder.join("outputs"), wanted, options);
    ending.keeps_uploads = order.env.contains_key(KEEP_UPLOADS_VARIABLE);
    ending.in_chunks = order.env.contains_key(adapter_contract::chunks::CHUNKS_VARIABLE);
    ending.volumes = order.volumes.iter().map(|volume| volume.path.clone()).collect();
    ending.temporary = temporary_folders(folder, order);
    // A gateway that asks for no report may state no limit, and is left to enforce its own.
    if order.outputs.iter().any(|output| output.path == REPORT_OUTPUT) {
        ending.sent_bytes_max = order.output_bytes_max;
    }
    ending
}

/// Only in a pod or a sandbox is `/tmp` the run's own.
fn temporary_folders(folder: &Path, order: &proto::Order) -> Vec<TemporaryFolder> {
    let mut folders = vec![TemporaryFolder::tmpdir(folder.join("tmp"))];
    if sandbox::holder().is_some_and(SandboxHolder::has_view) {
        folders.push(TemporaryFolder::tmp(folder.join(sandbox::TMP)));
        folders.push(TemporaryFolder::var_tmp(folder.join(sandbox::VAR_TMP)));
    } else if super::platform::is_pod() {
        folders.extend([TemporaryFolder::tmp("/tmp".into()), TemporaryFolder::var_tmp("/var/tmp".into())]);
    } else {
        folders.extend(TemporaryFolder::shared_tmp(order.command.iter().chain(order.env.values())));
    }
    folders
}

/// Finds the outputs, and packs folders and patterns. Uploads that are returned are numbered after the order's outputs.
pub(super) async fn collect(ending: Ending, order: &proto::Order) -> (Outputs, Collected) {
    let mut collected = tokio::task::spawn_blocking(|| ending.collect()).await.unwrap_or_else(|error| Collected {
        failure: Some(Reason::new(ReasonCode::Internal, error.to_string())),
        ..Collected::default()
    });
    let uploads = order.options.iter().flat_map(|options| &options.uploads).map(|upload| &upload.path);
    let paths: Vec<&String> = order.outputs.iter().map(|output| &output.path).chain(uploads).collect();
    let found = std::mem::take(&mut collected.found).into_iter().filter_map(|found| {
        let as_file = paths.iter().position(|path| **path == found.path);
        let as_archive = || paths.iter().position(|path| is_result_of(path, &found.path));
        let output = proto::OutputFound {
            index: as_file.or_else(|| as_archive().filter(|_| order.options.is_some()))? as u32,
            digest: found.digest.0.to_vec(),
            size_bytes: found.size_bytes,
            archive: as_file.is_none(),
            executable: found.source.metadata().is_ok_and(|meta| meta.permissions().mode() & 0o100 != 0),
        };
        Some((output, found.source))
    });
    (found.collect(), collected)
}
