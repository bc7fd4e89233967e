//! Encryption of chunks. An object is one chunk under ChaCha20-Poly1305, with a key of its own.
//!
//! ```text
//! ciphertext, 16 bytes of tag, 12 random bytes of nonce, "CWC1"
//! ```

use super::invalid;
use crate::buffers;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use std::io;

/// An object is this much longer than its chunk.
pub const OBJECT_OVERHEAD_BYTES: u64 = 32;
const MAGIC: &[u8; 4] = b"CWC1";

/// The key of one object.
#[derive(Clone)]
pub struct ChunkKey(pub [u8; 32]);

impl std::fmt::Debug for ChunkKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChunkKey")
    }
}

impl ChunkKey {
    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key has 32 bytes"))
    }

    pub fn encrypt(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        self.encrypt_in_place(buffers::copy_of(plain))
    }

    /// Like [`Self::encrypt`]. A chunk in one of the pool's [`buffers`] is not copied.
    pub fn encrypt_in_place(&self, mut object: Vec<u8>) -> io::Result<Vec<u8>> {
        let failed = |_| io::Error::other("failed to encrypt a chunk");
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(failed)?;

        object.reserve_exact(OBJECT_OVERHEAD_BYTES as usize);
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(MAGIC), &mut object)
            .map_err(failed)?;
        object.extend_from_slice(&nonce);
        object.extend_from_slice(MAGIC);
        Ok(object)
    }

    /// Fails with `InvalidData` if the object was changed, or has another key.
    pub fn decrypt(&self, mut object: Vec<u8>) -> io::Result<Vec<u8>> {
        let damaged = || invalid("a stored chunk is damaged");
        let nonce = *object.strip_suffix(MAGIC).and_then(|rest| rest.last_chunk::<NONCE_LEN>()).ok_or_else(damaged)?;
        object.truncate(object.len() - MAGIC.len() - NONCE_LEN);

        let plain = self.cipher().open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(MAGIC), &mut object);
        let length = plain.map_err(|_| damaged())?.len();
        object.truncate(length);
        Ok(object)
    }
}
