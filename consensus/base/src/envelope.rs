//! Signed statements: a body and a member's signature over its exact bytes.
//!
//! The signature (ed25519, verified strictly) covers a domain separator, the kind, the federation, its epoch, the
//! signer's sequence number and the body as sent. Envelopes are stored and relayed unchanged; the body is never
//! re-encoded to check a signature. Drivers sign and verify, so the state machines see only verified statements.

use crate::codec;
use crate::codec::CodecError;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};

/// Format version of the envelope.
const VERSION: u8 = 1;
/// Domain separator: distinguishes these signatures from other uses of the same key.
const DOMAIN: &[u8] = b"causeway/statement/1\0";
/// The largest body, in bytes: a registry command is at most this long.
pub const BODY_BYTES_MAX: usize = 256 << 10;
/// The largest envelope, in bytes: the body plus framing.
pub const ENVELOPE_BYTES_MAX: usize = BODY_BYTES_MAX + 256;

/// The type of a statement. It is signed, so a statement cannot be replayed as another kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StatementKind {
    /// A registry command.
    RegistryCommand,
    /// A region's capacity digest.
    Digest,
    /// A provider's offer.
    Offer,
    /// A provider's decline.
    Decline,
    /// A provider's acceptance of an award.
    Acceptance,
    /// A request to join, signed by the joiner.
    JoinRequest,
    /// A member's approval of a joiner.
    Approval,
    /// An invitation.
    Invitation,
    /// A commit beacon of the registry's leader.
    Beacon,
    /// A batch of one provider's offers, declines, acceptances and run ends for one origin, as hashes of their bytes.
    ProviderStatements,
    /// A member's vote on a proposal.
    Vote,
    /// One region's record of where a task has been.
    Residency,
    /// A region's permission for another region's project to read a dataset.
    DatasetGrant,
}

/// Which federation a statement belongs to, and in which of its epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Federation {
    /// SHA-256 of the genesis.
    pub id: [u8; 32],
    /// Raised by disaster recovery only.
    pub epoch: u64,
}

/// A statement with its signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The type of the statement.
    pub kind: StatementKind,
    /// The federation and epoch in which the statement is valid.
    pub federation: Federation,
    /// The signer's ed25519 key.
    pub key: [u8; 32],
    /// The signer's sequence number, used only for deduplication.
    pub sequence: u64,
    /// The statement, as the signer encoded it.
    #[serde(with = "codec::bytes")]
    pub body: Vec<u8>,
    /// The 64-byte ed25519 signature.
    #[serde(with = "codec::bytes")]
    pub signature: Vec<u8>,
}

/// Why an envelope was rejected.
///
/// Do not reword these messages. The registry copies them into refusals, which are part of the replica hash.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The bytes are not an envelope.
    #[error("not a signed statement")]
    Codec(#[from] CodecError),
    /// The statement is not of the expected kind.
    #[error("a statement of kind {found:?} stands where {expected:?} was expected")]
    Kind {
        /// The kind that was received.
        found: StatementKind,
        /// The kind that the caller expected.
        expected: StatementKind,
    },
    /// The statement belongs to another federation, or to another epoch of this one.
    #[error("the statement belongs to another federation or epoch")]
    Federation,
    /// The key is not a valid ed25519 key.
    #[error("the signer's key is not an ed25519 key")]
    Key,
    /// The signature is invalid.
    #[error("the signature does not hold")]
    Signature,
}

fn signed_bytes(kind: StatementKind, federation: &Federation, sequence: u64, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(DOMAIN.len() + body.len() + 64);
    out.extend_from_slice(DOMAIN);
    out.push(kind as u8);
    out.extend_from_slice(&federation.id);
    out.extend_from_slice(&federation.epoch.to_be_bytes());
    out.extend_from_slice(&sequence.to_be_bytes());
    out.extend_from_slice(&(body.len() as u64).to_be_bytes());
    out.extend_from_slice(body);
    out
}

impl Envelope {
    /// Signs `body`.
    pub fn seal(
        kind: StatementKind,
        federation: Federation,
        signer: &SigningKey,
        sequence: u64,
        body: Vec<u8>,
    ) -> Self {
        let signature = signer.sign(&signed_bytes(kind, &federation, sequence, &body)).to_bytes().to_vec();
        Self { kind, federation, key: signer.verifying_key().to_bytes(), sequence, body, signature }
    }

    /// Encodes the envelope for the wire and for storage.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("an envelope has only plain fields")
    }

    /// Decodes an envelope without verifying it, for callers that must see the claimed signer to decide how to verify
    /// it.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let envelope: Self = codec::decode(VERSION, bytes, ENVELOPE_BYTES_MAX)?;
        // The signature does not cover the varint encoding. A copy with longer varints would verify too, but have
        // another hash, and look like a second statement with the same sequence number.
        if envelope.to_bytes() == bytes {
            Ok(envelope)
        } else {
            Err(CodecError::Rewritten { what: "signed statement" })
        }
    }

    /// Decodes and verifies an envelope of the `expected` kind in `federation`. The caller must check who owns the key.
    pub fn open(bytes: &[u8], expected: StatementKind, federation: &Federation) -> Result<Self, OpenError> {
        let envelope = Self::from_bytes(bytes)?;
        envelope.verify(expected, federation)?;
        Ok(envelope)
    }

    /// Decodes an envelope whose exact bytes this node has verified before. Checks everything except the signature.
    pub fn read(bytes: &[u8], expected: StatementKind, federation: &Federation) -> Result<Self, OpenError> {
        let envelope = Self::from_bytes(bytes)?;
        envelope.belongs(expected, federation)?;
        Ok(envelope)
    }

    fn belongs(&self, expected: StatementKind, federation: &Federation) -> Result<(), OpenError> {
        if self.kind != expected {
            return Err(OpenError::Kind { found: self.kind, expected });
        }
        if self.federation == *federation { Ok(()) } else { Err(OpenError::Federation) }
    }

    /// Verifies the kind, federation and signature of a decoded envelope.
    pub fn verify(&self, expected: StatementKind, federation: &Federation) -> Result<(), OpenError> {
        self.belongs(expected, federation)?;
        let key = VerifyingKey::from_bytes(&self.key).map_err(|_| OpenError::Key)?;
        let signature = Signature::from_slice(&self.signature).map_err(|_| OpenError::Signature)?;
        key.verify_strict(&signed_bytes(self.kind, &self.federation, self.sequence, &self.body), &signature)
            .map_err(|_| OpenError::Signature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_non_canonical_encoding_is_rejected() {
        let (kind, federation) = (StatementKind::Vote, Federation { id: [1; 32], epoch: 0 });
        let bytes = Envelope::seal(kind, federation, &SigningKey::from_bytes(&[2; 32]), 7, b"body".to_vec()).to_bytes();
        assert!(Envelope::open(&bytes, kind, &federation).is_ok());
        // Version, kind, federation and key precede the sequence number, which is re-encoded in three bytes instead of
        // one.
        let at = 1 + 1 + 33 + 32;
        assert_eq!(bytes[at], 7);
        let longer = [&bytes[..at], &[251, 7, 0], &bytes[at + 1..]].concat();
        assert!(matches!(
            Envelope::open(&longer, kind, &federation),
            Err(OpenError::Codec(CodecError::Rewritten { .. }))
        ));
    }
}
