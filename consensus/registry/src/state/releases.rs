//! Applies dictionary commands. A whole release is stored chunk by chunk, and then activated. From a difference, every
//! replica generates the next release and stores it in the same way, so readers know only whole releases.

use super::{CommandContext, invalid};
use crate::command::{RELEASE_CHUNK_BYTES_MAX, RELEASES_READ_FROM};
use crate::governance::{DIFFERENCE_BYTES_MAX, Publication, publication_key};
use crate::keys;
use crate::response::{Refusal, Response};
use crate::row::{release_bytes, store};
use cpi::dictionary::difference::{Difference, DifferenceError};
use cpi::dictionary::{Dictionary, LoadDictionaryError};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of chunks in one dictionary release.
const CHUNKS_MAX: u32 = 256;
/// Maximum number of characters that a refusal quotes from the release.
const QUOTED_MAX: usize = 100;

impl CommandContext<'_, '_> {
    pub(super) fn publish(&mut self, release: u32, chunk: u32, bytes: &[u8]) -> Result<Response, Refusal> {
        if release != self.summary.release + 1 {
            return Err(invalid("release", format!("{}: one more than the one in force", self.summary.release + 1)));
        }
        if chunk >= CHUNKS_MAX || bytes.is_empty() || bytes.len() > RELEASE_CHUNK_BYTES_MAX {
            return Err(invalid(
                "chunk",
                format!("at most {CHUNKS_MAX} pieces of 1 to {} bytes", RELEASE_CHUNK_BYTES_MAX),
            ));
        }
        self.kv.put(keys::join(keys::CHUNKS, &[&release.to_be_bytes(), &chunk.to_be_bytes()]), bytes.to_vec());
        Ok(Response::ChunkStored)
    }

    pub(super) fn activate(&mut self, release: u32, chunks: u32, sha256: &[u8; 32]) -> Result<Response, Refusal> {
        if release != self.summary.release + 1 {
            return Err(invalid("release", format!("{}: one more than the one in force", self.summary.release + 1)));
        }
        // Readers will concatenate this many chunks.
        if !(1..=CHUNKS_MAX).contains(&chunks) {
            return Err(invalid("chunks", format!("1 to {CHUNKS_MAX}")));
        }
        let mut document = Vec::new();
        for chunk in 0..chunks {
            let key = keys::join(keys::CHUNKS, &[&release.to_be_bytes(), &chunk.to_be_bytes()]);
            let bytes = self
                .kv
                .get(&key)
                .ok_or_else(|| Refusal::NotFound { what: format!("piece {chunk} of release {release}") })?;
            document.extend(bytes);
        }
        if <[u8; 32]>::from(Sha256::digest(&document)) != *sha256 {
            return Err(invalid("sha256", "the digest of all pieces together"));
        }
        if self.summary.ring_version >= RELEASES_READ_FROM {
            self.check_release(release, &document)?;
        }

        let response = self.make_active(release, chunks, *sha256);
        if self.has_electorate() {
            let publication = self.own_publication();
            store(self.kv, publication_key(release), &publication);
            self.drop_outdated_changes();
        }
        Ok(response)
    }

    fn make_active(&mut self, release: u32, chunks: u32, sha256: [u8; 32]) -> Response {
        self.summary.release = release;
        store(self.kv, keys::join(keys::RELEASES, &[&release.to_be_bytes()]), &(chunks, sha256, self.summary.time));
        Response::ReleaseActive { release }
    }

    /// Checks that `document` is dictionary release `release`, a valid successor of the previous one, and one that the
    /// signer may publish alone.
    fn check_release(&self, release: u32, document: &[u8]) -> Result<(), Refusal> {
        let loaded = Dictionary::load(document).map_err(not_a_release)?;
        if loaded.release() != release {
            return Err(invalid("pieces.release", format!("{release}, not {}", loaded.release())));
        }

        let before = self.dictionary();
        loaded.follows(&before).map_err(not_a_release)?;
        if self.has_electorate() {
            self.check_signer_suffices(&Difference::between(&before, &loaded), &before)?;
        }
        Ok(())
    }

    /// The newest valid release. Ring versions before 4 could activate invalid ones, which no node has loaded.
    fn dictionary(&self) -> Arc<Dictionary> {
        let mut stored = (2..=self.summary.release).rev().filter_map(|number| release_bytes(self.kv, number));
        stored.find_map(|bytes| Dictionary::load(&bytes).ok()).map_or_else(Dictionary::first, Arc::new)
    }

    fn check_signer_suffices(&self, difference: &Difference, base: &Dictionary) -> Result<(), Refusal> {
        let tally = self.electorate().tally(&BTreeSet::from([self.signer.member]));
        if !tally.is_enough() && difference.needs_vote(base) {
            return Err(Refusal::NeedsApprovals { have: tally.have(), need: tally.need });
        }
        Ok(())
    }

    fn own_publication(&self) -> Publication {
        Publication { publisher: self.signer.member, approvers: BTreeSet::new() }
    }

    pub(super) fn add_entries(&mut self, difference: &[u8]) -> Result<Response, Refusal> {
        self.check_signer_suffices(&decode(difference)?, &self.dictionary())?;

        let response = self.apply_difference(difference, &self.own_publication())?;
        self.drop_outdated_changes();
        Ok(response)
    }

    /// The document of the release that `difference` makes of the active one.
    pub(super) fn next_release(&self, difference: &[u8]) -> Result<Vec<u8>, Refusal> {
        let now = i64::try_from(self.summary.time.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let today = jiff::tz::Offset::UTC.to_datetime(now.unwrap_or_default()).date();

        let next = decode(difference)?.apply(&self.dictionary(), today).map_err(|error| match error {
            DifferenceError::Empty => invalid("difference", "at least one change"),
            DifferenceError::Outdated { table, key } => {
                let key: String = key.chars().take(QUOTED_MAX).collect();
                invalid(table.name(), format!("the entry {key} as it was, but it has been added or changed meanwhile"))
            }
            DifferenceError::Invalid(error) => not_a_release(error),
        })?;

        let mut document = next.to_document();
        document.release = self.summary.release + 1;
        let bytes = serde_json::to_vec(&document).expect("a release has only plain fields");
        if bytes.len() > Dictionary::BYTES_MAX {
            return Err(not_a_release(LoadDictionaryError::TooLarge { bytes: bytes.len() }));
        }
        Ok(bytes)
    }

    pub(super) fn apply_difference(&mut self, difference: &[u8], by: &Publication) -> Result<Response, Refusal> {
        let document = self.next_release(difference)?;
        let release = self.summary.release + 1;

        let mut chunks = 0;
        for bytes in document.chunks(RELEASE_CHUNK_BYTES_MAX) {
            self.publish(release, chunks, bytes)?;
            chunks += 1;
        }

        store(self.kv, publication_key(release), by);
        Ok(self.make_active(release, chunks, Sha256::digest(&document).into()))
    }
}

fn decode(difference: &[u8]) -> Result<Difference, Refusal> {
    if difference.len() > DIFFERENCE_BYTES_MAX {
        return Err(invalid("difference", format!("at most {DIFFERENCE_BYTES_MAX} bytes")));
    }
    Difference::from_bytes(difference).map_err(|_| invalid("difference", "the JSON of a dictionary's difference"))
}

/// The refusal for an invalid release. Its text, and the rules of [`Dictionary::load`], affect the replica hash. Both
/// may change only with a new ring version, and the text must not include parser messages.
fn not_a_release(error: LoadDictionaryError) -> Refusal {
    let quoted = |text: &str| text.chars().take(QUOTED_MAX).collect::<String>();
    match error {
        LoadDictionaryError::TooLarge { .. } => {
            invalid("pieces", format!("at most {} bytes altogether", Dictionary::BYTES_MAX))
        }
        LoadDictionaryError::Malformed(_) => invalid("pieces", "the JSON document of a dictionary release"),
        LoadDictionaryError::Duplicate { table, code } => {
            invalid(format!("pieces.{table}"), format!("the code {} once", quoted(&code)))
        }
        LoadDictionaryError::Inconsistent { table, code, what } => {
            invalid(format!("pieces.{table}"), format!("a code that holds, but of {} {what}", quoted(&code)))
        }
        LoadDictionaryError::NotASuccessor { before, what, .. } => {
            invalid("pieces", format!("a release that follows release {before}, but {}", quoted(&what)))
        }
    }
}
