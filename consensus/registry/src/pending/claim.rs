//! A statement's claims on identifiers, and their validation: first stateless, then against the registry.

use crate::command::{Command, LEFT_BEHIND_FROM, REGISTRATIONS_MAX, Statement, StatementError};
use crate::{
    ChangeOutcome, IdentifierChange, IdentifierState, ItemOutcome, NewerRegistration, Refusal, RegistryReader,
    Response, Settled, Standing,
};
use consensus_base::envelope::OpenError;
use cpi::identifier::Relayed;
use cpi::ids::{MemberId, StableKey};

/// The kind of change to an identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Registers a new identifier.
    Register,
    /// Replaces the identifier's text.
    Revise,
    /// Retires the identifier.
    Retire,
}

impl Change {
    /// The name used in output and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Revise => "revise",
            Self::Retire => "retire",
        }
    }
}

/// A statement's change to one identifier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Its stable key.
    pub key: StableKey,
    /// The kind of change.
    pub change: Change,
    /// The new text; `None` for a retirement.
    pub text: Option<String>,
    /// The revision that is replaced, 0 for a new one.
    pub expected_revision: u64,
}

/// Why a statement was not added to the pending table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimRefused {
    /// The bytes are not a signed statement, or its body is not a command.
    #[error("the bytes are not a signed registry command")]
    Malformed,
    /// The format is newer than this release supports.
    #[error("the statement has a format that this release does not support")]
    Format,
    /// The signature is invalid.
    #[error("the signature is invalid")]
    Signature,
    /// It belongs to another federation.
    #[error("the statement belongs to another federation")]
    Federation,
    /// It belongs to another epoch of this federation.
    #[error("the statement belongs to another epoch of this federation")]
    Epoch,
    /// Commands about members, policy or dictionary are never pending.
    #[error("only registrations, revisions and retirements can be pending")]
    Kind,
    /// An identifier's text is invalid regardless of registry state.
    #[error("identifier {at}: expected {expected}")]
    Text {
        /// The identifier's index in the statement.
        at: usize,
        /// A description of a valid value.
        expected: String,
    },
    /// The signer is not the member that published the statement.
    #[error("a statement signed by member {signer} was published by member {author}")]
    Author {
        /// The member that signed the statement.
        signer: MemberId,
        /// The member that published it as its own.
        author: MemberId,
    },
    /// The signing key belongs to no known member.
    #[error("the signing key belongs to no known member")]
    UnknownSigner,
    /// The signer is suspended or expelled.
    #[error("member {member} is not active")]
    NotActive {
        /// The signer.
        member: MemberId,
    },
    /// The registry has an outcome for it already.
    #[error("the registry has already applied the statement")]
    Settled,
    /// The key signed another statement with this sequence.
    #[error("sequence {sequence} was used for another statement: the key is in use on two nodes")]
    Equivocation {
        /// The reused sequence number.
        sequence: u64,
    },
    /// The enterprise is not in the issuer's admission.
    #[error("enterprise {enterprise} is not among those that member {member} was admitted with")]
    ForeignEnterprise {
        /// The code in the identifier.
        enterprise: String,
        /// The issuer.
        member: MemberId,
    },
    /// Another member owns the identifier.
    #[error("{key} belongs to member {owner}")]
    ForeignIdentifier {
        /// The identifier.
        key: StableKey,
        /// Its owner.
        owner: MemberId,
    },
    /// The identifier has a newer revision, or is retired.
    #[error("{key} is at revision {found} already, or retired")]
    Stale {
        /// The identifier.
        key: StableKey,
        /// Its current revision.
        found: u64,
    },
    /// The statement is older than the lifetime of pending statements.
    #[error("the pending statement has expired")]
    Expired,
    /// The author's quota or the whole table is full.
    #[error("too many statements are pending{}", if *of_author { " from this author" } else { "" })]
    Full {
        /// Whether the author's quota was exceeded, as opposed to the table's limit.
        of_author: bool,
    },
}

impl ClaimRefused {
    /// Whether the statement is invalid regardless of registry state, which means that the relaying peer did not
    /// validate it.
    pub fn is_wrong_by_itself(&self) -> bool {
        matches!(
            self,
            Self::Malformed | Self::Signature | Self::Federation | Self::Kind | Self::Text { .. } | Self::Author { .. }
        )
    }

    /// Whether the refusal may be temporary, because the registry state that causes it can change.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::UnknownSigner | Self::NotActive { .. } | Self::ForeignEnterprise { .. })
    }

    /// A short name for metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Format => "format",
            Self::Signature => "signature",
            Self::Federation => "federation",
            Self::Epoch => "epoch",
            Self::Kind => "kind",
            Self::Text { .. } => "text",
            Self::Author { .. } => "author",
            Self::UnknownSigner => "unknown_signer",
            Self::NotActive { .. } => "not_active",
            Self::Settled => "replayed",
            Self::Equivocation { .. } => "equivocation",
            Self::ForeignEnterprise { .. } => "foreign_enterprise",
            Self::ForeignIdentifier { .. } => "foreign_identifier",
            Self::Stale { .. } => "stale",
            Self::Expired => "expired",
            Self::Full { .. } => "full",
        }
    }
}

impl From<&StatementError> for ClaimRefused {
    fn from(error: &StatementError) -> Self {
        use consensus_base::codec::CodecError;
        match error {
            StatementError::Open(OpenError::Codec(CodecError::Version { .. }))
            | StatementError::Command(CodecError::Version { .. })
            | StatementError::Entry(CodecError::Version { .. }) => Self::Format,
            StatementError::Open(OpenError::Signature | OpenError::Key) => Self::Signature,
            StatementError::Open(OpenError::Federation) => Self::Federation,
            StatementError::Open(OpenError::Kind { .. }) => Self::Kind,
            _ => Self::Malformed,
        }
    }
}

/// Extracts a statement's claims, with stateless validation.
///
/// # Errors
/// [`ClaimRefused::Kind`] if the command does not change identifiers; `Text` if a text or the item count is invalid.
pub(crate) fn claims_of(statement: &Statement) -> Result<Vec<Claim>, ClaimRefused> {
    match &statement.command {
        Command::Batch(changes) => {
            let items: usize = changes.iter().map(IdentifierChange::items).sum();
            if changes.is_empty() || changes.len() > REGISTRATIONS_MAX || items > REGISTRATIONS_MAX {
                let expected = format!("1 to {REGISTRATIONS_MAX} identifiers in one statement");
                return Err(ClaimRefused::Text { at: 0, expected });
            }
            let mut claims = Vec::with_capacity(items);
            for change in changes {
                claims.extend(claims_of_command(&change.clone().into())?);
            }
            Ok(claims)
        }
        single => claims_of_command(single),
    }
}

/// The claims of a statement that `response` refuses, each with its refusal.
pub fn refused_claims(statement: &Statement, response: &Response) -> Vec<(Claim, Refusal)> {
    let Ok(claims) = claims_of(statement) else { return Vec::new() };
    let of_items = |items: &[ItemOutcome]| items.iter().map(|item| item.refusal().cloned()).collect::<Vec<_>>();
    let refusals: Vec<Option<Refusal>> = match response {
        Response::Refused(refusal) => vec![Some(refusal.clone()); claims.len()],
        Response::Registered(items) => of_items(items),
        Response::Batch(outcomes) => {
            let Command::Batch(changes) = &statement.command else { return Vec::new() };
            let of_change = |(outcome, change): (&ChangeOutcome, &IdentifierChange)| match outcome {
                ChangeOutcome::Registered(items) => of_items(items),
                ChangeOutcome::Changed { .. } => vec![None],
                ChangeOutcome::Refused(refusal) => vec![Some(refusal.clone()); change.items()],
            };
            outcomes.iter().zip(changes).flat_map(of_change).collect()
        }
        _ => Vec::new(),
    };
    claims.into_iter().zip(refusals).filter_map(|(claim, refusal)| Some((claim, refusal?))).collect()
}

fn claims_of_command(command: &Command) -> Result<Vec<Claim>, ClaimRefused> {
    match command {
        Command::Register { items, .. } => {
            if items.is_empty() || items.len() > REGISTRATIONS_MAX {
                let expected = format!("1 to {REGISTRATIONS_MAX} identifiers in one statement");
                return Err(ClaimRefused::Text { at: 0, expected });
            }
            let claim = |(at, text): (usize, &String)| {
                let key = canonical(at, text)?.stable_key();
                let key = key.ok_or(ClaimRefused::Text { at, expected: "a text that can be decoded".to_owned() })?;
                Ok(Claim { key, change: Change::Register, text: Some(text.clone()), expected_revision: 0 })
            };
            items.iter().map(|item| &item.text).enumerate().map(claim).collect()
        }
        Command::RegisterNewer(items) => {
            if items.is_empty() || items.len() > REGISTRATIONS_MAX {
                let expected = format!("1 to {REGISTRATIONS_MAX} identifiers in one statement");
                return Err(ClaimRefused::Text { at: 0, expected });
            }
            let claim = |(at, item): (usize, &NewerRegistration)| {
                of_key(at, &item.text, &item.key)?;
                let text = Some(item.text.clone());
                Ok(Claim { key: item.key, change: Change::Register, text, expected_revision: 0 })
            };
            items.iter().enumerate().map(claim).collect()
        }
        Command::Revise { key, expected_revision, text, .. } => {
            of_key(0, text, key)?;
            let (text, expected_revision) = (Some(text.clone()), *expected_revision);
            Ok(vec![Claim { key: *key, change: Change::Revise, text, expected_revision }])
        }
        Command::Retire { key, expected_revision, .. } => {
            let expected_revision = *expected_revision;
            Ok(vec![Claim { key: *key, change: Change::Retire, text: None, expected_revision }])
        }
        _ => Err(ClaimRefused::Kind),
    }
}

fn canonical(at: usize, text: &str) -> Result<Relayed, ClaimRefused> {
    let read = Relayed::parse(text).map_err(|error| ClaimRefused::Text { at, expected: error.to_string() })?;
    if read.as_str() == text {
        return Ok(read);
    }
    Err(ClaimRefused::Text { at, expected: format!("the canonical form {}", read.as_str()) })
}

/// Checks that the text is canonical and, if it can be decoded, that it has this key.
fn of_key(at: usize, text: &str, key: &StableKey) -> Result<(), ClaimRefused> {
    match canonical(at, text)?.stable_key().filter(|found| found != key) {
        Some(found) => Err(ClaimRefused::Text { at, expected: format!("a text with key {key}, not {found}") }),
        None => Ok(()),
    }
}

/// A statement's identity, without its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Signed {
    /// The signing key.
    pub key: [u8; 32],
    /// Its sequence.
    pub sequence: u64,
    /// SHA-256 of the envelope.
    pub digest: [u8; 32],
}

impl From<&Statement> for Signed {
    fn from(statement: &Statement) -> Self {
        Self { key: statement.key, sequence: statement.sequence, digest: statement.digest }
    }
}

/// Returns the statement's signer if the registry could still commit at least one of its claims.
///
/// # Errors
/// All refusals depend on the local replica, which may lag.
pub(super) fn judge(signed: &Signed, claims: &[Claim], registry: &RegistryReader) -> Result<MemberId, ClaimRefused> {
    let signer = registry.member_of_key(&signed.key).ok_or(ClaimRefused::UnknownSigner)?;
    if signer.standing != Standing::Active {
        return Err(ClaimRefused::NotActive { member: signer.member });
    }
    match registry.settled(&signed.key, signed.sequence) {
        Settled::No => {}
        Settled::Outcome { digest, .. } if digest != signed.digest => {
            return Err(ClaimRefused::Equivocation { sequence: signed.sequence });
        }
        Settled::Outcome { .. } | Settled::Forgotten => return Err(ClaimRefused::Settled),
    }
    // Identifiers in a batch are independent, so one valid claim is enough.
    let mut refused = None;
    for claim in claims {
        match stands(claim, signer.member, &signer.enterprises, registry) {
            Ok(()) => return Ok(signer.member),
            Err(error) => refused = refused.or(Some(error)),
        }
    }
    Err(refused.unwrap_or(ClaimRefused::Kind))
}

fn stands(
    claim: &Claim,
    issuer: MemberId,
    enterprises: &[String],
    registry: &RegistryReader,
) -> Result<(), ClaimRefused> {
    if let Some(text) = &claim.text {
        let identifier = canonical(0, text)?;
        if !enterprises.iter().any(|code| code == identifier.enterprise()) {
            let enterprise = identifier.enterprise().to_owned();
            return Err(ClaimRefused::ForeignEnterprise { enterprise, member: issuer });
        }
    }
    // Do not refuse an unknown identifier: its registration may itself be pending.
    let Some(present) = registry.identifier(&claim.key) else { return Ok(()) };
    if present.owner != issuer {
        // An expelled member's identifiers may be registered again.
        let is_left = claim.change == Change::Register
            && present.state == IdentifierState::Registered
            && registry.summary().is_some_and(|summary| summary.ring_version >= LEFT_BEHIND_FROM)
            && registry.member(present.owner).is_some_and(|owner| owner.standing == Standing::Expelled);
        let foreign = ClaimRefused::ForeignIdentifier { key: claim.key, owner: present.owner };
        return if is_left { Ok(()) } else { Err(foreign) };
    }
    let retired = present.state != IdentifierState::Registered;
    let same = claim.change == Change::Register && claim.text.as_deref() == Some(present.text.as_str());
    if retired || (present.revision > claim.expected_revision && !same) {
        return Err(ClaimRefused::Stale { key: claim.key, found: present.revision });
    }
    Ok(())
}

/// Whether the registry would apply a claim now. A revision or retirement needs the revision that it replaces.
pub(super) fn is_ready(claims: &[Claim], registry: &RegistryReader) -> bool {
    claims.iter().any(|claim| match claim.change {
        Change::Register => true,
        Change::Revise | Change::Retire => {
            registry.identifier(&claim.key).is_some_and(|present| present.revision == claim.expected_revision)
        }
    })
}
