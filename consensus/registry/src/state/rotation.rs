//! Applies the two steps of a key rotation: adding the new keys, and retiring all others.

use super::{CommandContext, check_revision, invalid};
use crate::command::NewKey;
use crate::keys;
use crate::member::{KEYS_MAX, KeySpan};
use crate::response::{Refusal, Response};

impl CommandContext<'_, '_> {
    pub(super) fn add_keys(
        &mut self,
        expected_revision: u64,
        transport: &NewKey,
        signing: &NewKey,
    ) -> Result<Response, Refusal> {
        let mut record = self.signer.clone();
        check_revision(expected_revision, record.revision)?;
        let claim = NewKey::claim(&self.summary.federation, record.member, record.revision);
        for (field, what, table, new, spans) in [
            ("transport_key", "the transport key", keys::TRANSPORTS, transport, &mut record.transport_keys),
            ("signing_key", "the signing key", keys::SIGNERS, signing, &mut record.signing_keys),
        ] {
            if !new.holds(&claim) {
                return Err(invalid(field, "a proof that the member has the new key"));
            }
            self.taken(&keys::join(table, &[&new.key]), what)?;
            spans.retain(|span| span.until.is_none_or(|until| self.summary.time < until));
            if spans.len() >= KEYS_MAX {
                return Err(invalid(field, format!("at most {KEYS_MAX} valid keys")));
            }
            spans.push(KeySpan { key: new.key, until: None });
        }
        Ok(self.change_member(record))
    }

    /// The retired keys stay in the key indexes, so no member can register them again.
    pub(super) fn retire_keys(&mut self, transport_key: &[u8; 32]) -> Result<Response, Refusal> {
        let mut record = self.signer.clone();
        for (field, kept, spans) in [
            ("transport_key", transport_key, &mut record.transport_keys),
            ("signing_key", &self.statement.key, &mut record.signing_keys),
        ] {
            spans.retain(|span| span.key == *kept && span.until.is_none());
            if spans.is_empty() {
                return Err(invalid(field, "a key of the member that does not expire"));
            }
        }
        if record == *self.signer {
            // A retry after a lost response.
            return Ok(Response::MemberChanged {
                member: record.member,
                revision: record.revision,
                raft_id: record.raft_id,
            });
        }
        Ok(self.change_member(record))
    }
}
