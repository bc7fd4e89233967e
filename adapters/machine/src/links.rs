//! The state of a machine's network interfaces and RDMA ports.

use adapter_contract::Fabric;
use nix::ifaddrs::InterfaceAddress;
use nix::net::if_::InterfaceFlags;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

/// A port of an InfiniBand or RoCE adapter.
#[derive(Debug, Clone)]
pub struct RdmaPort {
    /// Such as `mlx5_0`.
    pub device: String,
    /// Counted from 1.
    pub number: String,
    /// Whether it can carry data.
    pub is_active: bool,
}

/// What this process sees of the interconnect.
#[derive(Debug, Clone, Default)]
pub struct Links {
    /// Each address of an interface that has a link, with the interface's name.
    pub addresses: Vec<(String, IpAddr)>,
    /// The ports of all adapters.
    pub ports: Vec<RdmaPort>,
}

impl Links {
    /// Reads the current state.
    pub fn read() -> Self {
        let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let running = interfaces.filter(|interface| interface.flags.contains(InterfaceFlags::IFF_RUNNING));
        let addresses = running.filter_map(|interface| {
            // An interface gets a link-local address without being configured.
            let address =
                address_of(&interface).filter(|it| !matches!(it, IpAddr::V6(v6) if v6.is_unicast_link_local()))?;
            Some((interface.interface_name, address))
        });

        Self { addresses: addresses.collect(), ports: ports(Path::new("/sys/class/infiniband")) }
    }

    /// The interfaces that `pattern` names, in order. It may end with `*`.
    pub fn interfaces(&self, pattern: &str) -> Vec<&str> {
        let is_named = |name: &&str| pattern.strip_suffix('*').map_or(*name == pattern, |stem| name.starts_with(stem));
        let mut names: Vec<&str> = self.addresses.iter().map(|(name, _)| name.as_str()).filter(is_named).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// What the machine lacks of the fabric that its operator has stated.
    pub(crate) fn problem(&self, fabric: &Fabric) -> Option<String> {
        if let Some(name) = fabric.interfaces.iter().find(|name| self.interfaces(name).is_empty()) {
            return Some(format!("the fabric's interface {name} is missing, is down or has no address"));
        }

        let is_active = |name: &str| {
            let mut active = self.ports.iter().filter(|port| port.is_active);
            active.any(|port| name == port.device || name == format!("{}:{}", port.device, port.number))
        };
        if let Some(name) = fabric.rdma_devices.iter().find(|name| !is_active(name)) {
            return Some(format!("the fabric's adapter {name} is missing or not active"));
        }

        let missing = fabric.files.iter().find(|path| !path.exists())?;
        Some(format!("the fabric's file {} is missing", missing.display()))
    }
}

/// Every address from which this machine could connect to another, also of interfaces that are down for now.
pub fn interface_addresses() -> BTreeSet<IpAddr> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| address_of(&interface)).collect()
}

fn address_of(interface: &InterfaceAddress) -> Option<IpAddr> {
    let address = interface.address.as_ref()?;
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
}

fn ports(class: &Path) -> Vec<RdmaPort> {
    let mut ports = Vec::new();
    for device in class.read_dir().into_iter().flatten().flatten() {
        for port in device.path().join("ports").read_dir().into_iter().flatten().flatten() {
            ports.push(RdmaPort {
                device: device.file_name().to_string_lossy().into_owned(),
                number: port.file_name().to_string_lossy().into_owned(),
                // The file reads `4: ACTIVE`, or `2: INIT` until a subnet manager has configured the port.
                is_active: std::fs::read_to_string(port.path().join("state")).is_ok_and(|text| text.contains("ACTIVE")),
            });
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stated_part_must_be_ready() {
        let class = tempfile::tempdir().unwrap();
        for (port, state) in [("mlx5_10/ports/1", "4: ACTIVE\n"), ("mlx5_1/ports/1", "2: INIT\n")] {
            std::fs::create_dir_all(class.path().join(port)).unwrap();
            std::fs::write(class.path().join(port).join("state"), state).unwrap();
        }
        let links = Links { addresses: vec![("ib0".to_owned(), [192, 0, 2, 1].into())], ports: ports(class.path()) };

        for (stated, is_ready) in [
            ("", true),
            ("interfaces = ['ib0', 'ib*']\nrdma_devices = ['mlx5_10', 'mlx5_10:1']\nfiles = ['/etc']", true),
            ("interfaces = ['ib']", false),
            ("rdma_devices = ['mlx5_1']", false),
            ("rdma_devices = ['mlx5_10:2']", false),
            ("files = ['/no/topology.xml']", false),
        ] {
            assert_eq!(links.problem(&toml::from_str(stated).unwrap()).is_none(), is_ready, "{stated}");
        }
    }
}
