//! The request for a key's status, and the signed refusal.

use bytes::Bytes;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use node_api::system::Refusal;
use serde::{Deserialize, Serialize};

/// The first byte of a request, which no other request of the join protocol has. A key and its signature follow.
pub(super) const VERSION: u8 = 0x82;

/// A member's opinion of the caller's signing key. JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Response {
    Accepted,
    Refused(SignedRefusal),
}

/// A member's statement that it refuses a key.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SignedRefusal {
    pub refusal: Refusal,
    signer: [u8; 32],
    signature: Vec<u8>,
}

impl SignedRefusal {
    pub fn new(refusal: Refusal, federation: &[u8; 32], refused_key: &[u8; 32], signer: &SigningKey) -> Self {
        let signature = signer.sign(&refusal_text(refusal, federation, refused_key)).to_vec();
        Self { refusal, signer: signer.verifying_key().to_bytes(), signature }
    }

    /// The key that has signed it, if it is about `refused_key` in this federation.
    pub fn signer(&self, federation: &[u8; 32], refused_key: &[u8; 32]) -> Option<[u8; 32]> {
        verified(&self.signer, &refusal_text(self.refusal, federation, refused_key), &self.signature)
    }
}

/// It names no epoch, since the caller may have missed a recovery.
fn refusal_text(refusal: Refusal, federation: &[u8; 32], refused_key: &[u8; 32]) -> Vec<u8> {
    let domain: &[u8] = match refusal {
        Refusal::Expelled => b"causeway/expelled/1\0",
        Refusal::KeysRetired => b"causeway/keys-retired/1\0",
    };
    [domain, federation, refused_key].concat()
}

/// The signature covers the caller's transport key, so that nobody else can repeat the request.
fn request_text(federation: &[u8; 32], transport_key: &[u8; 32]) -> Vec<u8> {
    [b"causeway/status-request/1\0".as_slice(), federation, transport_key].concat()
}

pub(super) fn request(key: &SigningKey, federation: &[u8; 32], transport_key: &[u8; 32]) -> Bytes {
    let signature = key.sign(&request_text(federation, transport_key));
    [[VERSION].as_slice(), key.verifying_key().as_bytes(), &signature.to_bytes()].concat().into()
}

/// The signing key that a request asks about, if its sender holds that.
pub(super) fn caller_of(request: &[u8], federation: &[u8; 32], transport_key: &[u8; 32]) -> Option<[u8; 32]> {
    let (key, signature) = request.get(1..)?.split_first_chunk::<32>()?;
    verified(key, &request_text(federation, transport_key), signature)
}

fn verified(key: &[u8; 32], text: &[u8], signature: &[u8]) -> Option<[u8; 32]> {
    let signature = Signature::from_slice(signature).ok()?;
    VerifyingKey::from_bytes(key).ok()?.verify_strict(text, &signature).ok()?;
    Some(*key)
}
