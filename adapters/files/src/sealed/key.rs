//! Deterministic authenticated encryption: ChaCha20-Poly1305, with the HMAC of the plaintext's digest as its nonce.

use super::invalid;
use crate::chunks::Chunk;
use cpi::ids::ContentDigest;
use data_encoding::BASE64URL_NOPAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::io;

/// How much longer a frame is than its content.
pub const FRAME_OVERHEAD_BYTES: u64 = (NONCE_LEN + MAX_TAG_LEN) as u64;

/// A secret key, from which others can be derived.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealKey([u8; 32]);

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SealKey")
    }
}

impl From<[u8; 32]> for SealKey {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl SealKey {
    pub fn random() -> Self {
        let generated = ring::rand::generate(&ring::rand::SystemRandom::new());
        Self(generated.expect("the system provides random numbers").expose())
    }

    /// The key in unpadded Base64url.
    pub fn to_text(&self) -> String {
        BASE64URL_NOPAD.encode(&self.0)
    }

    pub fn from_text(text: &str) -> Option<Self> {
        BASE64URL_NOPAD.decode(text.as_bytes()).ok()?.try_into().ok().map(Self)
    }

    /// A key that reveals nothing about this one, or about those for other purposes.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> Self {
        Self(self.mac(b'd', purpose.as_bytes()))
    }

    /// The XOR of `pieces`. Fewer than all of them reveal nothing about it.
    pub fn combine(pieces: &[Self]) -> Self {
        Self(std::array::from_fn(|at| pieces.iter().fold(0, |byte, piece| byte ^ piece.0[at])))
    }

    pub(super) fn mac(&self, domain: u8, message: &[u8]) -> [u8; 32] {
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
    pub fn encrypt_verified(&self, digest: &ContentDigest, content: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = *self.mac(b'n', &digest.0).first_chunk().expect("a MAC is longer than a nonce");

        let mut frame = crate::buffers::take(content.len());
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
