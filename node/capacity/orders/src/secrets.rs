//! Encrypts orders' secrets with XChaCha20-Poly1305, under a key in the vault. The order's id is the associated data.

use adapter_contract::vault::{Secret, Vault};
use chacha20poly1305::aead::{Aead as _, KeyInit as _, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use data_encoding::BASE64;
use node_api::problem::{ApiError, Code};

/// The key's name in the vault.
const KEY: &str = "orders/key";
const NONCE_BYTES: usize = 24;

fn failed(cause: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Unavailable, format!("the vault secret `{KEY}` cannot be used: {cause}"))
        .hint("Restore the vault from the same backup as the records.")
}

fn cipher(vault: &Vault) -> Result<XChaCha20Poly1305, ApiError> {
    let key = vault.get(KEY).ok_or_else(|| failed("it is missing"))?;
    XChaCha20Poly1305::new_from_slice(key.expose()).map_err(|_| failed("expected 32 bytes"))
}

/// Creates the key on first use, so calls must not overlap.
pub(crate) fn encrypt(vault: &Vault, order: &str, plain: &str) -> Result<String, ApiError> {
    if vault.get(KEY).is_none() {
        vault.put(KEY, Secret::new(rand::random::<[u8; 32]>().to_vec())).map_err(failed)?;
    }
    let nonce: [u8; NONCE_BYTES] = rand::random();
    let payload = Payload { msg: plain.as_bytes(), aad: order.as_bytes() };
    let encrypted = cipher(vault)?.encrypt(&XNonce::from(nonce), payload).map_err(failed)?;
    Ok(BASE64.encode(&[&nonce[..], &encrypted].concat()))
}

pub(crate) fn decrypt(vault: &Vault, order: &str, stored: &str) -> Result<String, ApiError> {
    let stored = BASE64.decode(stored.as_bytes()).unwrap_or_default();
    let cipher = cipher(vault)?;
    let plain = stored
        .split_at_checked(NONCE_BYTES)
        .and_then(|(nonce, msg)| cipher.decrypt(nonce.try_into().ok()?, Payload { msg, aad: order.as_bytes() }).ok());
    plain.and_then(|plain| String::from_utf8(plain).ok()).ok_or_else(|| failed("it does not decrypt this order"))
}
