//! The firewall rules with which the `outbound` network closes a site's private addresses.
//!
//! Link-local addresses, the machine's own and all of IPv6 are closed in any case: see `uplink`. An exception that is a
//! host name is resolved in the machine's network, again and again, because a mirror may move during a run of weeks.
//! Its earlier addresses stay open, so that neither a resolver's outage nor a rotation of addresses cuts a download.

use adapter_machine::{Destination, SandboxOptions};
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

/// RFC 1918, and the shared range of carrier-grade NAT (RFC 6598).
const PRIVATE: &str = "10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16";
/// How long a run's start waits for the resolver. A name that takes longer is opened later.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);
const FAILED_LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// The private addresses that stay open to one run.
pub(super) struct PrivateRules {
    /// One nftables rule for each exception that is known so far.
    accepting: BTreeSet<String>,
    /// The rules that later lookups have found.
    found: Receiver<Vec<String>>,
}

impl PrivateRules {
    /// Starts a thread for each host, and waits for their first results. Returns `None` if nothing is to be closed.
    pub fn start(options: &SandboxOptions) -> io::Result<Option<Self>> {
        if !options.close_private_addresses {
            return Ok(None);
        }

        let (sender, found) = mpsc::channel();
        // Nothing is sent here: each thread drops its end after its first lookup.
        let (pending, all_done) = mpsc::channel::<()>();
        let mut accepting = BTreeSet::new();

        for exception in options.private_exceptions.iter().cloned() {
            match exception {
                Destination::Range(range) => accepting.extend([format!("ip daddr {range} accept")]),
                Destination::Host { name, port } => {
                    let sender = sender.clone();
                    let pending = pending.clone();
                    std::thread::Builder::new().spawn(move || keep_resolving(&name, port, &sender, pending))?;
                }
            }
        }

        drop(pending);
        let _ = all_done.recv_timeout(FIRST_LOOKUP_TIMEOUT);
        Ok(Some(Self { accepting, found }))
    }

    /// The current rules, for a chain that has already rejected the machine's own addresses.
    pub fn current(&mut self) -> String {
        self.accepting.extend(self.found.try_iter().flatten());

        let accepting = self.accepting.iter().fold(String::new(), |rules, rule| rules + rule + "\n");
        format!("{accepting}ip daddr {{ {PRIVATE} }} reject")
    }
}

fn keep_resolving(name: &str, port: Option<u16>, found: &Sender<Vec<String>>, pending: Sender<()>) {
    let mut pending = Some(pending);

    loop {
        let rules = rules_of_host(name, port);
        let interval = if rules.is_empty() { FAILED_LOOKUP_INTERVAL } else { LOOKUP_INTERVAL };
        if rules.is_empty() && pending.is_some() {
            let _ =
                writeln!(io::stderr(), "run-supervisor: {name} has no IPv4 address, and is closed until it has one");
        }

        if found.send(rules).is_err() {
            return;
        }
        drop(pending.take());
        std::thread::sleep(interval);
    }
}

fn rules_of_host(name: &str, port: Option<u16>) -> Vec<String> {
    let addresses = (name, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip());
    let ports = port.map(|port| format!("meta l4proto {{ tcp, udp }} th dport {port} ")).unwrap_or_default();

    addresses.filter(IpAddr::is_ipv4).map(|address| format!("ip daddr {address} {ports}accept")).collect()
}
