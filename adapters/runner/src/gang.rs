//! Gang scheduling at the gateway: a run on several servers has one runner, or rank, on each.
//!
//! Ranks receive their orders only after all have connected, so the command runs everywhere or nowhere. The run ends
//! when the first rank fails or the last one finishes; after a failure, the others first save their checkpoints.
//! Outputs come from rank 0, and logs are concatenated. Runs on one
//! server bypass this module.

use crate::proto;
use adapter_contract::contract::RunEnd;
use adapter_contract::gang::combine;
use adapter_files::checkpoint::gang::GangProgress;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The gateway's state for one rank.
#[derive(Debug, Default)]
pub(super) struct Rank {
    /// The runner instance that owns the rank.
    pub runner: Option<String>,
    /// Whether the owner has been written to disk.
    pub bound: bool,
    /// The rank's current connection.
    pub attended: Option<u64>,
    /// The address that its runner has reported since the gateway started.
    pub address: String,
    pub end: Option<RunEnd>,
}

/// The ranks of a run; empty for a run on one server.
#[derive(Debug, Default)]
pub(super) struct Gang {
    pub ranks: Vec<Rank>,
    /// All ranks were connected at the same time and may start.
    pub begun: bool,
    /// Rank 0's address, for the other ranks; empty if it sent none.
    pub address: String,
    pub checkpoints: Arc<Mutex<GangProgress>>,
    /// When the first rank connected.
    since: Option<Instant>,
}

/// Whether a rank may begin.
pub(super) enum Gathering {
    Begun { address: String },
    Waits { come: usize, left: Duration },
}

impl Gang {
    pub fn of(ranks: u32) -> Self {
        let ranks = if ranks > 1 { ranks } else { 0 };
        Self { ranks: (0..ranks).map(|_| Rank::default()).collect(), ..Self::default() }
    }

    pub fn is_one(&self) -> bool {
        self.ranks.is_empty()
    }

    /// Whether the gang has begun and any rank is connected.
    pub fn is_attended(&self) -> bool {
        self.begun && self.ranks.iter().any(|one| one.attended.is_some())
    }

    /// Attaches a connection to its rank. Returns whether the order can be sent without first writing to disk.
    pub fn attach(&mut self, hello: &proto::Hello, connection: u64) -> Result<bool, &'static str> {
        let one = self.ranks.get_mut(hello.rank as usize).ok_or("the run has no such rank")?;
        if one.end.is_some() {
            return Err("the rank has ended");
        }
        match &one.runner {
            Some(owner) if *owner != hello.instance => return Err("another runner owns the rank"),
            Some(_) => {}
            None => one.runner = Some(hello.instance.clone()),
        }
        one.attended = Some(connection);
        one.address.clone_from(&hello.address);
        self.since.get_or_insert_with(Instant::now);
        if hello.rank == 0 && !self.begun {
            self.address.clone_from(&hello.address);
        }
        Ok(self.begun && one.bound)
    }

    /// Records that the rank's owner is on disk. Returns rank 0's address if this completes the gang.
    pub fn bind(&mut self, rank: u32) -> Option<String> {
        self.ranks.get_mut(rank as usize)?.bound = true;
        let all = self.ranks.iter().all(|one| one.bound && one.attended.is_some());
        (all && !self.begun).then(|| self.address.clone())
    }

    /// Returns whether the connection belonged to a rank.
    pub fn detach(&mut self, connection: u64) -> bool {
        let one = self.ranks.iter_mut().find(|one| one.attended == Some(connection));
        one.map(|one| one.attended = None).is_some()
    }

    /// Returns the progress of gathering the ranks, given the timeout `within`.
    pub fn gathering(&self, within: Duration) -> Gathering {
        if self.begun {
            return Gathering::Begun { address: self.address.clone() };
        }
        let come = self.ranks.iter().filter(|one| one.attended.is_some()).count();
        let waited = self.since.map_or(Duration::ZERO, |since| since.elapsed());
        Gathering::Waits { come, left: within.saturating_sub(waited) }
    }

    /// Records a rank's result. Returns the run's result if that is now determined.
    pub fn ended(&mut self, rank: u32, end: RunEnd) -> Option<RunEnd> {
        self.ranks.get_mut(rank as usize)?.end = Some(end);
        self.whole()
    }

    /// Whether a connected rank has yet to end.
    pub fn has_running_rank(&self) -> bool {
        self.ranks.iter().any(|one| one.attended.is_some() && one.end.is_none())
    }

    /// Discards a rank's result after the run's result failed to persist.
    pub fn reopen(&mut self, rank: u32) {
        if let Some(one) = self.ranks.get_mut(rank as usize) {
            one.end = None;
        }
    }

    /// The combined result, available as soon as one rank fails or once all have ended.
    pub fn whole(&self) -> Option<RunEnd> {
        combine(&self.ranks.iter().map(|one| one.end.as_ref()).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::contract::Usage;
    use cpi::reason::{Reason, ReasonCode};

    fn ended(code: i32) -> RunEnd {
        let reason = (code != 0).then(|| Reason::new(ReasonCode::ExitNonzero, "it says"));
        let usage = Usage { wall_ms: 5, cpu_ms: 2, memory_peak_bytes: 7 };
        RunEnd { exit_code: Some(code), signal: None, reason, usage, outputs: Vec::new() }
    }

    fn cancelled() -> RunEnd {
        RunEnd { exit_code: None, reason: Some(ReasonCode::Cancelled.into()), ..ended(0) }
    }

    #[test]
    fn the_run_ends_with_the_first_failure_or_the_last_rank() {
        let mut good = Gang::of(3);
        assert_eq!((good.ended(0, ended(0)), good.ended(2, ended(0))), (None, None));
        let whole = good.ended(1, ended(0)).unwrap();
        assert_eq!((whole.exit_code, whole.reason, whole.usage.cpu_ms), (Some(0), None, 6));
        let mut bad = Gang::of(3);
        assert_eq!(bad.ended(0, ended(0)), None);
        let whole = bad.ended(2, ended(4)).unwrap();
        assert_eq!((whole.exit_code, whole.reason.unwrap().detail.as_str()), (Some(4), "rank 2: it says"));
        let mut stopped = Gang::of(2);
        assert_eq!(stopped.ended(1, cancelled()), None, "the other one has its grace, too");
        assert_eq!(stopped.ended(0, ended(0)).unwrap().reason, Some(ReasonCode::Cancelled.into()));
        assert_eq!(Gang::of(1).whole(), None);
    }

    #[test]
    fn ranks_begin_once_all_are_connected_and_persisted() {
        let hello = |rank: u32, instance: &str| proto::Hello {
            rank,
            instance: instance.to_owned(),
            address: format!("host-{rank}"),
            ..proto::Hello::default()
        };
        let mut gang = Gang::of(2);
        assert_eq!((gang.attach(&hello(1, "b"), 1), gang.bind(1)), (Ok(false), None));
        assert!(gang.attach(&hello(1, "c"), 2).is_err() && gang.attach(&hello(2, "d"), 2).is_err());
        assert_eq!(gang.attach(&hello(0, "a"), 3), Ok(false));
        // The gang waits for a rank that disconnected.
        assert!(gang.detach(1));
        assert_eq!((gang.bind(0), gang.attach(&hello(1, "b"), 4)), (None, Ok(false)));
        assert_eq!(gang.bind(1).as_deref(), Some("host-0"));
        gang.begun = true;
        assert_eq!(gang.attach(&hello(1, "b"), 5), Ok(true));
        // A result that failed to persist can be reported again.
        assert!(gang.ended(1, ended(3)).is_some() && gang.attach(&hello(1, "b"), 6).is_err());
        gang.reopen(1);
        assert_eq!(gang.attach(&hello(1, "b"), 6), Ok(true));
    }
}
