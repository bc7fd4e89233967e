//! The released statement and log entry, which contain the released command.

use super::Command;
use crate::command::StatementError;
use crate::internal::encoding::CARRIER;
use crate::{Genesis, internal};
use consensus_base::envelope::{Envelope, Federation};
use consensus_base::time::Timestamp;

/// A command with a verified signature. Drivers create these; state machines never see unverified commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The signing key.
    pub key: [u8; 32],
    /// The signer's sequence number.
    pub sequence: u64,
    /// The decoded command.
    pub command: Command,
    /// SHA-256 of the envelope as sent.
    pub digest: [u8; 32],
    /// The envelope as sent.
    pub envelope: Vec<u8>,
}

impl Statement {
    /// Decodes and verifies an envelope.
    pub fn open(envelope: Vec<u8>, federation: &Federation) -> Result<Self, StatementError> {
        internal::Statement::open(envelope, federation).map(Self::from_internal)
    }

    /// The ring version that the statement requires.
    pub fn ring_version(&self) -> u32 {
        self.to_internal().command.ring_version()
    }

    fn from_internal(statement: internal::Statement) -> Self {
        let internal::Statement { key, sequence, command, digest, envelope } = statement;
        Self { key, sequence, command: command.into_released().unwrap_or(CARRIER), digest, envelope }
    }

    pub(super) fn to_internal(&self) -> internal::Statement {
        let Self { key, sequence, command, digest, envelope } = self.clone();
        let command = self.carried_command().unwrap_or_else(|| command.into());

        internal::Statement { key, sequence, command, digest, envelope }
    }

    /// The command that the released enum lacks, if the envelope has one.
    fn carried_command(&self) -> Option<internal::Command> {
        if self.command != CARRIER {
            return None;
        }

        let body = Envelope::from_bytes(&self.envelope).ok()?.body;
        internal::Command::from_bytes(&body).ok()
    }
}

/// A log entry: a body and the leader's timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The leader's clock when it proposed the entry; `apply` makes it monotonic.
    pub stamp: Timestamp,
    /// The content to apply.
    pub body: EntryBody,
}

/// The content of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryBody {
    /// The first entry of a federation's log.
    Genesis(Box<Genesis>),
    /// A signed command.
    Statement(Box<Statement>),
}

impl Entry {
    /// Decodes a log entry and verifies its signature.
    pub fn open(bytes: &[u8], federation: &Federation) -> Result<Self, StatementError> {
        Self::open_known(bytes, federation, |_| false)
    }

    /// Like [`Entry::open`], but skips the signature check if `is_known` returns true for the envelope's SHA-256.
    pub fn open_known(
        bytes: &[u8],
        federation: &Federation,
        is_known: impl FnOnce(&[u8; 32]) -> bool,
    ) -> Result<Self, StatementError> {
        let entry = internal::Entry::open_known(bytes, federation, is_known)?;
        let body = match entry.body {
            internal::EntryBody::Genesis(genesis) => EntryBody::Genesis(genesis),
            internal::EntryBody::Statement(statement) => {
                EntryBody::Statement(Box::new(Statement::from_internal(*statement)))
            }
        };

        Ok(Self { stamp: entry.stamp, body })
    }

    pub(super) fn to_internal(&self) -> internal::Entry {
        let body = match &self.body {
            EntryBody::Genesis(genesis) => internal::EntryBody::Genesis(genesis.clone()),
            EntryBody::Statement(statement) => internal::EntryBody::Statement(Box::new(statement.to_internal())),
        };

        internal::Entry { stamp: self.stamp, body }
    }
}
