//! Says which single losses the region would survive today: its node's machine, its data, another region, or a proxy.

use super::Findings;
use super::data_loss::{check_data, check_holds, check_volumes};
use super::topology::{Topology, is_voter};
use crate::Client;
use node_api::backups::{BackupStatus, RestoreHolds};
use node_api::members::{MemberView, PolicyView};
use node_api::paths::NodePathsView;
use node_api::standby::StandbyStatus;
use node_api::volumes::VolumeView;

const SECOND_RELAY: &str = "open the mesh port of one of these regions, or of another member, which then relays too";
/// The most pairs of regions that a row names.
const PAIRS_SHOWN: usize = 3;

/// The active members, as far as a recovery depends on them.
struct Federation<'a> {
    members: Vec<&'a MemberView>,
    approvals: usize,
    topology: Topology<'a>,
}

impl<'a> Federation<'a> {
    fn new(members: Vec<&'a MemberView>, approvals: usize, views: &'a [NodePathsView]) -> Self {
        let topology = Topology::new(&members, views);
        Self { members, approvals, topology }
    }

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
        if 2 * others <= self.voters() {
            return Some("the registry has no quorum without this node");
        }

        let own = self.topology.own_region()?;
        let is_needed = self.topology.relays().contains(own) && !self.topology.has_quorum_without(own);
        is_needed.then_some("the other voters reach each other only through this node")
    }
}

pub(super) async fn check(findings: &mut Findings, client: &Client, members: &[MemberView], views: &[NodePathsView]) {
    let Ok(policy) = client.get_as::<PolicyView>("/v1/policy", Vec::new()).await else { return };
    let active = members.iter().filter(|member| member.state == "active").collect();
    let federation = Federation::new(active, policy.admission_approvals as usize, views);

    let backups = client.get_as::<BackupStatus>("/v1/backups", Vec::new()).await.ok();
    let unknown = BackupStatus::default();
    let known = backups.as_deref().unwrap_or(&unknown);

    if let Ok(standby) = client.get_as::<StandbyStatus>("/v1/standby", Vec::new()).await {
        check_machine(findings, &federation, &standby, known.local_volumes.len());
    }
    if backups.is_some() {
        check_data(findings, federation.obstacle(), known);
    }
    if let Ok(volumes) = client.list_as::<VolumeView>("/v1/hosted-volumes", Vec::new(), true).await {
        check_volumes(findings, &volumes.items, known);
    }
    if let Ok(holds) = client.get_as::<RestoreHolds>("/v1/restore/holds", Vec::new()).await {
        check_holds(findings, &holds);
    }
    check_partners(findings, &federation);
    check_own_relay(findings, &federation.topology);
    check_proxies(findings, &federation.topology);
}

fn check_machine(findings: &mut Findings, federation: &Federation<'_>, standby: &StandbyStatus, local_volumes: usize) {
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
    if local_volumes > 0 {
        let facts = format!("the standby takes over {how}, but without the volumes on this machine ({local_volumes})");
        return findings.add(CHECK, None, facts, "they return only from their snapshots; keep volumes on workers");
    }
    findings.add(CHECK, Some(true), format!("survived: the standby takes over {how}"), "");
}

fn check_partners(findings: &mut Findings, federation: &Federation<'_>) {
    const CHECK: &str = "loss of another region";
    if federation.members.len() < 2 {
        return;
    }

    let topology = &federation.topology;
    let other_relays = topology.relays().into_iter().filter(|relay| Some(*relay) != topology.own_region());
    let relay_losses: Vec<String> = other_relays.filter_map(|relay| relay_loss(topology, relay)).collect();
    for facts in &relay_losses {
        findings.add(CHECK, None, facts, SECOND_RELAY);
    }

    let present = federation.members.iter().filter(|member| matches!(member.connection.as_str(), "self" | "connected"));
    let present = present.filter(|member| is_voter(member)).count();
    if federation.is_only_voter() || 2 * present.saturating_sub(1) > federation.voters() {
        if relay_losses.is_empty() {
            findings.add(CHECK, Some(true), "survived: the registry keeps its quorum", "");
        }
        return;
    }

    let facts = format!(
        "tasks here continue, but the registry stops until a lost voter is back: {present} of {} voters are connected",
        federation.voters()
    );
    findings.add(CHECK, None, facts, "keep three members running, or have the voter keep a standby and backups");
}

fn registry_without(topology: &Topology<'_>, lost: &str) -> &'static str {
    if topology.has_quorum_without(lost) { "the registry keeps its quorum" } else { "the registry loses its quorum" }
}

/// What the loss of `relay` would do; `None` if other members could relay all of its connections.
fn relay_loss(topology: &Topology<'_>, relay: &str) -> Option<String> {
    let mut pairs = topology.pairs_cut_by(relay);
    if pairs.is_empty() {
        return None;
    }

    // This region's own connections come first.
    let own = topology.own_region();
    pairs.sort_by_key(|(one, other)| own != Some(*one) && own != Some(*other));
    let mut names: Vec<String> =
        pairs.iter().take(PAIRS_SHOWN).map(|(one, other)| format!("{one} and {other}")).collect();
    if pairs.len() > PAIRS_SHOWN {
        names.push(format!("{} more pairs", pairs.len() - PAIRS_SHOWN));
    }

    let registry = registry_without(topology, relay);
    Some(format!("{relay} is the only relay between {}: without it they are cut off, and {registry}", names.join(", ")))
}

fn check_own_relay(findings: &mut Findings, topology: &Topology<'_>) {
    if let Some(facts) = topology.own_region().and_then(|own| relay_loss(topology, own)) {
        findings.add("loss of this region", None, facts, SECOND_RELAY);
    }
}

/// To the other members, the loss of a region's proxy is the loss of that region.
fn check_proxies(findings: &mut Findings, topology: &Topology<'_>) {
    for region in topology.behind_proxy() {
        let is_own = topology.own_region() == Some(region);
        let is_survived = !is_own && topology.has_quorum_without(region) && topology.pairs_cut_by(region).is_empty();

        let registry = registry_without(topology, region);
        let facts =
            format!("all connections of {region} go through its proxy: without it {region} is cut off, and {registry}");
        let advice = "give the proxy a redundant address, or let the region dial one member directly";
        findings.add("loss of a proxy", is_survived.then_some(true), facts, advice);
    }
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
            let federation = Federation::new(members.iter().collect(), 2, &[]);

            let mut findings = Findings(Vec::new());
            check_machine(&mut findings, &federation, &standby, 0);
            check_data(&mut findings, federation.obstacle(), &backups);
            check_partners(&mut findings, &federation);
            assert_eq!(Vec::from_iter(findings.0.iter().map(|finding| finding.verdict)), verdicts, "{roles:?}");
        }
    }

    /// A federation as one region sees it. The first three regions are voters.
    struct Network {
        members: Vec<MemberView>,
        views: Vec<NodePathsView>,
    }

    impl Network {
        /// `links` has the side that dials, the other side, and `quic`, `proxy` or the name of the relay.
        fn new(own: &str, regions: &[&str], links: &[(&str, &str, &str)]) -> Self {
            let control = |from: &str, to: &str| {
                let (dialler, _, how) = links.iter().find(|(a, b, _)| [(*a, *b), (*b, *a)].contains(&(from, to)))?;
                let direction = if *dialler == from { "outbound" } else { "inbound" };
                Some(match *how {
                    "quic" | "proxy" => json!({ "transport": how, "direction": direction }),
                    relay => json!({ "transport": "relay", "direction": direction, "relay": relay }),
                })
            };

            let mut network = Self { members: Vec::new(), views: Vec::new() };
            for (index, region) in regions.iter().enumerate() {
                network.members.push(complete(json!({
                    "region": region,
                    "role": if index < 3 { "voter" } else { "follower" },
                    "connection": if *region == own { "self" } else { "connected" },
                    "relay": control(own, region).map(|path| path["relay"].clone()),
                })));

                let others = regions.iter().filter(|other| *other != region);
                let peers = Vec::from_iter(others.map(|to| json!({ "region": to, "control": control(region, to) })));
                network.views.push(complete(json!({ "region": region, "relays": true, "peers": peers })));
            }
            network
        }

        fn federation(&self) -> Federation<'_> {
            Federation::new(self.members.iter().collect(), 2, &self.views)
        }

        fn rows(&self) -> Vec<String> {
            let federation = self.federation();
            let mut findings = Findings(Vec::new());
            check_partners(&mut findings, &federation);
            check_own_relay(&mut findings, &federation.topology);
            check_proxies(&mut findings, &federation.topology);
            findings.0.iter().map(|row| format!("{} {}: {}", row.check, row.verdict, row.facts)).collect()
        }
    }

    const STAR: [(&str, &str, &str); 3] = [("a", "hub", "quic"), ("b", "hub", "quic"), ("a", "b", "hub")];
    const SURVIVED: &str = "loss of another region ok: survived: the registry keeps its quorum";
    const HUB_IS_NEEDED: &str =
        "warn: hub is the only relay between a and b: without it they are cut off, and the registry loses its quorum";

    #[test]
    fn voters_behind_one_relay_are_lost_with_it_even_if_nodes_report_no_paths() {
        let mut network = Network::new("a", &["hub", "a", "b"], &STAR);
        let expected = [format!("loss of another region {HUB_IS_NEEDED}")];
        assert_eq!(network.rows(), expected);

        network.views.clear();
        assert_eq!(network.rows(), expected);
    }

    #[test]
    fn the_only_relay_learns_that_its_standby_would_find_no_quorum() {
        let network = Network::new("hub", &["hub", "a", "b"], &STAR);
        assert_eq!(network.rows(), [SURVIVED.to_owned(), format!("loss of this region {HUB_IS_NEEDED}")]);
        assert_eq!(network.federation().obstacle(), Some("the other voters reach each other only through this node"));
    }

    #[test]
    fn a_spare_relay_counts_only_if_it_relays_and_is_directly_connected_to_both() {
        let with_spare = |to_b| {
            let links = [("spare", "hub", "quic"), ("a", "spare", "quic"), ("b", "spare", to_b)];
            Network::new("a", &["hub", "a", "b", "spare"], &[&STAR[..], &links].concat())
        };
        let mut network = with_spare("quic");
        assert_eq!(network.rows(), [SURVIVED]);

        network.views[3].relays = false;
        assert_eq!(network.rows(), [format!("loss of another region {HUB_IS_NEEDED}")]);

        let rows = with_spare("hub").rows();
        assert!(matches!(&rows[..], [row] if row.contains("between a and b, b and spare:")), "{rows:?}");
    }

    #[test]
    fn a_follower_behind_a_relay_is_cut_off_while_the_quorum_holds() {
        let voters = [("a", "hub", "quic"), ("b", "hub", "quic"), ("a", "b", "quic")];
        let follower = [("far", "hub", "quic"), ("far", "a", "hub"), ("far", "b", "hub")];
        let rows = Network::new("b", &["hub", "a", "b", "far"], &[voters, follower].concat()).rows();

        let expected = "loss of another region warn: hub is the only relay between b and far, a and far: \
            without it they are cut off, and the registry keeps its quorum";
        assert_eq!(rows, [expected]);
    }

    #[test]
    fn a_proxy_counts_only_if_all_of_a_regions_connections_go_through_it() {
        let rows = |own, to_b| {
            let links = [("a", "hub", "proxy"), ("a", "b", to_b), ("b", "hub", "quic")];
            Network::new(own, &["hub", "a", "b"], &links).rows()
        };
        let facts =
            "all connections of a go through its proxy: without it a is cut off, and the registry keeps its quorum";

        assert_eq!(rows("a", "proxy")[1..], [format!("loss of a proxy warn: {facts}")]);
        assert_eq!(rows("b", "proxy")[1..], [format!("loss of a proxy ok: {facts}")]);
        assert_eq!(rows("a", "hub")[1..], [format!("loss of a proxy warn: {facts}")]);
        assert_eq!(rows("a", "quic"), [SURVIVED]);
    }
}
