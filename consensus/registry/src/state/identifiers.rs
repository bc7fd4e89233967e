//! Applies commands that register, revise or retire identifiers, singly or in batches.

use super::{CommandContext, check_revision, invalid};
use crate::command::{IdentifierChange, LEFT_BEHIND_FROM, NewerRegistration, REGISTRATIONS_MAX, Registration};
use crate::identifier::{IdentifierRecord, IdentifierState};
use crate::member::{MemberRecord, Standing};
use crate::response::{ChangeOutcome, ItemOutcome, Refusal, Response};
use crate::row::{load, store};
use crate::{index, keys};
use cpi::identifier::{Cpi, Relayed};
use cpi::ids::StableKey;

/// The first ring version in which identifiers of later versions are stored verbatim.
const NEWER_FROM: u32 = 2;

impl CommandContext<'_, '_> {
    pub(super) fn batch(&mut self, changes: &[IdentifierChange]) -> Result<Response, Refusal> {
        let items: usize = changes.iter().map(IdentifierChange::items).sum();
        if changes.is_empty() || changes.len() > REGISTRATIONS_MAX || items > REGISTRATIONS_MAX {
            return Err(invalid("batch", format!("1 to {REGISTRATIONS_MAX} identifiers")));
        }
        let one = |change: &IdentifierChange| match change {
            IdentifierChange::Register { items, release } => self.register(items, *release),
            IdentifierChange::Revise { key, expected_revision, text, release } => {
                self.revise(key, *expected_revision, text, *release)
            }
            IdentifierChange::Retire { key, expected_revision, successor } => {
                self.retire(key, *expected_revision, *successor)
            }
        };
        Ok(Response::Batch(changes.iter().map(one).map(|made| made.unwrap_or_else(ChangeOutcome::Refused)).collect()))
    }

    pub(super) fn register(&mut self, items: &[Registration], release: u32) -> Result<ChangeOutcome, Refusal> {
        if items.is_empty() || items.len() > REGISTRATIONS_MAX {
            return Err(invalid("items", format!("1 to {REGISTRATIONS_MAX} identifiers")));
        }
        Ok(ChangeOutcome::Registered(
            items
                .iter()
                .map(|item| self.register_one(&item.text, None, release).unwrap_or_else(ItemOutcome::Refused))
                .collect(),
        ))
    }

    /// Registers identifiers that cannot be decoded. The owner supplies the key.
    pub(super) fn register_newer(&mut self, items: &[NewerRegistration]) -> Result<ChangeOutcome, Refusal> {
        if self.summary.ring_version < NEWER_FROM {
            return Err(invalid("command", format!("ring version {NEWER_FROM}")));
        }
        if items.is_empty() || items.len() > REGISTRATIONS_MAX {
            return Err(invalid("items", format!("1 to {REGISTRATIONS_MAX} identifiers")));
        }
        // Release 0: these were not checked against a dictionary.
        let one = |item: &NewerRegistration| self.register_one(&item.text, Some(item.key), 0);
        Ok(ChangeOutcome::Registered(
            items.iter().map(one).map(|made| made.unwrap_or_else(ItemOutcome::Refused)).collect(),
        ))
    }

    /// Parses a text by the rules of the current ring version, even if this release could decode more.
    fn parse(&self, text: &str) -> Result<Relayed, Refusal> {
        let identifier = if self.summary.ring_version < NEWER_FROM {
            Cpi::parse(text).map(Relayed::Known).map_err(|error| invalid("text", error.to_string()))?
        } else {
            Relayed::parse(text).map_err(|_| invalid("text", "an identifier that holds its check"))?
        };
        if identifier.as_str() != text {
            return Err(invalid("text", format!("the canonical form {}", identifier.as_str())));
        }
        let enterprise = identifier.enterprise();
        if !self.signer.enterprises.iter().any(|code| code == enterprise) {
            let (enterprise, member) = (enterprise.to_owned(), self.signer.member);
            return Err(Refusal::ForeignEnterprise { enterprise, member });
        }
        Ok(identifier)
    }

    fn record(&self, key: StableKey, revision: u64, text: &str, release: u32) -> IdentifierRecord {
        IdentifierRecord {
            key,
            revision,
            text: text.to_owned(),
            owner: self.signer.member,
            state: IdentifierState::Registered,
            release,
            committed_at: self.summary.time,
            index: self.index,
            signer: self.statement.key,
            statement: self.statement.digest,
        }
    }

    /// Writes a revision; the one that it replaces moves to the history.
    fn put_identifier(&mut self, record: &IdentifierRecord, before: Option<&IdentifierRecord>) {
        if let Some(before) = before {
            store(self.kv, keys::revision(&before.key, before.revision), before);
        }
        store(self.kv, keys::identifier(&record.key), record);
    }

    fn register_one(&mut self, text: &str, stated: Option<StableKey>, release: u32) -> Result<ItemOutcome, Refusal> {
        let identifier = self.parse(text)?;
        let key = match (identifier.stable_key(), stated) {
            (Some(found), Some(expected)) if found != expected => {
                return Err(Refusal::OtherIdentity { expected, found });
            }
            (Some(key), _) | (None, Some(key)) => key,
            (None, None) => return Err(invalid("key", "the stable key of an identifier that nobody here can decode")),
        };
        if let Some(present) = load::<IdentifierRecord>(self.kv, &keys::identifier(&key)) {
            let since = load::<IdentifierRecord>(self.kv, &keys::revision(&key, 1))
                .map_or(present.committed_at, |r| r.committed_at);
            if self.is_disproved(&present, &identifier) || self.is_left_behind(&present, &identifier) {
                return Ok(self.take_over(&present, &identifier, release));
            }
            return match present.state {
                _ if present.owner != self.signer.member => {
                    Err(Refusal::OwnedByOther { key, owner: present.owner, since })
                }
                IdentifierState::Retired { .. } => Err(Refusal::Retired { key }),
                IdentifierState::Registered if present.text == text => {
                    Ok(ItemOutcome::Unchanged { key, revision: present.revision })
                }
                IdentifierState::Registered => Err(Refusal::RevisionMismatch { expected: 0, found: present.revision }),
            };
        }
        let record = self.record(key, 1, text, release);
        self.put_identifier(&record, None);
        index::add(self.kv, &mut self.sums, &key, &identifier);
        Ok(ItemOutcome::Registered { key, revision: 1 })
    }

    /// Whether an unverified, owner-supplied key turns out to belong to another enterprise. The enterprise is part of
    /// the key.
    fn is_disproved(&self, present: &IdentifierRecord, identifier: &Relayed) -> bool {
        present.owner != self.signer.member
            && identifier.stable_key().is_some()
            && matches!(Relayed::parse(&present.text), Ok(Relayed::Newer(newer)) if newer.enterprise() != identifier.enterprise())
    }

    /// Whether the owner was expelled, so that a member with the same enterprise code may take over the identifier.
    fn is_left_behind(&self, present: &IdentifierRecord, identifier: &Relayed) -> bool {
        let is_expelled = |owner: MemberRecord| owner.standing == Standing::Expelled;
        self.summary.ring_version >= LEFT_BEHIND_FROM
            && present.owner != self.signer.member
            && present.state == IdentifierState::Registered
            && load::<MemberRecord>(self.kv, &keys::member(present.owner)).is_some_and(is_expelled)
            && Relayed::parse(&present.text).is_ok_and(|before| before.enterprise() == identifier.enterprise())
    }

    fn take_over(&mut self, present: &IdentifierRecord, identifier: &Relayed, release: u32) -> ItemOutcome {
        let (key, revision) = (present.key, present.revision + 1);
        if present.state == IdentifierState::Registered {
            self.remove_from_index(present);
        }
        let record = self.record(key, revision, identifier.as_str(), release);
        self.put_identifier(&record, Some(present));
        index::add(self.kv, &mut self.sums, &key, identifier);
        ItemOutcome::Registered { key, revision }
    }

    fn remove_from_index(&mut self, present: &IdentifierRecord) {
        let before = Relayed::parse(&present.text).expect("the identifier was validated when it was stored");
        index::remove(self.kv, &mut self.sums, &present.key, &before);
    }

    fn owned(&self, key: &StableKey, expected_revision: u64) -> Result<IdentifierRecord, Refusal> {
        let present: IdentifierRecord = load(self.kv, &keys::identifier(key))
            .ok_or_else(|| Refusal::NotFound { what: format!("identifier {key}") })?;
        if present.owner != self.signer.member {
            return Err(Refusal::OwnedByOther { key: *key, owner: present.owner, since: present.committed_at });
        }
        if let IdentifierState::Retired { .. } = present.state {
            return Err(Refusal::Retired { key: *key });
        }
        check_revision(expected_revision, present.revision)?;
        Ok(present)
    }

    pub(super) fn revise(
        &mut self,
        key: &StableKey,
        expected: u64,
        text: &str,
        release: u32,
    ) -> Result<ChangeOutcome, Refusal> {
        let present = self.owned(key, expected)?;
        let identifier = self.parse(text)?;
        // If the text cannot be decoded, trust the owner that it names the same resource.
        if let Some(found) = identifier.stable_key().filter(|found| found != key) {
            return Err(Refusal::OtherIdentity { expected: *key, found });
        }
        self.remove_from_index(&present);
        let record = self.record(*key, present.revision + 1, text, release);
        self.put_identifier(&record, Some(&present));
        index::add(self.kv, &mut self.sums, key, &identifier);
        Ok(ChangeOutcome::Changed { key: *key, revision: record.revision })
    }

    pub(super) fn retire(
        &mut self,
        key: &StableKey,
        expected: u64,
        successor: Option<StableKey>,
    ) -> Result<ChangeOutcome, Refusal> {
        let present = self.owned(key, expected)?;
        if let Some(successor) = successor
            && (successor == *key || self.kv.get(&keys::identifier(&successor)).is_none())
        {
            return Err(Refusal::NotFound { what: format!("successor {successor}") });
        }
        self.remove_from_index(&present);
        let mut record = self.record(*key, present.revision + 1, &present.text, present.release);
        record.state = IdentifierState::Retired { successor };
        self.put_identifier(&record, Some(&present));
        Ok(ChangeOutcome::Changed { key: *key, revision: record.revision })
    }
}
