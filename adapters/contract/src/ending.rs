//! What the drivers of gang coordinators share: their clock, a run's policy, and its result.

use crate::contract::{RunEnd, RunRequest, Usage};
use crate::job::RunOptions;
use consensus_gang::{Policy, Verdict};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

/// A stopped rank may take this long to deliver its files, plus the time for its storage at the slowest expected rate.
const DELIVERY_MS_MIN: u64 = 3_600_000;
const DELIVERY_BYTES_PER_MS: u64 = 50_000;

/// Unix time in ms that never jumps while this process runs.
pub fn steady_ms() -> u64 {
    static START: LazyLock<(Instant, Duration)> =
        LazyLock::new(|| (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()));

    let (instant, unix) = *START;
    (unix + instant.elapsed()).as_millis() as u64
}

/// The policy of a run whose backend has these two timeouts.
pub fn gang_policy(request: &RunRequest, options: &RunOptions, gather_ms: u64, lost_ms: u64) -> Policy {
    Policy {
        gather_ms,
        lost_ms,
        delivery_ms: DELIVERY_MS_MIN + request.need.storage_bytes / DELIVERY_BYTES_PER_MS,
        grace_ms: options.grace_ms,
        freezes_after_ms: request.freeze_on_lapse.then_some(request.lease_ttl_ms),
        has_checkpoint: options.checkpoint.is_some(),
    }
}

/// A run's result: the verdict's reason, the exit status of the rank that it names, and the outputs of rank 0.
pub fn judged_end(verdict: Option<Verdict>, ranks: &[Option<&RunEnd>]) -> RunEnd {
    let ends = || ranks.iter().copied().flatten();
    let named = match verdict.as_ref().and_then(|verdict| verdict.rank) {
        Some(rank) => ranks.get(rank as usize).copied().flatten(),
        None => ends().min_by_key(|end| end.reason.is_none()),
    };
    let usage = ends().fold(Usage::default(), |sum, end| Usage {
        wall_ms: sum.wall_ms.max(end.usage.wall_ms),
        cpu_ms: sum.cpu_ms.saturating_add(end.usage.cpu_ms),
        memory_peak_bytes: sum.memory_peak_bytes.max(end.usage.memory_peak_bytes),
    });

    RunEnd {
        exit_code: named.and_then(|end| end.exit_code),
        signal: named.and_then(|end| end.signal),
        reason: verdict.map(|verdict| verdict.reason),
        usage,
        outputs: ranks.first().copied().flatten().map(|end| end.outputs.clone()).unwrap_or_default(),
    }
}
