//! Connects an owner's stream to its machine, and to nothing else in this region.
//!
//! The owner names only a port. But on some platforms the guest reports its own addresses, so its tenant could name any
//! host. An address is therefore used only if it is in the pool's networks or, without any, if the machine had it before
//! its tenant could log in.

use super::{Hosted, Hosting};
use crate::terms;
use adapter_contract::attach::{AttachError, Refusal, RunStream};
use adapter_contract::resources::ResourceTag;
use cpi::ids::{MemberId, TaskId};
use ipnet::IpNet;
use node_api::machines::MachineState;
use node_streams::MachinePort;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

const SSH_PORT: u16 = 22;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// A network as wide as `0.0.0.0/0` does not mean this node's own addresses.
const EXPLICIT_PREFIX_MIN: u8 = 8;

/// An address as a platform or a work order gives it: `HOST`, `HOST:PORT` or `USER@HOST`.
#[derive(Debug, PartialEq, Eq)]
struct Address<'a> {
    host: &'a str,
    /// A port of another host, which forwards it to the machine's SSH server.
    forwarded: Option<u16>,
}

impl<'a> Address<'a> {
    fn parse(text: &'a str) -> Self {
        let text = text.trim().rsplit('@').next().unwrap_or_default();
        let with_port = text.rsplit_once(':').filter(|_| text.parse::<IpAddr>().is_err());

        match with_port.and_then(|(host, port)| Some((host, port.parse().ok()?))) {
            Some((host, port)) => Self { host: host.trim_matches(['[', ']']), forwarded: Some(port) },
            None => Self { host: text, forwarded: None },
        }
    }

    fn port(&self, asked: MachinePort) -> Option<u16> {
        match (asked, self.forwarded) {
            (MachinePort::Ssh | MachinePort::Number(SSH_PORT), forwarded) => Some(forwarded.unwrap_or(SSH_PORT)),
            (MachinePort::Number(port), None) => Some(port),
            (MachinePort::Number(_), Some(_)) => None,
        }
    }
}

fn is_link_local_ip(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

pub(super) fn is_link_local(address: &str) -> bool {
    Address::parse(address).host.parse().is_ok_and(is_link_local_ip)
}

/// Only an address of this host can be bound.
fn is_this_host(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified() || UdpSocket::bind((ip, 0)).is_ok()
}

/// What is known about one address of a machine.
#[derive(Debug, Clone, Copy)]
struct Destination {
    ip: IpAddr,
    is_first: bool,
    is_forwarded: bool,
    is_this_host: bool,
}

impl Destination {
    fn is_allowed(&self, networks: &[IpNet]) -> bool {
        let mut containing = networks.iter().filter(|network| network.contains(&self.ip));
        let is_unlisted_but_trusted = networks.is_empty() && self.is_first;

        if is_link_local_ip(self.ip) || self.is_this_host {
            // A platform that names one port of this host has chosen it.
            let is_chosen = is_unlisted_but_trusted && self.is_forwarded && self.is_this_host;
            return is_chosen || containing.any(|network| network.prefix_len() >= EXPLICIT_PREFIX_MIN);
        }
        is_unlisted_but_trusted || containing.next().is_some()
    }
}

impl Hosting {
    pub async fn connect(&self, from: MemberId, id: TaskId, port: MachinePort) -> Result<RunStream, AttachError> {
        let hosted = self.machines.get(id).filter(|hosted| hosted.owner == from);
        let hosted = hosted.ok_or_else(|| Refusal::Denied.because("only a machine's owner may connect to it"))?;
        if hosted.condition != MachineState::Ready || hosted.is_deleting() {
            return Err(Refusal::NotRunning.because(format!("the machine is {}", hosted.state().name())));
        }

        let terms = terms::of(&self.parts.records, &hosted.place.pool);
        let terms = terms.map_err(|reason| Refusal::Unavailable.because(reason.detail))?;
        let networks: Vec<IpNet> = terms.networks.iter().filter_map(|text| terms::network(text).ok()).collect();

        let delivered_port = self.parts.orders.login_of(ResourceTag(id)).and_then(|(_, port)| port);
        let forwarded = delivered_port.filter(|port| *port != SSH_PORT);

        let mut failure = Refusal::NotRunning.because("the machine has no address yet; it may still be booting");
        let mut was_tried = false;
        for address in &hosted.addresses {
            match connect_at(&hosted, address, forwarded, port, &networks).await {
                Ok(stream) => return Ok(Box::new(stream)),
                Err(error) if was_tried && error.refusal == Refusal::Denied => {}
                Err(error) => {
                    was_tried |= error.refusal != Refusal::Denied;
                    failure = error;
                }
            }
        }
        Err(failure)
    }
}

async fn connect_at(
    hosted: &Hosted,
    text: &str,
    forwarded: Option<u16>,
    port: MachinePort,
    networks: &[IpNet],
) -> Result<TcpStream, AttachError> {
    let mut address = Address::parse(text);
    address.forwarded = address.forwarded.or(forwarded);

    let only_ssh = || Refusal::Denied.because("its platform forwards only SSH: use `ssh -L` for other ports");
    let number = address.port(port).ok_or_else(only_ssh)?;

    let unresolved = || Refusal::Unavailable.because(format!("its region cannot resolve its address {text:?}"));
    let resolved = timeout(CONNECT_TIMEOUT, lookup_host((address.host, number))).await;
    let resolved = resolved.ok().and_then(Result::ok).ok_or_else(unresolved)?;

    let is_allowed = |socket: &SocketAddr| {
        let ip = socket.ip().to_canonical();
        let is_first = hosted.first_addresses.iter().any(|first| first == text);
        Destination { ip, is_first, is_forwarded: address.forwarded.is_some(), is_this_host: is_this_host(ip) }
            .is_allowed(networks)
    };
    let sockets: Vec<SocketAddr> = resolved.filter(is_allowed).collect();
    if sockets.is_empty() {
        let pool = &hosted.place.pool;
        return Err(Refusal::Denied.because(format!(
            "its address {text} is not known to be a machine's; its region's operator can list the pool's networks \
            with `causeway pool machines {pool} --network CIDR`"
        )));
    }

    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&sockets[..])).await;
    let stream = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        Refusal::NotFound.because(format!("the machine does not accept a connection on port {number}: {error}"))
    })?;

    // Without it, a terminal only lags.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_in_the_forms_that_platforms_and_people_give() {
        for (text, host, forwarded) in [
            ("10.0.0.5", "10.0.0.5", None),
            (" root@rack-7.example ", "rack-7.example", None),
            ("gate.example:2207", "gate.example", Some(2207)),
            ("2001:db8::22", "2001:db8::22", None),
            ("[2001:db8::1]:2207", "2001:db8::1", Some(2207)),
        ] {
            assert_eq!(Address::parse(text), Address { host, forwarded });
        }
    }

    #[test]
    fn a_forwarded_port_leads_only_to_ssh() {
        let gate = Address::parse("gate.example:2207");
        assert_eq!(gate.port(MachinePort::Ssh), Some(2207));
        assert_eq!(gate.port(MachinePort::Number(2208)), None);
    }

    #[test]
    fn an_address_must_be_the_first_or_in_a_listed_network() {
        let is_allowed = |ip: &str, is_first, is_this_host, networks: &[&str]| {
            let networks: Vec<IpNet> = networks.iter().map(|text| text.parse().unwrap()).collect();
            Destination { ip: ip.parse().unwrap(), is_first, is_forwarded: false, is_this_host }.is_allowed(&networks)
        };

        assert!(is_allowed("10.0.0.5", true, false, &[]));
        assert!(!is_allowed("10.0.0.1", false, false, &[]));
        assert!(is_allowed("10.0.0.6", false, false, &["10.0.0.0/24"]));
        assert!(!is_allowed("10.9.0.5", true, false, &["10.0.0.0/24"]));

        assert!(!is_allowed("127.0.0.1", true, true, &[]));
        assert!(!is_allowed("169.254.0.9", true, false, &[]));
        assert!(!is_allowed("192.0.2.1", true, true, &["0.0.0.0/0"]));
        assert!(is_allowed("127.0.0.9", true, true, &["127.0.0.9/32"]));
    }
}
