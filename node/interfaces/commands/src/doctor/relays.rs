//! The `doctor` check for relayed connections.

use super::Findings;
use node_api::members::MemberView;

/// Warns about members that this node reaches only through another member.
pub(super) fn check(findings: &mut Findings, members: &[MemberView]) {
    let route = |member: &MemberView| Some(format!("{} through {}", member.region, member.relay.as_ref()?));
    let relayed: Vec<String> = members.iter().filter_map(route).collect();
    if !relayed.is_empty() {
        let advice =
            "this works, but is slower and depends on the relay; open the mesh port of either region to the other";
        findings.add("relayed", None, relayed.join(", "), advice);
    }
}
