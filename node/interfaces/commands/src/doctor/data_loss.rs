//! Says what the newest backup would bring back, and what it would not.

use super::Findings;
use crate::output::bytes;
use node_api::backups::{BackupStatus, BackupView, RestoreHolds};
use node_api::volumes::{VolumeState, VolumeView};

const CHECK: &str = "loss of the data folder";
const SCHEDULE: &str = "set `backup.dir` to a folder on another machine and make its key with `causeway backup --new-key`, \
                        or run `causeway backup FILE` regularly";

/// `obstacle` is why the other members would not let a restored node start.
pub(super) fn check_data(findings: &mut Findings, obstacle: Option<&str>, backups: &BackupStatus) {
    if let Some(error) = &backups.error {
        let advice = "make sure that `backup.dir` is mounted, is writable and has free space";
        findings.add("backup schedule", Some(false), error, advice);
    }

    if backups.is_unencrypted {
        let facts = "scheduled backups are not encrypted: whoever reads `backup.dir` can act as this region";
        let advice = "run `causeway backup --new-key --config FILE` to set `backup.recipient`, and restart the node";
        findings.add("backup encryption", Some(false), facts, advice);
    }

    let Some(last) = &backups.last else {
        return findings.add(CHECK, None, "not survived without a standby: there is no backup", SCHEDULE);
    };
    let backup = format!("the backup of {}", last.created_at);

    let lacking = lacking(backups, last);
    if let Some((problem, advice)) = problem(backups, last, obstacle) {
        let lacking = lacking.map(|lacking| format!("; it lacks {lacking}")).unwrap_or_default();
        return findings.add(CHECK, None, format!("may not be survived: {backup} {problem}{lacking}"), advice);
    }

    if let Some(lacking) = lacking {
        let advice = match backups.every_s {
            _ if !last.artifacts && last.gaps.is_empty() => "remove `backup.artifacts = false`, or `--no-artifacts`",
            Some(_) => "the next scheduled backup takes newer files; `causeway backup FILE` takes them now",
            None => SCHEDULE,
        };
        return findings.add(CHECK, None, format!("only the rest is safe: {backup} lacks {lacking}"), advice);
    }

    let newer = match backups.escrow_regions.join(" or ") {
        regions if regions.is_empty() => "are lost".to_owned(),
        regions => format!("return from {regions}"),
    };
    let volumes = if backups.local_volumes.is_empty() { "" } else { ", and newer changes in volumes are lost" };
    findings.add(CHECK, Some(true), format!("survived with {backup}; newer objects {newer}{volumes}"), "");
}

/// Why the backup as a whole cannot be relied on, and what to do.
fn problem(backups: &BackupStatus, last: &BackupView, obstacle: Option<&str>) -> Option<(String, &'static str)> {
    Some(match obstacle {
        _ if backups.is_outdated => ("lacks the current keys or members".to_owned(), "causeway backup FILE"),
        Some(obstacle) => (format!("cannot be started while {obstacle}"), "causeway member list"),
        None if backups.is_missing => ("is no longer where it was written".to_owned(), SCHEDULE),
        None if backups.is_old => ("is old".to_owned(), SCHEDULE),
        None if last.is_on_data_disk => ("was written to the same disk".to_owned(), "keep it on another machine"),
        None => return None,
    })
}

/// What a restore from `last` would not bring back, although it may have no other copy.
fn lacking(backups: &BackupStatus, last: &BackupView) -> Option<String> {
    let mut parts = Vec::new();
    if backups.unsaved_files > 0 {
        let size = bytes(backups.unsaved_bytes);
        parts.push(format!("files of datasets and tasks ({}, {size})", backups.unsaved_files));
    }

    let volumes = backups.local_volumes.iter().filter(|id| !last.volumes.contains(id)).count();
    if volumes > 0 {
        parts.push(format!("volumes ({volumes})"));
    }

    parts.extend(last.gaps.iter().chain(&last.warnings).next().map(|cause| format!("some data, because {cause}")));
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Counts the volumes on one disk that no usable backup has.
pub(super) fn check_volumes(findings: &mut Findings, volumes: &[VolumeView], backups: &BackupStatus) {
    let usable = backups.last.as_ref().filter(|last| problem(backups, last, None).is_none());
    let is_saved = |volume: &VolumeView| usable.is_some_and(|last| last.volumes.contains(&volume.id));

    let count = volumes.iter().filter(|it| it.state == VolumeState::Ready && !it.shared && !is_saved(it)).count();
    if count > 0 {
        let facts = format!("survived only as far as it has a snapshot on another disk; volumes in no backup: {count}");
        findings.add("loss of a volume's disk", None, facts, "see docs/data/volumes.md");
    }
}

pub(super) fn check_holds(findings: &mut Findings, holds: &RestoreHolds) {
    if !holds.projects.is_empty() {
        let facts = format!("projects whose work waits for confirmation since the restore: {}", holds.projects.len());
        findings.add("restore", None, facts, "causeway restore --status");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_counts_only_if_it_exists_and_has_every_only_copy() {
        let last = BackupView { artifacts: true, volumes: vec!["a".to_owned()], ..BackupView::default() };
        let whole =
            BackupStatus { last: Some(last.clone()), local_volumes: last.volumes.clone(), ..Default::default() };
        let with_warning = BackupView { warnings: vec!["a chunk is damaged".to_owned()], ..last };

        for (status, verdict, facts) in [
            (whole.clone(), "ok", "survived with"),
            (BackupStatus { unsaved_files: 2, ..whole.clone() }, "warn", "files of datasets and tasks (2,"),
            (BackupStatus { local_volumes: vec!["b".to_owned()], ..whole.clone() }, "warn", "volumes (1)"),
            (BackupStatus { is_missing: true, ..whole.clone() }, "warn", "no longer where"),
            (BackupStatus { last: Some(with_warning), ..whole }, "warn", "a chunk is damaged"),
        ] {
            let mut findings = Findings(Vec::new());
            check_data(&mut findings, None, &status);

            let row = &findings.0[0];
            assert!(row.verdict == verdict && row.facts.contains(facts), "{}", row.facts);
        }
    }
}
