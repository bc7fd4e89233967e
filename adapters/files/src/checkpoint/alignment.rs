//! Decides whether the latest archives of a gang's ranks are of the same save. Sans-IO.
//!
//! The ranks that took part in earlier saves are the *writers*. A save is whole once each of them has packed something new
//! and none has unpacked changes. Their counts need not be equal, because a rank may pack one save in two steps. The
//! exception is a time in which nobody watched them: there, a rank with fewer saves is taken to have missed the last.

use adapter_contract::gang::RankCheckpoint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Folders that are packed this often without a common pause never have one, and are taken as they are. Ranks that save
/// this often without another do not depend on it.
const RESTLESS_SAVES: u64 = 3;
/// The least time for which a rank is awaited. A dead machine's connection is closed sooner.
const STRAGGLER_MS: u64 = 45_000;
/// Reports that are further apart may have several saves between them.
const UNWATCHED_MS: u64 = 30_000;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct RankHistory {
    is_writer: bool,
    /// Its number of saves at the last whole one.
    settled: u64,
    /// Its number of saves when the running ranks last rested. Any beyond `settled` were its own.
    at_rest: u64,
}

/// What is known of the ranks' earlier saves.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Alignment {
    ranks: Vec<RankHistory>,
    #[serde(skip)]
    observed_ms: u64,
    /// Whether reports have come without a break since the ranks were last compared.
    #[serde(skip)]
    is_watched: bool,
    /// All writers have saved since the last whole save, but unwatched and not equally often.
    #[serde(skip)]
    pub is_in_doubt: bool,
    /// Since when there has been a save that is not whole.
    #[serde(skip)]
    partial_since_ms: Option<u64>,
}

pub(super) fn writes(rank: &RankCheckpoint) -> bool {
    rank.saves > 0 || rank.is_behind
}

/// A rank's report, with its history.
struct Rank {
    now: RankCheckpoint,
    before: RankHistory,
}

impl Rank {
    fn new_saves(&self) -> u64 {
        self.now.saves.saturating_sub(self.before.settled)
    }

    fn takes_part(&self) -> bool {
        self.before.is_writer || self.new_saves() > 0 || self.now.is_behind
    }
}

impl Alignment {
    /// The state of `count` ranks that start from a checkpoint which `writers` saved.
    pub fn resumed(count: usize, writers: &BTreeSet<usize>) -> Self {
        let history = |rank| RankHistory { is_writer: writers.contains(&rank), ..RankHistory::default() };
        Self { ranks: (0..count).map(history).collect(), ..Self::default() }
    }

    pub fn writers(&self) -> Vec<usize> {
        (0..self.ranks.len()).filter(|rank| self.ranks[*rank].is_writer).collect()
    }

    /// Counts further saves from these reports, whose archives are known to belong together.
    pub fn settle(&mut self, reports: &[RankCheckpoint]) {
        for (history, report) in self.ranks.iter_mut().zip(reports) {
            history.settled = report.saves;
            history.at_rest = report.saves;
        }
        self.partial_since_ms = None;
        self.is_in_doubt = false;
    }

    /// Records the ranks' reports, and returns whether their latest archives belong together.
    pub fn observe(&mut self, reports: &[RankCheckpoint], now_ms: u64) -> bool {
        self.ranks.resize(reports.len(), RankHistory::default());
        let mut ranks: Vec<Rank> =
            reports.iter().zip(&self.ranks).map(|(now, before)| Rank { now: *now, before: *before }).collect();

        // Before the first save, any rank may turn out to be a writer.
        let is_first = ranks.iter().all(|rank| !rank.before.is_writer);
        let is_missing = |rank: &Rank| rank.now.is_stale && (is_first || rank.takes_part());
        let is_any_missing = ranks.iter().any(is_missing);
        let may_return = ranks.iter().any(|rank| is_missing(rank) && !rank.now.has_ended);
        if is_any_missing || now_ms.saturating_sub(self.observed_ms) > UNWATCHED_MS {
            self.is_watched = false;
        }
        self.observed_ms = now_ms;
        if may_return {
            self.partial_since_ms = None;
            return false;
        }

        let is_quiet = reports.iter().all(|rank| !rank.is_behind);
        if is_quiet && !self.is_watched {
            self.is_in_doubt |= discount_common_saves(&mut ranks);
            self.is_watched = true;
        }
        let is_new = ranks.iter().any(|rank| rank.new_saves() > 0);
        self.partial_since_ms = is_new.then(|| self.partial_since_ms.unwrap_or(now_ms));
        let has_waited = !is_any_missing && self.partial_since_ms.is_some_and(|since| now_ms >= since + STRAGGLER_MS);

        let is_together = is_whole(&ranks, has_waited);
        let has_writer_saved = ranks.iter().any(|rank| rank.before.is_writer && rank.new_saves() > 0);
        let is_at_rest = is_quiet && has_waited && reports.iter().all(|rank| !rank.has_ended);
        for (history, rank) in self.ranks.iter_mut().zip(&ranks) {
            *history = rank.before;
            if is_together {
                history.is_writer = rank.new_saves() > 0 || (history.is_writer && !has_writer_saved);
                history.settled = rank.now.saves;
            }
            if is_together || is_at_rest {
                history.at_rest = rank.now.saves;
            }
        }
        if is_together {
            self.partial_since_ms = None;
            self.is_in_doubt = false;
            self.is_watched = true;
        }
        is_together
    }
}

/// If the ranks have made different numbers of new saves, leaves them only those that not all have made, and returns
/// true.
fn discount_common_saves(ranks: &mut [Rank]) -> bool {
    let counts = || ranks.iter().filter(|rank| rank.takes_part()).map(Rank::new_saves);
    let common = counts().min().unwrap_or(0);
    if common == 0 || counts().all(|count| count == common) {
        return false;
    }
    for rank in ranks.iter_mut().filter(|rank| rank.takes_part()) {
        rank.before.is_writer = true;
        rank.before.settled += common;
        rank.before.at_rest = rank.before.at_rest.max(rank.before.settled);
    }
    true
}

/// `has_waited` means that all writers are in contact, and have had time to join the latest save.
fn is_whole(ranks: &[Rank], has_waited: bool) -> bool {
    // The only writer is usually rank 0, so it is not presumed to write nothing once it is lost.
    let is_first_lost = ranks.first().is_some_and(|first| first.now.is_stale && !first.takes_part());
    if ranks.iter().filter(|rank| rank.takes_part()).count() + usize::from(is_first_lost) <= 1 {
        return true;
    }

    let is_first = ranks.iter().all(|rank| !rank.before.is_writer);
    let is_stopping = ranks.iter().any(|rank| rank.now.has_ended);
    let awaited = || ranks.iter().filter(|rank| rank.before.is_writer || is_first);
    let have_all_saved = awaited().all(|rank| rank.new_saves() > 0);
    let is_restless =
        ranks.iter().all(|rank| rank.new_saves() >= RESTLESS_SAVES || (rank.new_saves() == 0 && !rank.now.is_behind));

    if ranks.iter().any(|rank| rank.now.is_behind) {
        !is_stopping && is_restless && (have_all_saved || has_waited)
    } else if ranks.iter().all(|rank| rank.new_saves() == 0) {
        true
    } else if is_stopping {
        // A rank that died has missed the save that the others made when they were stopped. One that has merely
        // finished its share is outlived by them.
        let is_outlived = ranks.iter().all(|rank| rank.new_saves() == 0 || !rank.now.has_ended);
        awaited().all(|rank| rank.now.saves > rank.before.at_rest) || (is_outlived && is_restless && has_waited)
    } else {
        // A rank that has not saved before may be late for the last save.
        let is_latecomer = awaited().all(|rank| rank.new_saves() == 0);
        have_all_saved || is_latecomer || (has_waited && (is_first || is_restless))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    /// A rank's number of saves, with `+` if it is behind, `.` if it has ended and `?` if it is out of contact.
    fn report(text: &str) -> RankCheckpoint {
        RankCheckpoint {
            saves: text[..1].parse().unwrap(),
            is_behind: text.contains('+'),
            has_ended: text.contains('.'),
            is_stale: text.contains('?'),
            ..Default::default()
        }
    }

    fn restarted(alignment: &Alignment) -> Alignment {
        serde_json::from_slice(&serde_json::to_vec(alignment).unwrap()).unwrap()
    }

    /// The steps are 25 s apart.
    fn observe_from(mut alignment: Alignment, steps: &[&str]) -> Vec<bool> {
        let mut results = Vec::new();
        for (number, step) in (0..).zip(steps) {
            if *step == "restart" {
                alignment = restarted(&alignment);
            } else {
                results.push(alignment.observe(&step.split(' ').map(report).collect::<Vec<_>>(), number * 25_000));
            }
        }
        results
    }

    fn observe(steps: &[&str]) -> Vec<bool> {
        observe_from(Alignment::default(), steps)
    }

    #[test]
    fn shards_of_different_saves_are_not_combined() {
        assert_eq!(observe(&["1 0+", "1 1", "2 1+", "2 2", "3. 3."]), [false, true, false, true, true]);
        // Rank 1 dies before the last save, in the middle of it, or before the first.
        assert_eq!(observe(&["1 1", "1 1.", "2. 1."]), [true, true, false]);
        assert_eq!(observe(&["1 1", "2. 2+."]), [true, false]);
        assert_eq!(observe(&["1. 0. 1."]), [false]);
        // Rank 1 hangs. Or rank 0 writes a file of its own, and dies later.
        assert_eq!(observe(&["1 1", "2 1", "2 1", "2 1", "3. 1."]), [true, false, false, false, false]);
        assert_eq!(observe(&["1 1", "2 1", "2 1", "2 1", "2. 2."]), [true, false, false, false, false]);
        assert_eq!(observe(&["1 1", "2 1", "2. 2."]), [true, false, true]);
    }

    #[test]
    fn a_restart_and_a_lost_rank_mix_no_saves() {
        assert_eq!(observe(&["1 1", "restart", "1? 2", "2 2"]), [true, false, true]);
        assert_eq!(observe(&["1 1", "restart", "3. 2."]), [true, false]);
        assert_eq!(observe(&["1 1", "restart", "3 2", "4 3"]), [true, false, true]);
        assert_eq!(observe(&["0.? 1."]), [false]);
        let resumed = || Alignment::resumed(2, &[0, 1].into());
        assert_eq!(observe_from(resumed(), &["0 0", "1. 0.?"]), [true, false]);
        assert_eq!(observe_from(resumed(), &["1 0", "1 1"]), [false, true]);
    }

    #[test]
    fn a_single_writer_and_restless_folders_are_saved() {
        assert_eq!(observe(&["1+ 0", "2+. 0.?"]), [true, true]);
        assert_eq!(observe(&["1+ 1+ 0", "2+ 3+ 0", "3+ 3+ 0", "4+ 4+ 0"]), [false, false, true, false]);
    }

    #[test]
    fn ranks_may_begin_and_cease_to_save() {
        assert_eq!(observe(&["1 0", "1 1", "2 1", "2 2"]), [true, true, false, true]);
        assert_eq!(observe(&["1 1", "2 1", "3 1", "4 1", "5 1"]), [true, false, false, true, true]);
        assert_eq!(observe(&["1 1 0", "1 1 0", "1 1 0", "2 2 0"]), [false, false, true, true]);
    }

    #[test]
    fn ranks_in_lockstep_are_combined_exactly_when_they_are_at_one_step() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut alignment = Alignment::resumed(3, &[0, 1, 2].into());
            let mut steps = [0_u64; 3];
            let mut reports = [RankCheckpoint::default(); 3];
            for round in 0..200 {
                let is_restarted = random.random_bool(0.1);
                if is_restarted {
                    alignment = restarted(&alignment);
                }
                for _ in 0..if is_restarted { 20 } else { 1 } {
                    let rank = random.random_range(0..3_usize);
                    if steps.iter().all(|other| *other >= steps[rank]) {
                        steps[rank] += 1;
                    }
                }
                for (report, step) in reports.iter_mut().zip(steps) {
                    report.is_stale = random.random_bool(0.1);
                    if !report.is_stale {
                        report.saves = step;
                    }
                }

                let expected = reports.iter().all(|report| !report.is_stale && report.saves == steps[0]);
                assert_eq!(alignment.observe(&reports, round * 5000), expected, "seed {seed}: {reports:?}");
            }
        }
    }
}
