//! The `doctor` checks of the network: whether this node can be dialled, relayed connections, and poor paths.

use super::Findings;
use crate::member::paths::{path_name, percent};
use crate::member::reachability::{can_be_dialled, describe, is_on_loopback};
use node_api::members::MemberView;
use node_api::paths::{NodePathsView, PeerPathsView};

/// The most rows of one check. A federation may have dozens of members.
const ROWS_MAX: usize = 4;

/// `own` is this node's view, if it could be read.
pub(super) fn check(findings: &mut Findings, members: &[MemberView], own: Option<&NodePathsView>) {
    check_relayed(findings, members, own);

    // On one machine there is no firewall to open and no link to tune.
    let is_local = members.iter().any(|member| member.connection == "self" && is_on_loopback(member));
    if let Some(own) = own.filter(|own| !is_local && !own.peers.is_empty()) {
        // Only dialling out is supported, so it is no warning in itself.
        findings.add("reachability", Some(true), describe(&own.reachability), "");
        check_remedies(findings, own);
    }
}

/// Warns about members that this node reaches only through another member.
fn check_relayed(findings: &mut Findings, members: &[MemberView], own: Option<&NodePathsView>) {
    let mut problems = Problems::default();
    for member in members {
        let Some(relay) = &member.relay else { continue };
        let peer = own.and_then(|own| own.peers.iter().find(|peer| peer.region == member.region));
        let remedy = peer.and_then(|peer| peer.remedy.as_deref()).unwrap_or_else(|| relayed_advice(own));
        problems.add(format!("{} through {relay}", member.region), remedy);
    }
    problems.report(findings, "relayed");
}

fn relayed_advice(own: Option<&NodePathsView>) -> &'static str {
    if own.and_then(|own| can_be_dialled(&own.reachability)) == Some(true) {
        "this region's port is open, but the other region does not reach it; run `causeway member test` there"
    } else {
        "this works, but is slower and depends on the relay; open the mesh port of either region to the other"
    }
}

/// Warns about direct connections for which the node knows a remedy. Members that are away have their own row.
fn check_remedies(findings: &mut Findings, own: &NodePathsView) {
    let mut problems = Problems::default();
    for peer in &own.peers {
        let PeerPathsView { region, control: Some(path), remedy: Some(remedy), loss, .. } = peer else { continue };
        if path.relay.is_some() {
            continue;
        }

        let loss = loss.filter(|loss| *loss > 0.0).map(|loss| format!(" with {} loss", percent(loss)));
        problems.add(format!("{region} over {}{}", path_name(path), loss.unwrap_or_default()), remedy);
    }
    problems.report(findings, "path");
}

/// Facts grouped by their remedy, so that one cause with many members is one row.
#[derive(Default)]
struct Problems<'a>(Vec<(&'a str, Vec<String>)>);

impl<'a> Problems<'a> {
    fn add(&mut self, fact: String, remedy: &'a str) {
        match self.0.iter_mut().find(|(known, _)| *known == remedy) {
            Some((_, facts)) => facts.push(fact),
            None => self.0.push((remedy, vec![fact])),
        }
    }

    fn report(mut self, findings: &mut Findings, check: &str) {
        if self.0.len() > ROWS_MAX {
            let rest = self.0.drain(ROWS_MAX - 1..).flat_map(|(_, facts)| facts).collect();
            self.0.push(("`causeway member test` shows the remedy for each", rest));
        }

        for (remedy, facts) in self.0 {
            findings.add(check, None, facts.join(", "), remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;
    use serde_json::json;

    fn rows(own_address: &str, own: Option<&NodePathsView>) -> Vec<String> {
        let members = [
            complete(json!({ "region": "lyon", "connection": "self", "addresses": [own_address] })),
            complete(json!({ "region": "far", "connection": "connected", "relay": "hub" })),
        ];
        let mut findings = Findings(Vec::new());
        check(&mut findings, &members, own);
        findings.0.iter().map(|row| format!("{} {}: {}: {}", row.check, row.verdict, row.facts, row.mend)).collect()
    }

    fn view() -> NodePathsView {
        let quic = json!({ "transport": "quic", "direction": "outbound" });
        complete(json!({
            "region": "lyon",
            "reachability": { "checked_by": ["hub"], "udp": true, "tcp": true },
            "peers": [
                { "region": "far", "control": { "transport": "relay", "direction": "outbound", "relay": "hub" } },
                { "region": "hub", "control": quic, "loss": 0.12, "remedy": "open TCP" },
                { "region": "nice", "control": quic, "remedy": "open TCP" },
                { "region": "fine", "control": quic },
                { "region": "away", "remedy": "start it" },
            ],
        }))
    }

    #[test]
    fn an_open_port_is_not_blamed_and_paths_with_one_remedy_share_a_row() {
        let rows = rows("/ip4/203.0.113.7/tcp/7481", Some(&view()));
        assert!(rows[0].starts_with("relayed warn: far through hub: this region's port is open"), "{rows:?}");
        assert!(rows[1].starts_with("reachability ok: this region can be dialled over UDP and TCP"), "{rows:?}");
        assert_eq!(rows[2..], ["path warn: hub over quic with 12.0% loss, nice over quic: open TCP"]);
    }

    #[test]
    fn many_remedies_end_in_one_row_that_names_the_rest() {
        let mut problems = Problems::default();
        for name in ["a", "b", "c", "d", "e"] {
            problems.add(name.to_owned(), name);
        }

        let mut findings = Findings(Vec::new());
        problems.report(&mut findings, "path");
        assert_eq!(Vec::from_iter(findings.0.iter().map(|row| row.facts.as_str())), ["a", "b", "c", "d, e"]);
    }

    #[test]
    fn a_node_without_a_view_and_one_on_loopback_report_only_relays() {
        for rows in [rows("/ip4/203.0.113.7/tcp/7481", None), rows("/ip4/127.0.0.1/tcp/7481", Some(&view()))] {
            assert!(matches!(&rows[..], [row] if row.starts_with("relayed warn: far through hub")), "{rows:?}");
        }
    }
}
