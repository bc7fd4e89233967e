//! The ranks of a run at the gateway: which runner owns each, and its connection. Their coordinator decides the rest.

use crate::config::GatewayConfig;
use crate::deliveries::DeliveryRequest;
use crate::proto;
use crate::record::GatewayRecord;
use adapter_contract::contract::{RunEnd, Usage};
use adapter_contract::{gang_policy, steady_ms};
use adapter_files::checkpoint::gang::GangProgress;
use consensus_gang::{Coordinator, EndCause, Journal, RankReport, Verdict};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::sync::{Arc, Mutex};

/// The gateway's state for one rank.
#[derive(Debug, Default)]
pub(super) struct Rank {
    /// The runner instance that owns the rank.
    pub runner: Option<String>,
    /// Whether the owner has been written to disk.
    pub bound: bool,
    /// The rank's current connection.
    pub attended: Option<u64>,
    /// The address that its runner has reported.
    pub address: String,
    pub end: Option<RunEnd>,
    /// The connection during which it last reported the state of its checkpoints.
    pub reported_on: Option<u64>,
    pub delivery: DeliveryRequest,
    /// Its last warning, or report on a transfer.
    pub progress: Option<String>,
    /// The digest of its downloads.
    pub download_digest: Option<ContentDigest>,
    /// When it last sent a piece of an output or a checkpoint.
    pub sent_at: Option<std::time::Instant>,
}

/// The ranks of a run; at least one.
#[derive(Debug)]
pub(super) struct Gang {
    pub ranks: Vec<Rank>,
    pub coordinator: Coordinator,
    /// The coordinator's journal as of the last commit.
    pub committed: Journal,
    /// What the platform measured, once the job has ended.
    pub job_usage: Option<Usage>,
    /// The platform last showed the job in its queue.
    pub is_queued: bool,
    pub checkpoints: Arc<Mutex<GangProgress>>,
}

/// The journal with which a run begins.
pub(super) fn new_journal(record: &GatewayRecord, config: &GatewayConfig) -> Journal {
    let policy = gang_policy(&record.request, &record.options, config.gather_ms, config.lost_ms);
    Journal::new(policy, vec![None; record.request.ranks.max(1) as usize])
}

/// What a runner's reason means. It reports its platform's signal as `run_lost`.
pub(super) fn finding_of(reason: Reason) -> Verdict {
    if reason.code == ReasonCode::RunLost { Verdict::new(EndCause::Eviction, reason) } else { Verdict::of(reason) }
}

impl Gang {
    pub fn new(journal: Journal) -> Self {
        Self {
            ranks: (0..journal.ranks()).map(|_| Rank::default()).collect(),
            coordinator: Coordinator::new(steady_ms(), journal.clone()),
            committed: journal,
            job_usage: None,
            is_queued: false,
            checkpoints: Arc::default(),
        }
    }

    pub fn is_one(&self) -> bool {
        self.ranks.len() == 1
    }

    pub fn has_lost_machine(&self) -> bool {
        self.coordinator.verdict().is_some_and(|verdict| verdict.cause == EndCause::MachineLost)
    }

    pub fn report(&mut self, rank: u32, report: RankReport) {
        self.coordinator.handle_rank(steady_ms(), rank, report);
    }

    /// Attaches a connection to its rank. Returns whether its owner is already on disk.
    pub fn attach(&mut self, hello: &proto::Hello, connection: u64) -> Result<bool, &'static str> {
        let one = self.ranks.get_mut(hello.rank as usize).ok_or("the run has no such rank")?;
        if self.coordinator.is_lost(hello.rank) {
            return Err("the rank was given up");
        }
        if *one.runner.get_or_insert_with(|| hello.instance.clone()) != hello.instance {
            return Err("another runner owns the run");
        }

        one.attended = Some(connection);
        one.address.clone_from(&hello.address);
        self.is_queued = false;
        Ok(one.bound)
    }

    /// Returns whether the connection belonged to a rank.
    pub fn detach(&mut self, connection: u64) -> bool {
        let Some(rank) = self.ranks.iter().position(|one| one.attended == Some(connection)) else { return false };
        self.ranks[rank].attended = None;
        self.report(rank as u32, RankReport::Silent);
        true
    }

    /// Records a rank's result.
    pub fn ended(&mut self, rank: u32, end: RunEnd) {
        self.report(rank, RankReport::Ended(end.reason.clone().map(finding_of)));
        if let Some(one) = self.ranks.get_mut(rank as usize) {
            one.end = Some(end);
        }
    }
}
