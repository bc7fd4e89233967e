//! Applies the changes of a region's pair of nodes.

use super::members::check_addresses;
use super::{CommandContext, invalid};
use crate::command::NewKey;
use crate::keys;
use crate::member::{KeySpan, Standing};
use crate::pair::Request;
use crate::response::{Refusal, Response};
use crate::row::{load, store};
use crate::witness::{PAIRS_FROM, PairChange, PairRow};
use cpi::ids::MemberId;

impl CommandContext<'_, '_> {
    /// An outdated request for the record is not refused: its sender reads the record afterwards. A suspended member may
    /// send changes too, since its writes depend on them.
    pub(super) fn change_pair(&mut self, change: PairChange) -> Result<Response, Refusal> {
        let mut member = self.signer.clone();
        if self.summary.ring_version < PAIRS_FROM {
            return Err(invalid("command", "one that the ring version supports"));
        }
        if member.standing == Standing::Expelled {
            return Err(Refusal::SignerNotActive { member: member.member });
        }
        let key = keys::pair(member.member);
        let row: Option<PairRow> = load(self.kv, &key);
        let (current, installed) = row.map_or((None, 0), |row| (Some(row.record), row.installed));
        match change {
            PairChange::Record(request) => {
                if let Some(record) = request.apply(current) {
                    store(self.kv, key, &PairRow { record, installed });
                }
            }
            PairChange::Install { record: first, transport_key, staged_key, addresses } => {
                let record = Request::Set(first).apply(current).or(current).unwrap_or(first);
                if (record.generation, record.active) != (first.generation, first.active) {
                    return Err(Refusal::RevisionMismatch { expected: first.generation, found: record.generation });
                }
                if installed < record.generation {
                    check_addresses(&addresses)?;
                    self.check_transport_key(&transport_key, record.generation)?;
                    member.transport_keys.retain(|span| Some(span.key) == staged_key);
                    member.transport_keys.insert(0, KeySpan { key: transport_key.key, until: None });
                    if !addresses.is_empty() {
                        member.addresses = addresses;
                    }
                    member.raft_id = self.summary.next_raft_id;
                    self.summary.next_raft_id += 1;
                    store(self.kv, key, &PairRow { record, installed: record.generation });
                    return Ok(self.change_member(member));
                }
            }
        }
        Ok(Response::MemberChanged { member: member.member, revision: member.revision, raft_id: member.raft_id })
    }

    /// The key may be an earlier one of the signer: a region that is restored from a backup returns to it.
    fn check_transport_key(&self, new: &NewKey, generation: u64) -> Result<(), Refusal> {
        if !new.holds(&NewKey::claim(&self.summary.federation, self.signer.member, generation)) {
            return Err(invalid("transport_key", "a proof that the member has the new key"));
        }
        let index = keys::join(keys::TRANSPORTS, &[&new.key]);
        if load::<MemberId>(self.kv, &index) == Some(self.signer.member) {
            return Ok(());
        }
        self.taken(&index, "the transport key")
    }
}
