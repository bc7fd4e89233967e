//! Names large parts by their chunk lists, which spares each node a serial pass over their bytes.

use super::chunks::has_default_boundaries;
use super::upload::{Inputs, ask_at_once};
use crate::client::Client;
use adapter_files::chunks::ChunkList;
use adapter_files::folder::{ArchiveChunks, Content, Manifest, Part};
use cpi::ids::ContentDigest;
use cpi::task::job::TaskDocument;
use node_api::artifacts::DIGESTS_MAX;
use std::collections::BTreeMap;

/// New digests, by the SHA-256 that each replaces.
pub(super) type NewNames = BTreeMap<ContentDigest, ContentDigest>;

/// The list that was made in the same read as the part's SHA-256. After another read, the two might not fit.
fn list_of<'a>(part: &'a Part, sha256: ContentDigest, archives: &'a ArchiveChunks) -> Option<&'a ChunkList> {
    let list = part.content.chunks().or_else(|| archives.get(&sha256))?;
    (list.as_bytes().len() as u64 <= ChunkList::bytes_max(part.size_bytes)).then_some(list)
}

/// The list names of those of `parts` that have one.
pub(super) fn list_names<'a>(parts: impl IntoIterator<Item = &'a Part>, archives: &ArchiveChunks) -> NewNames {
    let name = |part: &Part| Some((part.digest, list_of(part, part.digest, archives)?.name(part.digest)));
    parts.into_iter().filter_map(name).collect()
}

/// A folder's manifest with other names for its parts. `None` for any other part.
pub(super) fn renamed_manifest(part: &Part, names: &NewNames) -> Option<Part> {
    let Content::Bytes(bytes) = &part.content else { return None };
    let manifest = Manifest::parse(bytes).ok()?.renamed(&|digest| names.get(&digest).copied().unwrap_or(digest));

    let bytes = manifest.to_bytes();
    Some(Part { digest: ContentDigest::of(&bytes), size_bytes: bytes.len() as u64, content: Content::Bytes(bytes) })
}

impl Inputs {
    /// The chunks of a large part, if they are known.
    pub(super) fn chunks_of<'a>(&'a self, part: &'a Part) -> Option<&'a ChunkList> {
        let sha256 = self.stated_sha256.get(&part.digest).copied().unwrap_or(part.digest);
        list_of(part, sha256, &self.archive_chunks).filter(|_| has_default_boundaries())
    }

    /// Gives large parts their list names, here and in `spec`.
    pub(crate) async fn use_list_names(&mut self, client: &Client, spec: &mut TaskDocument) {
        let names = self.rename(client).await;
        let rename = |digest: &mut ContentDigest| *digest = names.get(digest).copied().unwrap_or(*digest);
        spec.inputs.iter_mut().filter_map(|input| input.digest.as_mut()).for_each(rename);
        spec.job.folders.iter_mut().map(|folder| &mut folder.digest).for_each(rename);
    }

    /// Like [`Self::use_list_names`], and returns the new names of the parts and of their manifests.
    pub(super) async fn rename(&mut self, client: &Client) -> NewNames {
        let free = self.files.iter().chain(&self.parts).filter(|part| !self.demanded.contains(&part.digest));
        let mut names = accepted(client, list_names(free, &self.archive_chunks)).await;
        if names.is_empty() {
            return names;
        }
        self.stated_sha256 = names.iter().map(|(sha256, name)| (*name, *sha256)).collect();

        let mut manifests = NewNames::new();
        for part in self.files.iter_mut().chain(&mut self.parts) {
            if let Some(name) = names.get(&part.digest) {
                part.digest = *name;
            } else if let Some(manifest) = renamed_manifest(part, &names) {
                manifests.insert(part.digest, manifest.digest);
                *part = manifest;
            }
        }
        names.extend(manifests);
        names
    }
}

/// Those of `names` that are to be used. Content that the node has only under its SHA-256 keeps that name.
///
/// A node that does not respond gets none. The next request reports the failure.
async fn accepted(client: &Client, names: NewNames) -> NewNames {
    let pairs = Vec::from_iter(names.into_iter().filter(|_| has_default_boundaries()));
    let mut accepted = NewNames::new();
    for batch in pairs.chunks(DIGESTS_MAX / 2) {
        let digests = batch.iter().flat_map(|(sha256, name)| [*sha256, *name]);
        let Ok(reply) = ask_at_once(client, digests).await else { return NewNames::new() };
        let is_missing = |digest: &ContentDigest| reply.missing.contains(&digest.to_string());
        accepted.extend(batch.iter().copied().filter(|(sha256, name)| is_missing(sha256) || !is_missing(name)));
    }
    accepted
}
