//! The `causeway-runner` that the runner gateway offers for download.

use adapter_files::store::Hasher;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::{Stream, TryStreamExt as _};
use node_telemetry::spawn::spawn_blocking;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use tokio::sync::OnceCell;

const CHUNK_BYTES: usize = 256 << 10;

/// The runner next to the node's program, or else that program, which acts as the runner under its name. The file
/// stays open, so an upgrade on disk does not change it under its checksum.
pub struct RunnerProgram {
    file: io::Result<Arc<File>>,
    digest: OnceCell<ContentDigest>,
}

impl RunnerProgram {
    pub(super) fn open() -> Self {
        let open = |node: std::path::PathBuf| {
            File::open(node.with_file_name("causeway-runner")).or_else(|_| File::open(&node))
        };
        Self { file: std::env::current_exe().and_then(open).map(Arc::new), digest: OnceCell::new() }
    }

    /// Its SHA-256, computed on first use.
    pub async fn digest(&self) -> io::Result<ContentDigest> {
        let compute = || async {
            let add = |mut hasher: Hasher, chunk: Bytes| {
                hasher.update(&chunk);
                std::future::ready(Ok(hasher))
            };
            self.content()?.try_fold(Hasher::default(), add).await.map(Hasher::finish)
        };
        self.digest.get_or_try_init(compute).await.copied()
    }

    pub(crate) fn content(&self) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>> {
        let file = self.file.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
        Ok(futures::stream::try_unfold((Arc::clone(file), 0_u64), |(file, offset)| async move {
            let read = move || {
                let mut chunk = vec![0; CHUNK_BYTES];
                let length = file.read_at(&mut chunk, offset)?;
                chunk.truncate(length);
                io::Result::Ok((length > 0).then(|| (Bytes::from(chunk), (file, offset + length as u64))))
            };
            spawn_blocking(read).await.map_err(io::Error::other)?
        }))
    }
}
