//! Outlier detection, after Envoy's: judges one replica by its real traffic. It has no clock and does no IO.
//!
//! A failure alone proves nothing, because the request may be at fault. A replica is taken out on evidence against it:
//!
//! - it fails requests that are served elsewhere, or were served the last time;
//! - it fails a check after failing requests;
//! - it fails many different requests in a row, where no check can decide;
//! - it sends nothing while copies of all its requests are served elsewhere; or
//! - it has requests, and sends nothing for the service's `stall_timeout`.
//!
//! It then gets a trial request at growing intervals, and returns if it serves a few in a row.

mod memory;
#[cfg(test)]
mod tests;

pub(crate) use memory::{Memory, Suspicion};

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// This many failures in a row get a replica checked, and avoided until then.
const DOUBT_AFTER: u32 = 3;
/// It is taken out if it is to blame for this many of its last ten requests.
const BLAMES_MAX: u32 = 3;
const LAST_TEN: u16 = 0b11_1111_1111;
const DIFFERENT_MAX: usize = 5;
const STREAK_MAX: usize = 10;
const TRIALS_TO_RETURN: u32 = 3;
const FIRST_TRIAL_AFTER: Duration = Duration::from_secs(5);
/// A replica that is taken out so often within `EJECTIONS_WITHIN` stays out.
const EJECTIONS_MAX: usize = 3;
const EJECTIONS_WITHIN: Duration = Duration::from_secs(600);
/// How long a replica is avoided after it has reported overload, or between the trials of a doubtful one.
const PAUSE: Duration = Duration::from_secs(1);
/// A 503 means overload if the replica has served a request within this time.
const OVERLOAD_WITHIN: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// A replica that has requests and sends nothing is checked after half of this time, and then avoided.
pub(crate) const SILENCE: Duration = Duration::from_secs(10);
/// One request that hangs is no stall.
const UNANSWERED_MIN: u32 = 3;

/// The outcome of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Checked {
    Passed,
    Failed(String),
    /// The replica wants another key, or lacks the route or the model. That is a fault only if its predecessor passes.
    Refused(String),
    Unclear,
}

/// What a replica is compared with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Surroundings {
    /// The requests that the service has served.
    pub served: u64,
    pub has_check: bool,
    /// The replica has requests without a first byte.
    pub is_waited_for: bool,
    /// Its responses that have begun, and wait for their next piece.
    pub streams: u32,
    /// Its version has never served a request, and there is an earlier one.
    pub is_on_trial: bool,
    pub stall_timeout: Duration,
}

/// The failures since the last request that was served. Requests are named by their fingerprints.
#[derive(Default)]
struct Streak {
    count: usize,
    unchecked: u32,
    requests: BTreeSet<u64>,
    /// Those that could not be tried elsewhere.
    lone: BTreeSet<u64>,
    /// The requests that the service had served when it began.
    served: u64,
    has_passed_check: bool,
    cause: String,
}

/// What brings a replica back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Return {
    Trials,
    TrialsOrCheck,
    Check,
}

struct Out {
    cause: String,
    returns: Return,
    served: u32,
    trials: u32,
}

#[derive(Default)]
pub(crate) struct Health {
    /// One bit for each recent request, set if the replica is to blame for it.
    blames: u16,
    streak: Streak,
    out: Option<Out>,
    ejections: Vec<Instant>,
    served_at: Option<Instant>,
    overloaded_until: Option<Instant>,
    next_trial: Option<Instant>,
    next_check: Option<Instant>,
    is_checking: bool,
    /// For how long it has had requests that wait for it, since it last sent anything.
    silence: Duration,
    unanswered: u32,
    /// How many of those requests were served elsewhere meanwhile, and when the last was.
    overtaken: u32,
    overtaken_at: Option<Instant>,
}

fn is_due(at: Option<Instant>, now: Instant) -> bool {
    at.is_none_or(|at| at <= now)
}

impl Health {
    /// Why it is out.
    pub fn fault(&self) -> Option<&str> {
        self.out.as_ref().map(|out| out.cause.as_str())
    }

    pub fn has_answered(&self) -> bool {
        self.served_at.is_some()
    }

    pub fn has_served_within(&self, time: Duration, now: Instant) -> bool {
        self.served_at.is_some_and(|at| now < at + time)
    }

    pub fn is_failing(&self) -> bool {
        self.streak.count > 0
    }

    pub fn silence(&self) -> Duration {
        self.silence
    }

    pub fn is_checking(&self) -> bool {
        self.is_checking
    }

    fn is_doubtful(&self) -> bool {
        self.streak.unchecked >= DOUBT_AFTER
    }

    fn stays_out(&self) -> bool {
        self.ejections.len() >= EJECTIONS_MAX
    }

    /// Whether other replicas should be preferred for a moment.
    pub fn is_avoided(&self, now: Instant) -> bool {
        let may_have_stalled = self.overtaken > 0 && self.is_checking;
        let is_paused = (self.is_doubtful() && !is_due(self.next_trial, now)) || !is_due(self.overloaded_until, now);
        may_have_stalled || is_paused
    }

    /// Whether it is out, and may get one request that can be retried.
    pub fn takes_trial(&self, now: Instant) -> bool {
        let by_trials = self.out.as_ref().is_some_and(|out| out.returns != Return::Check);
        by_trials && !self.stays_out() && is_due(self.next_trial, now)
    }

    /// Records that it has got a request.
    pub fn assigned(&mut self, now: Instant) {
        self.unanswered = self.unanswered.saturating_add(1);
        if !is_due(self.next_trial, now) {
            return;
        }

        if let Some(out) = &mut self.out {
            out.trials = out.trials.saturating_add(1);
            self.next_trial = Some(now + FIRST_TRIAL_AFTER * (1_u32 << out.trials.min(6)));
        } else if self.is_doubtful() {
            self.next_trial = Some(now + PAUSE);
        }
    }

    pub fn served(&mut self, now: Instant) {
        self.streak = Streak::default();
        self.blames <<= 1;
        self.served_at = Some(now);
        self.next_trial = None;

        let stays_out = self.stays_out();
        let Some(out) = &mut self.out else { return };
        out.served = out.served.saturating_add(1);
        if out.served >= TRIALS_TO_RETURN && !stays_out {
            self.put_back();
        }
    }

    /// Records a 503. Returns false if that is a failure, because the replica serves nothing.
    pub fn overloaded(&mut self, now: Instant) -> bool {
        self.overloaded_until = Some(now + PAUSE);
        self.has_served_within(OVERLOAD_WITHIN, now)
    }

    /// Records a failure, whoever is to blame. `served` is the number of requests that the service has served.
    pub fn failed(&mut self, now: Instant, request: u64, cause: &str, served: u64) {
        let streak = &mut self.streak;
        if streak.count == 0 {
            streak.served = served;
        }

        streak.count += 1;
        streak.unchecked = streak.unchecked.saturating_add(1);
        cause.clone_into(&mut streak.cause);
        if streak.requests.len() < STREAK_MAX {
            streak.requests.insert(request);
        }

        if let Some(out) = &mut self.out {
            out.served = 0;
        }
        let pause = if self.out.is_some() { FIRST_TRIAL_AFTER } else { PAUSE };
        self.next_trial = self.next_trial.max(Some(now + pause));
    }

    /// Records that a request which has failed here could not be tried elsewhere.
    pub fn failed_alone(&mut self, request: u64) {
        if self.streak.count > 0 && self.streak.lone.len() < DIFFERENT_MAX {
            self.streak.lone.insert(request);
        }
    }

    /// Records a failure of a request that is known to be good.
    pub fn blame(&mut self, now: Instant, cause: &str) {
        self.blames = ((self.blames << 1) | 1) & LAST_TEN;
        if let Some(out) = &mut self.out {
            out.served = 0;
        } else if self.blames.count_ones() >= BLAMES_MAX {
            self.take_out(now, format!("it fails requests that can be served: {cause}"), Return::Trials);
        }
    }

    /// Records that it has sent something.
    pub fn progressed(&mut self) {
        self.silence = Duration::ZERO;
        self.unanswered = 0;
        self.overtaken = 0;
    }

    /// Records that another replica has served the copy of a request for which this one has sent nothing.
    pub fn overtaken(&mut self, now: Instant) {
        self.overtaken = self.overtaken.saturating_add(1);
        self.overtaken_at = Some(now);
        if let Some(out) = &mut self.out {
            out.served = 0;
        }
    }

    /// While a request remains, the replica may be busy with that. After the last, it should pass its check at once.
    fn has_stalled(&self, now: Instant, is_waited_for: bool) -> bool {
        let ignores_check = self.is_checking && self.overtaken_at.is_some_and(|at| now >= at + SILENCE / 2);
        !is_waited_for && self.overtaken > 0 && (ignores_check || self.overtaken >= UNANSWERED_MIN)
    }

    /// Records time in which requests waited for it, and it sent nothing.
    pub fn waited(&mut self, time: Duration) {
        self.silence += time;
    }

    /// Applies the rules that do not wait for an event. Call it about once a second.
    pub fn review(&mut self, now: Instant, around: Surroundings) {
        let ignores_many = self.unanswered.max(around.streams) >= UNANSWERED_MIN;
        let ignores_stream_and_check = around.streams > 0 && self.is_checking;
        if self.silence >= around.stall_timeout && (ignores_many || ignores_stream_and_check) {
            let cause = format!("it has requests, and sent nothing for {} s (`stall_timeout`)", self.silence.as_secs());
            return self.take_out(now, cause, Return::TrialsOrCheck);
        }

        if self.has_stalled(now, around.is_waited_for) {
            let cause = "it sends no response to requests that other replicas serve".to_owned();
            return self.take_out(now, cause, Return::TrialsOrCheck);
        }

        let streak = &self.streak;
        let differs_from_others = streak.lone.len() >= DIFFERENT_MAX && around.served > streak.served;
        let fails_everything = !around.has_check && streak.requests.len() >= STREAK_MAX;
        let is_one_request = streak.has_passed_check && streak.requests.len() < DIFFERENT_MAX;
        let awaits_check = around.has_check && self.is_doubtful() && streak.requests.len() < DIFFERENT_MAX;
        let fails_trial = around.is_on_trial && streak.count >= STREAK_MAX && !is_one_request && !awaits_check;

        if differs_from_others || fails_everything || fails_trial {
            let cause = format!("{} requests in a row failed: {}", streak.count, streak.cause);
            self.take_out(now, cause, Return::Trials);
        }
    }

    /// Returns whether to check it now. If so, report the outcome to [`Self::checked`].
    pub fn begins_check(&mut self, now: Instant, owes_output: bool) -> bool {
        let is_silent = owes_output && self.silence >= SILENCE / 2;
        let may_return = self.out.as_ref().is_some_and(|out| out.returns != Return::Trials) && !self.stays_out();
        let is_wanted = is_silent || may_return || (self.is_doubtful() && self.out.is_none());

        let begins = is_wanted && !self.is_checking && is_due(self.next_check, now);
        self.is_checking |= begins;
        begins
    }

    pub fn checked(&mut self, now: Instant, outcome: Checked) {
        let was_doubtful = self.is_doubtful();
        self.is_checking = false;
        self.next_check = Some(now + if was_doubtful { PAUSE } else { CHECK_EVERY });
        self.streak.unchecked = 0;

        match outcome {
            Checked::Passed => {
                self.progressed();
                self.streak.has_passed_check = true;
                if self.out.as_ref().is_some_and(|out| out.returns != Return::Trials) && !self.stays_out() {
                    self.put_back();
                }
            }
            Checked::Failed(cause) if was_doubtful => {
                self.take_out(now, format!("its requests fail: {cause}"), Return::TrialsOrCheck);
            }
            Checked::Failed(_) | Checked::Refused(_) | Checked::Unclear => {}
        }
    }

    /// Takes out the replica of a new version, which has failed a check that an older version passes.
    pub fn failed_comparison(&mut self, now: Instant, cause: &str) {
        self.take_out(now, format!("it fails a request that the previous version serves: {cause}"), Return::Check);
    }

    fn take_out(&mut self, now: Instant, cause: String, returns: Return) {
        if self.out.is_some() {
            return;
        }

        self.ejections.retain(|at| now < *at + EJECTIONS_WITHIN);
        self.ejections.push(now);
        self.next_trial = Some(now + FIRST_TRIAL_AFTER);
        self.next_check = Some(now + CHECK_EVERY);
        self.out = Some(Out { cause, returns, served: 0, trials: 0 });
    }

    fn put_back(&mut self) {
        self.out = None;
        self.blames = 0;
        self.streak = Streak::default();
        self.next_trial = None;
    }
}
