//! Public-key encryption of a run's secrets for the region that runs it (ECIES).
//!
//! The sender combines a new X25519 key with the Montgomery form of the region's Ed25519 signing key. SHA-256 of the
//! shared secret and both public keys is the ChaCha20-Poly1305 key, and the task and fence are the associated data. The
//! peer connection authenticates the sender.

use adapter_contract::contract::RunKey;
use adapter_contract::job::RunSecrets;
use adapter_contract::vault::Secret;
use chacha20poly1305::aead::{Aead as _, KeyInit as _, Payload};
use chacha20poly1305::{ChaCha20Poly1305, Nonce};
use consensus_base::codec;
use ed25519_dalek::{SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

const DOMAIN: &[u8] = b"causeway run secrets 1";
const VERSION: u8 = 1;
const BYTES_MAX: usize = 1 << 20;

/// A run's secrets, readable only with one region's signing key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender's public key, used for this envelope alone.
    ephemeral: [u8; 32],
    ciphertext: Vec<u8>,
}

/// The names and sizes of the values. These follow it in one buffer, which is wiped.
#[derive(Serialize, Deserialize)]
struct Contents {
    env: Vec<(String, usize)>,
    storage: Vec<(String, usize)>,
    registry: Option<usize>,
}

/// Derives the cipher from one side's private key and the other's public key. A low-order key has no secret result.
fn cipher(own: &SigningKey, other: &[u8; 32], ephemeral: &[u8; 32], recipient: &[u8; 32]) -> Option<ChaCha20Poly1305> {
    let other = VerifyingKey::from_bytes(other).ok().filter(|key| !key.is_weak())?;
    let shared = Zeroizing::new(other.to_montgomery().mul_clamped(own.to_scalar_bytes()).to_bytes());
    let hash =
        Sha256::new().chain_update(DOMAIN).chain_update(&shared[..]).chain_update(ephemeral).chain_update(recipient);
    let key = Zeroizing::new(<[u8; 32]>::from(hash.finalize()));
    Some(ChaCha20Poly1305::new((&*key).into()))
}

fn associated_data(run: RunKey) -> Vec<u8> {
    format!("{} {}", run.task, run.fence).into_bytes()
}

/// Returns the length of the encoded [`Contents`], the contents, and the values in their order.
fn encode(secrets: &RunSecrets) -> Zeroizing<Vec<u8>> {
    let sizes = |all: &BTreeMap<String, Secret>| -> Vec<(String, usize)> {
        all.iter().map(|(name, value)| (name.clone(), value.expose().len())).collect()
    };
    let registry = secrets.registry.as_ref().map(|value| value.expose().len());
    let contents = Contents { env: sizes(&secrets.env), storage: sizes(&secrets.storage), registry };
    let contents = codec::encode(VERSION, &contents).expect("plain fields");
    let length = (contents.len() as u32).to_be_bytes();
    let values = secrets.env.values().chain(secrets.storage.values()).chain(&secrets.registry).map(Secret::expose);
    let parts: Vec<&[u8]> = [&length[..], &contents[..]].into_iter().chain(values).collect();
    Zeroizing::new(parts.concat())
}

fn decode(plain: &[u8]) -> Option<RunSecrets> {
    let (length, rest) = plain.split_first_chunk::<4>()?;
    let (contents, mut rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    let contents: Contents = codec::decode(VERSION, contents, BYTES_MAX).ok()?;
    let mut take = |size: usize| Some(Secret::new(rest.split_off(..size)?.to_vec()));
    let mut secrets = RunSecrets::default();
    for (name, size) in contents.env {
        secrets.env.insert(name, take(size)?);
    }
    for (name, size) in contents.storage {
        secrets.storage.insert(name, take(size)?);
    }
    if let Some(size) = contents.registry {
        secrets.registry = Some(take(size)?);
    }
    Some(secrets)
}

impl Envelope {
    /// Encrypts `secrets` for `run` at the region whose Ed25519 public key is `recipient`. `None` if the key is invalid.
    pub fn encrypt(secrets: &RunSecrets, run: RunKey, recipient: &[u8; 32]) -> Option<Self> {
        let key = SigningKey::from_bytes(&Zeroizing::new(rand::random::<[u8; 32]>()));
        let ephemeral = key.verifying_key().to_bytes();
        let (plain, aad) = (encode(secrets), associated_data(run));
        // The key encrypts one message, so a constant nonce is safe.
        let cipher = cipher(&key, recipient, &ephemeral, recipient)?;
        let ciphertext = cipher.encrypt(&Nonce::default(), Payload { msg: &plain, aad: &aad }).ok()?;
        Some(Self { ephemeral, ciphertext })
    }

    /// Returns the secrets, or `None` if the envelope is for another key or run, or was modified.
    pub fn decrypt(&self, run: RunKey, key: &SigningKey) -> Option<RunSecrets> {
        let cipher = cipher(key, &self.ephemeral, &self.ephemeral, key.verifying_key().as_bytes())?;
        let payload = Payload { msg: &self.ciphertext, aad: &associated_data(run) };
        decode(&Zeroizing::new(cipher.decrypt(&Nonce::default(), payload).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};

    fn run(task: u8, attempt: u32) -> RunKey {
        RunKey { task: TaskId([task; 16]), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt } }
    }

    #[test]
    fn only_the_recipient_decrypts_and_only_for_the_same_run() {
        let (recipient, other) = (SigningKey::from_bytes(&[1; 32]), SigningKey::from_bytes(&[2; 32]));
        let mut secrets = RunSecrets::default();
        secrets.env.insert("B".to_owned(), Secret::new("two\nlines".into()));
        secrets.env.insert("A".to_owned(), Secret::new("canary-口令".into()));
        secrets.storage.insert("AWS_REGION".to_owned(), Secret::new("north".into()));
        secrets.registry = Some(Secret::new("ann:x".into()));
        let envelope = Envelope::encrypt(&secrets, run(1, 1), recipient.verifying_key().as_bytes()).unwrap();
        assert!(!envelope.ciphertext.windows(6).any(|window| window == b"canary"));

        let opened = envelope.decrypt(run(1, 1), &recipient).unwrap();
        assert!(opened.values().map(Secret::expose).eq(secrets.values().map(Secret::expose)));
        assert!(opened.env.keys().eq(secrets.env.keys()) && opened.storage.keys().eq(secrets.storage.keys()));
        for (run, key) in [(run(1, 1), &other), (run(1, 2), &recipient), (run(2, 1), &recipient)] {
            assert!(envelope.decrypt(run, key).is_none());
        }
        let mut modified = envelope;
        modified.ciphertext[9] ^= 1;
        assert!(modified.decrypt(run(1, 1), &recipient).is_none());
    }

    #[test]
    fn a_low_order_key_is_refused() {
        let mut identity = [0; 32];
        identity[0] = 1;
        assert!(Envelope::encrypt(&RunSecrets::default(), run(1, 1), &identity).is_none());
    }
}
