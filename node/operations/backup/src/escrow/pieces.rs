//! The format of a deposit: rows in encrypted pieces, and an index that authenticates them as a whole.
//!
//! Pieces end at rows that their keys select, and the nonce is a MAC of the plaintext. So a changed row changes only its
//! own piece, and only that is sent.

use super::rows::{FORMAT, Rows, Section};
use bytes::Bytes;
use chacha20poly1305::aead::Aead as _;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use cpi::ids::ContentDigest;
use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

const NONCE_BYTES: usize = 24;
const PIECE_BYTES_MAX: usize = 256 << 10;
/// The mean number of rows in a piece.
const PIECE_ROWS: u8 = 32;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Key([u8; 32]);

/// A nonce and a ciphertext.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Piece(#[serde(with = "node_mesh::base64")] pub Bytes);

impl Piece {
    pub fn digest(&self) -> ContentDigest {
        ContentDigest::of(&self.0)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Index {
    pub sequence: u64,
    /// The sections that it has in full. Without any, the deposit only withdraws the last.
    pub sections: Vec<Section>,
    pub pieces: Vec<ContentDigest>,
    mac: ContentDigest,
}

impl Key {
    pub fn random() -> Self {
        Self(rand::random())
    }

    fn mac(&self, purpose: &str, bytes: &[u8]) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("a key may have any length");
        mac.chain_update(purpose).chain_update([0_u8]).chain_update(bytes)
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&self.mac("cipher", &[]).finalize().into_bytes())
    }

    fn index_mac(&self, sequence: u64, sections: &[Section], pieces: &[ContentDigest]) -> Hmac<Sha256> {
        // A release that reads no format would merge rows that it cannot decode. With another purpose, it takes the
        // deposit for that of another history, and ignores it.
        let purpose = if sections.contains(&FORMAT) { "index with format" } else { "index" };
        self.mac(purpose, &serde_json::to_vec(&(sequence, sections, pieces)).expect("plain fields"))
    }

    pub fn index(&self, sequence: u64, sections: Vec<Section>, pieces: Vec<ContentDigest>) -> Index {
        let mac = ContentDigest(self.index_mac(sequence, &sections, &pieces).finalize().into_bytes().into());
        Index { sequence, sections, pieces, mac }
    }

    pub fn has_made(&self, index: &Index) -> bool {
        self.index_mac(index.sequence, &index.sections, &index.pieces).verify_slice(&index.mac.0).is_ok()
    }

    /// The plaintext of a row is its section, and then its key and its value, each after its length.
    pub fn encrypt(&self, rows: &Rows) -> Vec<Piece> {
        let mut pieces = Vec::new();
        let mut plain = Vec::new();
        for (position, ((section, key), value)) in rows.iter().enumerate() {
            plain.push(*section);
            for field in [key, value] {
                plain.extend((field.len() as u32).to_be_bytes());
                plain.extend_from_slice(field);
            }

            if ContentDigest::of(key).0[0].is_multiple_of(PIECE_ROWS) || position + 1 == rows.len() {
                pieces.extend(plain.chunks(PIECE_BYTES_MAX).map(|part| self.encrypt_piece(part)));
                plain.clear();
            }
        }
        pieces
    }

    fn encrypt_piece(&self, plain: &[u8]) -> Piece {
        let mac = self.mac("nonce", plain).finalize().into_bytes();
        let nonce = XNonce::try_from(&mac[..NONCE_BYTES]).expect("a MAC is longer than a nonce");
        let encrypted = self.cipher().encrypt(&nonce, plain).expect("a piece is small");
        Piece([nonce.as_slice(), encrypted.as_slice()].concat().into())
    }

    /// `None` unless `pieces` are exactly those of `index`.
    pub fn decrypt(&self, index: &Index, pieces: &[Piece]) -> Option<Rows> {
        if !self.has_made(index) || !pieces.iter().map(Piece::digest).eq(index.pieces.iter().copied()) {
            return None;
        }

        let mut plain = Vec::new();
        for piece in pieces {
            let (nonce, encrypted) = piece.0.split_at_checked(NONCE_BYTES)?;
            plain.extend(self.cipher().decrypt(nonce.try_into().ok()?, encrypted).ok()?);
        }

        let mut rows = Rows::new();
        let mut rest = plain.as_slice();
        while let Some((section, fields)) = rest.split_first() {
            let (key, fields) = split_field(fields)?;
            let (value, next) = split_field(fields)?;
            rows.insert((*section, key.to_vec()), value.to_vec());
            rest = next;
        }
        Some(rows)
    }
}

fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}
