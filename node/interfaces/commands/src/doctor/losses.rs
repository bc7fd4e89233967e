//! Says which single losses the region would survive today: its node's machine, its data, or another region.

use super::Findings;
use crate::Client;
use node_api::backups::BackupStatus;
use node_api::members::{MemberView, PolicyView};
use node_api::standby::StandbyStatus;
use node_api::volumes::{VolumeState, VolumeView};

const SCHEDULE: &str = "set `backup.dir` to a folder on another machine, or run `causeway backup FILE` regularly";

/// The active members, as far as a recovery depends on them.
struct Federation<'a> {
    members: Vec<&'a MemberView>,
    approvals: usize,
}

fn is_voter(member: &MemberView) -> bool {
    matches!(member.role.as_str(), "leader" | "voter")
}

impl Federation<'_> {
    fn voters(&self) -> usize {
        self.members.iter().filter(|member| is_voter(member)).count()
    }

    fn is_only_voter(&self) -> bool {
        self.voters() == 1 && self.members.iter().any(|member| member.connection == "self" && is_voter(member))
    }

    fn connected(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().copied().filter(|member| member.connection == "connected")
    }

    /// Why no other node could take this one's place now.
    fn obstacle(&self) -> Option<&'static str> {
        if self.is_only_voter() {
            let votes = 1 + self.connected().count();
            return (votes < self.approvals.min(self.members.len())).then_some("a member that must vote is away");
        }
        let others = self.connected().filter(|member| is_voter(member)).count();
        (2 * others <= self.voters()).then_some("the registry has no quorum without this node")
    }
}

pub(super) async fn check(findings: &mut Findings, client: &Client, members: &[MemberView]) {
    let Ok(policy) = client.get_as::<PolicyView>("/v1/policy", Vec::new()).await else { return };
    let federation = Federation {
        members: members.iter().filter(|member| member.state == "active").collect(),
        approvals: policy.admission_approvals as usize,
    };

    if let Ok(standby) = client.get_as::<StandbyStatus>("/v1/standby", Vec::new()).await {
        check_machine(findings, &federation, &standby);
    }
    if let Ok(backups) = client.get_as::<BackupStatus>("/v1/backups", Vec::new()).await {
        check_data(findings, &federation, &backups);
    }
    if let Ok(volumes) = client.list_as::<VolumeView>("/v1/hosted-volumes", Vec::new(), true).await {
        check_volumes(findings, &volumes.items);
    }
    check_partners(findings, &federation);
}

fn check_machine(findings: &mut Findings, federation: &Federation<'_>, standby: &StandbyStatus) {
    const CHECK: &str = "loss of this machine";
    if standby.peer.is_none() {
        let facts = "not survived: without a standby, the region is down until it is repaired or restored";
        return findings.add(CHECK, None, facts, "causeway standby invite");
    }
    if !standby.in_sync {
        let facts = format!("not survived: the standby is {}", standby.state.replace('_', " "));
        return findings.add(CHECK, None, facts, "causeway standby status");
    }
    if let Some(obstacle) = federation.obstacle() {
        let facts = format!("not survived: the standby cannot take over while {obstacle}");
        return findings.add(CHECK, None, facts, "causeway member list");
    }

    let how = if standby.automatic { "by itself" } else { "after `causeway standby promote`" };
    findings.add(CHECK, Some(true), format!("survived: the standby takes over {how}"), "");
}

fn check_data(findings: &mut Findings, federation: &Federation<'_>, backups: &BackupStatus) {
    const CHECK: &str = "loss of the data folder";
    if let Some(error) = &backups.error {
        let advice = "make sure that `backup.dir` is mounted, is writable and has free space";
        findings.add("backup schedule", Some(false), error, advice);
    }

    let Some(last) = &backups.last else {
        return findings.add(CHECK, None, "not survived without a standby: there is no backup", SCHEDULE);
    };
    let backup = format!("the backup of {}", last.created_at);
    let (problem, advice) = match federation.obstacle() {
        _ if backups.is_outdated => ("lacks the current keys or members".to_owned(), "causeway backup FILE"),
        Some(obstacle) => (format!("cannot be started while {obstacle}"), "causeway member list"),
        None if backups.is_old => ("is old".to_owned(), SCHEDULE),
        None if last.is_on_data_disk => ("was written to the same disk".to_owned(), "keep it on another machine"),
        None => {
            let files = if last.artifacts { "with" } else { "without" };
            let newer = match backups.escrow_regions.join(" or ") {
                regions if regions.is_empty() => "are lost".to_owned(),
                regions => format!("return from {regions}"),
            };
            let facts = format!("survived with {backup}, {files} artifacts; newer objects {newer}");
            return findings.add(CHECK, Some(true), facts, "");
        }
    };
    findings.add(CHECK, None, format!("may not be survived: {backup} {problem}"), advice);
}

fn check_volumes(findings: &mut Findings, volumes: &[VolumeView]) {
    let count = volumes.iter().filter(|volume| volume.state == VolumeState::Ready && !volume.shared).count();
    if count > 0 {
        let facts = format!("survived only as far as it has a snapshot; volumes on one disk: {count}");
        findings.add("loss of a volume's disk", None, facts, "see docs/data/volumes.md");
    }
}

fn check_partners(findings: &mut Findings, federation: &Federation<'_>) {
    const CHECK: &str = "loss of another region";
    if federation.members.len() < 2 {
        return;
    }

    let present = federation.members.iter().filter(|member| matches!(member.connection.as_str(), "self" | "connected"));
    let present = present.filter(|member| is_voter(member)).count();
    if federation.is_only_voter() || 2 * present.saturating_sub(1) > federation.voters() {
        return findings.add(CHECK, Some(true), "survived: the registry keeps its quorum", "");
    }

    let facts = format!(
        "tasks here continue, but the registry stops until a lost voter is back: {present} of {} voters are connected",
        federation.voters()
    );
    findings.add(CHECK, None, facts, "keep three members running, or have the voter keep a standby and backups");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;
    use node_api::backups::BackupView;
    use serde_json::json;

    #[test]
    fn a_standby_and_a_backup_count_only_while_the_other_members_would_let_them_start() {
        let standby = StandbyStatus { in_sync: true, peer: Some(Default::default()), ..StandbyStatus::default() };
        let backups = BackupStatus { last: Some(BackupView::default()), ..BackupStatus::default() };

        for (roles, verdicts) in [
            (&[("leader", "self")][..], &["ok", "ok"][..]),
            (&[("leader", "self"), ("learner", "connected")], &["ok", "ok", "ok"]),
            (&[("leader", "self"), ("learner", "away")], &["warn", "warn", "ok"]),
            (&[("learner", "self"), ("leader", "connected")], &["ok", "ok", "warn"]),
            (&[("leader", "self"), ("voter", "connected"), ("voter", "connected")], &["ok", "ok", "ok"]),
            (&[("leader", "self"), ("voter", "connected"), ("voter", "away")], &["warn", "warn", "warn"]),
        ] {
            let members: Vec<MemberView> =
                roles.iter().map(|(role, link)| complete(json!({ "role": role, "connection": link }))).collect();
            let federation = Federation { members: members.iter().collect(), approvals: 2 };

            let mut findings = Findings(Vec::new());
            check_machine(&mut findings, &federation, &standby);
            check_data(&mut findings, &federation, &backups);
            check_partners(&mut findings, &federation);
            assert_eq!(Vec::from_iter(findings.0.iter().map(|finding| finding.verdict)), verdicts, "{roles:?}");
        }
    }
}
