//! The invitations that this member issued: listing and revocation.
//!
//! A joiner presents its token to the inviter, so a revocation is effective once it is on this node's disk, with or
//! without a quorum. It is also recorded in the registry, where other members see it and a restored backup cannot undo it.
//! Tokens are not stored.

use super::AdmissionRegistry;
use super::invitation::Token;
use consensus_base::time::Timestamp;
use consensus_registry::{Command, Refusal};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, RegionName};
use data_encoding::HEXLOWER;
use node_api::members::IssuedInvitation;
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_identity::Signer;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Skipping a damaged row could undo a revocation.
const INVITATIONS: Table<Nonce, Row> = Table::bincode::<1>(tables::INVITATIONS);
/// Maximum number of unexpired invitations, used or not.
const INVITATIONS_MAX: usize = 10_000;
/// How long to wait for the registry to record a revocation.
const COMMIT_WAIT: Duration = Duration::from_secs(5);

type Nonce = [u8; 16];

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    region: Option<RegionName>,
    enterprises: Vec<String>,
    expires_at: Timestamp,
    /// The key that signed the token. A key rotation invalidates it.
    signing_key: [u8; 32],
    revoked: bool,
}

impl Row {
    fn of(token: Token) -> Self {
        let (invitation, signing_key) = (token.invitation, token.signing_key);
        let (region, enterprises, expires_at) = (invitation.region, invitation.enterprises, invitation.expires_at);
        Self { region, enterprises, expires_at, signing_key, revoked: false }
    }

    fn view(&self, nonce: &Nonce) -> IssuedInvitation {
        IssuedInvitation {
            id: HEXLOWER.encode(nonce),
            state: if self.revoked { "revoked" } else { "open" }.to_owned(),
            region: self.region.as_ref().map(ToString::to_string),
            enterprises: self.enterprises.clone(),
            expires_at: rfc3339(self.expires_at),
        }
    }
}

/// This member's unexpired invitations.
pub struct Invitations {
    me: MemberId,
    records: Records,
    signer: Signer,
    registry: Arc<dyn AdmissionRegistry>,
    now: fn() -> Timestamp,
    rows: Mutex<BTreeMap<Nonce, Row>>,
}

impl Invitations {
    /// Reads the invitations of member `me` from `records`.
    pub fn open(
        me: MemberId,
        records: Records,
        signer: Signer,
        registry: Arc<dyn AdmissionRegistry>,
        now: fn() -> Timestamp,
    ) -> Result<Self, StoreError> {
        let rows = INVITATIONS.rows(&records).collect::<Result<_, _>>()?;
        Ok(Self { me, records, signer, registry, now, rows: Mutex::new(rows) })
    }

    /// Reads the invitations again, after a restore has merged the escrow into them.
    pub fn reload(&self) -> Result<(), StoreError> {
        *self.rows() = INVITATIONS.rows(&self.records).collect::<Result<_, _>>()?;
        Ok(())
    }

    fn rows(&self) -> MutexGuard<'_, BTreeMap<Nonce, Row>> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a row durably, and deletes the expired ones.
    async fn store(&self, nonce: Nonce, row: Row) -> Result<(), ApiError> {
        let (mut batch, now) = (RecordBatch::default(), (self.now)());
        for (expired, _) in self.rows().extract_if(.., |_, row| row.expires_at <= now) {
            INVITATIONS.delete(&mut batch, &expired);
        }
        INVITATIONS.put(&mut batch, &nonce, &row);
        let written = self.records.commit(batch).await;
        written.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the invitation: {error}")))?;
        self.rows().insert(nonce, row);
        Ok(())
    }

    /// Records a token that this member just signed, and returns the invitation's id.
    pub(crate) async fn record(&self, token: &str) -> Result<String, ApiError> {
        let now = (self.now)();
        if self.rows().values().filter(|row| now < row.expires_at).count() >= INVITATIONS_MAX {
            let detail = format!("this member has {INVITATIONS_MAX} unexpired invitations; wait until some expire");
            return Err(ApiError::new(Code::Conflict, detail));
        }
        let token = Token::parse(token).map_err(|error| {
            ApiError::new(Code::Invalid, format!("the token would be unusable; name fewer enterprise codes ({error})"))
        })?;
        let nonce = token.invitation.nonce;
        self.store(nonce, Row::of(token)).await?;
        Ok(HEXLOWER.encode(&nonce))
    }

    /// Whether this member revoked the invitation.
    pub(super) fn is_revoked(&self, nonce: &Nonce) -> bool {
        self.rows().get(nonce).is_some_and(|row| row.revoked)
    }

    /// The invitations that can still be used.
    pub fn list(&self) -> Vec<IssuedInvitation> {
        let (reader, now, key) = (self.registry.reader(), (self.now)(), self.signer.public_key());
        let is_open = |(nonce, row): &(&Nonce, &Row)| {
            !row.revoked
                && now < row.expires_at
                && row.signing_key == key
                && reader.invitation_used_by(nonce).is_none()
                && !reader.is_revoked(self.me, nonce)
        };
        self.rows().iter().filter(is_open).map(|(nonce, row)| row.view(nonce)).collect()
    }

    /// Revokes the invitation with this id. Repeating it changes nothing.
    pub async fn revoke(&self, id: &str) -> Result<IssuedInvitation, ApiError> {
        let nonce = HEXLOWER.decode(id.as_bytes()).ok().and_then(|bytes| Nonce::try_from(bytes).ok());
        let found = nonce.and_then(|nonce| Some((nonce, self.rows().get(&nonce)?.clone())));
        let (nonce, row) = found.ok_or_else(|| {
            ApiError::new(Code::NotFound, "this member has no invitation with that id")
                .hint("Only the inviter can revoke. `causeway member invitations` lists its open invitations.")
        })?;
        self.revoke_row(nonce, row).await
    }

    /// Revokes an invitation by its token. Also works for one that has no row, because release 0.1.0 issued it.
    pub async fn revoke_token(&self, token: &str) -> Result<IssuedInvitation, ApiError> {
        let token = Token::parse(token).map_err(|error| ApiError::new(Code::NotFound, error.to_string()))?;
        let invitation = &token.invitation;
        if invitation.federation.id != self.signer.federation().id {
            return Err(ApiError::new(Code::NotFound, "the invitation belongs to another federation"));
        }
        if invitation.inviter != self.me {
            let detail = format!("member {} issued this invitation, and only it can revoke it", invitation.inviter);
            return Err(ApiError::new(Code::Denied, detail));
        }
        self.revoke_row(invitation.nonce, Row::of(token)).await
    }

    async fn revoke_row(&self, nonce: Nonce, mut row: Row) -> Result<IssuedInvitation, ApiError> {
        self.check_unused(&nonce)?;
        row.revoked = true;
        self.store(nonce, row.clone()).await?;
        if !self.registry.reader().is_revoked(self.me, &nonce) {
            let envelope = self.signer.seal_command(Command::RevokeInvitation { nonce }.to_bytes())?.to_bytes();
            match self.registry.propose(envelope, COMMIT_WAIT).await.as_ref().map(|response| response.refusal()) {
                Ok(None) => {}
                Ok(Some(Refusal::InvitationUsed)) => {
                    self.check_unused(&nonce)?;
                    return Err(Refusal::InvitationUsed.into());
                }
                Ok(Some(refusal)) => tracing::warn!(%refusal, "the invitation is revoked only at this node"),
                Err(error) => tracing::warn!(error, "the invitation is revoked only at this node"),
            }
        }
        // An admission may have been in flight.
        self.check_unused(&nonce)?;
        Ok(row.view(&nonce))
    }

    fn check_unused(&self, nonce: &Nonce) -> Result<(), ApiError> {
        let Some(member) = self.registry.reader().invitation_used_by(nonce) else { return Ok(()) };
        Err(ApiError::new(Code::Conflict, format!("member {member} has already joined with this invitation"))
            .hint(format!("To remove it, run `causeway member expel {member}`.")))
    }
}

node_storage::stored_tables!(binary: INVITATIONS);
