//! Chunked authenticated encryption, so that any part of an artifact can be read and verified without the rest.
//!
//! ```text
//! header   "CWSEAL01", 32 bytes of salt, the content digest (encrypted)
//! pieces   128 KiB each, plus a 16-byte tag; the last holds the remainder, and is empty for empty content
//! ```
//!
//! The pieces use the STREAM construction over ChaCha20-Poly1305, which detects modified, missing and reordered pieces
//! and marks the last one. Each file's key is derived from the node's key and the salt. The length is not hidden.
//!
//! Source: Hoang, Reyhanitabar, Rogaway & Vizár, "Online Authenticated-Encryption and its Nonce-Reuse Misuse-Resistance",
//! CRYPTO 2015.

use super::keys::{KEY_BYTES, NodeKeys};
use cpi::ids::ContentDigest;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rustls::crypto::ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256;
use rustls::quic::PacketKey;
use sha2::Sha256;
use std::io;
use zeroize::Zeroizing;

/// File type and format version. Starts each file and is authenticated together with the digest.
const MAGIC: &[u8; 8] = b"CWSEAL01";
/// Domain separation label for key derivation.
const LABEL: &[u8] = b"causeway artifact pieces";
const SALT_BYTES: usize = 32;
const TAG_BYTES: u64 = 16;
/// The STREAM position used to encrypt the digest. Pieces use lower positions.
const DIGEST_NUMBER: u32 = u32::MAX;

/// Plaintext bytes per piece. This is the unit of reading, so fetching one more byte of a log costs a whole piece.
pub const PIECE_BYTES: u64 = 128 << 10;
/// Size of a full encrypted piece, including its tag.
pub const SEALED_PIECE_BYTES: u64 = PIECE_BYTES + TAG_BYTES;
/// Size of the file header.
pub const HEAD_BYTES: u64 = (MAGIC.len() + SALT_BYTES + 32) as u64 + TAG_BYTES;

/// Encrypts and decrypts the pieces of one file.
pub struct Seal {
    salt: [u8; SALT_BYTES],
    pieces: Pieces,
}

impl Seal {
    /// Creates a cipher for a new file from the newest key and a random salt.
    pub fn new(keys: &NodeKeys) -> Self {
        Self::of(keys.newest(), rand::random())
    }

    /// Recovers the cipher from a file header. Returns `None` unless one of `keys` decrypts it to `digest`.
    pub fn of_file(keys: &NodeKeys, head: &[u8], digest: &ContentDigest) -> Option<Self> {
        let (salt, sealed) = head.strip_prefix(MAGIC)?.split_first_chunk::<SALT_BYTES>()?;
        keys.all().map(|key| Self::of(key, *salt)).find(|seal| {
            let mut name = sealed.to_vec();
            seal.pieces.decrypt_in_place(DIGEST_NUMBER, true, MAGIC, &mut name).is_ok() && name == digest.0
        })
    }

    fn of(node_key: &[u8; KEY_BYTES], salt: [u8; SALT_BYTES]) -> Self {
        let mut mac = Hmac::<Sha256>::new_from_slice(node_key).expect("a key of any length is taken");
        mac.update(LABEL);
        mac.update(&salt);
        let key: Zeroizing<[u8; 32]> = Zeroizing::new(mac.finalize().into_bytes().into());
        // The key is unique to this file, so the piece number is enough as a nonce.
        Self { salt, pieces: Pieces::new(&key) }
    }

    /// Builds the file header. Never call this with two different digests on one cipher: that would reuse a nonce.
    pub fn head(&self, digest: &ContentDigest) -> Vec<u8> {
        let mut name = digest.0.to_vec();
        self.pieces.encrypt_in_place(DIGEST_NUMBER, true, MAGIC, &mut name).expect("32 octets are not too many");
        [MAGIC.as_slice(), &self.salt, &name].concat()
    }

    /// Encrypts piece `number` in place and appends its tag.
    pub fn close(&self, number: u64, is_last: bool, piece: &mut Vec<u8>) -> io::Result<()> {
        let failed = |_| io::Error::other("failed to encrypt a piece");
        self.pieces.encrypt_in_place(place(number)?, is_last, &[], piece).map_err(failed)
    }

    /// Verifies and decrypts piece `number` in place.
    pub fn open(&self, number: u64, is_last: bool, piece: &mut Vec<u8>) -> io::Result<()> {
        let altered = |_| io::Error::new(io::ErrorKind::InvalidData, format!("piece {number} was altered on the disk"));
        self.pieces.decrypt_in_place(place(number)?, is_last, &[], piece).map_err(altered)
    }
}

/// STREAM with a zero nonce prefix, a big-endian 32-bit position and a byte that marks the last piece.
///
/// It uses the assembly ChaCha20-Poly1305 of `ring`, which rustls exposes as a QUIC packet key: the plain AEAD of RFC
/// 8439, whose nonce is the IV xor the packet number.
struct Pieces(Box<dyn PacketKey>);

impl Pieces {
    fn new(key: &[u8; 32]) -> Self {
        let aead = TLS13_CHACHA20_POLY1305_SHA256.tls13().and_then(|suite| suite.quic).expect("a suite of QUIC");
        Self(aead.packet_key((*key).into(), [0_u8; 12].into()))
    }

    fn nonce(place: u32, is_last: bool) -> u64 {
        (u64::from(place) << 8) | u64::from(is_last)
    }

    fn encrypt_in_place(
        &self,
        place: u32,
        is_last: bool,
        data: &[u8],
        piece: &mut Vec<u8>,
    ) -> Result<(), rustls::Error> {
        let tag = self.0.encrypt_in_place(Self::nonce(place, is_last), data, piece)?;
        piece.extend_from_slice(tag.as_ref());
        Ok(())
    }

    fn decrypt_in_place(
        &self,
        place: u32,
        is_last: bool,
        data: &[u8],
        piece: &mut Vec<u8>,
    ) -> Result<(), rustls::Error> {
        let length = self.0.decrypt_in_place(Self::nonce(place, is_last), data, piece)?.len();
        piece.truncate(length);
        Ok(())
    }
}

fn place(number: u64) -> io::Result<u32> {
    let place = u32::try_from(number).ok().filter(|place| *place < DIGEST_NUMBER);
    place.ok_or_else(|| io::Error::new(io::ErrorKind::FileTooLarge, "content exceeds the limit of 512 TiB"))
}

/// Where piece `number` begins in the file.
pub fn offset_of(number: u64) -> u64 {
    HEAD_BYTES + number * SEALED_PIECE_BYTES
}

/// The plaintext length of an encrypted file of `file_bytes`. It is unverified until the last piece is decrypted.
pub fn content_length(file_bytes: u64) -> Option<u64> {
    let sealed = file_bytes.checked_sub(HEAD_BYTES)?;
    sealed.checked_sub(sealed.div_ceil(SEALED_PIECE_BYTES).max(1) * TAG_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use aead_stream::{NewStream, StreamBE32, StreamPrimitive as _};
    use chacha20poly1305::ChaCha20Poly1305;

    #[test]
    fn pieces_are_those_of_the_implementation_that_release_0_1_0_used() {
        let key = [7_u8; 32];
        let released = <StreamBE32<_> as NewStream<ChaCha20Poly1305>>::new(&key.into(), &Default::default());
        for (place, is_last, length) in [(0, false, 131_072), (1, true, 0), (70_000, true, 999), (u32::MAX, true, 32)] {
            let plain: Vec<u8> = (0..length).map(|at: usize| at as u8).collect();
            let (mut ours, mut theirs) = (plain.clone(), plain.clone());
            Pieces::new(&key).encrypt_in_place(place, is_last, MAGIC, &mut ours).unwrap();
            released.encrypt_in_place(place, is_last, MAGIC, &mut theirs).unwrap();
            assert_eq!(ours, theirs);
            assert!(Pieces::new(&key).decrypt_in_place(place, !is_last, MAGIC, &mut ours).is_err());
            Pieces::new(&key).decrypt_in_place(place, is_last, MAGIC, &mut theirs).unwrap();
            assert_eq!(theirs, plain);
        }
    }
}
