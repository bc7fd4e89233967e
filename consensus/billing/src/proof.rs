//! Batch signatures: one ed25519 signature over a Merkle root, and an inclusion proof for each item.
//!
//! A proof reveals only hashes of the batch's other items. The signature covers the federation but not its epoch, so
//! receipts stay valid after a recovery. Leaves and inner nodes have different prefixes, as in RFC 6962.

use consensus_base::codec;
use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

const DOMAIN: &[u8] = b"causeway/receipts/1\0";
const LEAF: u8 = 0;
const INNER: u8 = 1;

/// A SHA-256 hash.
pub type Hash = [u8; 32];

/// The capacity in which a member signs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Provider = 0,
    Buyer = 1,
    StatementProvider = 2,
    StatementBuyer = 3,
    Payer = 4,
    Payee = 5,
    Account = 112,
    Booking = 244,
    Purchase = 245,
}

pub(crate) fn leaf(item: &impl Serialize) -> Hash {
    Sha256::digest(codec::encode(LEAF, item).expect("signed items have only plain fields")).into()
}

fn parent(left: &Hash, right: &Hash) -> Hash {
    Sha256::new().chain_update([INNER]).chain_update(left).chain_update(right).finalize().into()
}

/// A signature over a Merkle root, or over the hash of a single document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// The signer's ed25519 key.
    pub key: [u8; 32],
    r: [u8; 32],
    s: [u8; 32],
}

fn signed_bytes(role: Role, federation: &Hash, root: &Hash) -> Vec<u8> {
    [DOMAIN, &[role as u8], federation, root].concat()
}

impl Signature {
    pub(crate) fn new(key: &SigningKey, role: Role, federation: &Hash, root: &Hash) -> Self {
        let signature = key.sign(&signed_bytes(role, federation, root));
        Self { key: key.verifying_key().to_bytes(), r: *signature.r_bytes(), s: *signature.s_bytes() }
    }

    pub(crate) fn covers(&self, role: Role, federation: &Hash, root: &Hash) -> bool {
        let signature = ed25519_dalek::Signature::from_components(self.r, self.s);
        VerifyingKey::from_bytes(&self.key)
            .is_ok_and(|key| key.verify_strict(&signed_bytes(role, federation, root), &signature).is_ok())
    }
}

/// Shows that one item was in a signed batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// The batch's signature.
    pub signature: Signature,
    /// Bit `n` is set if the `n`th sibling is on the left.
    sides: u32,
    /// The siblings from the leaf to the root, concatenated.
    #[serde(with = "codec::bytes")]
    path: Vec<u8>,
}

impl Proof {
    pub(crate) fn proves(&self, role: Role, federation: &Hash, leaf: Hash) -> bool {
        let (siblings, rest) = self.path.as_chunks::<32>();
        if !rest.is_empty() || self.sides.checked_shr(siblings.len() as u32) != Some(0) {
            return false;
        }
        let root = siblings.iter().enumerate().fold(leaf, |hash, (level, sibling)| {
            if self.sides >> level & 1 == 1 { parent(sibling, &hash) } else { parent(&hash, sibling) }
        });
        self.signature.covers(role, federation, &root)
    }
}

/// A Merkle tree, by level from the leaves. A node without a sibling moves up unchanged.
pub(crate) struct Tree(Vec<Vec<Hash>>);

impl Tree {
    /// `leaves` must not be empty.
    pub fn new(leaves: Vec<Hash>) -> Self {
        let mut levels = vec![leaves];
        while let Some(level) = levels.last().filter(|level| level.len() > 1) {
            let join = |pair: &[Hash]| pair.get(1).map_or(pair[0], |right| parent(&pair[0], right));
            levels.push(level.chunks(2).map(join).collect());
        }
        Self(levels)
    }

    pub fn leaves(&self) -> &[Hash] {
        &self.0[0]
    }

    pub fn root(&self) -> &Hash {
        &self.0[self.0.len() - 1][0]
    }

    pub fn proof(&self, index: usize, signature: Signature) -> Proof {
        let mut proof = Proof { signature, sides: 0, path: Vec::with_capacity(32 * self.0.len()) };
        for (height, level) in self.0.iter().enumerate() {
            let at = index >> height;
            if let Some(sibling) = level.get(at ^ 1) {
                proof.sides |= (at as u32 & 1) << (proof.path.len() / 32);
                proof.path.extend_from_slice(sibling);
            }
        }
        proof
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_its_own_item_role_and_federation_only() {
        let (key, federation) = (SigningKey::from_bytes(&[7; 32]), [1; 32]);
        for size in [1_usize, 2, 3, 5, 6, 13] {
            let tree = Tree::new((0..size).map(|item| leaf(&item)).collect());
            let signature = Signature::new(&key, Role::Provider, &federation, tree.root());
            for item in 0..size {
                let proof = tree.proof(item, signature);
                assert!(proof.proves(Role::Provider, &federation, leaf(&item)), "{item} of {size}");
                assert!(!proof.proves(Role::Provider, &federation, leaf(&(item + 1))));
                assert!(!proof.proves(Role::Buyer, &federation, leaf(&item)));
                assert!(!proof.proves(Role::Provider, &[2; 32], leaf(&item)));
            }
        }
    }
}
