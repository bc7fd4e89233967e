//! The readers of the output of Slurm's commands, without a cluster, for the fuzz targets.

use super::output;

/// The id and the comment of each of Causeway's jobs in the output of `squeue`.
pub fn read_jobs(text: &str) -> Option<Vec<(String, String)>> {
    let jobs = output::jobs(text)?;
    Some(jobs.into_iter().map(|job| (job.handle().to_string(), job.comment)).collect())
}

/// The number of nodes, partitions and reservations in the output of `scontrol`.
pub fn count_records(text: &str) -> usize {
    output::nodes(text).len() + output::partitions(text).len() + output::reservations(text).len()
}

/// Whether the output of `sacctmgr` is understood.
pub fn is_accounting(text: &str) -> bool {
    output::accounting(text).is_some()
}
