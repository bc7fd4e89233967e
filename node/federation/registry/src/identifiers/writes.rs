//! Registers, revises and retires identifiers as this member.

use super::error::IdentifierError;
use super::render::pending_view;
use super::{IdentifierService, record};
use crate::interface::{Outcome, RegistryError};
use consensus_registry::command::{COMMAND_BYTES_MAX, REGISTRATIONS_MAX};
use consensus_registry::pending::{Change, PendingView};
use consensus_registry::{Command, IdentifierState, ItemOutcome, NewerRegistration, Refusal, Registration, Response};
use cpi::identifier::{Cpi, CpiError, CpiErrorKind, NewerCpi, Relayed};
use cpi::ids::StableKey;
use node_api::identifiers::{IdentifierView, RegistrationAck};

/// An identifier after a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenIdentifier {
    /// The identifier's new state.
    pub view: IdentifierView,
    /// False if the write is stored locally but still waits for a quorum.
    pub committed: bool,
}

/// The result for one identifier in a batch.
pub type Registered = Result<WrittenIdentifier, IdentifierError>;

impl IdentifierService {
    /// Registers one identifier under this member. Registering the same text again succeeds. An identifier of a later
    /// format version needs its `key` and is stored verbatim.
    ///
    /// # Errors
    /// The text is invalid, or the registry refuses it or is unavailable.
    pub async fn register(&self, text: &str, key: Option<StableKey>) -> Result<WrittenIdentifier, IdentifierError> {
        match (Relayed::parse(text), key) {
            (Ok(Relayed::Newer(newer)), Some(key)) => {
                let command = Command::RegisterNewer(vec![NewerRegistration { key, text: newer.as_str().to_owned() }]);
                match self.registry.submit(command).await? {
                    Outcome::Pending => Ok(self.pending(key, newer.as_str(), Change::Register, 0)),
                    Outcome::Committed { response, .. } => match response.refusals().next() {
                        Some(refusal) => Err(refusal.clone().into()),
                        None => self.written(key),
                    },
                }
            }
            (Ok(Relayed::Known(cpi)), Some(expected)) if cpi.stable_key() != expected => {
                Err(Refusal::OtherIdentity { expected, found: cpi.stable_key() }.into())
            }
            // Without a key, undecodable text fails with the position of the error.
            _ => self.register_many(&[text.to_owned()]).await?.pop().expect("one result for each identifier"),
        }
    }

    /// Registers up to [`REGISTRATIONS_MAX`] identifiers in one signed command. Each succeeds or fails independently;
    /// the results are in input order.
    ///
    /// # Errors
    /// The registry is unavailable or refuses the whole command.
    pub async fn register_many(&self, texts: &[String]) -> Result<Vec<Registered>, IdentifierError> {
        let pending = |cpi: &Cpi| self.pending(cpi.stable_key(), cpi.as_str(), Change::Register, 0);
        self.register_each(texts, pending, |cpi, _| self.written(cpi.stable_key())).await
    }

    /// Like [`Self::register`], but returns only an acknowledgement and does not read the record back.
    ///
    /// # Errors
    /// As [`Self::register`].
    pub async fn register_briefly(&self, text: &str) -> Result<RegistrationAck, IdentifierError> {
        let pending = |cpi: &Cpi| RegistrationAck { key: cpi.stable_key(), revision: 0, committed: false };
        let written =
            |cpi: &Cpi, revision: u64| Ok(RegistrationAck { key: cpi.stable_key(), revision, committed: true });
        let texts = [text.to_owned()];
        self.register_each(&texts, pending, written).await?.pop().expect("one result for each identifier")
    }

    /// Registers `texts` in one command and maps each success with `pending` or `written`.
    async fn register_each<T>(
        &self,
        texts: &[String],
        pending: impl Fn(&Cpi) -> T,
        written: impl Fn(&Cpi, u64) -> Result<T, IdentifierError>,
    ) -> Result<Vec<Result<T, IdentifierError>>, IdentifierError> {
        let (dictionary, today) = (self.dictionary.current(), self.dictionary.today());
        let decoded: Vec<Result<Cpi, CpiError>> =
            texts.iter().map(|text| dictionary.decode(text, Some(today))).collect();
        let right = || decoded.iter().filter_map(|cpi| cpi.as_ref().ok());
        let items: Vec<Registration> = right().map(|cpi| Registration { text: cpi.as_str().to_owned() }).collect();
        // The command header, plus each text with its length prefix.
        let bytes = 32 + items.iter().map(|item| item.text.len() + 4).sum::<usize>();
        if texts.len() > REGISTRATIONS_MAX || bytes > COMMAND_BYTES_MAX {
            return Err(IdentifierError::TooMuch { count: texts.len(), bytes });
        }
        let command = Command::Register { items, release: dictionary.release() };
        let mut answers: Vec<Result<T, IdentifierError>> = if right().next().is_none() {
            Vec::new()
        } else {
            match self.registry.submit(command).await? {
                Outcome::Pending => right().map(|cpi| Ok(pending(cpi))).collect(),
                Outcome::Committed { response: Response::Registered(outcomes), .. } => {
                    let answer = |(outcome, cpi): (ItemOutcome, &Cpi)| match outcome {
                        ItemOutcome::Refused(refusal) => Err(refusal.into()),
                        ItemOutcome::Registered { revision, .. } | ItemOutcome::Unchanged { revision, .. } => {
                            written(cpi, revision)
                        }
                    };
                    outcomes.into_iter().zip(right()).map(answer).collect()
                }
                Outcome::Committed { response: Response::Refused(refusal), .. } => return Err(refusal.into()),
                Outcome::Committed { .. } => Vec::new(),
            }
        };
        let mut answered = answers.drain(..);
        let missing = || RegistryError::Failed("the registry returned no outcome for an identifier".to_owned());
        Ok(decoded
            .into_iter()
            .map(|cpi| match cpi {
                Ok(_) => answered.next().unwrap_or_else(|| Err(missing().into())),
                Err(error) => Err(error.into()),
            })
            .collect())
    }

    /// Writes a new revision.
    ///
    /// # Errors
    /// As [`IdentifierService::register`].
    pub async fn revise(
        &self,
        key: StableKey,
        text: &str,
        expected_revision: u64,
    ) -> Result<WrittenIdentifier, IdentifierError> {
        let dictionary = self.dictionary.current();
        let (text, release) = match dictionary.decode(text, Some(self.dictionary.today())) {
            Ok(cpi) if cpi.stable_key() != key => {
                return Err(Refusal::OtherIdentity { expected: key, found: cpi.stable_key() }.into());
            }
            Ok(cpi) => (cpi.as_str().to_owned(), dictionary.release()),
            // The text cannot be decoded here, so trust the owner that it is the same resource.
            Err(error) if error.kind == CpiErrorKind::Newer && NewerCpi::parse(text).is_ok() => (text.to_owned(), 0),
            Err(error) => return Err(error.into()),
        };
        let command = Command::Revise { key, expected_revision, text: text.clone(), release };
        self.change(key, &text, Change::Revise, expected_revision, command).await
    }

    /// Retires an identifier, optionally naming a `successor`.
    ///
    /// # Errors
    /// The registry refuses the change or is unavailable.
    pub async fn retire(
        &self,
        key: StableKey,
        expected_revision: u64,
        successor: Option<StableKey>,
    ) -> Result<WrittenIdentifier, IdentifierError> {
        let present = record(&self.registry.reader(), key, None)?;
        let command = Command::Retire { key, expected_revision, successor };
        self.change(key, &present.text, Change::Retire, expected_revision, command).await
    }

    async fn change(
        &self,
        key: StableKey,
        text: &str,
        change: Change,
        expected_revision: u64,
        command: Command,
    ) -> Result<WrittenIdentifier, IdentifierError> {
        let state = match &command {
            Command::Retire { successor, .. } => IdentifierState::Retired { successor: *successor },
            _ => IdentifierState::Registered,
        };
        match self.registry.submit(command).await? {
            Outcome::Pending => Ok(self.pending(key, text, change, expected_revision)),
            Outcome::Committed { response: Response::Refused(refusal), .. } => {
                // If this member already made the same change, the retry is not a conflict (RFC 9110, 13.1.1).
                match self.done_before(key, text, state, expected_revision) {
                    true => self.written(key),
                    false => Err(refusal.into()),
                }
            }
            Outcome::Committed { .. } => self.written(key),
        }
    }

    fn done_before(&self, key: StableKey, text: &str, state: IdentifierState, expected_revision: u64) -> bool {
        self.registry.reader().identifier(&key).is_some_and(|present| {
            present.owner == self.registry.me()
                && present.revision == expected_revision + 1
                && present.text == text
                && present.state == state
        })
    }

    fn written(&self, key: StableKey) -> Result<WrittenIdentifier, IdentifierError> {
        Ok(WrittenIdentifier { view: self.get(key, None)?, committed: true })
    }

    fn pending(&self, key: StableKey, text: &str, change: Change, expected_revision: u64) -> WrittenIdentifier {
        let claim = PendingView {
            key,
            issuer: self.registry.me(),
            change,
            text: Some(text.to_owned()),
            expected_revision,
            sequence: 0,
            since: node_api::time::now(),
        };
        WrittenIdentifier { view: pending_view(&self.registry.reader(), &claim), committed: false }
    }
}
