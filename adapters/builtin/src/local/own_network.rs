//! Gives a guest or a service's replica a network of its own, so that it and other runs cannot reach each other's ports.

use super::Network;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::isolation::{GuestIsolation, not_isolated};
use adapter_contract::role::variables::mark_shared_network;
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_stream::RANKS_SHARE_NETWORK;
use cpi::resource::PoolSpec;
use std::collections::BTreeSet;
use std::net::IpAddr;

const NO_NAMESPACES: &str = "the machine allows no namespaces";

/// The network of a run, as it is decided at its submission.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunNetwork {
    pub of_pool: Network,
    pub ports: Ports,
}

/// Whether the [firewall](super::firewall) closes a run's ports to other machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ports {
    Open,
    ClosedIfPossible,
    /// The run is refused if the machine cannot close them.
    Closed,
}

/// The network of a guest's run, in a pool that has chosen none. Ranks, and a run that takes all cores or chips, keep the
/// machine's network and its RDMA devices. The provider's calendar keeps other users of that network off their machines.
pub(super) fn of_guest(
    guest: GuestIsolation,
    request: &RunRequest,
    rank_hosts: &BTreeSet<IpAddr>,
    pools: &[PoolSpec],
    has_namespaces: bool,
) -> Result<RunNetwork, AdapterError> {
    let mut classes = pools.iter().filter(|pool| pool.name == request.pool).flat_map(|pool| &pool.classes);
    let is_alone = classes.any(|class| class.name == request.class && request.need.takes_whole(&class.per_server));
    let wants_own = guest.wants_own_network && !is_rank(request) && !is_alone;

    let obstacle = if !has_namespaces {
        Some(NO_NAMESPACES.to_owned())
    } else if wants_own {
        let missing = Network::Outbound.missing().or_else(|| Network::Outbound.check_ipv4(&request.pool));
        missing.map(|missing| format!("its ports would be open to other runs ({})", missing.problem))
    } else {
        None
    };

    // A firewall that does not know every address of the other ranks could cut them off.
    let ports = if !guest.wants_own_network || (is_rank(request) && rank_hosts.is_empty()) {
        Ports::Open
    } else if guest.is_required && !is_alone {
        Ports::Closed
    } else {
        Ports::ClosedIfPossible
    };

    match obstacle {
        Some(cause) if guest.is_required => Err(AdapterError { retryable: false, reason: not_isolated(&cause) }),
        None if wants_own => Ok(RunNetwork { of_pool: Network::Outbound, ports: Ports::Open }),
        _ => Ok(RunNetwork { of_pool: Network::Host, ports }),
    }
}

fn is_rank(request: &RunRequest) -> bool {
    request.ranks > 1 || request.env.contains_key(RANKS_VARIABLE)
}

/// Decides once, before the request is stored, so that every step of the run has the same network.
pub(super) fn drop_if_impossible(of_pool: Network, request: &mut RunRequest, has_namespaces: bool) {
    if !request.role.wants_own_network() || of_pool != Network::Host {
        return;
    }

    let obstacle = if is_rank(request) {
        Some(RANKS_SHARE_NETWORK.to_owned())
    } else if has_namespaces {
        Network::Outbound.missing().map(|missing| missing.problem)
    } else {
        Some(NO_NAMESPACES.to_owned())
    };

    if let Some(cause) = obstacle {
        mark_shared_network(&mut request.env, &cause);
        request.role = RunRole::Replica(ReplicaNetwork::Shared(cause));
    }
}

/// The network of a run. It is never more open than that of its pool.
pub(super) fn network_of(of_pool: Network, request: &RunRequest) -> Network {
    match of_pool {
        Network::Host if request.role.wants_own_network() => Network::Outbound,
        network => network,
    }
}
