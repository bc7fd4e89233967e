//! The network of other regions' tasks, in a pool that has chosen none.

use super::machine::{Machine, User, log, on_machine, shell};
use crate::common::end;
use adapter_builtin::local::{LocalAdapter, Network};
use adapter_contract::contract::{Adapter as _, AdapterError, LogStream, RunRequest};
use adapter_contract::isolation::GuestIsolation;
use adapter_contract::job::RunOptions;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;

for_both_users!(a_guest_has_its_own_network_on_a_machine_that_it_shares, a_guest_without_one_must_accept_that);

pub const GUEST: GuestIsolation = GuestIsolation { is_required: true, wants_own_network: true };

fn counting_uplinks() -> RunRequest {
    let mut request = shell("grep -c tap0 /proc/net/dev; true");
    request.need.cpu_milli = 100;
    request.need.chip_milli = 0;
    request
}

async fn has_own_network(
    adapter: &LocalAdapter,
    request: RunRequest,
    guest: Option<GuestIsolation>,
) -> Result<bool, AdapterError> {
    let key = request.key;
    adapter.submit_job(request, RunOptions { guest, ..RunOptions::default() }).await?;

    assert_eq!(end(adapter, key).await.reason, None);
    Ok(log(adapter, key, LogStream::Stdout).await == "1\n")
}

async fn a_guest_has_its_own_network_on_a_machine_that_it_shares(machine: Machine) {
    let adapter = machine.open(Network::Host, |_| {}).await;
    assert!(!has_own_network(&adapter, counting_uplinks(), Some(GUEST)).await.unwrap(), "the operator chose `host`");

    adapter.set_networks(BTreeMap::new());
    assert!(has_own_network(&adapter, counting_uplinks(), Some(GUEST)).await.unwrap());
    assert!(!has_own_network(&adapter, counting_uplinks(), None).await.unwrap());

    let mut whole = counting_uplinks();
    whole.need.cpu_milli = adapter.offered_pools()[0].classes[0].per_server.cpu_milli;
    assert!(!has_own_network(&adapter, whole, Some(GUEST)).await.unwrap());
}

async fn a_guest_without_one_must_accept_that(machine: Machine) {
    std::fs::remove_file("/dev/net/tun").unwrap();
    let adapter = machine.open(Network::Host, |_| {}).await;
    adapter.set_networks(BTreeMap::new());

    let reason = has_own_network(&adapter, counting_uplinks(), Some(GUEST)).await.unwrap_err().reason;
    assert!(reason.code == ReasonCode::BackendUnsupported && reason.detail.contains("/dev/net/tun"), "{reason:?}");

    let accepting = GuestIsolation { is_required: false, ..GUEST };
    assert!(!has_own_network(&adapter, counting_uplinks(), Some(accepting)).await.unwrap());
}
