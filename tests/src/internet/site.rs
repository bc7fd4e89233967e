//! One host behind one router, with IPv4 and IPv6.

use super::condition::{Condition, ruleset};
use super::namespace::{Namespace, within};
use super::port_forward::PortForward;
use super::wire::Wire;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU8, AtomicU16, Ordering};

/// The last parts of a site's addresses.
const ROUTER_HOST: u8 = 1;
const FIRST_HOST: u8 = 2;
pub(super) const PROXY_HOST: u8 = 250;

/// Without this, a new IPv6 address is unusable for a second.
const SKIP_DUPLICATE_DETECTION: &str = "echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad";

/// The addresses of the site with this number, from the ranges that are reserved for benchmarks.
#[derive(Clone, Copy)]
pub(super) struct Addresses(pub u8);

impl Addresses {
    pub fn v4(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.0, host)
    }

    pub fn v6(self, host: u8) -> Ipv6Addr {
        Ipv6Addr::new(0x2001, 2, 0, self.0.into(), 0, 0, 0, host.into())
    }
}

/// A host, and the router between it and all other sites.
pub struct Site {
    addresses: Addresses,
    host: Namespace,
    router: Namespace,
    /// The last octet of the host's IPv4 address.
    ipv4_host: AtomicU8,
    next_zone: AtomicU16,
}

impl Site {
    pub(super) fn new(wire: &Wire, number: u8) -> anyhow::Result<Self> {
        let site = Self {
            addresses: Addresses(number),
            host: Namespace::new()?,
            router: Namespace::new()?,
            ipv4_host: AtomicU8::new(FIRST_HOST),
            next_zone: AtomicU16::new(1),
        };
        site.host.run(SKIP_DUPLICATE_DETECTION)?;
        site.router.run(SKIP_DUPLICATE_DETECTION)?;

        let prefixes = vec![site.ipv4().octets()[..3].to_vec(), site.ipv6().octets()[..8].to_vec()];
        wire.attach(&site.router.path(), "wan", prefixes)?;

        site.set(&[])?;
        site.configure_router()?;
        site.configure_host()?;
        Ok(site)
    }

    /// Without `tcp_loose`, the router does not take up a TCP connection whose handshake it has not seen.
    fn configure_router(&self) -> anyhow::Result<()> {
        let script = format!(
            "ip link add name lan type veth peer name eth0 netns {host}
             ip address add {ipv4}/24 dev lan
             ip address add {ipv6}/64 dev lan
             ip link set lan up
             ip link set wan txqueuelen 10000 up
             ip route add 198.18.0.0/16 dev wan
             ip route add 2001:2::/48 dev wan
             cd /proc/sys/net
             echo 1 >ipv4/ip_forward
             echo 1 >ipv6/conf/all/forwarding
             echo 0 >netfilter/nf_conntrack_tcp_loose
             echo 1 >netfilter/nf_conntrack_tcp_be_liberal",
            host = self.host.path().display(),
            ipv4 = self.addresses.v4(ROUTER_HOST),
            ipv6 = self.addresses.v6(ROUTER_HOST),
        );
        self.router.run(&script).map(drop)
    }

    /// Segmentation offload is off, so that the router's rules see single packets.
    fn configure_host(&self) -> anyhow::Result<()> {
        let script = format!(
            "ip link set lo up
             ip link set eth0 gso_max_segs 1 up
             ip address add {ipv6}/64 dev eth0
             ip route add default via {router}",
            ipv6 = self.ipv6(),
            router = self.addresses.v6(ROUTER_HOST),
        );
        self.host.run(&script)?;
        self.assign_ipv4()
    }

    fn assign_ipv4(&self) -> anyhow::Result<()> {
        let script = format!(
            "ip -4 address flush dev eth0
             ip address add {ipv4}/24 dev eth0
             ip route add default via {router}",
            ipv4 = self.ipv4(),
            router = self.addresses.v4(ROUTER_HOST),
        );
        self.host.run(&script).map(drop)
    }

    /// The number by which another site's [`Condition`] refers to it.
    pub fn number(&self) -> u8 {
        self.addresses.0
    }

    /// The host's current IPv4 address.
    pub fn ipv4(&self) -> Ipv4Addr {
        self.addresses.v4(self.ipv4_host.load(Ordering::Relaxed))
    }

    /// The host's IPv6 address.
    pub fn ipv6(&self) -> Ipv6Addr {
        self.addresses.v6(FIRST_HOST)
    }

    /// Replaces the host's IPv4 address with the next one.
    pub fn renumber(&self) -> anyhow::Result<()> {
        self.ipv4_host.fetch_add(1, Ordering::Relaxed);
        self.assign_ipv4()
    }

    /// Gives the host a second address, from which a proxy can send despite [`Condition::ProxyOnly`].
    pub fn add_proxy_address(&self) -> anyhow::Result<Ipv4Addr> {
        let address = self.addresses.v4(PROXY_HOST);
        self.host.run(&format!("ip address replace {address}/32 dev lo"))?;
        Ok(address)
    }

    /// Replaces the router's conditions atomically. The router also forgets all connections, so under
    /// [`Condition::Nat`] or [`Condition::InboundOnly`] it drops the packets of the existing ones.
    pub fn set(&self, conditions: &[Condition]) -> anyhow::Result<()> {
        let zone = self.next_zone.fetch_add(1, Ordering::Relaxed);
        let rules = ruleset(self.addresses, zone, conditions);
        self.router.run(&format!("echo '{rules}' | nft -f -")).map(drop)
    }

    /// The host's network namespace, for `nsenter --net=`.
    pub fn namespace(&self) -> PathBuf {
        self.host.path()
    }

    /// A command that runs `program` on the host.
    pub fn command(&self, program: &Path) -> Command {
        self.host.command(program)
    }

    /// Runs a shell script on the host, and returns its output.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
        self.host.run(script)
    }

    /// Listens on a free TCP port of the host's loopback interface.
    pub fn listen(&self) -> anyhow::Result<TcpListener> {
        within(&self.host.path(), || Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?))
    }

    /// Makes a TCP port of the host's loopback interface available on the caller's, whatever the conditions are.
    pub fn forward_port(&self, port: u16) -> anyhow::Result<PortForward> {
        PortForward::start(&self.host.path(), port)
    }
}
