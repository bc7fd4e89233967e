//! An appeal from one member to another, with the appellant's signature.

use cpi::ids::MemberId;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};

/// Domain separator: distinguishes these signatures from other uses of the same key.
const DOMAIN: &[u8] = b"causeway/appeal/1\0";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppealText {
    pub holder: MemberId,
    pub entry: u64,
    pub user: String,
    pub reason: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SignedAppeal {
    /// An [`AppealText`] as JSON.
    body: String,
    key: [u8; 32],
    signature: Vec<u8>,
}

fn signed_bytes(federation: &[u8; 32], body: &str) -> Vec<u8> {
    [DOMAIN, federation, body.as_bytes()].concat()
}

impl AppealText {
    pub fn sign(&self, federation: &[u8; 32], key: &SigningKey) -> SignedAppeal {
        let body = serde_json::to_string(self).expect("only plain fields");
        let signature = key.sign(&signed_bytes(federation, &body)).to_bytes().to_vec();
        SignedAppeal { body, key: key.verifying_key().to_bytes(), signature }
    }
}

impl SignedAppeal {
    /// The text, if it was signed for this federation with one of `keys`.
    pub fn open(&self, federation: &[u8; 32], keys: &[[u8; 32]]) -> Option<AppealText> {
        let key = VerifyingKey::from_bytes(keys.iter().find(|key| **key == self.key)?).ok()?;
        key.verify_strict(&signed_bytes(federation, &self.body), &Signature::from_slice(&self.signature).ok()?).ok()?;
        serde_json::from_str(&self.body).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_appeal_opens_only_unchanged_in_its_federation_and_with_the_appellants_key() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let (keys, other) = ([key.verifying_key().to_bytes()], [[2; 32]]);
        let text = AppealText { holder: MemberId(1), entry: 7, user: "ann".into(), reason: "维护".into() };
        let signed = text.sign(&[3; 32], &key);
        assert_eq!(signed.open(&[3; 32], &keys), Some(text));
        assert_eq!(signed.open(&[4; 32], &keys), None);
        assert_eq!(signed.open(&[3; 32], &other), None);
        assert_eq!(SignedAppeal { body: signed.body.replace('7', "8"), ..signed }.open(&[3; 32], &keys), None);
    }
}
