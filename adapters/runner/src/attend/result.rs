//! Checks the result that a runner reports against the order and the outputs that were received.

use super::disk_failure;
use crate::proto;
use crate::record::{GatewayFolder, GatewayRecord};
use adapter_contract::contract::{OutputFound, RunEnd, Usage};
use adapter_files::outputs::{archive_name, is_result_of};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tonic::Status;

/// Returns the run's result. Blocks while it hashes the outputs in `folder`.
pub(super) fn verify(mut end: proto::End, record: &GatewayRecord, folder: &GatewayFolder) -> Result<RunEnd, Status> {
    deduplicate(&mut end.outputs);
    let mut outputs = Vec::with_capacity(end.outputs.len());
    for reported in &end.outputs {
        let wrong = || Status::invalid_argument("end.outputs: expected outputs of the order, with 32 bytes of digest");
        let path = record.returnable().nth(reported.index as usize).ok_or_else(wrong)?;
        let digest = ContentDigest(reported.digest.as_slice().try_into().map_err(|_| wrong())?);
        let source = folder.output(reported.index as usize);
        if reported.size_bytes == 0 {
            // No piece is sent for an empty output.
            std::fs::File::create(&source).map_err(|error| disk_failure(&record.request.key, &error))?;
        }
        let (found, size_bytes) = hash(&source).map_err(|error| disk_failure(&record.request.key, &error))?;
        if found != digest || size_bytes != reported.size_bytes {
            // The runner resends the output from offset 0.
            let _ = std::fs::remove_file(&source);
            return Err(Status::data_loss(format!("output {path}: received unexpected digest {found}")));
        }
        if reported.executable {
            let mode = std::fs::Permissions::from_mode(0o700);
            std::fs::set_permissions(&source, mode).map_err(|error| disk_failure(&record.request.key, &error))?;
        }
        let path = if reported.archive { archive_name(path) } else { path.clone() };
        outputs.push(OutputFound { path, source, digest, size_bytes });
    }
    checked_end(&end, record, outputs)
}

/// Removes duplicates. Each listed output is hashed in full, and a runner could list one many times.
fn deduplicate(outputs: &mut Vec<proto::OutputFound>) {
    let mut named = BTreeSet::new();
    outputs.retain(|output| named.insert(output.index));
}

fn hash(path: &Path) -> io::Result<(ContentDigest, u64)> {
    adapter_files::folder::digest_of(std::fs::File::open(path)?)
}

/// The reason that a runner reports; `None` for success.
pub(crate) fn reason_of(code: &str, detail: &str) -> Option<Reason> {
    let known = ReasonCode::ALL.iter().copied().find(|known| known.code() == code);
    (!code.is_empty())
        .then(|| Reason::new(known.unwrap_or(ReasonCode::Internal), detail.replace(char::is_control, " ")))
}

fn checked_end(end: &proto::End, record: &GatewayRecord, outputs: Vec<OutputFound>) -> Result<RunEnd, Status> {
    let reason = reason_of(&end.reason_code, &end.reason_detail);
    if end.exit_code.is_none() && end.signal.is_none() && reason.is_none() {
        return Err(Status::invalid_argument("end: expected an exit code, a signal or a reason"));
    }
    let missing = record
        .request
        .outputs
        .iter()
        .find(|output| !output.optional && !outputs.iter().any(|found| is_result_of(&output.path, &found.path)));
    // A missing required output fails the run, whatever the runner reports.
    let reason = reason.or_else(|| missing.map(|output| Reason::new(ReasonCode::OutputMissing, output.path.clone())));
    Ok(RunEnd {
        exit_code: end.exit_code,
        signal: end.signal,
        reason,
        usage: Usage { wall_ms: end.wall_ms, cpu_ms: end.cpu_ms, memory_peak_bytes: end.memory_peak_bytes },
        outputs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_outputs_count_once() {
        let found = |index: u32| proto::OutputFound { index, size_bytes: 1, ..Default::default() };
        let mut outputs = vec![found(1), found(0), found(1), found(1)];
        deduplicate(&mut outputs);
        assert_eq!(outputs, [found(1), found(0)]);
    }
}
