//! Key layout of the registry's state. The first byte names the table; numbers are big-endian so that they sort.

use cpi::ids::{MemberId, StableKey};

/// Format version of the state's rows.
pub(super) const ROW_VERSION: u8 = 3;

/// The summary row: federation, counters, registry time, replica hash.
pub const SUMMARY: &[u8] = b"A";
/// The federation's policy.
pub const POLICY: &[u8] = b"P";
/// Raft metadata: the applied log id and membership. Not part of the replica hash.
pub const RAFT: &[u8] = b"R";

/// Members by id.
pub const MEMBERS: u8 = b'M';
/// Member by signing key.
pub const SIGNERS: u8 = b'K';
/// Member by transport key.
pub const TRANSPORTS: u8 = b'T';
/// Member by region name.
pub const REGIONS: u8 = b'N';
/// Used invitation nonces.
pub const NONCES: u8 = b'V';
/// Revoked invitations, by inviter and nonce.
pub const REVOKED: u8 = b'Q';
/// The last holder of each enterprise code that was removed without that member's vote, by code.
pub const RESERVED_CODES: u8 = b'F';
/// Sequence windows by signing key.
pub const WINDOWS: u8 = b'W';
/// Outcomes by signing key and sequence.
pub const OUTCOMES: u8 = b'O';
/// Identifiers by stable key.
pub const IDENTIFIERS: u8 = b'I';
/// Revisions that were replaced, by stable key and revision.
pub const HISTORY: u8 = b'H';
/// Indexes by dimension, value and stable key.
pub const INDEX: u8 = b'X';
/// Statistics by dimension, value and measure.
pub const STATISTICS: u8 = b'S';
/// Dictionary releases by number.
pub const RELEASES: u8 = b'D';
/// Chunks of dictionary releases, by release number and chunk index.
pub const CHUNKS: u8 = b'C';

/// The recovery that began each epoch after the first, by epoch.
pub const RECOVERIES: u8 = b'E';
/// The active node of each region that has had a standby, by member.
pub const PAIRS: u8 = b'G';

/// The rules that extend the policy.
pub(super) const RULES: &[u8] = b"B";
/// Absences and probations, by member.
pub(super) const ELECTORS: u8 = b'L';
/// Open proposals and their votes, by id.
pub(super) const BALLOTS: u8 = b'U';
/// The publishers of dictionary releases, by release number.
pub(super) const PUBLICATIONS: u8 = b'J';

/// The key of a member's pair.
pub fn pair(member: MemberId) -> Vec<u8> {
    join(PAIRS, &[&member.0.to_be_bytes()])
}

/// Builds a key of `table` from its parts.
pub fn join(table: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(table);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

/// The key of a member's record.
pub fn member(member: MemberId) -> Vec<u8> {
    join(MEMBERS, &[&member.0.to_be_bytes()])
}

/// The key that marks an invitation of `inviter` as revoked.
pub fn revoked(inviter: MemberId, nonce: &[u8; 16]) -> Vec<u8> {
    join(REVOKED, &[&inviter.0.to_be_bytes(), nonce])
}

/// The key of an identifier's current revision.
pub fn identifier(key: &StableKey) -> Vec<u8> {
    join(IDENTIFIERS, &[&key.0])
}

/// The key of a superseded revision of an identifier.
pub fn revision(key: &StableKey, revision: u64) -> Vec<u8> {
    join(HISTORY, &[&key.0, &revision.to_be_bytes()])
}

/// The key of a command's stored outcome.
pub fn outcome(signer: &[u8; 32], sequence: u64) -> Vec<u8> {
    join(OUTCOMES, &[signer, &sequence.to_be_bytes()])
}
