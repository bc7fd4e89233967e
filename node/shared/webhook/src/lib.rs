//! Signed webhook requests.
//!
//! Each request carries `X-Causeway-Timestamp` (Unix seconds) and `X-Causeway-Signature` (`sha256=` followed by the
//! HMAC-SHA256 of the timestamp, a dot and the body, keyed with a vault secret). Chat services get their own formats.

mod chat;
mod sender;

pub use chat::{TEXT_BYTES_MAX, plain_text};
pub use sender::{Receiver, Sender};

use adapter_contract::vault::{Secret, Vault};
use hmac::{Hmac, KeyInit as _, Mac as _};
use node_config::is_guarded;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

/// Required name prefix of signing secrets. Callers choose the URL, so a signature keyed with a password would let them
/// brute-force it offline.
const SECRETS: &str = "webhook/";
/// Header with the signing time, in Unix seconds.
pub const TIMESTAMP_HEADER: &str = "x-causeway-timestamp";
/// Header with the HMAC signature.
pub const SIGNATURE_HEADER: &str = "x-causeway-signature";

/// A webhook target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notify {
    /// The URL; must be `https`, or `http` to a loopback address.
    pub url: String,
    /// Name of the signing secret in the vault; must begin with `webhook/`.
    pub secret: String,
}

/// Why a webhook target is invalid.
#[derive(Debug, thiserror::Error)]
pub enum NotifyError {
    /// The URL is not allowed.
    #[error("url: expected https, or http to 127.0.0.1, [::1] or localhost")]
    Url,
    /// The secret's name lacks the `webhook/` prefix.
    #[error(
        "secret: expected the name of a vault secret that begins with `{SECRETS}`; other secrets cannot sign webhooks"
    )]
    NotForWebhooks,
    /// No such secret.
    #[error("secret: the vault has no secret named {0:?}")]
    Secret(String),
}

impl Notify {
    /// Checks that the URL is allowed, and that the secret exists and may sign webhooks.
    pub fn check(&self, vault: &Vault) -> Result<(), NotifyError> {
        if !is_guarded(&self.url) {
            return Err(NotifyError::Url);
        }
        self.signing_secret(vault).map(drop)
    }

    fn signing_secret(&self, vault: &Vault) -> Result<Secret, NotifyError> {
        if !self.secret.starts_with(SECRETS) {
            return Err(NotifyError::NotForWebhooks);
        }
        vault.get(&self.secret).ok_or_else(|| NotifyError::Secret(self.secret.clone()))
    }
}

/// Returns the signature header value for `body` at `timestamp`.
pub fn sign(secret: &[u8], timestamp: u64, body: &[u8]) -> String {
    let mac = hmac(secret, &[timestamp.to_string().as_bytes(), b".", body]);
    format!("sha256={}", data_encoding::HEXLOWER.encode(&mac))
}

fn hmac(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key of any length is taken");
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_is_that_of_rfc_2104_over_timestamp_and_body() {
        // printf '1700000000.{}' | openssl dgst -sha256 -hmac key
        let expected = "sha256=9d713ed406bb7076d4123f0dc2c39d2df5c654ed4b0cd56b52c8b4c940bd63ae";
        let signed = sign(b"key", 1_700_000_000, b"{}");
        assert_eq!(signed, expected);
        assert_ne!(signed, sign(b"key", 1_700_000_001, b"{}"));
        assert_ne!(signed, sign(b"other", 1_700_000_000, b"{}"));
    }

    #[test]
    fn plain_http_goes_to_this_machine_only() {
        let dir = tempfile::tempdir().expect("a folder");
        let vault = Vault::open(&dir.path().join("v"), &dir.path().join("k")).expect("a vault");
        let check = |url: &str| Notify { url: url.to_owned(), secret: "webhook/x".to_owned() }.check(&vault);
        assert!(matches!(check("https://example.org/x"), Err(NotifyError::Secret(_))));
        vault.put("webhook/x", Secret::new(b"s".to_vec())).expect("is put in");
        for good in ["https://example.org/x", "http://127.0.0.1:8/x", "http://[::1]/"] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in ["http://example.org/", "ftp://127.0.0.1/", "x", "http://127.0.0.1.example.org/"] {
            assert!(matches!(check(bad), Err(NotifyError::Url)), "{bad}");
        }
    }

    #[test]
    fn a_plugins_password_signs_nothing() {
        let dir = tempfile::tempdir().expect("a folder");
        let vault = Vault::open(&dir.path().join("v"), &dir.path().join("k")).expect("a vault");
        vault.put("cloud/password", Secret::new(b"guess".to_vec())).expect("is put in");
        let notify = Notify { url: "https://example.org/x".to_owned(), secret: "cloud/password".to_owned() };
        assert!(matches!(notify.check(&vault), Err(NotifyError::NotForWebhooks)));
    }
}
