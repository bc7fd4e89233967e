//! Admits one copy of a worker's folder, and refuses the others.
//!
//! A disk image has the worker's key, and may have its host name and machine id, while a moved folder has neither of
//! those. So the node goes by history. Every few seconds the admitted process raises a count in its folder, and then
//! reports it. A copy is never asked to, so it keeps the count at which it was made, and is known by that.
//!
//! ```text
//! a folder connects, and                        it is
//! the admitted process still responds           refused, and remembered as a copy
//! it has the latest count, or a later one       admitted: a restart, an upgrade or a move
//! it is remembered as a copy                    refused, until an operator readmits the worker
//! it lacks the latest count                     admitted unless the original returns soon: a restored disk
//! ```
//!
//! The node's count may therefore lag, as after a crash or a restore. While the original has no count, its
//! copies are remembered by their addresses.

use crate::client::status_text;
use crate::instance::{Instance, Place};
use crate::life::StartFailed;
use crate::setting::Setting;
use adapter_contract::sync::lock;
use adapter_protocol::wire::proto::{LineageQuery, LineageReport};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

/// How long a new copy may equal its original.
const ADVANCE_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the writes of a node with hundreds of workers.
const COUNTS_PER_STORE: u64 = 12;
/// How long an outdated folder waits for the original, which may be restarting with its runs.
const TAKEOVER_DELAY: Duration = Duration::from_secs(30);
/// How long a refused copy may take to receive the reason.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
const COPIES_MAX: usize = 256;

/// What a node must remember about a worker to recognize it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// `None` until the worker has reported a count.
    mark: Option<Mark>,
    /// The last marks of refused copies, oldest first. All copies of one image have the same.
    copies: Vec<Mark>,
    /// The addresses of refused copies that no count gives away, because the original had none.
    barred: Vec<IpAddr>,
}

/// The default stands for a folder that has no count yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    process: u64,
    count: u64,
}

/// Why a connection is taken for a copy's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CopyEvidence {
    /// The admitted process has responded since this one connected.
    #[error("the original is connected")]
    Connected,
    /// The process that last wrote its record has not ended.
    #[error("the original still runs on the same machine")]
    Running,
    /// It is remembered as a copy.
    #[error("it has connected at the same time as the original")]
    Known,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Admit,
    /// It is outdated, and the original may still return.
    Defer,
    Refuse(CopyEvidence),
}

/// A refused connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedCopy {
    /// Where it came from.
    pub address: IpAddr,
    /// Why it was refused.
    pub evidence: CopyEvidence,
}

/// One side of a comparison.
struct Claimant {
    address: IpAddr,
    report: LineageReport,
}

impl Claimant {
    fn last_mark(&self) -> Mark {
        self.report.marks.last().map_or_else(Mark::default, |last| Mark { process: last.process, count: last.count })
    }

    /// The last mark, if it has ever stored one.
    fn stored_mark(&self) -> Option<Mark> {
        Some(self.last_mark()).filter(|mark| *mark != Mark::default())
    }
}

impl Lineage {
    /// Whether this is worth storing in place of `stored`. A slightly higher count of the same process is not.
    pub fn supersedes(&self, stored: &Self) -> bool {
        let coarse = |lineage: &Self| lineage.mark.map(|mark| (mark.process, mark.count / COUNTS_PER_STORE));
        coarse(self) != coarse(stored) || self.copies != stored.copies || self.barred != stored.barred
    }

    /// Whether `claimant` has the latest count. `None` if no count is known.
    fn is_current(&self, claimant: &Claimant) -> Option<bool> {
        let known = self.mark?;
        Some(claimant.report.marks.iter().any(|mark| mark.process == known.process && mark.count >= known.count))
    }

    fn is_known_copy(&self, claimant: &Claimant) -> bool {
        let has_copied_mark = self.copies.contains(&claimant.last_mark());
        self.is_current(claimant) != Some(true) && (has_copied_mark || self.barred.contains(&claimant.address))
    }

    /// Remembers `copy` by something that `original` does not share.
    fn remember(&mut self, copy: &Claimant, original: &Claimant) {
        if original.stored_mark().is_some() {
            push_bounded(&mut self.copies, copy.last_mark());
        } else if copy.address != original.address {
            push_bounded(&mut self.barred, copy.address);
        }
    }
}

fn push_bounded<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
        list.drain(..list.len().saturating_sub(COPIES_MAX));
    }
}

/// Decides which connections are a worker's own.
#[derive(Default)]
pub struct CopyGuard(Mutex<State>);

#[derive(Default)]
struct State {
    lineage: Lineage,
    admitted: Weak<Instance>,
    /// When an outdated folder first connected since the last admission.
    deferred_at: Option<Instant>,
    refused: Option<RefusedCopy>,
}

impl State {
    /// Judges a connection while the worker has no other.
    fn judge_alone(&mut self, claimant: &Claimant, now: Instant) -> Verdict {
        if self.lineage.is_known_copy(claimant) {
            return Verdict::Refuse(CopyEvidence::Known);
        }
        if claimant.report.is_in_use {
            return Verdict::Refuse(CopyEvidence::Running);
        }

        if self.lineage.is_current(claimant) == Some(false) {
            if now < *self.deferred_at.get_or_insert(now) + TAKEOVER_DELAY {
                return Verdict::Defer;
            }
            tracing::warn!(address = %claimant.address, "admitted an outdated folder of a worker that did not return");
            self.lineage.mark = claimant.stored_mark();
        }
        self.deferred_at = None;
        Verdict::Admit
    }
}

impl CopyGuard {
    /// What to store.
    pub fn lineage(&self) -> Lineage {
        lock(&self.0).lineage.clone()
    }

    /// Replaces what is known. After the default, the next copy that connects is admitted.
    pub fn set_lineage(&self, lineage: Lineage) {
        lock(&self.0).lineage = lineage;
    }

    /// The latest refusal since the previous call.
    pub fn take_refused(&self) -> Option<RefusedCopy> {
        lock(&self.0).refused.take()
    }

    /// Returns once `instance` is the worker's only connection. Call this before opening its backend.
    pub(crate) async fn admit(&self, setting: &Setting, instance: &Arc<Instance>) -> Result<(), StartFailed> {
        let deciding = tokio::time::timeout(setting.timing.start(), self.decide(instance));
        let decided = tokio::select! {
            decided = deciding => decided.map_err(|_| StartFailed::passing("it was not identified in time"))?,
            () = instance.gone() => return Err(StartFailed::passing(instance.why())),
        };
        let (address, verdict) =
            decided.map_err(|status| StartFailed::passing(format!("identify: {}", status_text(&status))))?;

        let name = setting.spec.name.trim_start_matches(crate::enrolment::WORKER_PREFIX);
        let (refusal, why) = match verdict {
            Verdict::Admit => return Ok(()),
            Verdict::Defer => {
                let seconds = TAKEOVER_DELAY.as_secs();
                let refusal = format!(
                    "this folder is older than the one with which worker {name} last connected. It will be admitted \
                    unless that one returns within {seconds} s"
                );
                (refusal, format!("an older copy of its folder at {address} waits {seconds} s for the original"))
            }
            Verdict::Refuse(evidence) => {
                lock(&self.0).refused = Some(RefusedCopy { address, evidence });
                let refusal = format!(
                    "this folder is a copy of worker {name}, and {evidence}. To make this machine a worker of its own, \
                    delete the folder and run `causeway worker join` with a new token. If the original is gone for \
                    good, run `causeway worker readmit {name}` on the node"
                );
                (refusal, format!("refused a copy of its folder at {address}: {evidence}"))
            }
        };

        let refusing = identify(instance, LineageQuery { advance: false, refusal });
        let _ = tokio::time::timeout(REFUSAL_TIMEOUT, refusing).await;
        Err(StartFailed::passing(why))
    }

    /// Judges `instance` as soon as the previous connection is gone, unless that responds first.
    async fn decide(&self, instance: &Arc<Instance>) -> Result<(IpAddr, Verdict), Status> {
        let claimant = identify(instance, LineageQuery::default()).await?;
        loop {
            let admitted = {
                let mut state = lock(&self.0);
                match state.admitted.upgrade().filter(|admitted| !admitted.is_gone()) {
                    Some(admitted) if !state.lineage.is_known_copy(&claimant) => admitted,
                    _ => {
                        let verdict = state.judge_alone(&claimant, Instant::now());
                        if verdict == Verdict::Admit {
                            state.admitted = Arc::downgrade(instance);
                        }
                        return Ok((claimant.address, verdict));
                    }
                }
            };

            // A process has one connection at a time, and a folder one process, so a response comes from another folder.
            tokio::select! {
                Ok(original) = self.advance(&admitted) => {
                    lock(&self.0).lineage.remember(&claimant, &original);
                    return Ok((claimant.address, Verdict::Refuse(CopyEvidence::Connected)));
                }
                () = admitted.gone() => {}
            }
        }
    }

    /// Leaves all existing copies behind.
    async fn advance(&self, instance: &Instance) -> Result<Claimant, Status> {
        let claimant = identify(instance, LineageQuery { advance: true, refusal: String::new() }).await?;

        let mut state = lock(&self.0);
        // The successor of a lost connection was judged without this count.
        if let Some(mark) = claimant.stored_mark().filter(|_| std::ptr::eq(state.admitted.as_ptr(), instance)) {
            // Concurrent calls may return in any order.
            let known = state.lineage.mark.filter(|known| known.process == mark.process && known.count > mark.count);
            state.lineage.mark = known.or(Some(mark));
        }
        drop(state);
        Ok(claimant)
    }

    /// Keeps the admitted `instance` ahead of its copies.
    pub(crate) async fn follow(&self, setting: &Setting, instance: &Instance) {
        while !instance.is_gone() {
            // A failed call is repeated, and heartbeats notice a lost connection.
            let _ = self.advance(instance).await;
            tokio::time::sleep(ADVANCE_INTERVAL.max(setting.heartbeat())).await;
        }
    }
}

async fn identify(instance: &Instance, query: LineageQuery) -> Result<Claimant, Status> {
    let Place::Peer(peer) = instance.place else { return Err(Status::internal("it has not dialled in")) };
    let mut client = instance.client();

    // The service is optional, and a plugin without it has no count.
    let report = match client.lineages.identify(query).await {
        Err(status) if status.code() == Code::Unimplemented => LineageReport::default(),
        response => response?.into_inner(),
    };
    Ok(Claimant { address: peer.ip().to_canonical(), report })
}

#[cfg(test)]
mod tests {
    use super::CopyEvidence::{Known, Running};
    use super::Verdict::{Admit, Defer, Refuse};
    use super::*;
    use adapter_protocol::wire::proto::LineageMark;

    fn current(host: u8, marks: &[(u64, u64)]) -> Claimant {
        let marks = marks.iter().map(|&(process, count)| LineageMark { process, count }).collect();
        Claimant { address: IpAddr::from([192, 0, 2, host]), report: LineageReport { marks, is_in_use: false } }
    }

    fn knowing(process: u64, count: u64) -> State {
        let lineage = Lineage { mark: Some(Mark { process, count }), ..Lineage::default() };
        State { lineage, ..State::default() }
    }

    #[test]
    fn a_folder_with_the_latest_count_is_admitted_from_anywhere() {
        let now = Instant::now();
        let judge = |marks: &[(u64, u64)]| knowing(70, 5).judge_alone(&current(9, marks), now);

        assert_eq!(judge(&[(70, 5)]), Admit, "a restart or a move");
        assert_eq!(judge(&[(70, 6)]), Admit, "a lost reply");
        assert_eq!(judge(&[(70, 9), (71, 16), (72, 70)]), Admit, "a restored node");
        assert_eq!(State::default().judge_alone(&current(9, &[]), now), Admit, "a new worker");
    }

    #[test]
    fn an_outdated_folder_is_admitted_only_if_the_original_stays_away() {
        let now = Instant::now();
        for marks in [&[][..], &[(70, 4)], &[(70, 4), (80, 50)], &[(98, 900), (99, 950)]] {
            let mut state = knowing(70, 5);
            let outdated = current(1, marks);
            assert_eq!(state.judge_alone(&outdated, now), Defer);
            assert_eq!(state.judge_alone(&current(1, &[(70, 5)]), now), Admit);

            assert_eq!(state.judge_alone(&outdated, now + TAKEOVER_DELAY), Defer, "the wait begins again");
            assert_eq!(state.judge_alone(&outdated, now + TAKEOVER_DELAY * 2), Admit);
            assert_eq!(state.judge_alone(&outdated, now + TAKEOVER_DELAY * 2), Admit, "after a lost connection");
        }
    }

    #[test]
    fn a_copy_that_met_the_original_never_takes_over() {
        let now = Instant::now();
        let mut state = knowing(70, 6);
        let original = current(1, &[(70, 6)]);
        let stored = state.lineage.clone();
        assert!(!knowing(70, 7).lineage.supersedes(&stored));

        for copy in [current(1, &[]), current(1, &[(70, 5)])] {
            state.lineage.remember(&copy, &original);
            assert_eq!(state.judge_alone(&copy, now), Refuse(Known));
            assert_eq!(state.judge_alone(&copy, now + TAKEOVER_DELAY * 100), Refuse(Known));
        }
        assert!(state.lineage.supersedes(&stored));
        assert_eq!(state.judge_alone(&original, now), Admit);
    }

    #[test]
    fn an_original_that_cannot_raise_its_count_is_not_locked_out_by_its_copy() {
        let mut state = knowing(70, 5);
        let same = current(1, &[(70, 5)]);
        state.lineage.remember(&same, &same);
        assert_eq!(state.judge_alone(&same, Instant::now()), Admit);
    }

    #[test]
    fn a_copy_on_the_machine_of_a_running_original_is_refused() {
        let mut copy = current(1, &[(70, 5)]);
        copy.report.is_in_use = true;
        assert_eq!(knowing(70, 5).judge_alone(&copy, Instant::now()), Refuse(Running));
    }

    #[test]
    fn copies_of_a_worker_without_a_count_are_barred_unless_they_share_its_address() {
        let mut state = State::default();
        let now = Instant::now();
        for copy in [current(1, &[]), current(2, &[])] {
            state.lineage.remember(&copy, &current(1, &[]));
        }

        assert_eq!(state.judge_alone(&current(1, &[]), now), Admit);
        assert_eq!(state.judge_alone(&current(2, &[]), now), Refuse(Known));
    }
}
