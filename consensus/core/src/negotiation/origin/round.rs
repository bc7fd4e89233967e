//! One placement round for a task under one fence: the candidates, the regions asked and their replies.

use super::queueing::is_full;
use crate::negotiation::cause::Cause;
use crate::negotiation::counter::{LINES_MAX, Line};
use crate::negotiation::decision::{Answer, DECISION_REGIONS_MAX, Decision, Ranked, Refused};
use crate::negotiation::message::{AskMode, Offer};
use crate::negotiation::target::Target;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::Reason;
use cpi::resource::Quantity;
use std::collections::BTreeMap;

/// The status of an asked region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AskStatus {
    /// Awaiting its reply.
    Waiting,
    /// Timed out, but may still reply.
    Silent,
    /// It offered.
    Offered(Box<Offer>),
    /// Its offer was awarded; awaiting its acceptance.
    Awarded(Box<Offer>),
    /// It declined.
    Declined,
}

/// One region that was asked.
#[derive(Debug, Clone)]
pub struct Asked {
    /// When the latest ask or award was sent.
    pub at: Monotonic,
    /// The mode of the ask.
    pub mode: AskMode,
    /// Its current status.
    pub status: AskStatus,
    /// Capacity subtracted from the local copy of its digest for this ask.
    pub taken: Option<(Target, Quantity)>,
    /// Bargaining round: 1, plus one for each counter-offer replied to.
    pub round: u8,
    /// The price limit sent to it, per hour in millionths.
    pub limit: Option<u64>,
}

/// The state of a placement round.
#[derive(Debug, Clone)]
pub struct Round {
    /// The attempt's fence.
    pub fence: Fence,
    /// When it began.
    pub started: Monotonic,
    /// Best first.
    pub candidates: Vec<Ranked>,
    /// Regions excluded by ranking.
    pub refusals: Vec<Refused>,
    /// Regions that were asked.
    pub asked: BTreeMap<MemberId, Asked>,
    /// The cause of each region's latest decline.
    pub causes: BTreeMap<MemberId, Cause>,
    /// Whether it executes a plan, which allows only the planned region.
    pub planned: bool,
    /// Counter-offers and the replies to them.
    pub transcript: Vec<Line>,
    /// The shortest retry delay suggested by a region, in ms.
    pub again_in_ms: Option<u64>,
}

impl Round {
    /// A round in which no region has been asked yet.
    pub fn new(fence: Fence, started: Monotonic, candidates: Vec<Ranked>, refusals: Vec<Refused>) -> Self {
        Self {
            fence,
            started,
            candidates,
            refusals,
            asked: BTreeMap::new(),
            causes: BTreeMap::new(),
            planned: false,
            transcript: Vec::new(),
            again_in_ms: None,
        }
    }

    /// The best candidates that were not asked yet, from those that appear least often in `failed_at`. A region that
    /// failed the task never shares a wave with one that did not, because its offer could win.
    pub fn unasked(&self, count: usize, failed_at: &[MemberId]) -> Vec<MemberId> {
        let unasked = self.candidates.iter().map(|c| c.member).filter(|m| !self.asked.contains_key(m));
        if failed_at.is_empty() {
            return unasked.take(count).collect();
        }
        let failures = |member: MemberId| failed_at.iter().filter(|failed| **failed == member).count();
        let fewest = unasked.clone().map(failures).min();
        unasked.filter(|member| Some(failures(*member)) == fewest).take(count).collect()
    }

    /// A candidate's position: smaller is better.
    pub fn position(&self, member: MemberId) -> Option<usize> {
        self.candidates.iter().position(|c| c.member == member)
    }

    /// Records a candidate's answer.
    pub fn note(&mut self, member: MemberId, answer: Answer) {
        if let Some(candidate) = self.candidates.iter_mut().find(|c| c.member == member) {
            candidate.answer = answer;
        }
    }

    /// Why a candidate declined, if it did.
    pub fn decline_of<'a>(&self, candidate: &'a Ranked) -> Option<(&'a Reason, Cause)> {
        let Answer::Declined(reason) = &candidate.answer else { return None };
        Some((reason, self.causes.get(&candidate.member).copied().unwrap_or_default()))
    }

    /// Whether some region still has time to answer.
    pub fn is_waiting(&self) -> bool {
        self.asked.values().any(|a| matches!(a.status, AskStatus::Waiting | AskStatus::Awarded(_)))
    }

    /// Whether an award is in flight.
    pub fn is_awarding(&self) -> bool {
        self.asked.values().any(|a| matches!(a.status, AskStatus::Awarded(_)))
    }

    /// The best offer so far, and whether it is final: no outstanding region ranks better by its digest. Offers within
    /// `tie` of the best score are tied, and candidate order decides among them.
    pub fn best_offer(&self, tie: u32) -> Option<(MemberId, bool)> {
        let offers = || {
            self.asked.iter().filter_map(|(member, asked)| {
                let AskStatus::Offered(offer) = &asked.status else { return None };
                let position = self.position(*member)?;
                Some((self.candidates[position].score, offer.fragmentation_milli, position, *member))
            })
        };
        let best = offers().map(|(score, ..)| score).min()?;
        let equal = offers().filter(|(score, ..)| *score <= best.saturating_add(tie));
        let (.., position, member) =
            if tie == 0 { equal.min() } else { equal.min_by_key(|(.., position, _)| *position) }?;
        let rivals = self.asked.iter().any(|(other, asked)| {
            asked.status == AskStatus::Waiting
                && self.position(*other).is_some_and(|p| p < position || self.candidates[p].score < best)
        });
        Some((member, !rivals))
    }

    /// Regions other than `but` that may have reserved capacity.
    pub fn entangled(&self, but: Option<MemberId>) -> Vec<MemberId> {
        let open = self.asked.iter().filter(|(_, a)| a.status != AskStatus::Declined);
        open.map(|(m, _)| *m).filter(|m| Some(*m) != but).collect()
    }

    /// Converts a finished round into its stored decision. Moves the candidates and refusals out to avoid copying them.
    pub fn decision(&mut self, task: TaskId, now: Now) -> Decision {
        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.truncate(DECISION_REGIONS_MAX);
        let mut refusals = std::mem::take(&mut self.refusals);
        refusals.truncate(DECISION_REGIONS_MAX);
        Decision {
            task,
            fence: self.fence,
            at: now.wall,
            took_ms: now.mono.since_ms(self.started),
            candidates,
            refusals,
            transcript: std::mem::take(&mut self.transcript),
        }
    }

    /// Adds a line to the transcript.
    pub fn add_line(&mut self, line: Line) {
        if self.transcript.len() < LINES_MAX {
            self.transcript.push(line);
        }
    }

    /// The regions that declined or were left out only because their capacity is in use.
    pub fn full(&self) -> Vec<MemberId> {
        let refused = self.refusals.iter().filter(|r| is_full(r.reason.code)).map(|r| r.member);
        let declined =
            self.candidates.iter().filter(|c| matches!(&c.answer, Answer::Declined(why) if is_full(why.code)));
        refused.chain(declined.map(|c| c.member)).collect()
    }

    /// The most relevant retryable reason among all declines, timeouts and refusals.
    pub fn obstacle(&self) -> Option<Reason> {
        let declines = self.candidates.iter().filter_map(|c| match &c.answer {
            Answer::Declined(reason) => Some(reason.clone()),
            Answer::TimedOut => Some(Reason::new(cpi::reason::ReasonCode::PeerTimeout, c.member.to_string())),
            _ => None,
        });
        let refusals = self.refusals.iter().map(|r| r.reason.clone());
        declines.chain(refusals).filter(|r| r.code.is_retryable()).min_by_key(|r| r.code.precedence())
    }

    /// The decline that came closest to a match. It is shown if none is retryable; the task still retries, because a
    /// region's policy or price may change.
    pub fn closest_decline(&self) -> Option<Reason> {
        let declines = self.candidates.iter().filter_map(|c| match &c.answer {
            Answer::Declined(reason) => Some(reason),
            _ => None,
        });
        declines.max_by_key(|reason| reason.code.precedence()).cloned()
    }
}
