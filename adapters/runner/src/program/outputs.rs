//! Collects the command's outputs.

use crate::proto;
use adapter_contract::contract::RunOutput;
use adapter_files::outputs::{self, Collected, is_result_of};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Each output for the gateway, with the file that holds it.
pub(super) type Outputs = Vec<(proto::OutputFound, PathBuf)>;

/// Finds the outputs in the subfolder `work` of `folder`, and packs folders and patterns.
pub(super) async fn collect(folder: &Path, order: &proto::Order) -> (Outputs, Collected) {
    let output = |output: &proto::Output| RunOutput { path: output.path.clone(), optional: output.optional };
    let wanted: Vec<RunOutput> = order.outputs.iter().map(output).collect();
    if wanted.is_empty() {
        // Avoid spawning a blocking thread.
        return Default::default();
    }
    let (folder, accepts_archives) = (folder.to_owned(), order.options.is_some());
    let collect = move || {
        let mut collected = outputs::collect(&folder.join("work"), &wanted, &folder.join("outputs"), u64::MAX);
        let found = std::mem::take(&mut collected.found).into_iter().filter_map(|found| {
            let as_file = wanted.iter().position(|output| output.path == found.path);
            let as_archive = || wanted.iter().position(|output| is_result_of(&output.path, &found.path));
            let output = proto::OutputFound {
                index: as_file.or_else(|| as_archive().filter(|_| accepts_archives))? as u32,
                digest: found.digest.0.to_vec(),
                size_bytes: found.size_bytes,
                archive: as_file.is_none(),
                executable: found.source.metadata().is_ok_and(|meta| meta.permissions().mode() & 0o100 != 0),
            };
            Some((output, found.source))
        });
        (found.collect::<Outputs>(), collected)
    };
    tokio::task::spawn_blocking(collect).await.unwrap_or_default()
}
