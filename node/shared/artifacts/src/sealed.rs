//! Encrypted copies of artifacts, for a region that must not read them.
//!
//! A copy is a series of *parts*. Each is an ordinary artifact, so its transfer and verification need no key, and only
//! one at a time takes space in the region that makes it. A part is a series of frames:
//!
//! ```text
//! frame: length: u32 (big-endian), a random nonce, the ChaCha20-Poly1305 ciphertext and its tag
//! for each artifact: a frame with its digest, 0 and its bytes, or
//!                    a frame with its digest, 1 and its layout, and then a frame for each row of that
//! ```
//!
//! The owner keeps the key and the parts' digests, which fix their order. An artifact returns with its layout, and so
//! under the same name, whether that covers its bytes, its chunk list or its manifest.

use crate::draft::Stored;
use crate::error::PutError;
use crate::layout::{Layout, View};
use crate::objects::{Hold, ObjectId};
use crate::pins::PinOwner;
use crate::store::ArtifactStore;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use adapter_files::store::Chunk;
use bytes::{Buf as _, Bytes};
use cpi::ids::ContentDigest;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::sync::Arc;

const WHOLE: u8 = 0;
const LAYOUT: u8 = 1;

/// The key of one encrypted copy.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealKey([u8; 32]);

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SealKey")
    }
}

impl SealKey {
    /// A new key.
    pub fn random() -> Self {
        Self(rand::random())
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key has 32 bytes"))
    }

    fn encrypt(&self, mut content: Vec<u8>) -> io::Result<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let sealed =
            self.cipher().seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut content);
        sealed.map_err(|_| invalid("a frame is too long"))?;

        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        Ok([&length.to_be_bytes()[..], &nonce, &content].concat())
    }

    /// Reads the next frame of a part, and counts it off `left_bytes`.
    fn decrypt(&self, part: &mut impl Read, left_bytes: &mut u64) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        let mut nonce = [0; NONCE_LEN];
        part.read_exact(&mut length)?;
        part.read_exact(&mut nonce)?;

        let length = u32::from_be_bytes(length) as usize;
        let frame_bytes = (size_of::<u32>() + NONCE_LEN + length) as u64;
        *left_bytes = left_bytes.checked_sub(frame_bytes).ok_or_else(|| invalid("a frame exceeds its part"))?;

        let mut content = vec![0; length];
        part.read_exact(&mut content)?;
        let opened = self.cipher().open_in_place(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut content);
        let content_bytes = opened.map_err(|_| invalid("a frame was encrypted with another key"))?.len();

        content.truncate(content_bytes);
        Ok(content)
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Where the next part of a copy begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealPosition {
    artifact: usize,
    row: usize,
    /// The digest of the artifact's layout, once its frame is written.
    layout: Option<ContentDigest>,
}

/// Produces the frames of one part.
struct Sealer<'a> {
    store: &'a ArtifactStore,
    key: &'a SealKey,
    digests: &'a [ContentDigest],
    position: SealPosition,
    view: Option<View>,
    frame: Bytes,
    left_bytes: u64,
}

impl Sealer<'_> {
    fn next_content(&mut self, digest: &ContentDigest) -> io::Result<Vec<u8>> {
        let view = match self.view.take() {
            Some(view) => view,
            None => {
                let Some(view) = self.store.view(digest)? else { return self.whole(digest) };
                let layout = view.layout.to_bytes();

                // An upload with other boundaries may have replaced the layout since the previous part.
                match self.position.layout {
                    Some(earlier) if earlier == ContentDigest::of(&layout) => view,
                    Some(_) => return Err(invalid("an artifact's chunks have changed during its copy")),
                    None => {
                        self.position.layout = Some(ContentDigest::of(&layout));
                        self.go_on_with(view);
                        return Ok([&digest.0[..], &[LAYOUT], &layout].concat());
                    }
                }
            }
        };

        let (chunk, id) = view.layout.table.rows[self.position.row];
        let content = self.store.objects().read(id, &chunk)?;
        self.position.row += 1;
        self.go_on_with(view);
        Ok(content)
    }

    fn go_on_with(&mut self, view: View) {
        if self.position.row < view.layout.table.rows.len() {
            self.view = Some(view);
        } else {
            self.next_artifact();
        }
    }

    fn next_artifact(&mut self) {
        self.position = SealPosition { artifact: self.position.artifact + 1, ..SealPosition::default() };
    }

    fn whole(&mut self, digest: &ContentDigest) -> io::Result<Vec<u8>> {
        let source = self.store.source(digest)?.ok_or(io::ErrorKind::NotFound)?;
        if source.size_bytes() >= CHUNKED_BYTES_MIN || self.position.layout.is_some() {
            return Err(invalid("a large artifact is not stored in chunks"));
        }

        self.next_artifact();
        Ok([&digest.0[..], &[WHOLE], &source.read_range(0, source.size_bytes())?].concat())
    }
}

impl Read for Sealer<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.frame.is_empty()
            && self.left_bytes > 0
            && let Some(digest) = self.digests.get(self.position.artifact).copied()
        {
            let content = self.next_content(&digest)?;
            self.frame = self.key.encrypt(content)?.into();
            self.left_bytes = self.left_bytes.saturating_sub(self.frame.len() as u64);
        }

        let count = buffer.len().min(self.frame.len());
        self.frame.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl ArtifactStore {
    /// Stores the part of the copy of `digests` that begins at `position`, and ends with the frame that takes it to
    /// `part_bytes`. Also returns where the next part begins, if there is one. Blocking.
    ///
    /// # Errors
    /// [`PutError::Source`] with `InvalidData` if the copy must begin again.
    pub fn seal_part(
        &self,
        key: &SealKey,
        digests: &[ContentDigest],
        position: SealPosition,
        part_bytes: u64,
    ) -> Result<(Stored, Option<SealPosition>), PutError> {
        let mut sealer =
            Sealer { store: self, key, digests, position, view: None, frame: Bytes::new(), left_bytes: part_bytes };
        let part = self.put_reader(&mut sealer)?;

        Ok((part, Some(sealer.position).filter(|next| next.artifact < digests.len())))
    }

    /// Begins to open a copy. Its artifacts are pinned for `owner`.
    pub fn unsealer(&self, key: SealKey, owner: PinOwner) -> Unsealer {
        Unsealer { store: self.clone(), key, owner, arriving: None }
    }
}

/// Takes the artifacts of an encrypted copy back into the store.
pub struct Unsealer {
    store: ArtifactStore,
    key: SealKey,
    owner: PinOwner,
    arriving: Option<Arriving>,
}

/// An artifact of which some chunks have been read.
struct Arriving {
    digest: ContentDigest,
    layout: Arc<Layout>,
    rows: Vec<(Chunk, ObjectId)>,
    hold: Hold,
}

impl Unsealer {
    /// Reads the next part, which must be in the store. Blocking.
    pub fn open_part(&mut self, part: &ContentDigest) -> io::Result<()> {
        let mut left_bytes = self.store.size(part).ok_or(io::ErrorKind::NotFound)?;
        let mut reader = self.store.reader(part)?;
        let space = self.store.promise_as_needed();

        while left_bytes > 0 {
            let content = self.key.decrypt(&mut reader, &mut left_bytes)?;
            match &mut self.arriving {
                None => self.begin(content.into())?,
                Some(Arriving { layout, rows, hold, .. }) => {
                    let (chunk, _) = layout.table.rows[rows.len()];
                    chunk.verify(&content)?;
                    rows.push((chunk, self.store.objects().write(&chunk, &content, hold, &space)?));
                }
            }

            if let Some(complete) = self.arriving.take_if(|it| it.rows.len() == it.layout.table.rows.len()) {
                self.store.add_layout(complete.digest, &complete.layout.with_rows(complete.rows))?;
                self.store.pin(self.owner, [complete.digest], [])?;
            }
        }
        Ok(())
    }

    fn begin(&mut self, content: Bytes) -> io::Result<()> {
        let (digest, rest) = content.split_first_chunk().ok_or_else(|| invalid("a frame is too short"))?;
        let digest = ContentDigest(*digest);

        match rest.split_first() {
            Some((&WHOLE, bytes)) => {
                self.store.put_whole(bytes, Some(digest)).map_err(io::Error::other)?;
                self.store.pin(self.owner, [digest], [])
            }
            Some((&LAYOUT, bytes)) => {
                let layout = Layout::of_bytes(content.slice_ref(bytes))?;
                self.arriving = Some(Arriving { digest, layout, rows: Vec::new(), hold: self.store.objects().hold() });
                Ok(())
            }
            _ => Err(invalid("a later release wrote this copy")),
        }
    }
}
