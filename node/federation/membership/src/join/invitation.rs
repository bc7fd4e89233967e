//! Invitation tokens: single-use, signed by the inviter, and encoded as one line of text.

use super::InvitationError;
use consensus_base::codec;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, RegionName};
use serde::{Deserialize, Serialize};

pub(super) const PREFIX: &str = "causeway-join-1-";
/// Maximum token length, in characters.
const TOKEN_CHARS_MAX: usize = 24 << 10;
/// Format version of the body.
const VERSION: u8 = 1;

/// A member's invitation to a new region. The nonce limits it to one admission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The federation and its epoch.
    pub federation: Federation,
    /// The federation's display name.
    pub federation_name: String,
    /// The inviting member.
    pub inviter: MemberId,
    /// The inviter's transport key. The joiner connects only to the peer that holds it.
    pub inviter_transport_key: [u8; 32],
    /// Where the inviter listens, as multiaddrs.
    pub inviter_addresses: Vec<String>,
    /// Only this transport key may use it, if given.
    pub joiner_key: Option<[u8; 32]>,
    /// Only this region may use it, if given.
    pub region: Option<RegionName>,
    /// Enterprise codes that the new member may register under.
    pub enterprises: Vec<String>,
    /// Expiry time; the invitation is invalid from this instant.
    pub expires_at: Timestamp,
    /// Consumed by the admission, which prevents reuse.
    pub nonce: [u8; 16],
}

/// A parsed token with a verified signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The decoded invitation.
    pub invitation: Invitation,
    /// The key that signed it.
    pub signing_key: [u8; 32],
    /// The envelope as signed.
    pub envelope: Vec<u8>,
}

impl Invitation {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("an invitation has only plain fields")
    }
}

impl Token {
    /// Encodes a signed invitation as token text.
    pub fn text(envelope: &Envelope) -> String {
        format!("{PREFIX}{}", data_encoding::BASE64URL_NOPAD.encode(&envelope.to_bytes()))
    }

    /// Parses token text and verifies its signature.
    pub fn parse(text: &str) -> Result<Self, InvitationError> {
        let body = text.trim().strip_prefix(PREFIX).filter(|body| body.len() <= TOKEN_CHARS_MAX);
        let bytes = body.and_then(|body| data_encoding::BASE64URL_NOPAD.decode(body.as_bytes()).ok());
        Self::open(bytes.ok_or(InvitationError::Malformed)?)
    }

    /// Decodes the envelope and verifies its signature. Does not check that the key belongs to a member.
    pub fn open(bytes: Vec<u8>) -> Result<Self, InvitationError> {
        if bytes.len() > TOKEN_CHARS_MAX {
            return Err(InvitationError::Malformed);
        }
        let envelope: Envelope = Envelope::from_bytes(&bytes).map_err(|_| InvitationError::Malformed)?;
        let federation = envelope.federation;
        envelope.verify(StatementKind::Invitation, &federation).map_err(|_| InvitationError::Signature)?;
        let invitation: Invitation =
            codec::decode(VERSION, &envelope.body, TOKEN_CHARS_MAX).map_err(|_| InvitationError::Malformed)?;
        if invitation.federation != federation {
            return Err(InvitationError::Federation);
        }
        Ok(Self { invitation, signing_key: envelope.key, envelope: bytes })
    }

    /// Checks that the invitation is unexpired at `now` and valid for this region and key.
    pub fn check(&self, now: Timestamp, region: &RegionName, transport_key: &[u8; 32]) -> Result<(), InvitationError> {
        let invitation = &self.invitation;
        if now >= invitation.expires_at {
            let expired_at = jiff::Timestamp::from_millisecond(invitation.expires_at.0.cast_signed())
                .map_or_else(|_| "an unknown time".to_owned(), |at| at.to_string());
            return Err(InvitationError::Expired { expired_at });
        }
        if let Some(invited) = &invitation.region
            && invited != region
        {
            return Err(InvitationError::Region { invited: invited.to_string(), region: region.to_string() });
        }
        if invitation.joiner_key.is_some_and(|key| key != *transport_key) {
            return Err(InvitationError::Joiner);
        }
        Ok(())
    }
}
