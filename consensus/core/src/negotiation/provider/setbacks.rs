//! Keeps a task away from the hosts on which its runs were interrupted, and backs off if that happens repeatedly.

use super::calendar::Claim;
use super::eviction::eviction_of;
use super::fitting::Fit;
use super::{Due, Provider, Refusal};
use crate::negotiation::amount::elapsed_in_words;
use crate::negotiation::continuation::{BACKOFF_MS_MAX, HEALTHY_RUN_MS};
use crate::negotiation::document::{AVOID_HOSTS_VARIABLE, edit_document};
use crate::negotiation::message::Attempt;
use crate::negotiation::target::Target;
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Firmness;
use smol_str::SmolStr;

/// The pause after the second interruption in a row, in ms. It doubles with each further one.
const BACKOFF_MS_MIN: u64 = 2_000;
/// How long a task's setbacks are remembered after its backoff, in ms.
const REMEMBERED_MS: u64 = 3_600_000;
/// Maximum number of hosts that one task avoids.
const SUSPECTS_MAX: usize = 16;

#[derive(Debug, PartialEq, Eq)]
enum Host {
    /// A server that this region chooses.
    Server(u32),
    /// A host that the pool's platform chooses.
    Named(String),
}

/// A host on which a run was interrupted.
#[derive(Debug)]
struct Suspect {
    target: Target,
    host: Host,
    /// It has ended two runs with no healthy one between, so the task rather waits for another server.
    is_confirmed: bool,
}

/// The recent interruptions of one task.
#[derive(Debug, Default)]
pub(super) struct Setbacks {
    /// How many there were in a row, with no healthy run between them.
    count: u32,
    not_before: Monotonic,
    /// The pool and the reason of the last.
    pool: SmolStr,
    why: String,
    suspects: Vec<Suspect>,
}

impl Provider {
    /// Ends a task's series of interruptions, because a run has made progress.
    pub(super) fn note_progress(&mut self, task: TaskId) {
        self.failed_starts.remove(&task);
        if let Some(setbacks) = self.setbacks.get_mut(&task) {
            setbacks.count = 0;
            setbacks.suspects.iter_mut().for_each(|suspect| suspect.is_confirmed = false);
        }
    }

    /// Records the interruption of a run whose lease has not ended yet.
    pub(super) fn record_setback(&mut self, now: Now, attempt: Attempt, reason: &Reason, wall_ms: u64) {
        if wall_ms >= HEALTHY_RUN_MS {
            self.note_progress(attempt.task);
        }
        let Some(lease) = self.leases.get(&attempt) else { return };
        let record = &lease.record;

        let is_only_server = record.seats.others.is_empty() && record.firmness == Firmness::Held;
        let host = match record.facts.bad_host.clone() {
            // The region has stopped the run itself, and decides when the host takes work again.
            _ if eviction_of(record).is_some() => None,
            Some(name) => Some(self.hosts.server_of(&name, &record.target).map_or(Host::Named(name), Host::Server)),
            None => is_only_server.then_some(Host::Server(record.server)),
        };

        let setbacks = self.setbacks.entry(attempt.task).or_default();
        if let Some(host) = host {
            let known = setbacks.suspects.len();
            setbacks.suspects.retain(|suspect| suspect.host != host || suspect.target != record.target);
            let is_confirmed = setbacks.suspects.len() < known && setbacks.count > 0;

            if setbacks.suspects.len() == SUSPECTS_MAX {
                setbacks.suspects.remove(0);
            }
            setbacks.suspects.push(Suspect { target: record.target.clone(), host, is_confirmed });
        }

        let backoff_ms = setbacks.count.checked_sub(1).map_or(0, |doublings| BACKOFF_MS_MIN << doublings.min(16));
        setbacks.not_before = now.mono.plus_ms(backoff_ms.min(BACKOFF_MS_MAX));
        setbacks.count = setbacks.count.saturating_add(1);
        setbacks.pool = record.target.pool.clone();
        setbacks.why = reason.to_string();
        self.timers.arm(Due::Setbacks(attempt.task), setbacks.not_before.plus_ms(REMEMBERED_MS));
    }

    /// Declines a task during its backoff.
    pub(super) fn check_backoff(&self, claim: &Claim) -> Result<(), Refusal> {
        let setbacks = self.setbacks.get(&claim.task).filter(|setbacks| claim.now.mono < setbacks.not_before);
        let Some(Setbacks { count, not_before, why, .. }) = setbacks else { return Ok(()) };

        let left_ms = not_before.since_ms(claim.now.mono);
        let left = elapsed_in_words(left_ms);
        let detail = format!("{count} runs in a row were interrupted, so the next waits for {left}; the last: {why}");
        Err(Refusal::new(Reason::new(ReasonCode::Busy, detail), left_ms))
    }

    fn suspects(&self, task: TaskId, place: (u16, u16)) -> impl Iterator<Item = &Suspect> {
        let all = self.setbacks.get(&task).into_iter().flat_map(|setbacks| &setbacks.suspects);
        all.filter(move |suspect| self.capacity.find(&suspect.target) == Some(place))
    }

    /// Whether a task should take `server` only if no other is free.
    pub(super) fn is_suspect(&self, task: TaskId, place: (u16, u16), server: u32) -> bool {
        self.suspects(task, place).any(|suspect| suspect.host == Host::Server(server))
    }

    /// Whether a task must not take `server`. That needs enough other servers that it could wait for.
    pub(super) fn is_shunned(&self, claim: &Claim, place: (u16, u16), server: u32) -> bool {
        let confirmed = || self.suspects(claim.task, place).filter(|suspect| suspect.is_confirmed);

        confirmed().any(|suspect| suspect.host == Host::Server(server))
            && claim.host.is_none()
            && claim.span.booking.is_none()
            && self.capacity.open_servers(place.0, place.1) >= claim.ranks + confirmed().count() as u32
    }

    /// Whether a placement uses a suspect server, or a pool in which changing the server has not helped.
    pub(super) fn repeats_setback(&self, task: TaskId, fit: &Fit) -> bool {
        let Some(setbacks) = self.setbacks.get(&task) else { return false };
        let slot = fit.chance.slot;
        let mut servers = fit.others.iter().map(|seat| seat.server).chain([slot.server]);

        (setbacks.count > 2 && setbacks.pool == fit.target.pool)
            || servers.any(|server| self.is_suspect(task, (slot.pool, slot.class), server))
    }

    /// Adds the latest suspects to a run's variables, as many as its class can do without.
    pub(super) fn with_hosts_to_avoid(&self, document: Bytes, task: TaskId, place: (u16, u16), ranks: usize) -> Bytes {
        let names = self.suspects(task, place).filter_map(|suspect| match &suspect.host {
            Host::Named(name) => Some(name.as_str()),
            Host::Server(_) => None,
        });
        let names: Vec<&str> = names.collect();

        let spares = (self.capacity.open_servers(place.0, place.1) as usize).saturating_sub(ranks);
        let names = &names[names.len().saturating_sub(spares)..];
        if names.is_empty() {
            return document;
        }

        edit_document(&document, |fields| {
            if let Some(env) = fields.entry("env").or_insert_with(|| serde_json::json!({})).as_object_mut() {
                env.insert(AVOID_HOSTS_VARIABLE.to_owned(), names.join(",").into());
            }
        })
    }
}
