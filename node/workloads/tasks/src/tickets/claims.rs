//! The format of a ticket: `cwt_CLAIMS.SIGNATURE`, both in unpadded Base64url, with the claims as JSON.
//!
//! The Ed25519 signature covers a domain separator, the federation's id and the claims as sent. It does not cover the
//! federation's epoch, because tickets are needed most after a disaster, which may raise it.

use cpi::ids::{MemberId, TaskId};
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use node_api::access::Permissions;
use node_api::problem::{ApiError, Code};
use node_api::tasks::ticket::TICKET_PREFIX;
use node_membership::known::KnownMembers;
use serde::{Deserialize, Serialize};

const DOMAIN: &[u8] = b"causeway/ticket/1\0";
const TICKET_BYTES_MAX: usize = 1024;

/// What the origin signs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    pub task: TaskId,
    pub origin: MemberId,
    /// The user's name at the origin, encrypted with the task's key.
    pub user: String,
    /// The public id of the token or session that requested the ticket; `None` for the node's API key.
    pub token: Option<String>,
    pub permissions: Permissions,
    /// Unix time in seconds.
    pub expires_s: u64,
}

/// The response to a ticket that is not accepted.
pub(super) fn refused(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::Unauthenticated, detail)
        .hint("Get a new ticket at the task's origin: `causeway task ticket ID`.")
}

fn signed_bytes(federation: &[u8; 32], claims: &str) -> Vec<u8> {
    [DOMAIN, federation, claims.as_bytes()].concat()
}

impl Claims {
    /// Returns the ticket.
    pub fn sign(&self, federation: &[u8; 32], key: &SigningKey) -> String {
        let claims = BASE64URL_NOPAD.encode(&serde_json::to_vec(self).expect("claims are plain data"));
        let signature = key.sign(&signed_bytes(federation, &claims));
        format!("{TICKET_PREFIX}{claims}.{}", BASE64URL_NOPAD.encode(&signature.to_bytes()))
    }

    /// Returns the claims of a ticket that an active member signed with a current key, and that has not expired.
    pub fn verify(text: &str, federation: &[u8; 32], members: &KnownMembers, now_s: u64) -> Result<Self, ApiError> {
        let parse = || {
            let (encoded, signature) = text.strip_prefix(TICKET_PREFIX)?.split_once('.')?;
            let claims: Self = serde_json::from_slice(&BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?).ok()?;
            let signature = Signature::from_slice(&BASE64URL_NOPAD.decode(signature.as_bytes()).ok()?).ok()?;
            Some((claims, signed_bytes(federation, encoded), signature))
        };
        let parsed = if text.len() <= TICKET_BYTES_MAX { parse() } else { None };
        let (claims, signed, signature) = parsed.ok_or_else(|| refused("the ticket is malformed"))?;
        let members = members.load();
        let keys = members.get(&claims.origin).filter(|origin| origin.active).map(|origin| &origin.signing_keys);
        let signs = |key| VerifyingKey::from_bytes(key).is_ok_and(|key| key.verify_strict(&signed, &signature).is_ok());
        // One message for all causes, so that outsiders learn nothing about the members.
        if !keys.into_iter().flatten().any(signs) {
            return Err(refused("the ticket is not signed with a current key of an active member"));
        }
        if now_s >= claims.expires_s {
            return Err(refused(format!("the ticket expired at {}", claims.expires_at())));
        }
        Ok(claims)
    }

    /// The expiry in RFC 3339.
    pub fn expires_at(&self) -> String {
        node_api::time::rfc3339(consensus_base::time::Timestamp(self.expires_s.saturating_mul(1000)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::RegionPlace;
    use node_api::access::Permission;
    use node_membership::known::KnownMember;

    const FEDERATION: [u8; 32] = [7; 32];

    fn key(seed: u8) -> SigningKey {
        SigningKey::from_bytes(&[seed; 32])
    }

    fn members(id: u64, active: bool, seeds: &[u8]) -> KnownMembers {
        let place = RegionPlace { region: "r".parse().expect("a name"), city: String::new(), country: String::new() };
        let signing_keys = seeds.iter().map(|seed| key(*seed).verifying_key().to_bytes()).collect();
        let members = KnownMembers::default();
        members.set([(MemberId(id), KnownMember { place, active, signing_keys })].into());
        members
    }

    fn claims() -> Claims {
        Claims {
            task: TaskId([1; 16]),
            origin: MemberId(1),
            user: "u".repeat(63),
            token: Some("0123456789abcdef".to_owned()),
            permissions: vec![Permission::View, Permission::Cancel, Permission::Logs, Permission::Outputs].into(),
            expires_s: 100,
        }
    }

    #[test]
    fn a_ticket_needs_a_current_key_of_its_active_origin() {
        let ticket = claims().sign(&FEDERATION, &key(1));
        let verify = |members| Claims::verify(&ticket, &FEDERATION, &members, 99).ok();
        assert_eq!(verify(members(1, true, &[1])), Some(claims()));
        assert_eq!(verify(members(1, true, &[2, 1])), Some(claims()), "during a rotation");
        assert_eq!(verify(members(1, true, &[2])), None, "after a rotation");
        assert_eq!(verify(members(1, false, &[1])), None, "suspended");
        assert_eq!(verify(members(2, true, &[1])), None, "expelled, or another member's key");
    }

    #[test]
    fn an_expired_foreign_or_altered_ticket_is_refused() {
        let (ticket, members) = (claims().sign(&FEDERATION, &key(1)), members(1, true, &[1]));
        let refusal = |text: &str, federation, now_s| {
            Claims::verify(text, &federation, &members, now_s).expect_err("it is refused").detail
        };
        assert!(refusal(&ticket, FEDERATION, 100).contains("expired at 1970-01-01T00:01:40"));
        assert!(refusal(&ticket, [8; 32], 0).contains("not signed"));
        let longer = Claims { expires_s: 200, ..claims() }.sign(&FEDERATION, &key(2));
        let spliced = [longer.split_once('.').expect("two parts").0, ticket.split_once('.').expect("two parts").1];
        assert!(refusal(&spliced.join("."), FEDERATION, 0).contains("not signed"));
        for end in 0..ticket.len() {
            assert!(refusal(&ticket[..end], FEDERATION, 0).contains("malformed"));
        }
    }
}
