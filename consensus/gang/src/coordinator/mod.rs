//! The gang coordinator: a sans-IO state machine that starts a run's ranks together and ends them together.
//!
//! ```text
//! all connected -> stage -> all ready -> run -> any finding: stop all -> all ended or lost -> verdict
//! ```
//!
//! A `Coordinator` serves one run. Its driver passes in facts: a `RankReport` about one rank, the platform's
//! `JobState`, renewals and a cancellation. Failures are collected as findings, and `verdict` names the first cause
//! among them, because one rank's failure usually makes the others fail too. The `Verdict` is final at `Stage::Over`.
//!
//! Its orders are levels, not events. After each input, the driver reads the two barriers (`is_gathered`, `may_start`)
//! and each rank's `stop_order`, and applies them. An order that did not reach a rank can thus be read again, and
//! inputs may be repeated. Call `handle_timeout` about once a second while `is_waiting`.
//!
//! The driver stores the `Journal` whenever it changes. It has what ranks cannot report again, such as the barriers
//! that were passed, the order of findings and the lost ranks. After a restart, every rank counts as silent until it
//! reports. Times are in ms, on a clock that continues across restarts.

mod journal;
#[cfg(test)]
mod tests;

pub use journal::Journal;

use crate::judge::{EndCause, Verdict};
use crate::platform::{JobEnd, JobState};
use crate::policy::Silence;
use cpi::reason::{Reason, ReasonCode};

/// How long ranks get to reconnect after an outage of all. It covers their longest back-off.
const RECONNECT_MS: u64 = 90_000;
/// How long a platform gets to say why it signalled the ranks. It may know only once they have exited.
const ACCOUNT_MS: u64 = 60_000;

/// A fact about one rank. A finding of `None` means success.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RankReport {
    /// The node can reach it.
    Connected,
    /// The node cannot reach it.
    Silent,
    /// It has its image and inputs, and waits at the barrier.
    Ready,
    /// Its command has started or thawed.
    Running,
    /// Its lease has expired.
    Frozen,
    /// Its command has exited or was signalled. Its files follow.
    Ending(Option<Verdict>),
    /// The node has its result.
    Ended(Option<Verdict>),
    /// Its machine is known not to have it, for this reason.
    Vanished(String),
}

/// The state of the run as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// No command is known to have started.
    Starting,
    /// The commands run, or are ending.
    Running,
    /// At least one rank is frozen, so none makes progress.
    Frozen,
    /// The verdict is final.
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Staging,
    Ready,
    Running,
    Ending,
    Ended,
    Lost,
}

#[derive(Debug, Clone)]
struct Rank {
    phase: Phase,
    is_frozen: bool,
    silent_since: Option<u64>,
    /// When it fell silent, until its command is known to have survived that.
    unconfirmed_since: Option<u64>,
    /// Its present silence does not make it lost before this time.
    reconnect_by: u64,
}

impl Rank {
    fn is_live(&self) -> bool {
        self.phase < Phase::Ended
    }

    fn is_silent(&self) -> bool {
        self.is_live() && self.silent_since.is_some()
    }
}

#[derive(Debug, Clone, Copy)]
struct Stop {
    since: u64,
    cause: EndCause,
    grace_ms: u64,
}

/// Coordinates the ranks of one run.
#[derive(Debug, Clone)]
pub struct Coordinator {
    journal: Journal,
    ranks: Vec<Rank>,
    /// `None` if no platform is involved.
    job: Option<JobState>,
    /// No command can have started before this coordinator did.
    sees_start: bool,
    reaches_others: bool,
    /// Whether a silent rank would be alone in that, as of the last input.
    has_contact: bool,
    gather_by: Option<u64>,
    /// When the last lease that reached all ranks expires.
    lease_until: u64,
    stop: Option<Stop>,
    account_by: Option<u64>,
    stage: Stage,
}

impl Coordinator {
    /// Starts from a new or a stored journal. Every rank is silent until it reports.
    pub fn new(now: u64, journal: Journal) -> Self {
        let rank = |rank| Rank {
            phase: if journal.lost.contains(&rank) { Phase::Lost } else { Phase::Staging },
            is_frozen: false,
            silent_since: Some(now),
            unconfirmed_since: journal.has_run.then_some(now),
            reconnect_by: now + RECONNECT_MS,
        };
        let mut coordinator = Self {
            ranks: (0..journal.ranks() as u32).map(rank).collect(),
            job: None,
            sees_start: journal.gathered_at.is_none() && !journal.has_run,
            reaches_others: false,
            has_contact: false,
            gather_by: None,
            lease_until: now.saturating_add(journal.policy.freezes_after_ms.unwrap_or(0)),
            stop: None,
            account_by: None,
            stage: Stage::Starting,
            journal,
        };
        coordinator.handle_timeout(now);
        coordinator
    }

    /// Applies a fact about a rank. One that has ended or is lost stays so.
    pub fn handle_rank(&mut self, now: u64, number: u32, report: RankReport) {
        let is_over = self.stage == Stage::Over;
        let Some(rank) = self.ranks.get_mut(number as usize).filter(|rank| rank.is_live() && !is_over) else { return };

        let mut finding = None;
        match report {
            RankReport::Connected => {
                rank.silent_since = None;
                rank.reconnect_by = 0;
                self.gather_by.get_or_insert(now.saturating_add(self.journal.policy.gather_ms));
            }
            RankReport::Silent => {
                rank.silent_since = rank.silent_since.or(Some(now));
                rank.unconfirmed_since = rank.silent_since;
            }
            RankReport::Ready => rank.phase = rank.phase.max(Phase::Ready),
            RankReport::Running | RankReport::Frozen => {
                rank.phase = rank.phase.max(Phase::Running);
                rank.is_frozen = report == RankReport::Frozen;
                rank.unconfirmed_since = None;
                self.journal.has_run = true;
                if self.sees_start {
                    self.journal.started_at.get_or_insert(now);
                }
            }
            RankReport::Ending(found) => {
                rank.phase = Phase::Ending;
                finding = found;
            }
            RankReport::Ended(found) => {
                rank.phase = Phase::Ended;
                rank.silent_since = None;
                finding = found;

                // A machine that is back after a crash reports the loss itself.
                let is_loss = finding.as_ref().is_some_and(|finding| finding.cause == EndCause::MachineLost);
                if let Some(since) = rank.unconfirmed_since.filter(|_| is_loss) {
                    self.date_loss(since);
                }
            }
            RankReport::Vanished(why) => self.lose(number, why),
        }

        if let Some(finding) = finding {
            self.journal.note(number, finding);
        }
        self.handle_timeout(now);
    }

    /// Applies the platform's current view of the job.
    pub fn handle_job(&mut self, now: u64, mut job: JobState) {
        if self.stage == Stage::Over {
            return;
        }
        if self.is_suspended() {
            self.await_reconnections(now);
        }

        // A platform's view may lag behind its jobs, so it counts only if no rank contradicts it.
        let lost_ms = self.journal.policy.lost_ms;
        let is_gone = |rank: &Rank| rank.silent_since.is_some_and(|since| now.saturating_sub(since) >= lost_ms);
        if self.ranks.iter().filter(|rank| rank.is_live()).all(is_gone) {
            if job == JobState::Missing {
                let why = "the platform does not know the job, and its runner is not reporting";
                job = JobState::Ended(JobEnd::lost(why));
            } else if job == JobState::Queued && self.is_gathered() {
                job = JobState::Ended(JobEnd::lost("the platform put the job back in its queue"));
            }
        }

        if let JobState::Ended(end) = &job
            && self.journal.account.is_none()
        {
            let failed_start = || (!self.is_gathered()).then(|| end.failed_start());
            self.journal.account = end.explanation(self.journal.has_run).or_else(failed_start);
        }
        self.job = Some(job);
        self.handle_timeout(now);
    }

    /// Stops every rank. A repeated call can only shorten the grace period.
    pub fn cancel(&mut self, now: u64, grace_ms: u64) {
        if self.stage == Stage::Over {
            return;
        }
        if self.stop.is_none() {
            let detail = if self.journal.has_run { "by its owner" } else { "before it began" };
            self.journal.findings.push(Verdict::of(Reason::new(ReasonCode::Cancelled, detail)));
        }
        self.journal.cancel_grace_ms = Some(self.journal.cancel_grace_ms.unwrap_or(u64::MAX).min(grace_ms));
        self.journal.killed_at = Some(self.journal.killed_at.unwrap_or(u64::MAX).min(now.saturating_add(grace_ms)));
        self.handle_timeout(now);
    }

    /// Notes a renewal of the lease. Returns whether it can reach all ranks.
    pub fn renew(&mut self, now: u64, ttl_ms: u64) -> bool {
        let reaches_all = !self.has_silent_rank();
        if reaches_all {
            self.lease_until = now.saturating_add(ttl_ms);
        }
        reaches_all
    }

    /// Notes whether the node reaches any machine of the run's pool.
    pub fn set_reaches_others(&mut self, now: u64, reaches_others: bool) {
        self.reaches_others = reaches_others;
        self.handle_timeout(now);
    }

    /// Names a rank's machine.
    pub fn set_host(&mut self, rank: u32, host: String) {
        if let Some(known) = self.journal.hosts.get_mut(rank as usize) {
            *known = Some(host);
        }
    }

    /// Takes every step that is due. Call it about once a second while [`Self::is_waiting`].
    pub fn handle_timeout(&mut self, now: u64) {
        if self.stage == Stage::Over {
            return;
        }

        // The first rank that is back after an outage must not make the others look lost.
        let has_contact = self.reaches_others || self.ranks.iter().any(|rank| rank.silent_since.is_none());
        if has_contact && !self.has_contact {
            self.await_reconnections(now);
        }
        self.has_contact = has_contact;

        self.give_up_ranks(now);
        self.update_stop(now);
        if self.stop.is_none() {
            self.open_barriers(now);
        }
        self.stage = self.next_stage(now);
    }

    fn await_reconnections(&mut self, now: u64) {
        for rank in self.ranks.iter_mut().filter(|rank| rank.is_silent()) {
            rank.reconnect_by = now + RECONNECT_MS;
        }
    }

    fn open_barriers(&mut self, now: u64) {
        if !self.has_silent_rank() {
            self.journal.gathered_at.get_or_insert(now);
            self.journal.is_released |= self.ranks.iter().all(|rank| rank.phase >= Phase::Ready);
        }
    }

    fn give_up_ranks(&mut self, now: u64) {
        if self.is_gathered() {
            for number in 0..self.ranks.len() {
                if let Some(why) = self.why_lost(now, &self.ranks[number]) {
                    self.lose(number as u32, why);
                }
            }
        } else if self.has_silent_rank() && self.gather_by.is_some_and(|by| now >= by) {
            let connected = self.ranks.iter().filter(|rank| !rank.is_silent()).count();
            let why = format!("the platform started only {connected} of {} ranks in time", self.ranks.len());
            self.journal.findings.push(Verdict::of(Reason::new(ReasonCode::NoCapacityNow, why)));
        }
    }

    fn why_lost(&self, now: u64, rank: &Rank) -> Option<String> {
        if !rank.is_live() || self.is_suspended() {
            return None;
        }
        let policy = &self.journal.policy;
        let is_gang = self.ranks.len() > 1;

        let Some(since) = rank.silent_since else {
            let stop = self.stop.filter(|_| is_gang)?;
            let is_stuck = now.saturating_sub(stop.since) >= stop.grace_ms.saturating_add(policy.delivery_ms);
            return is_stuck.then(|| "it did not end after its grace period".to_owned());
        };
        if let Some(JobState::Ended(end)) = &self.job {
            return Some(end.without_report());
        }

        let silence = Silence {
            age_ms: since.saturating_sub(self.journal.gathered_at?),
            is_isolated: self.has_contact,
            is_gang,
            stop: self.stop.map(|stop| stop.cause),
        };
        let silent_ms = now.saturating_sub(since);
        let is_lost = silent_ms >= policy.silence_ms(&silence) && now >= rank.reconnect_by;
        is_lost.then(|| format!("its machine has not responded for {} s", silent_ms / 1000))
    }

    /// A connection may outlast its machine, but no command outlasts the grace period of a cancellation.
    fn date_loss(&mut self, silent_since: u64) {
        let bounds = [Some(silent_since), self.journal.killed_at, self.journal.lost_at];
        self.journal.lost_at = bounds.into_iter().flatten().min();
    }

    fn lose(&mut self, rank: u32, why: String) {
        if let Some(since) = self.ranks[rank as usize].silent_since {
            self.date_loss(since);
        }

        self.ranks[rank as usize].phase = Phase::Lost;
        self.journal.lost.push(rank);
        self.journal.note(rank, Verdict::of(Reason::new(ReasonCode::RunLost, why)));
    }

    /// The grace period follows the first cause, so a rank that exits early does not cut short the others' saving.
    fn update_stop(&mut self, now: u64) {
        let Some(Verdict { cause, .. }) = self.journal.verdict() else { return };
        let grace_ms = match self.journal.cancel_grace_ms {
            Some(grace_ms) if cause == EndCause::Cancelled => grace_ms,
            requested => self.journal.policy.grace_after(cause).min(requested.unwrap_or(u64::MAX)),
        };
        self.stop = Some(Stop { since: self.stop.map_or(now, |stop| stop.since), cause, grace_ms });
    }

    fn next_stage(&mut self, now: u64) -> Stage {
        if self.stop.is_some() && !self.is_gathered() {
            return Stage::Over;
        }
        if self.have_all_ended() {
            let awaits_account = self.stop.is_some_and(|stop| stop.cause == EndCause::Eviction)
                && self.journal.account.is_none()
                && !matches!(self.job, None | Some(JobState::Ended(_)));
            if !awaits_account || now >= *self.account_by.get_or_insert(now + ACCOUNT_MS) {
                return Stage::Over;
            }
        }
        if !self.journal.has_run {
            return Stage::Starting;
        }

        // A silent rank gets no renewals, and cannot report that it has frozen.
        let has_lapsed = self.journal.policy.freezes_after_ms.is_some() && now >= self.lease_until;
        let is_frozen =
            |rank: &Rank| rank.phase <= Phase::Running && (rank.is_frozen || rank.is_silent() && has_lapsed);
        if self.is_suspended() || self.ranks.iter().any(is_frozen) { Stage::Frozen } else { Stage::Running }
    }

    fn is_suspended(&self) -> bool {
        self.job == Some(JobState::Suspended)
    }

    /// What must be stored.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The state of the run as a whole.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Whether time alone can change anything.
    pub fn is_waiting(&self) -> bool {
        let has_begun = self.is_gathered() || self.gather_by.is_some();
        self.stage != Stage::Over && (self.stop.is_some() || has_begun && self.has_silent_rank())
    }

    /// Whether a rank that has not ended cannot be reached.
    pub fn has_silent_rank(&self) -> bool {
        self.ranks.iter().any(Rank::is_silent)
    }

    /// The first barrier: whether the ranks may fetch their inputs.
    pub fn is_gathered(&self) -> bool {
        self.journal.gathered_at.is_some()
    }

    /// The second barrier: whether the ranks may start their commands. It has no timeout while all ranks are connected.
    pub fn may_start(&self) -> bool {
        self.journal.is_released && self.stop.is_none()
    }

    /// The grace period with which a rank must be stopped, if it must. One that is ending by itself may finish its uploads.
    pub fn stop_order(&self, rank: u32) -> Option<u64> {
        match self.ranks.get(rank as usize)?.phase {
            Phase::Ended => None,
            Phase::Lost => Some(0),
            Phase::Ending => self.journal.cancel_grace_ms,
            _ => self.stop.map(|stop| stop.grace_ms),
        }
    }

    /// Whether a cancellation was requested.
    pub fn is_cancelled(&self) -> bool {
        self.journal.cancel_grace_ms.is_some()
    }

    /// Whether a rank was given up.
    pub fn is_lost(&self, rank: u32) -> bool {
        self.journal.lost.contains(&rank)
    }

    /// Whether every rank has ended or is lost.
    pub fn have_all_ended(&self) -> bool {
        !self.ranks.iter().any(Rank::is_live)
    }

    /// The first cause so far, which is final at [`Stage::Over`]. `None` if nothing failed.
    pub fn verdict(&self) -> Option<Verdict> {
        // A run that succeeded before a stop took effect keeps its result.
        if self.have_all_ended() && self.journal.findings.iter().all(|finding| finding.rank.is_none()) {
            return None;
        }

        let mut verdict = self.journal.verdict()?;

        // A rank's own words also name the limits that it hit while it was stopped.
        let repeats = |own: &&Verdict| own.rank.is_some() && own.reason.code == ReasonCode::Cancelled;
        if let Some(own) = self.journal.findings.iter().find(repeats).filter(|_| verdict.cause == EndCause::Cancelled) {
            verdict.reason = own.reason.clone();
        }

        let is_unexplained_loss = self.is_lost(0) && self.journal.account.is_none();
        Some(if self.ranks.len() > 1 || is_unexplained_loss { verdict.spelled_out() } else { verdict })
    }
}
