//! A guest as a key of a table, and as the text `PSEUDONYM@REGION`.

use consensus_core::admission::{Guest, Pseudonym};
use cpi::ids::MemberId;
use node_api::problem::{ApiError, Code};
use node_membership::known::KnownMembers;
use node_storage::Key;
use serde::Deserialize;

/// The origin, then a byte that says whether a pseudonym follows, then the pseudonym or zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct GuestKey(pub Guest);

type KeyParts = (MemberId, (u8, [u8; Pseudonym::BYTES]));

impl Key for GuestKey {
    const BYTES: Option<usize> = <KeyParts as Key>::BYTES;

    fn write_key(&self, out: &mut Vec<u8>) {
        let Guest { origin, pseudonym } = self.0;
        let parts: KeyParts = (origin, pseudonym.map_or((0, [0; Pseudonym::BYTES]), |named| (1, named.0)));
        parts.write_key(out);
    }

    fn read_key(bytes: &[u8]) -> Option<Self> {
        let (origin, (is_named, pseudonym)) = KeyParts::read_key(bytes)?;
        Some(Self(Guest { origin, pseudonym: (is_named == 1).then_some(Pseudonym(pseudonym)) }))
    }
}

pub(crate) fn text_of(guest: Guest, members: &KnownMembers) -> String {
    guest.name(&members.region(guest.origin))
}

/// Reads what [`text_of`] writes. A region that has left the federation is named by its member id.
pub(crate) fn parse(text: &str, members: &KnownMembers) -> Result<Guest, ApiError> {
    let invalid = || {
        let expected = "expected PSEUDONYM@REGION or unnamed@REGION, where a pseudonym has 24 hex digits";
        ApiError::parameter("guest", expected).hint("`causeway guest list` at the provider shows the guests.")
    };

    let (name, region) = text.split_once('@').ok_or_else(invalid)?;
    let pseudonym = match name {
        Guest::UNNAMED => None,
        _ => Some(name.parse().map_err(|_| invalid())?),
    };
    Ok(Guest { origin: member_of(region, members)?, pseudonym })
}

pub(crate) fn member_of(region: &str, members: &KnownMembers) -> Result<MemberId, ApiError> {
    let members = members.load();
    let named = members.iter().filter(|(_, known)| known.place.region.as_str() == region);
    let member = named.max_by_key(|(_, known)| known.active).map(|(member, _)| *member);

    member.or_else(|| region.parse().ok()).ok_or_else(|| {
        ApiError::new(Code::NotFound, format!("there is no region {region:.64}")).hint("See `causeway member list`.")
    })
}
