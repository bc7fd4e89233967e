//! Takes the artifacts of a stored bundle into the store.
//!
//! Whoever made the bundle may claim any digest. So all of it is decrypted and verified, even what the store already has.

use crate::error::PutError;
use crate::layout::Layout;
use crate::store::ArtifactStore;
use adapter_files::sealed::{BundleIndex, BundledArtifact, SealKey};
use cpi::ids::ContentDigest;
use data_encoding::BASE64;
use node_storage::encrypted::content::Source;
use std::io;

fn invalid(why: &str) -> PutError {
    PutError::Source(io::Error::new(io::ErrorKind::InvalidData, why))
}

impl ArtifactStore {
    /// Returns the digests of the bundle's artifacts. `PutError::Source` means that the bundle is at fault. Blocking.
    pub(super) fn open_bundle(
        &self,
        name: &ContentDigest,
        index_key: &SealKey,
    ) -> Result<Vec<ContentDigest>, PutError> {
        let source = self.source(name).and_then(|source| source.ok_or(io::ErrorKind::NotFound.into()));
        let source = source.map_err(PutError::Source)?;
        let read = |offset, length| source.read_range(offset, length).map(Vec::from);
        let index = BundleIndex::decrypt(index_key, source.size_bytes(), &read).map_err(PutError::Source)?;

        let mut offset = 0;
        for artifact in &index.artifacts {
            self.open_artifact(artifact, &source, &mut offset)?;
        }
        Ok(index.artifacts.iter().map(|artifact| artifact.digest).collect())
    }

    fn open_artifact(&self, artifact: &BundledArtifact, source: &Source, offset: &mut u64) -> Result<(), PutError> {
        let mut contents = artifact.chunks.iter().map(|bundled| {
            let frame = source.read_range(*offset, bundled.frame_bytes());
            *offset += bundled.frame_bytes();
            let content = frame.and_then(|frame| bundled.decrypt(frame.into())).map_err(PutError::Source)?;
            Ok::<_, PutError>((bundled.chunk(), content))
        });

        let Some(head) = &artifact.layout else {
            let (chunk, content) = contents.next().ok_or_else(|| invalid("a file of the bundle has no chunk"))??;
            if chunk.digest != artifact.digest {
                return Err(invalid("a file of the bundle does not match its name"));
            }
            self.check_space_for(chunk.size_bytes)?;
            return self.put_whole(&content, Some(chunk.digest)).map(drop);
        };

        let head = BASE64.decode(head.as_bytes()).map_err(|_| invalid("a layout of the bundle is malformed"))?;
        let manifest = artifact.manifest_bytes().map_err(PutError::Source)?.unwrap_or_default();
        let layout = Layout::of_bytes([head, manifest].concat().into()).map_err(PutError::Source)?;

        let hold = self.objects().hold();
        let space = self.promise_as_needed();
        let mut rows = Vec::new();
        for content in contents {
            let (chunk, content) = content?;
            rows.push((chunk, self.objects().write(&chunk, &content, &hold, &space).map_err(PutError::disk)?));
        }

        let layout = layout.with_rows(rows);
        if !layout.may_be_named(&artifact.digest) {
            return Err(invalid("a layout of the bundle does not match its name"));
        }
        let stored = match layout.table.form.is_named_by_content() {
            true => self.add_by_content(&layout),
            false => self.add_layout(artifact.digest, &layout),
        };

        let is_right = stored.map_err(PutError::disk)?.digest == artifact.digest;
        if is_right { Ok(()) } else { Err(invalid("a file of the bundle does not match its name")) }
    }
}
