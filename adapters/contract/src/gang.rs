//! A run on several servers as one run for each rank: what each rank gets, and how their results combine.

use crate::contract::{RunEnd, RunRequest, Usage};
use cpi::reason::{Fault, Reason, ReasonCode};

/// The variable of a rank's `env` that holds its number, from 0.
pub const RANK_VARIABLE: &str = "CAUSEWAY_RANK";
/// The variable that holds the number of ranks. The `local` backend then waits at the
/// [barrier](crate::contract::Adapter::barrier).
pub const RANKS_VARIABLE: &str = "CAUSEWAY_RANKS";
/// The variable that holds the address at which the other ranks reach rank 0.
pub const FIRST_ADDRESS_VARIABLE: &str = "CAUSEWAY_RANK0_ADDRESS";
/// The variable that holds the address at which the other ranks reach this one, if that is known.
pub const OWN_ADDRESS_VARIABLE: &str = "CAUSEWAY_RANK_ADDRESS";
/// The variable that holds the addresses of all ranks, separated by commas.
pub const ADDRESSES_VARIABLE: &str = "CAUSEWAY_RANK_ADDRESSES";
/// The variable that holds the ranks' shared secret. It is removed before the command starts.
pub const KEY_VARIABLE: &str = "CAUSEWAY_RANK_KEY";

/// The state of the checkpoints of one rank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RankCheckpoint {
    /// The number of its latest checkpoint; 0 if it has none.
    pub sequence: u64,
    /// How many of its checkpoints had new files other than logs.
    pub saves: u64,
    /// Its folder has such files, and the latest checkpoint lacks them.
    pub is_behind: bool,
    /// Its command has ended, so this is final.
    pub has_ended: bool,
}

/// Lets the ranks log in to each other. All get the same `addresses`, by rank, and the same secret `key`.
pub fn connect(request: &mut RunRequest, addresses: &[String], key: &str) {
    request.env.insert(ADDRESSES_VARIABLE.to_owned(), addresses.join(","));
    request.env.insert(KEY_VARIABLE.to_owned(), key.to_owned());
}

/// Specializes the request of a gang for one rank. `first_address` may be empty.
pub fn specialize(request: &mut RunRequest, rank: u32, first_address: String) {
    request.env.insert(RANK_VARIABLE.to_owned(), rank.to_string());
    request.env.insert(RANKS_VARIABLE.to_owned(), request.ranks.to_string());
    if !first_address.is_empty() {
        request.env.insert(FIRST_ADDRESS_VARIABLE.to_owned(), first_address);
    }
    if rank > 0 {
        request.outputs.clear();
    }
}

/// Whether a rank's end must stop the others. A cancelled rank's does not, so that each gets its full grace period.
pub fn is_failure(end: &RunEnd) -> bool {
    end.reason.as_ref().is_some_and(|reason| reason.code != ReasonCode::Cancelled)
}

/// The run's result from those of its ranks, as soon as one has failed or all have ended.
///
/// When one rank dies, the others usually exit with an error. So a machine's fault is reported before a limit or a signal,
/// and those before an exit code.
pub fn combine(ranks: &[Option<&RunEnd>]) -> Option<RunEnd> {
    let ends: Vec<(usize, &RunEnd)> =
        ranks.iter().enumerate().filter_map(|(rank, end)| Some((rank, (*end)?))).collect();
    let order = |end: &RunEnd| {
        end.reason
            .as_ref()
            .map(|reason| (reason.code.fault() == Fault::Submitter, reason.code == ReasonCode::ExitNonzero))
    };
    let (rank, of) = match ends.iter().filter(|(_, end)| is_failure(end)).min_by_key(|(_, end)| order(end)) {
        Some(first) => first,
        None if ends.len() < ranks.len() => return None,
        None => ends.iter().find(|(_, end)| end.reason.is_some()).or(ends.first())?,
    };
    let reason = of.reason.as_ref().map(|reason| match reason.code {
        ReasonCode::Cancelled => reason.clone(),
        code => Reason::new(code, format!("rank {rank}: {}", reason.detail)),
    });
    let usage = ends.iter().fold(Usage::default(), |sum, (_, end)| Usage {
        wall_ms: sum.wall_ms.max(end.usage.wall_ms),
        cpu_ms: sum.cpu_ms.saturating_add(end.usage.cpu_ms),
        memory_peak_bytes: sum.memory_peak_bytes.max(end.usage.memory_peak_bytes),
    });
    let outputs = ranks.first().copied().flatten().map(|end| end.outputs.clone());
    Some(RunEnd { exit_code: of.exit_code, signal: of.signal, reason, usage, outputs: outputs.unwrap_or_default() })
}

/// What precedes a rank's log of `length` bytes when the logs of an ended run are read as one.
pub fn log_heading(rank: usize, length: u64) -> String {
    if rank > 0 && length > 0 { format!("\n==> rank {rank} <==\n") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_likeliest_cause_is_reported() {
        let end = |code: ReasonCode| {
            let (reason, usage) = (Some(code.into()), Usage::default());
            RunEnd { exit_code: None, signal: None, reason, usage, outputs: Vec::new() }
        };
        let ends = [ReasonCode::Cancelled, ReasonCode::ExitNonzero, ReasonCode::Oom, ReasonCode::RunLost].map(end);
        let ranks: Vec<Option<&RunEnd>> = ends.iter().map(Some).collect();
        for count in 1..=4 {
            let reported = combine(&ranks[..count]).unwrap().reason.unwrap().code;
            assert_eq!(reported, ends[count - 1].reason.as_ref().unwrap().code);
        }
    }
}
