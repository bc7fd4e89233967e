//! Whether other regions can dial this one, in words, and the warning that an invitation gets if they cannot.

use crate::exit::CliError;
use crate::{Client, Output};
use node_api::members::MemberView;
use node_api::paths::{NodePathsView, ReachabilityView};
use std::net::IpAddr;

/// Fetches this node's paths, followed by those of the connected members if `with_members` is set.
pub(crate) async fn fetch(client: &Client, with_members: bool) -> Result<Vec<NodePathsView>, CliError> {
    let query = vec![("members", with_members.then(|| "true".to_owned()))];
    Ok(client.list_as::<NodePathsView>("/v1/paths", query, false).await?.items.clone())
}

/// Whether a member has reached the node; `None` if no member has tried.
pub(crate) fn can_be_dialled(view: &ReachabilityView) -> Option<bool> {
    (!view.checked_by.is_empty()).then_some(view.udp || view.tcp)
}

/// What the members found, as a sentence about "this region".
pub(crate) fn describe(view: &ReachabilityView) -> String {
    if view.checked_by.is_empty() {
        return "no member has tried to dial this region".to_owned();
    }

    let result = match (view.udp, view.tcp) {
        (true, true) => "can be dialled over UDP and TCP",
        (true, false) => "can be dialled over UDP, but not over TCP",
        (false, true) => "can be dialled over TCP, but no member got through over UDP",
        (false, false) => "cannot be dialled, and only dials out",
    };
    let mut text = format!("this region {result} (checked by {}", view.checked_by.join(", "));
    if !view.observed_addresses.is_empty() {
        text.push_str(&format!("; seen as {}", view.observed_addresses.join(", ")));
    }
    text + ")"
}

/// The IP address of a multiaddress; `None` for a host name.
fn ip_of(address: &str) -> Option<IpAddr> {
    address.split('/').nth(2)?.parse().ok()
}

/// Whether the member announces only loopback addresses, as in a federation on one machine.
pub(crate) fn is_on_loopback(member: &MemberView) -> bool {
    let is_loopback = |address: &String| ip_of(address).is_some_and(|ip| ip.is_loopback());
    !member.addresses.is_empty() && member.addresses.iter().all(is_loopback)
}

/// Whether the internet routes to a multiaddress. A host name is assumed to be public.
fn is_public(address: &str) -> bool {
    match ip_of(address) {
        None => true,
        Some(IpAddr::V4(ip)) => {
            // 100.64.0.0/10, which carriers' NAT and overlay networks use.
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            !(ip.is_private() || is_shared || ip.is_link_local() || ip.is_loopback() || ip.is_unspecified())
        }
        Some(IpAddr::V6(ip)) => {
            !(ip.is_unique_local() || ip.is_unicast_link_local() || ip.is_loopback() || ip.is_unspecified())
        }
    }
}

fn reachability_of<'a>(member: &MemberView, views: &'a [NodePathsView]) -> Option<&'a ReachabilityView> {
    views.iter().find(|view| view.region == member.region).map(|view| &view.reachability)
}

/// Why a new region may fail to dial `member`. The members' check counts; without one, its addresses do.
fn obstacle(member: &MemberView, views: &[NodePathsView]) -> Option<String> {
    let checked = reachability_of(member, views).filter(|view| !view.checked_by.is_empty());
    if let Some(view) = checked {
        let checkers = view.checked_by.join(", ");
        return (can_be_dialled(view) == Some(false)).then(|| format!("{checkers} could not dial this region"));
    }

    if member.addresses.is_empty() {
        return Some("this region announces no address".to_owned());
    }
    let has_public_address = member.addresses.iter().any(|address| is_public(address));
    (!has_public_address).then(|| "this region has only private addresses".to_owned())
}

fn invitation_warning(own: &MemberView, members: &[MemberView], views: &[NodePathsView]) -> Option<String> {
    let cause = obstacle(own, views)?;

    // A member that has been reached is a safer choice than one whose address only looks public.
    let was_reached = |member: &MemberView| reachability_of(member, views).and_then(can_be_dialled) == Some(true);
    let inviter = members
        .iter()
        .filter(|member| member.state == "active" && member.connection == "connected")
        .filter(|member| obstacle(member, views).is_none())
        .min_by_key(|member| !was_reached(member));

    let advice = match inviter {
        Some(inviter) => format!("Invite it at {}, which can be dialled", inviter.region),
        None => "Open or forward the mesh port, and put the public address in `mesh.announce`".to_owned(),
    };
    Some(format!(
        "warning: {cause}, so a region outside its network cannot join with this invitation. {advice}; \
         see docs/operate/network.md"
    ))
}

/// Warns if a new region is unlikely to reach this node with its invitation. It never fails, because the invitation
/// exists already.
pub async fn warn_if_unreachable(client: &Client, output: &Output) {
    let Ok(members) = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await else { return };
    let Some(own) = members.items.iter().find(|member| member.connection == "self") else { return };
    if is_on_loopback(own) {
        return;
    }

    // The other members are asked only if there is something to warn about.
    let own_view = fetch(client, false).await.unwrap_or_default();
    if obstacle(own, &own_view).is_none() {
        return;
    }

    let views = fetch(client, true).await.unwrap_or(own_view);
    if let Some(warning) = invitation_warning(own, &members.items, &views) {
        output.say(warning);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;
    use serde_json::json;

    fn member(region: &str, connection: &str, addresses: &[&str]) -> MemberView {
        complete(json!({ "region": region, "state": "active", "connection": connection, "addresses": addresses }))
    }

    fn checked(region: &str, is_reached: bool) -> NodePathsView {
        complete(json!({ "region": region, "reachability": { "checked_by": ["hub"], "tcp": is_reached } }))
    }

    #[test]
    fn without_a_check_an_inviter_needs_a_public_address_or_a_name() {
        for (address, is_warned) in [
            ("/ip4/10.0.0.2/tcp/7481", true),
            ("/ip4/100.100.0.2/tcp/7481", true),
            ("/ip6/fd00::2/tcp/7481", true),
            ("/ip4/203.0.113.7/tcp/7481", false),
            ("/ip6/2001:db8::2/tcp/7481", false),
            ("/dns4/node.example.org/tcp/7481", false),
        ] {
            let own = member("lyon", "self", &[address]);
            assert_eq!(invitation_warning(&own, &[], &[]).is_some(), is_warned, "{address}");
        }
    }

    #[test]
    fn the_members_check_overrides_the_addresses() {
        let mapped = member("lyon", "self", &["/ip4/10.0.0.2/tcp/7481"]);
        assert_eq!(invitation_warning(&mapped, &[], &[checked("lyon", true)]), None);

        let firewalled = member("lyon", "self", &["/ip4/203.0.113.7/tcp/7481"]);
        let warning = invitation_warning(&firewalled, &[], &[checked("lyon", false)]).expect("a warning");
        assert!(warning.contains("hub could not dial this region") && warning.contains("mesh.announce"), "{warning}");
    }

    #[test]
    fn the_warning_prefers_an_inviter_that_has_been_reached() {
        let own = member("lyon", "self", &[]);
        let public = ["/ip4/203.0.113.7/tcp/7481"];
        let members = [
            member("away", "away", &public),
            member("closed", "connected", &public),
            member("unchecked", "connected", &public),
            member("open", "connected", &public),
        ];
        let views = [checked("away", true), checked("closed", false), checked("open", true)];

        let warning = invitation_warning(&own, &members, &views).expect("a warning");
        assert!(warning.contains("Invite it at open,"), "{warning}");
        let warning = invitation_warning(&own, &members[..3], &views).expect("a warning");
        assert!(warning.contains("Invite it at unchecked,"), "{warning}");
    }
}
