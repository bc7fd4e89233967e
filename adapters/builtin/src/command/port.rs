//! The port on which the processes of a distributed program meet. Runs that share a network need different ones.

use sha2::{Digest as _, Sha256};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Below PyTorch's own defaults, Kubernetes' node ports and the ports of outgoing connections.
const PORTS: Range<u16> = 20_000..29_000;
const TRIES: usize = 256;

/// A run's port. Keep it until the command has ended.
#[derive(Debug)]
pub struct Port {
    pub(super) number: u16,
    /// An abstract socket named after the port. It keeps other runs from choosing a port that is not bound yet.
    _claim: Option<UnixDatagram>,
}

impl Port {
    /// Chooses a free port for the run named `run`. If the run `has_ranks`, the port depends only on that name, so
    /// that all its servers agree.
    pub fn choose(run: &str, has_ranks: bool) -> Self {
        let digest = Sha256::digest(run);
        let first = PORTS.start + u16::from_be_bytes([digest[0], digest[1]]) % (PORTS.end - PORTS.start);
        let mut candidates = (first..PORTS.end).chain(PORTS).take(if has_ranks { 1 } else { TRIES });
        candidates.find_map(Self::claim).unwrap_or(Self { number: first, _claim: None })
    }

    fn claim(number: u16) -> Option<Self> {
        let name = SocketAddr::from_abstract_name(format!("causeway-port-{number}")).ok()?;
        let claim = UnixDatagram::bind_addr(&name).ok()?;
        claim.shutdown(std::net::Shutdown::Read).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, number)).ok()?;
        Some(Self { number, _claim: Some(claim) })
    }
}

#[cfg(test)]
mod tests {
    use super::Port;

    #[test]
    fn runs_get_different_ports_and_ranks_the_same() {
        let [first, second, rank_0, rank_1] = [false, false, true, true].map(|ranks| Port::choose("run", ranks));
        assert_ne!(first.number, second.number);
        assert_eq!(rank_0.number, rank_1.number);
    }
}
