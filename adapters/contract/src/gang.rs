//! A run on several servers as one run for each rank: what each rank gets, and how their results combine.

use crate::contract::{RunEnd, RunRequest};
use consensus_gang::{Verdict, judge};
use cpi::reason::ReasonCode;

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
pub struct RankCheckpoint {
    /// The number of its latest checkpoint; 0 if it has none.
    pub sequence: u64,
    /// How many of its checkpoints had new files other than logs.
    pub saves: u64,
    /// Its folder has such files, and the latest checkpoint lacks them.
    pub is_behind: bool,
    /// Its command has ended, so this is final.
    pub has_ended: bool,
    /// The rank is out of contact, and this is its last report.
    pub is_stale: bool,
    /// How many of its checkpoints it packed only because its outputs had changed.
    pub extra_parts: u64,
    /// When the save in its latest checkpoint ended, in Unix ms on its server. 0 if it has made none, or has no outputs.
    pub saved_at_ms: u64,
    /// Its latest checkpoint has all that it wrote to its outputs before this time. `None` if there is nothing to wait for.
    pub outputs_until_ms: Option<u64>,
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
    // Any rank may write an output. The node checks that one of them has.
    for output in &mut request.outputs {
        output.optional = true;
    }
}

/// Specializes the uploads of a gang for one rank. Without chunks, only rank 0 uploads.
pub fn specialize_uploads(request: &RunRequest, options: &mut crate::job::RunOptions, rank: u32) {
    if rank == 0 {
        return;
    }
    if !request.env.contains_key(crate::chunks::CHUNKS_VARIABLE) {
        options.uploads.clear();
    }
    for upload in &mut options.uploads {
        upload.optional = true;
    }
}

/// Whether a rank's end must stop the others. A cancelled rank's does not, so that each gets its full grace period.
pub fn is_failure(end: &RunEnd) -> bool {
    end.reason.as_ref().is_some_and(|reason| reason.code != ReasonCode::Cancelled)
}

/// The run's result from those of its ranks, as soon as one has failed or all have ended.
///
/// It knows nothing of silent ranks or of the platform, unlike the coordinator that Causeway's backends use.
pub fn combine(ranks: &[Option<&RunEnd>]) -> Option<RunEnd> {
    let have_all_ended = !ranks.is_empty() && ranks.iter().all(Option::is_some);
    if !have_all_ended && !ranks.iter().copied().flatten().any(is_failure) {
        return None;
    }

    let finding = |(rank, end): (u32, &Option<&RunEnd>)| Some(Verdict::of((*end)?.reason.clone()?).at(rank, None));
    let mut findings: Vec<Verdict> = (0..).zip(ranks).filter_map(finding).collect();

    // The order of the ends is not known, so the provider's faults count as the earlier ones.
    findings.sort_by_key(|finding| finding.reason.code.fault() == cpi::reason::Fault::Submitter);
    Some(crate::ending::judged_end(judge(&findings, None).map(Verdict::spelled_out), ranks))
}

/// What precedes a rank's log of `length` bytes when the logs of an ended run are read as one.
pub fn log_heading(rank: usize, length: u64) -> String {
    if rank > 0 && length > 0 { format!("\n==> rank {rank} <==\n") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::Usage;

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
