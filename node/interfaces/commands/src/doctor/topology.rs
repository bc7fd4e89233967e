//! The connections between the members, and which of them remain if a relay or a proxy is lost.
//!
//! The members' own views are the source. If a member's is missing, its links are known from the other end,
//! or from the member list if they end here.

use node_api::members::MemberView;
use node_api::paths::{NodePathsView, PathDirection, PathTransport, PathView};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link<'a> {
    Direct,
    Relayed {
        relay: &'a str,
    },
    Down,
    /// Neither end reports it. It is assumed to work, but not relied on for a new relay.
    Unknown,
}

pub(super) fn is_voter(member: &MemberView) -> bool {
    matches!(member.role.as_str(), "leader" | "voter")
}

/// The active members that this node is connected to, itself included.
pub(super) struct Topology<'a> {
    present: Vec<&'a MemberView>,
    /// Including those that are away.
    voters: usize,
    views: &'a [NodePathsView],
}

impl<'a> Topology<'a> {
    pub fn new(active: &[&'a MemberView], views: &'a [NodePathsView]) -> Self {
        let is_present = |member: &&MemberView| matches!(member.connection.as_str(), "self" | "connected");
        Self {
            present: active.iter().copied().filter(is_present).collect(),
            voters: active.iter().filter(|member| is_voter(member)).count(),
            views,
        }
    }

    pub fn own_region(&self) -> Option<&'a str> {
        self.present.iter().find(|member| member.connection == "self").map(|member| member.region.as_str())
    }

    fn regions(&self) -> impl Iterator<Item = &'a str> {
        self.present.iter().map(|member| member.region.as_str())
    }

    fn view(&self, region: &str) -> Option<&'a NodePathsView> {
        self.views.iter().find(|view| view.region == region)
    }

    /// The link as `from` reports it.
    fn reported(&self, from: &str, to: &str) -> Option<Link<'a>> {
        let Some(view) = self.view(from) else {
            let peer = self.present.iter().find(|member| member.region == to && self.own_region() == Some(from))?;
            return Some(peer.relay.as_deref().map_or(Link::Direct, |relay| Link::Relayed { relay }));
        };

        let peer = view.peers.iter().find(|peer| peer.region == to)?;
        Some(match &peer.control {
            None => Link::Down,
            Some(path) => path.relay.as_deref().map_or(Link::Direct, |relay| Link::Relayed { relay }),
        })
    }

    fn link(&self, one: &str, other: &str) -> Link<'a> {
        // The ends disagree for a moment when they connect; the one that has a connection is right.
        match (self.reported(one, other), self.reported(other, one)) {
            (Some(link), _) | (_, Some(link)) if link != Link::Down => link,
            (None, None) => Link::Unknown,
            _ => Link::Down,
        }
    }

    fn pairs(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.regions().flat_map(|one| self.regions().filter(move |other| one < *other).map(move |other| (one, other)))
    }

    /// The regions that relay a connection now.
    pub fn relays(&self) -> BTreeSet<&'a str> {
        let relay_of = |(one, other)| match self.link(one, other) {
            Link::Relayed { relay } => Some(relay),
            _ => None,
        };
        self.pairs().filter_map(relay_of).collect()
    }

    /// Whether a member other than `lost` could relay between two regions.
    fn has_spare_relay(&self, one: &str, other: &str, lost: &str) -> bool {
        self.regions().filter(|spare| ![one, other, lost].contains(spare)).any(|spare| {
            // Without a view, assume the default of `mesh.relay`.
            let relays = self.view(spare).is_none_or(|view| view.relays);
            relays && self.link(one, spare) == Link::Direct && self.link(spare, other) == Link::Direct
        })
    }

    fn is_cut_by(&self, one: &str, other: &str, lost: &str) -> bool {
        self.link(one, other) == Link::Relayed { relay: lost } && !self.has_spare_relay(one, other, lost)
    }

    /// The pairs of regions for which `relay` is the only way to each other.
    pub fn pairs_cut_by(&self, relay: &str) -> Vec<(&'a str, &'a str)> {
        self.pairs().filter(|(one, other)| self.is_cut_by(one, other, relay)).collect()
    }

    /// Whether, without `lost`, some voter still reaches a majority of the voters and so can lead.
    pub fn has_quorum_without(&self, lost: &str) -> bool {
        let voters = self.present.iter().filter(|member| is_voter(member) && member.region != lost);
        let voters: Vec<&str> = voters.map(|member| member.region.as_str()).collect();

        let reaches = |leader: &str, voter: &str| {
            leader == voter || (self.link(leader, voter) != Link::Down && !self.is_cut_by(leader, voter, lost))
        };
        voters.iter().any(|leader| 2 * voters.iter().filter(|voter| reaches(leader, voter)).count() > self.voters)
    }

    /// The regions whose direct connections all go through their own proxy. Their relayed connections run over those.
    pub fn behind_proxy(&self) -> Vec<&'a str> {
        let is_own_proxy =
            |path: &&PathView| path.transport == PathTransport::Proxy && path.direction == PathDirection::Outbound;
        let depends_on_proxy = |view: &NodePathsView| {
            let paths = view.peers.iter().filter_map(|peer| peer.control.as_ref());
            let direct: Vec<&PathView> = paths.filter(|path| path.transport != PathTransport::Relay).collect();
            !direct.is_empty() && direct.iter().all(is_own_proxy)
        };
        self.regions().filter(|region| self.view(region).is_some_and(depends_on_proxy)).collect()
    }
}
