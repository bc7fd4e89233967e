//! Gives a service's replica a network of its own, so that other runs cannot call it and its port is always free.

use super::Network;
use adapter_contract::contract::RunRequest;
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::role::variables::mark_shared_network;
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_stream::RANKS_SHARE_NETWORK;

/// Decides once, before the request is stored, so that every step of the run has the same network.
pub(super) fn drop_if_impossible(of_pool: Network, request: &mut RunRequest, has_namespaces: bool) {
    if !request.role.wants_own_network() || of_pool != Network::Host {
        return;
    }

    let obstacle = if request.ranks > 1 || request.env.contains_key(RANKS_VARIABLE) {
        Some(RANKS_SHARE_NETWORK.to_owned())
    } else if has_namespaces {
        Network::Outbound.missing().map(|missing| missing.problem)
    } else {
        Some("the machine allows no namespaces".to_owned())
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
