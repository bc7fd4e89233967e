//! Downloads from a custodian, which has a task's outputs and checkpoints only as encrypted bundles.

use crate::client::{Client, encode};
use crate::exit::CliError;
use adapter_files::outputs::{archive_folder, archived_output};
use adapter_files::sealed::is_encrypted_name;
use cpi::ids::ContentDigest;
use indicatif::ProgressBar;
use node_api::tasks::ArtifactView;
use std::io::{self, Read};
use std::path::Path;

/// The name of the bundle, if the node has `item` as one.
pub(super) fn bundle_name(item: &ArtifactView) -> Option<ContentDigest> {
    item.digest.parse().ok().filter(|name| is_encrypted_name(name) && !item.expired)
}

/// Finds the archives of folders and patterns, which a custodian cannot tell from files.
pub(super) async fn mark_archives(client: &Client, id: &str, items: &mut [ArtifactView]) -> Result<(), CliError> {
    let outline = client.get(&format!("/v1/tasks/{}/document", encode(id)), Vec::new()).await?;
    let outputs = outline["document"]["outputs"].as_array().into_iter().flatten();
    let declared: Vec<&str> = outputs.filter_map(|output| output["path"].as_str()).collect();

    for item in items {
        let archive_of = archived_output(declared.iter().copied(), &item.path);
        item.archive_of = archive_of.map(str::to_owned);
        item.unpack_into = archive_of.map(|path| archive_folder(path).to_owned());
    }
    Ok(())
}

/// Downloads a bundle into `folder`, and decrypts it while `consume` reads it on a blocking thread.
pub(super) async fn receive_bundle<T: Send + 'static>(
    client: &Client,
    name: ContentDigest,
    folder: &Path,
    bar: &ProgressBar,
    consume: impl FnOnce(&mut dyn Read) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let mut bundle = client.bundle(name, folder, &|bytes| bar.inc(bytes)).await?;

    let decrypt = move || {
        // A damaged chunk must not end the content early, and so replace a file with a part of it.
        bundle.write_to(&mut io::sink())?;

        let (mut reader, mut writer) = io::pipe()?;
        std::thread::scope(|scope| {
            let writing = scope.spawn(move || bundle.write_to(&mut writer));
            let consumed = consume(&mut reader);
            drop(reader);

            let written = writing.join().expect("decryption does not panic");
            consumed.and_then(|consumed| Ok(written.map(|()| consumed)?))
        })
    };
    tokio::task::spawn_blocking(decrypt).await.map_err(anyhow::Error::new)?
}
