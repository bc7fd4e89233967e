//! Signs billing messages as a hostile peer would: a second implementation of the format, with no checks of the content.

use super::history::{FEDERATION, key};
use consensus_base::codec;
use consensus_billing::proof::{Hash, Signature};
use consensus_billing::receipt::{Message, SignedReceipt, Verdict};
use cpi::ids::MemberId;
use ed25519_dalek::Signer as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

#[derive(Clone, Copy)]
enum Role {
    Provider,
    Buyer,
    StatementProvider,
    StatementBuyer,
    Payer,
    Payee,
}

/// Replaces every signature that `sender` makes. Those of the recipient stay as they are.
pub fn sign(message: &mut Message, sender: MemberId) {
    match message {
        Message::Receipts(batch) => {
            batch.signature = signature(sender, Role::Provider, root(batch.receipts.iter().map(leaf).collect()));
        }
        Message::Verdicts { batch, verdicts, signature: signed } => {
            for verdict in verdicts.iter_mut() {
                if let Verdict::Outdated(receipt) = verdict {
                    countersign(receipt, sender);
                }
            }
            let leaves = batch.receipts.iter().map(leaf).zip(verdicts.iter()).map(|pair| leaf(&pair));
            *signed = signature(sender, Role::Buyer, root(leaves.collect()));
        }
        Message::Agreed(receipts) => receipts.iter_mut().for_each(|receipt| countersign(receipt, sender)),
        Message::Statement(signed) => {
            let hash = leaf(&signed.statement);
            match &mut signed.response {
                None => signed.provider = signature(sender, Role::StatementProvider, hash),
                Some((response, signed)) => *signed = signature(sender, Role::StatementBuyer, leaf(&(hash, response))),
            }
        }
        Message::Payment(signed) => {
            let hash = leaf(&(&signed.payment, signed.state));
            if signed.payment.key.payer == sender {
                signed.payer = Some(signature(sender, Role::Payer, hash));
            } else {
                signed.payee = Some(signature(sender, Role::Payee, hash));
            }
        }
    }
}

/// Accepts a receipt in a batch of its own, unless its proofs are valid already.
fn countersign(signed: &mut SignedReceipt, buyer: MemberId) {
    if !signed.is_agreed() || signed.verify(&FEDERATION).is_err() {
        let signature = signature(buyer, Role::Buyer, leaf(&(leaf(&signed.receipt), Verdict::Accept)));
        signed.buyer = Some(from_fields(&(signature, 0_u32, Vec::<u8>::new())));
    }
}

fn leaf(item: &impl Serialize) -> Hash {
    Sha256::digest(codec::encode(0, item).expect("plain data")).into()
}

fn root(mut level: Vec<Hash>) -> Hash {
    while level.len() > 1 {
        let parent = |pair: &[Hash]| match pair {
            [left, right] => Sha256::digest([&[1][..], left, right].concat()).into(),
            _ => pair[0],
        };
        level = level.chunks(2).map(parent).collect();
    }
    level.pop().unwrap_or_default()
}

fn signature(member: MemberId, role: Role, root: Hash) -> Signature {
    let signature = key(member).sign(&[&b"causeway/receipts/1\0"[..], &[role as u8], &FEDERATION, &root].concat());
    from_fields(&(key(member).verifying_key().to_bytes(), signature.r_bytes(), signature.s_bytes()))
}

/// Builds a value whose fields are private. The encoding is positional.
fn from_fields<T: DeserializeOwned>(fields: &impl Serialize) -> T {
    codec::decode(0, &codec::encode(0, fields).expect("plain data"), 1 << 10).expect("the same fields")
}
