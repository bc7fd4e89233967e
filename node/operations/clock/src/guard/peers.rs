//! The peers' times, and what they say about an origin.

use super::{Now, TOLERANCE_MS, agree};
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A sample outlasts one lost poll.
const SAMPLE_TTL_MS: i64 = 150_000;
/// Keeps a peer's numbers from overflowing the arithmetic.
const TIME_MS_MAX: i64 = i64::MAX / 8;

/// What a member reports about its clock.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Report {
    pub node_ms: i64,
    pub system_ms: i64,
    /// Whether its system's clock has jumped, or shows a long absence.
    pub has_departed: bool,
    /// Whether a larger group of members than its own agrees on another time.
    ///
    /// A tie is not reported, and no peer's `is_outvoted` goes into this one. Otherwise two members that disagree would
    /// take turns: each would stop doubting as soon as the other began.
    pub is_outvoted: bool,
}

/// A report, related to this machine's uptime.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub origin_ms: i64,
    system_origin_ms: i64,
    has_departed: bool,
    is_outvoted: bool,
    received_ms: i64,
}

impl Sample {
    /// Takes the report to be from the middle of the round trip, whose ends are uptimes. `None` if that took too long.
    pub fn new(report: Report, sent_ms: i64, received_ms: i64) -> Option<Self> {
        let round_trip_ms = received_ms - sent_ms;
        let read_ms = sent_ms + round_trip_ms / 2;

        (round_trip_ms <= TOLERANCE_MS / 4).then_some(Self {
            origin_ms: report.node_ms.clamp(0, TIME_MS_MAX) - read_ms,
            system_origin_ms: report.system_ms.clamp(0, TIME_MS_MAX) - read_ms,
            has_departed: report.has_departed,
            is_outvoted: report.is_outvoted,
            received_ms,
        })
    }

    pub fn is_doubted(&self) -> bool {
        self.has_departed || self.is_outvoted
    }
}

/// The newest sample of each peer.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub samples: BTreeMap<MemberId, Sample>,
    /// The offsets from the node's time that an operator has declared wrong.
    pub overruled_ms: Vec<i64>,
}

impl Peers {
    pub fn expire(&mut self, now: Now) {
        self.samples.retain(|_, sample| now.uptime_ms - sample.received_ms <= SAMPLE_TTL_MS);
    }

    pub fn count_agreeing(&self, origin_ms: i64) -> usize {
        self.samples.values().filter(|sample| agree(sample.origin_ms, origin_ms)).count()
    }

    pub fn majority_agrees(&self, origin_ms: i64) -> bool {
        2 * self.count_agreeing(origin_ms) > self.samples.len()
    }

    /// Whether a peer speaks against the system's clock. One whose own system's clock shows the same does not.
    pub fn contradict(&self, system_origin_ms: i64, origin_ms: i64) -> bool {
        self.samples.values().any(|sample| {
            let agrees = agree(sample.origin_ms, system_origin_ms) || agree(sample.system_origin_ms, system_origin_ms);
            !agrees && !self.is_overruled(sample, origin_ms)
        })
    }

    /// Whether the peers dispute the node's time. `None` if none of them can tell.
    pub fn dispute(&self, origin_ms: i64) -> Option<bool> {
        let agreeing = self.count_agreeing(origin_ms);
        let mut opponents = self.opponents(origin_ms);
        if agreeing == 0 && opponents.is_empty() {
            return None;
        }

        opponents.retain(|sample| !self.is_overruled(sample, origin_ms));
        let supporters = 1 + agreeing;
        let undoubted = opponents.iter().filter(|sample| !sample.is_outvoted).count();
        Some(undoubted >= supporters || largest_group(&opponents) > supporters)
    }

    /// See [`Report::is_outvoted`]. A confirmation does not change it, because it binds only this node.
    pub fn outvote(&self, origin_ms: i64) -> bool {
        largest_group(&self.opponents(origin_ms)) > 1 + self.count_agreeing(origin_ms)
    }

    /// Declares wrong every peer that differs from `origin_ms`, and any that turns out to have `former_origin_ms`.
    pub fn overrule(&mut self, origin_ms: i64, former_origin_ms: i64) {
        let origins = self.samples.values().map(|sample| sample.origin_ms).chain([former_origin_ms]);

        for offset_ms in origins.map(|other_ms| other_ms - origin_ms) {
            let is_known = self.overruled_ms.iter().any(|known_ms| agree(*known_ms, offset_ms));
            if !is_known && !agree(offset_ms, 0) {
                self.overruled_ms.push(offset_ms);
            }
        }
    }

    fn is_overruled(&self, sample: &Sample, origin_ms: i64) -> bool {
        self.overruled_ms.iter().any(|offset_ms| agree(*offset_ms, sample.origin_ms - origin_ms))
    }

    /// The peers that have another time, and no departure of their own.
    fn opponents(&self, origin_ms: i64) -> Vec<Sample> {
        let samples = self.samples.values().copied();
        samples.filter(|sample| !sample.has_departed && !agree(sample.origin_ms, origin_ms)).collect()
    }
}

/// The most samples that agree with one of them.
fn largest_group(samples: &[Sample]) -> usize {
    let group_of = |one: &Sample| samples.iter().filter(|other| agree(one.origin_ms, other.origin_ms)).count();
    samples.iter().map(group_of).max().unwrap_or(0)
}
