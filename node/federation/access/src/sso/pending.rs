//! Logins in progress: their encrypted state, which the client carries, and bounded tables of facts about them.

use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};
use data_encoding::BASE64URL_NOPAD;
use node_api::time::timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const NONCE_BYTES: usize = 24;
/// Longer state is refused before it is decoded.
const STATE_BYTES_MAX: usize = 16 << 10;
const RECENT_MAX: usize = 10_000;

/// Identifies a login. Ordered by expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    /// Unix time.
    expires: i64,
    /// The secret from which the login's nonce and PKCE verifier are derived.
    seed: [u8; 16],
}

impl Key {
    pub fn generate(lifetime_s: u64) -> Self {
        Self { expires: timestamp().as_second().saturating_add_unsigned(lifetime_s), seed: rand::random() }
    }

    pub fn is_expired(&self) -> bool {
        timestamp().as_second() >= self.expires
    }

    fn derive(&self, purpose: &str) -> String {
        BASE64URL_NOPAD.encode(&Sha256::new().chain_update(purpose).chain_update(self.seed).finalize())
    }

    pub fn nonce(&self) -> String {
        self.derive("nonce")
    }

    pub fn code_verifier(&self) -> String {
        self.derive("verifier")
    }

    /// The S256 challenge of RFC 7636.
    pub fn code_challenge(&self) -> String {
        BASE64URL_NOPAD.encode(&Sha256::digest(self.code_verifier()))
    }
}

/// Encrypts state with a key that lasts as long as the process.
pub struct Cipher(XChaCha20Poly1305);

impl Cipher {
    /// Draws a random key.
    pub fn generate() -> Self {
        Self(XChaCha20Poly1305::new(&rand::random::<[u8; 32]>().into()))
    }

    /// The result can be decrypted only with the same `binding`.
    pub fn encrypt(&self, state: &impl Serialize, binding: &str) -> String {
        let (nonce, plain) = (rand::random::<[u8; NONCE_BYTES]>(), serde_json::to_vec(state).expect("plain data"));
        let encrypted = self.0.encrypt(&nonce.into(), Payload { msg: &plain, aad: binding.as_bytes() });
        BASE64URL_NOPAD.encode(&[&nonce[..], &encrypted.expect("the state is short")].concat())
    }

    /// Returns `None` if `text` was altered, or encrypted with another key or binding.
    pub fn decrypt<T: DeserializeOwned>(&self, text: &str, binding: &str) -> Option<T> {
        let bytes = (text.len() <= STATE_BYTES_MAX).then(|| BASE64URL_NOPAD.decode(text.as_bytes()))?.ok()?;
        let (nonce, msg) = bytes.split_first_chunk::<NONCE_BYTES>()?;
        let plain = self.0.decrypt(&XNonce::from(*nonce), Payload { msg, aad: binding.as_bytes() }).ok()?;
        serde_json::from_slice(&plain).ok()
    }
}

/// A value for each unexpired login. A full table drops the entry that expires first, and so never refuses a login.
pub(super) struct Recent<T>(Mutex<BTreeMap<Key, T>>);

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Recent<T> {
    /// Reads, sets or removes the entry of a login atomically.
    pub fn update<R>(&self, key: Key, change: impl FnOnce(&mut Option<T>) -> R) -> R {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut entry = entries.remove(&key);
        let result = change(&mut entry);
        entries.extend(entry.map(|entry| (key, entry)));
        while entries.len() > RECENT_MAX || entries.first_key_value().is_some_and(|(first, _)| first.is_expired()) {
            entries.pop_first();
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_stays_bounded_and_keeps_the_newest_entry() {
        let recent = Recent::default();
        (0..RECENT_MAX + 10).for_each(|_| recent.update(Key::generate(600), |entry| *entry = Some(())));
        let newest = Key::generate(900);
        recent.update(newest, |entry| *entry = Some(()));
        assert_eq!(recent.0.lock().unwrap().len(), RECENT_MAX);
        assert!(recent.update(newest, |entry| entry.is_some()));
    }
}
