//! Serves the requests of a run's ranks (`adapter_files::delivery`), and keeps the parts that they deliver.
//!
//! A rank may exit long before its part is merged with the others'. So each page of a part is a folder of its own that
//! the run pins: a [`Label`], and one file for each chunk. The pins are the only record, and a restart reads the labels.

use crate::error::PutError;
use crate::pins::PinOwner;
use crate::store::ArtifactStore;
use adapter_contract::chunks::{Part, PartName, StoreLink, StoreMessage};
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_files::delivery::{Address, MANIFEST_PIECE_BYTES, Request, Response, respond};
use adapter_files::store::{Chunk, Content, Direct, Entry, FolderManifest, Naming, decode_chunks, encode_chunks};
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// No folder that a run saves has a link of this name.
const LABEL_PATH: &str = ".";

/// Identifies a page. It is the target of the page's first entry.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Label {
    part: Part,
    page: usize,
    pages: usize,
    /// When the program wrote the part, by this node's clock.
    written_ms: u64,
}

impl Label {
    fn of(manifest: &FolderManifest) -> Option<Self> {
        let first = manifest.entries().next().filter(|entry| entry.path == Path::new(LABEL_PATH))?;
        let Content::Link(target) = first.content else { return None };
        serde_json::from_str(target.to_str()?).ok()
    }

    fn manifest(&self, chunks: &[Chunk]) -> io::Result<FolderManifest> {
        let mut manifest = FolderManifest::default();
        manifest.push(&Entry::new(LABEL_PATH.into(), 0, 0, Content::Link(serde_json::to_string(self)?.into())))?;
        for (index, chunk) in chunks.iter().enumerate() {
            manifest.push(&Entry::new(index.to_string().into(), 0, 0, Content::File(vec![*chunk])))?;
        }
        Ok(manifest)
    }
}

#[derive(Debug, Default)]
struct RunParts {
    is_loaded: bool,
    pages: BTreeMap<ContentDigest, Label>,
    /// The chunks of the parts that are being sent. A rank may repeat an offer.
    offered: BTreeMap<Part, BTreeSet<Chunk>>,
    /// The manifest that ranks are reading in pieces. Its chunks are already shared with the run.
    open_manifest: Option<(ContentDigest, Arc<FolderManifest>)>,
    /// The step folders that the ranks are to delete.
    deleted_steps: Vec<PathBuf>,
}

/// The parts of the runs that have called the store.
#[derive(Debug, Default)]
pub(crate) struct Parts(Mutex<BTreeMap<RunKey, Arc<Mutex<RunParts>>>>);

/// Whether both are checkpoints of one rank, and `part` is the earlier one.
fn precedes(part: Part, next: Part) -> bool {
    let is_earlier = matches!((part.name, next.name), (PartName::Checkpoint(a), PartName::Checkpoint(b)) if a < b);
    is_earlier && part.rank == next.rank
}

impl ArtifactStore {
    /// The link through which a run's ranks call the store. Use it only once the run's inputs are staged.
    pub fn link_for(&self, key: RunKey) -> Arc<dyn StoreLink> {
        Arc::new(RankService { store: self.for_results(), key })
    }

    /// The time since the newest of these delivered parts was written. Blocking.
    pub fn age_of_parts(&self, key: RunKey, parts: &[Part]) -> Option<Duration> {
        let known = self.parts_of(key);
        let known = lock(&known);
        let labels = known.pages.values().filter(|label| parts.contains(&label.part));
        let written_ms = labels.map(|label| label.written_ms).max()?;
        Some(Duration::from_millis(node_api::time::now_ms().saturating_sub(written_ms)))
    }

    /// Whether an artifact is a page of a checkpoint that a rank has delivered. Blocking.
    pub fn is_checkpoint_page(&self, digest: &ContentDigest) -> bool {
        let view = self.is_named_by_manifest(digest).then(|| self.view(digest).ok().flatten()).flatten();
        let label = view.and_then(|view| Label::of(view.layout.manifest.as_ref()?));
        label.is_some_and(|label| matches!(label.part.name, PartName::Checkpoint(_)))
    }

    /// Makes the ranks delete these step folders, when they next deliver a checkpoint. Blocking.
    pub fn note_deleted_steps(&self, key: RunKey, steps: Vec<PathBuf>) {
        lock(&self.parts_of(key)).deleted_steps = steps;
    }

    /// Frees the space of those of these parts that were not delivered in full. Blocking.
    pub fn abandon_parts(&self, key: RunKey, parts: &[Part]) {
        RankService { store: self.clone(), key }.discard(&self.parts_of(key), |part| parts.contains(&part));
    }

    /// Deletes the checkpoints that the ranks delivered before these, which are merged. Blocking.
    pub fn release_parts_before(&self, key: RunKey, merged: &[Part]) -> io::Result<()> {
        let service = RankService { store: self.clone(), key };
        service.release(&self.parts_of(key), |_, label| merged.iter().any(|part| precedes(label.part, *part)))
    }

    fn parts_of(&self, key: RunKey) -> Arc<Mutex<RunParts>> {
        let parts = Arc::clone(lock(&self.inner.parts.0).entry(key).or_default());

        let mut known = lock(&parts);
        if !std::mem::replace(&mut known.is_loaded, true) {
            // This also gives the run its restored checkpoint again.
            let pinned = self.pins().get(&PinOwner::Run(key)).map(|pin| pin.into_owned().digests);
            for digest in pinned.into_iter().flatten() {
                let manifest = self.share_with_run(key, &digest).ok().flatten();
                known.pages.extend(manifest.and_then(|manifest| Some((digest, Label::of(&manifest)?))));
            }
        }
        drop(known);
        parts
    }

    /// Deletes the pages of a run that is unpinned. Blocking.
    pub(crate) fn drop_parts(&self, key: RunKey) {
        let Some(parts) = lock(&self.inner.parts.0).remove(&key) else { return };
        let pages = std::mem::take(&mut lock(&parts).pages);
        for digest in pages.keys() {
            // After a failure, the collector deletes it.
            let _ = self.remove_unpinned(self.pins(), digest);
        }
    }
}

struct RankService {
    store: ArtifactStore,
    key: RunKey,
}

impl StoreLink for RankService {
    fn call(&self, request: StoreMessage) -> io::Result<StoreMessage> {
        respond(request, &|request, body| self.handle(request, body))
    }
}

fn addresses(all: Vec<Option<Direct>>) -> Vec<Option<Address>> {
    all.into_iter().map(|direct| direct.map(Address::from)).collect()
}

fn only_chunk(body: &[u8]) -> io::Result<Chunk> {
    decode_chunks(body)?.pop().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

impl RankService {
    fn handle(&self, request: Request, body: Vec<u8>) -> io::Result<Response> {
        let parts = self.store.parts_of(self.key);
        let run = self.store.run_store(self.key);

        let mut response = Response::default();
        match request {
            Request::Offer { part, page } => {
                response.body = encode_chunks(&self.offer(&parts, part, page, &decode_chunks(&body)?)?);
            }
            Request::UploadAddresses => response.addresses = addresses(run.upload_addresses(&decode_chunks(&body)?)?),
            Request::Put { digest } => run.put_owned(&Chunk::new(digest, body.len() as u64), body)?,
            Request::Confirm => run.confirm(&decode_chunks(&body)?)?,
            Request::Keep { part, page, pages, age_ms } => {
                let written_ms = node_api::time::now_ms().saturating_sub(age_ms);
                self.keep(&parts, Label { part, page, pages, written_ms }, &decode_chunks(&body)?)?;
                if matches!(part.name, PartName::Checkpoint(_)) {
                    response.deleted_steps.clone_from(&lock(&parts).deleted_steps);
                }
            }
            Request::Manifest { digest, offset } => response.body = self.manifest_piece(&parts, &digest, offset)?,
            Request::DownloadAddresses => {
                response.addresses = addresses(run.download_addresses(&decode_chunks(&body)?)?)
            }
            Request::Get => response.body = run.get(&only_chunk(&body)?)?,
            Request::GetObject => {
                let chunk = only_chunk(&body)?;
                match run.get_object(&chunk) {
                    Some((object, key)) => {
                        response.body = object;
                        response.key = Some(key.0);
                    }
                    None => response.body = run.get(&chunk)?,
                }
            }
        }
        Ok(response)
    }

    fn offer(&self, parts: &Mutex<RunParts>, part: Part, page: usize, chunks: &[Chunk]) -> io::Result<Vec<Chunk>> {
        if page == 0 {
            lock(parts).offered.remove(&part);
            self.discard(parts, |other| precedes(other, part));

            // The rank's last complete checkpoint may still be merged with those of the other ranks.
            let labels: Vec<Label> = lock(parts).pages.values().copied().collect();
            let complete = labels.iter().filter(|label| label.pages.checked_sub(1) == Some(label.page));
            let last = complete.map(|label| label.part).filter(|other| precedes(*other, part)).max();
            self.release(parts, |_, label| precedes(label.part, part) && Some(label.part) != last)?;
        }

        lock(parts).offered.entry(part).or_default().extend(chunks);
        let offered = self.store.run_store(self.key).offer(chunks);
        let admitted = offered.and_then(|missing| self.check_limits(part, &missing).map(|()| missing));
        admitted.inspect_err(|_| self.discard(parts, |other| other == part))
    }

    /// An output has been paid for, so only the disk bounds it.
    fn check_limits(&self, part: Part, missing: &[Chunk]) -> io::Result<()> {
        let bytes: u64 = missing.iter().map(|chunk| chunk.size_bytes).sum();
        let bytes_max = self.store.object_bytes_max();

        match part.name {
            PartName::Output(_) => Ok(()),
            _ if bytes > bytes_max => {
                Err(io::Error::new(io::ErrorKind::FileTooLarge, PutError::TooLarge { bytes_max }))
            }
            _ => self.store.check_limit(bytes).map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error)),
        }
    }

    fn keep(&self, parts: &Mutex<RunParts>, label: Label, chunks: &[Chunk]) -> io::Result<()> {
        let (digest, _) = self.store.run_store(self.key).commit_folder(&label.manifest(chunks)?, Naming::Manifest)?;
        self.store.pin(PinOwner::Run(self.key), [digest], [])?;

        lock(parts).pages.insert(digest, label);
        if label.pages.checked_sub(1) == Some(label.page) {
            lock(parts).offered.remove(&label.part);
        }
        self.release(parts, |other, same| *other != digest && (same.part, same.page) == (label.part, label.page))
    }

    /// Frees what was offered for parts that will not be completed.
    fn discard(&self, parts: &Mutex<RunParts>, is_given_up: impl Fn(Part) -> bool) {
        let given_up: Vec<Part> = lock(parts).offered.keys().copied().filter(|part| is_given_up(*part)).collect();
        for part in given_up {
            let chunks = lock(parts).offered.remove(&part).unwrap_or_default();
            self.store.run_store(self.key).discard(&Vec::from_iter(chunks));
        }
    }

    fn release(&self, parts: &Mutex<RunParts>, is_old: impl Fn(&ContentDigest, &Label) -> bool) -> io::Result<()> {
        let pages = lock(parts).pages.clone();
        for (digest, _) in pages.iter().filter(|(digest, label)| is_old(digest, label)) {
            self.store.release(PinOwner::Run(self.key), digest)?;
            lock(parts).pages.remove(digest);
        }
        Ok(())
    }

    fn manifest_piece(&self, parts: &Mutex<RunParts>, digest: &ContentDigest, offset: usize) -> io::Result<Vec<u8>> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("the run has no folder {digest}"));
        if !self.store.is_pinned_by(PinOwner::Run(self.key), digest) {
            return Err(missing());
        }

        // Sharing loads the whole layout, so doing it for each piece would be quadratic.
        let open = lock(parts).open_manifest.clone();
        let manifest = match open {
            Some((known, manifest)) if offset > 0 && known == *digest => manifest,
            _ => Arc::new(self.store.share_with_run(self.key, digest)?.ok_or_else(missing)?.to_version_1()?),
        };

        let rest = manifest.as_bytes().get(offset..).unwrap_or_default();
        let piece = rest[..rest.len().min(MANIFEST_PIECE_BYTES)].to_vec();
        let has_more = piece.len() == MANIFEST_PIECE_BYTES;
        lock(parts).open_manifest = has_more.then_some((*digest, manifest));
        Ok(piece)
    }
}
