//! Who can connect to another region's task that has the machine's network.

use super::guests::GUEST;
use super::machine::{Machine, OWN_ADDRESS, User, log, python, run_as};
use crate::common::end;
use adapter_builtin::local::{LocalAdapter, Network};
use adapter_contract::contract::{Adapter as _, LogStream, RunKey, RunRequest};
use adapter_contract::gang::{RANK_VARIABLE, RANKS_VARIABLE};
use adapter_contract::job::RunOptions;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::Path;
use std::process::Command;

/// The last byte of the address of the gang's other machine, and of a machine that has no rank.
const PEER: u8 = 2;
const OUTSIDER: u8 = 3;
const RUN_PORT: u16 = 7100;
const RUN: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 9, 0, 1), RUN_PORT);
/// A server of the site's, with the same port at another address.
const SITE: SocketAddrV4 = SocketAddrV4::new(OWN_ADDRESS, RUN_PORT);

async fn open(machine: &Machine, runs_dir: Option<&Path>) -> LocalAdapter {
    let adapter =
        machine.open(Network::Host, |config| config.runs_dir = runs_dir.unwrap_or(&config.runs_dir).to_owned()).await;
    adapter.set_networks(BTreeMap::new());
    adapter
}

fn small(mut request: RunRequest) -> RunRequest {
    request.need.cpu_milli = 100;
    request.need.chip_milli = 0;
    request
}

fn server() -> RunRequest {
    small(python(&format!(
        "server = socket.create_server(('10.9.0.1', {RUN_PORT}))\nopen('listening', 'w')\n\
        while not os.path.exists('go'): time.sleep(0.01)"
    )))
}

fn as_rank(mut request: RunRequest) -> RunRequest {
    request.env.insert(RANK_VARIABLE.to_owned(), "1".to_owned());
    request.env.insert(RANKS_VARIABLE.to_owned(), "2".to_owned());
    request
}

fn with_all_cores(adapter: &LocalAdapter, mut request: RunRequest) -> RunRequest {
    request.need.cpu_milli = adapter.offered_pools()[0].classes[0].per_server.cpu_milli;
    request
}

fn of_guest(rank_hosts: &[u8]) -> RunOptions {
    let rank_hosts = rank_hosts.iter().map(|host| [10, 9, 0, *host].into()).collect();
    RunOptions { guest: Some(GUEST), rank_hosts, ..RunOptions::default() }
}

async fn start(adapter: &LocalAdapter, request: RunRequest, options: RunOptions) -> RunKey {
    let key = request.key;
    let is_rank = request.env.contains_key(RANKS_VARIABLE);
    adapter.submit_job(request, options).await.unwrap();

    if is_rank {
        timing::until!(adapter.barrier(key, false).await.unwrap(), "it is at the barrier");
        adapter.barrier(key, true).await.unwrap();
    }
    timing::until!(adapter.folder(key).join("work/listening").exists(), "it listens");
    key
}

async fn stop(adapter: &LocalAdapter, key: RunKey) {
    std::fs::write(adapter.folder(key).join("work/go"), "").unwrap();
    assert_eq!(end(adapter, key).await.reason, None);
}

/// The machines to which a guest with the `outbound` network can connect.
async fn reached_by_another_guest(adapter: &LocalAdapter) -> String {
    let request = small(python(&format!(
        "attempt('peer', lambda: socket.create_connection(('10.9.0.{PEER}', 7000)))\n\
        attempt('outsider', lambda: socket.create_connection(('10.9.0.{OUTSIDER}', 7000)))"
    )));
    let key = request.key;
    adapter.submit_job(request, of_guest(&[])).await.unwrap();

    assert_eq!(end(adapter, key).await.reason, None);
    log(adapter, key, LogStream::Stdout).await
}

fn nft(command: &str) -> String {
    String::from_utf8(Command::new("/usr/sbin/nft").arg(command).output().unwrap().stdout).unwrap()
}

#[test]
fn only_its_other_ranks_connect_to_a_rank() {
    run_as("local_sandbox::firewall::only_its_other_ranks_connect_to_a_rank", User::Root, async |machine| {
        let _site = TcpListener::bind(SITE).unwrap();
        let adapter = open(&machine, None).await;
        let key = start(&adapter, as_rank(server()), of_guest(&[1, PEER])).await;

        assert!(!machine.accepts(OUTSIDER, RUN).await);
        assert!(machine.accepts(PEER, RUN).await);
        assert!(machine.accepts(OUTSIDER, SITE).await);
        assert_eq!(reached_by_another_guest(&adapter).await, "outsider\n");

        // A restarted worker brings back the rules that an operator has deleted.
        let runs_dir = adapter.folder(key).parent().unwrap().to_owned();
        drop(adapter);
        nft("flush ruleset");
        assert!(machine.accepts(OUTSIDER, RUN).await);

        let adapter = open(&machine, Some(&runs_dir)).await;
        timing::until!(!nft("list tables").is_empty(), "the rules are back");
        assert!(!machine.accepts(OUTSIDER, RUN).await);

        // The other rank may still be running.
        stop(&adapter, key).await;
        assert_eq!(reached_by_another_guest(&adapter).await, "outsider\n");

        adapter.remove(key).await.unwrap();
        assert_eq!(reached_by_another_guest(&adapter).await, "peer\noutsider\n");
        assert_eq!(nft("list tables"), "");
    });
}

#[test]
fn no_machine_connects_to_a_guest_with_all_cores() {
    run_as("local_sandbox::firewall::no_machine_connects_to_a_guest_with_all_cores", User::Root, async |machine| {
        let adapter = open(&machine, None).await;
        let guest = start(&adapter, with_all_cores(&adapter, server()), of_guest(&[])).await;
        assert!(!machine.accepts(PEER, RUN).await);
        stop(&adapter, guest).await;
        adapter.remove(guest).await.unwrap();

        let own = start(&adapter, server(), RunOptions::default()).await;
        assert!(machine.accepts(PEER, RUN).await);
        stop(&adapter, own).await;

        adapter.set_networks(BTreeMap::from([("pool".to_owned(), Network::Host)]));
        let guest = start(&adapter, with_all_cores(&adapter, server()), of_guest(&[])).await;
        assert!(machine.accepts(PEER, RUN).await, "the operator chose `host`");
        stop(&adapter, guest).await;
    });
}

#[test]
fn without_a_firewall_a_rank_needs_the_whole_machine() {
    let name = "local_sandbox::firewall::without_a_firewall_a_rank_needs_the_whole_machine";
    run_as(name, User::Unprivileged, async |machine| {
        let adapter = open(&machine, None).await;
        let reason = adapter.submit_job(as_rank(server()), of_guest(&[1, PEER])).await.unwrap_err().reason;
        assert!(reason.code == ReasonCode::BackendUnsupported && reason.detail.contains("needs root"), "{reason:?}");

        let key = start(&adapter, with_all_cores(&adapter, as_rank(server())), of_guest(&[1, PEER])).await;
        stop(&adapter, key).await;
    });
}
