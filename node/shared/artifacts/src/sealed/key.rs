//! Deterministic authenticated encryption: ChaCha20-Poly1305, with the HMAC of the plaintext's digest as its nonce.

use super::invalid;
use crate::store::ArtifactStore;
use adapter_files::store::Chunk;
use cpi::ids::ContentDigest;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::io;

/// How much longer a frame is than its content.
pub(super) const FRAME_OVERHEAD_BYTES: u64 = (NONCE_LEN + MAX_TAG_LEN) as u64;

/// The key of encrypted copies.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealKey([u8; 32]);

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SealKey")
    }
}

impl SealKey {
    pub fn random() -> Self {
        Self(rand::random())
    }

    /// A key that reveals nothing about this one, or about those for other purposes.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> Self {
        Self(self.mac(b'd', purpose.as_bytes()))
    }

    fn mac(&self, domain: u8, message: &[u8]) -> [u8; 32] {
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        mac.update(&[domain]);
        mac.update(message);
        mac.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.mac(b'c', &[])).expect("the key has 32 bytes"))
    }

    /// Returns the frame of `content`.
    pub fn encrypt(&self, content: &[u8]) -> Vec<u8> {
        self.encrypt_verified(&Chunk::of(content).digest, content)
    }

    /// Like [`Self::encrypt`], for content that is known to have `digest`. Any other content would reuse a nonce.
    pub(super) fn encrypt_verified(&self, digest: &ContentDigest, content: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = *self.mac(b'n', &digest.0).first_chunk().expect("a MAC is longer than a nonce");

        let mut frame = Vec::with_capacity(content.len() + FRAME_OVERHEAD_BYTES as usize);
        frame.extend_from_slice(&nonce);
        frame.extend_from_slice(content);

        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.cipher().seal_in_place_separate_tag(nonce, Aad::empty(), &mut frame[NONCE_LEN..]);
        frame.extend_from_slice(tag.expect("a frame is shorter than 256 GiB").as_ref());
        frame
    }

    /// Returns the content of a frame.
    pub fn decrypt(&self, mut frame: Vec<u8>) -> io::Result<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key(*frame.first_chunk().ok_or_else(|| invalid("a frame is too short"))?);
        let opened = self.cipher().open_within(nonce, Aad::empty(), &mut frame, NONCE_LEN..);
        let content_bytes = opened.map_err(|_| invalid("a frame was encrypted with another key"))?.len();

        frame.truncate(content_bytes);
        Ok(frame)
    }
}

impl ArtifactStore {
    /// A key for `purpose` that follows from the newest of the node's keys, so that every later backup can derive it.
    pub fn seal_key(&self, purpose: &str) -> SealKey {
        SealKey(*self.keys().newest()).derive(purpose)
    }

    /// Decrypts a frame of [`Self::seal_key`], also if the node has got a new key since.
    pub fn decrypt_own(&self, purpose: &str, frame: &[u8]) -> Option<Vec<u8>> {
        self.keys().all().find_map(|key| SealKey(*key).derive(purpose).decrypt(frame.to_vec()).ok())
    }
}

#[cfg(test)]
#[test]
fn golden_frame() {
    golden::exact("files/sealed-frame", &SealKey([7; 32]).derive("a purpose").encrypt(b"content"));
}
