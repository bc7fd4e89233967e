//! The buyer's record of a booking, as its provider keeps it for the buyer's restore. It has the project and the user, so
//! it is encrypted, under a key that follows from the key that signs it.

use super::buying::Bought;
use chacha20poly1305::aead::Aead as _;
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};
use consensus_billing::Identity;
use cpi::ids::ContentDigest;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

const NONCE_BYTES: usize = 24;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Deposit {
    /// The nonce and the ciphertext, in Base64.
    Encrypted { encrypted: String },
    /// As release 0.3.0 made it. The provider stores it, so no migration here can convert it.
    Clear(Box<Bought>),
}

/// A MAC under the signing key. Its input has a fixed length, so a prefixed key is enough.
fn mac(identity: &Identity, purpose: &[u8; 4], digest: ContentDigest) -> [u8; 32] {
    ContentDigest::of(&[&b"causeway/purchase/1\0"[..], identity.key.as_bytes(), purpose, &digest.0].concat()).0
}

fn cipher(identity: &Identity) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&mac(identity, b"key ", ContentDigest::of(b"")).into())
}

impl Deposit {
    /// The nonce is a MAC of the record, so an unchanged record gives the provider nothing new to store.
    pub fn encrypt(identity: &Identity, record: &Bought) -> Self {
        let plain = serde_json::to_vec(record).expect("a record has only plain fields");
        let mac = mac(identity, b"once", ContentDigest::of(&plain));
        let nonce = XNonce::try_from(&mac[..NONCE_BYTES]).expect("a MAC is longer than a nonce");

        let ciphertext = cipher(identity).encrypt(&nonce, &plain[..]).expect("a record is short");
        Self::Encrypted { encrypted: BASE64.encode(&[&nonce[..], &ciphertext[..]].concat()) }
    }

    /// `None` if it was made under another key.
    pub fn open(self, identity: &Identity) -> Option<Bought> {
        let bytes = match self {
            Self::Clear(record) => return Some(*record),
            Self::Encrypted { encrypted } => BASE64.decode(encrypted.as_bytes()).ok()?,
        };

        let (nonce, ciphertext) = bytes.split_at_checked(NONCE_BYTES)?;
        let plain = cipher(identity).decrypt(nonce.try_into().ok()?, ciphertext).ok()?;
        serde_json::from_slice(&plain).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::time::Timestamp;
    use consensus_core::negotiation::BookingOrder;
    use cpi::ids::{MemberId, TaskId};

    #[test]
    fn only_the_buyer_reads_a_deposit() {
        let identity = |key: u8| Identity { me: MemberId(1), federation: [0; 32], key: [key; 32].into() };
        let place = ("h800".to_owned(), "node".to_owned(), 1);
        let order = BookingOrder::new(TaskId([1; 16]), place, (Timestamp(0), Timestamp(1)), (7, "CNY".to_owned()));
        let record = Bought::new(("oncology", "ada"), "trial", MemberId(2), order);
        let open = |json: &str, key| serde_json::from_str::<Deposit>(json).unwrap().open(&identity(key));

        let encrypted = serde_json::to_string(&Deposit::encrypt(&identity(1), &record)).unwrap();
        assert!(!encrypted.contains("oncology"));
        assert!(open(&encrypted, 1) == Some(record.clone()));
        assert!(open(&encrypted, 2).is_none());
        assert!(open(&serde_json::to_string(&record).unwrap(), 2) == Some(record));
    }
}
