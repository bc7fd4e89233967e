//! The bans of this region: stored, then passed to the negotiator and to those who watch them.

use crate::failed;
use crate::names::{self, GuestKey};
use crate::trace::{GUEST_RUNS, Trace};
use consensus_base::time::Timestamp;
use consensus_core::admission::Guest;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use node_api::guests::{BanView, NewBan};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::{now, rfc3339};
use node_membership::known::KnownMembers;
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::spawn::spawn_task;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

const GUEST_BANS: Table<GuestKey, Ban> = Table::versioned::<1>(tables::GUEST_BANS);

/// With the region's name and the words around it, an explanation must fit a reason's detail.
const REASON_CHARS_MAX: usize = 250;
/// With the delay of the cancellation, a run ends within 10 s.
const GRACE_S_DEFAULT: u64 = 5;
const GRACE_S_MAX: u64 = 3_600;

/// Why and since when a guest is banned. A ban does not expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    reason: String,
    /// Whether the guest's runs and machines are stopped.
    pub stop: bool,
    /// The most time that a stopped run gets to save.
    pub(crate) grace_ms: u64,
    banned_by: String,
    banned_at: Timestamp,
}

impl Ban {
    /// What the guest reads when its machine or its stream is refused.
    pub fn refusal(&self) -> Reason {
        let separator = if self.reason.is_empty() { "" } else { ": " };
        Reason::new(ReasonCode::PolicyRefused, format!("its user is banned in that region{separator}{}", self.reason))
    }

    pub(crate) fn view(&self) -> BanView {
        BanView {
            reason: self.reason.clone(),
            stop: self.stop,
            banned_by: self.banned_by.clone(),
            banned_at: rfc3339(self.banned_at),
        }
    }
}

/// The guests of this region.
pub struct Guests {
    pub trace: Arc<Trace>,
    pub(crate) members: KnownMembers,
    pub(crate) negotiation: NegotiationHandle,
    pub(crate) bans: watch::Sender<BTreeMap<Guest, Ban>>,
    /// Held from storing a change until the negotiator has it.
    pub(crate) changing: Mutex<()>,
}

impl Guests {
    /// Reads the bans and enforces them. Call it before other regions' asks are handled.
    pub async fn open(
        trace: Arc<Trace>,
        members: KnownMembers,
        negotiation: NegotiationHandle,
    ) -> Result<Arc<Self>, ApiError> {
        negotiation.pseudonyms().ensure_key().map_err(failed)?;

        let rows = GUEST_BANS.rows(&trace.records).map(|row| row.map(|(key, ban)| (key.0, ban)));
        let bans: BTreeMap<Guest, Ban> = rows.collect::<Result<_, _>>().map_err(failed)?;

        let guests = Self { trace, members, negotiation, bans: watch::Sender::new(bans), changing: Mutex::default() };
        guests.enforce().await?;
        Ok(Arc::new(guests))
    }

    pub fn ban_of(&self, guest: Guest) -> Option<Ban> {
        self.bans.borrow().get(&guest).cloned()
    }

    /// Fails if `guest` is banned.
    pub fn check(&self, guest: Guest) -> Result<(), Reason> {
        self.ban_of(guest).map_or(Ok(()), |ban| Err(ban.refusal()))
    }

    /// Admits a stream into the run or machine `id`. The future completes, with the cause, once its guest is banned.
    pub fn admit_stream(&self, id: TaskId) -> Result<impl Future<Output = String> + Send + use<>, Reason> {
        let guest = self.trace.guest_of(id);
        guest.map_or(Ok(()), |guest| self.check(guest))?;

        let mut bans = self.bans.subscribe();
        Ok(async move {
            loop {
                let refusal = guest.and_then(|guest| bans.borrow_and_update().get(&guest).map(Ban::refusal));
                if let Some(refusal) = refusal {
                    return refusal.detail;
                }
                if guest.is_none() || bans.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    /// Bans a guest, or replaces its ban.
    pub(crate) async fn ban(self: &Arc<Self>, guest: Guest, new: NewBan, user: &str) -> Result<(), ApiError> {
        if new.reason.chars().count() > REASON_CHARS_MAX || new.reason.chars().any(char::is_control) {
            let message = format!("expected at most {REASON_CHARS_MAX} characters, and no control characters");
            return Err(ApiError::field(FieldError::new("reason", message)));
        }
        if new.grace_s.is_some_and(|seconds| !new.stop || !(1..=GRACE_S_MAX).contains(&seconds)) {
            let message = format!("expected 1 to {GRACE_S_MAX} seconds, and only together with `stop`");
            return Err(ApiError::field(FieldError::new("grace_s", message)));
        }
        if guest.origin == self.trace.me {
            let error = ApiError::new(Code::Refused, "that is a user of this region, and no guest");
            return Err(error.hint("`causeway guest resolve` names the user, whom you can then disable."));
        }

        // A mistyped pseudonym must not look like a ban that works.
        let first_run = GUEST_RUNS.rows(&self.trace.records).within(&GuestKey(guest)).next();
        if first_run.transpose().map_err(failed)?.is_none() && self.ban_of(guest).is_none() && !new.unseen {
            let detail = format!("{} has run nothing in this region", names::text_of(guest, &self.members));
            let hint = "Compare it with `causeway guest list`. To ban it in advance, add `--unseen`.";
            return Err(ApiError::new(Code::NotFound, detail).hint(hint));
        }

        let grace_ms = new.grace_s.unwrap_or(GRACE_S_DEFAULT) * 1_000;
        let ban = Ban { reason: new.reason, stop: new.stop, grace_ms, banned_by: user.to_owned(), banned_at: now() };
        self.replace(guest, Some(ban)).await
    }

    pub(crate) async fn lift(self: &Arc<Self>, guest: Guest) -> Result<(), ApiError> {
        if self.ban_of(guest).is_none() {
            let detail = format!("{} is not banned", names::text_of(guest, &self.members));
            return Err(ApiError::new(Code::NotFound, detail).hint("See `causeway guest list --banned`."));
        }
        self.replace(guest, None).await
    }

    async fn replace(self: &Arc<Self>, guest: Guest, ban: Option<Ban>) -> Result<(), ApiError> {
        let this = Arc::clone(self);

        // Spawn, so that a caller who disconnects cannot leave a ban that is stored but not enforced.
        let replacing = spawn_task(async move {
            let _changing = this.changing.lock().await;
            GUEST_BANS.write(&this.trace.records, &GuestKey(guest), ban.as_ref()).await.map_err(failed)?;

            this.bans.send_modify(|bans| {
                bans.remove(&guest);
                bans.extend(ban.map(|ban| (guest, ban)));
            });
            this.enforce().await
        });
        replacing.await.map_err(|error| ApiError::new(Code::Internal, format!("failed to change the ban: {error}")))?
    }

    /// Passes all bans to the negotiator, and evicts the runs of those that call for it.
    pub(crate) async fn enforce(&self) -> Result<(), ApiError> {
        let bans = self.bans.borrow().clone();

        let enforced = self.negotiation.update(move |machine, now| {
            machine.set_bans(bans.iter().map(|(guest, ban)| (*guest, ban.reason.clone())).collect());
            for (guest, _) in bans.iter().filter(|(_, ban)| ban.stop) {
                machine.stop_guest(now, *guest);
            }
        });
        Ok(enforced.await?)
    }
}

node_storage::stored_tables!(json: GUEST_BANS);
