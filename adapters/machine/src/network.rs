//! The network that a pool gives its runs, and the programs that this needs on the machine.

use crate::warning::Warning;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{AccessFlags, access};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The user-mode network stack of an `outbound` run.
pub const SLIRP: &str = "slirp4netns";
/// Loads the firewall of an `outbound` run.
pub const NFT: &str = "nft";
/// Each program, and the package that has it.
const PROGRAMS: [(&str, &str); 2] = [(SLIRP, "slirp4netns"), (NFT, "nftables")];
/// Where programs are looked up. The launcher has no environment, and a user's `PATH` often lacks `sbin`.
const PROGRAM_DIRS: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
const TUN: &str = "/dev/net/tun";

/// What a run can reach over the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Network {
    /// The machine's own network, including its services on loopback.
    #[default]
    Host,
    /// Only a loopback interface of the run's own.
    None,
    /// Other machines over IPv4, and DNS. No address of this machine, and no inbound connections.
    Outbound,
}

impl Network {
    /// The value in a configuration file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::None => "none",
            Self::Outbound => "outbound",
        }
    }

    /// Checks that this machine has the programs and devices that this network needs.
    pub fn missing(self) -> Option<Warning> {
        if self != Self::Outbound {
            return None;
        }
        missing_programs(&PROGRAM_DIRS.map(Path::new)).or_else(|| {
            let error = access(TUN, AccessFlags::R_OK | AccessFlags::W_OK).err()?;
            Some(Warning::new(
                format!("{TUN} cannot be opened ({})", error.desc()),
                format!("load the `tun` kernel module, and let the node's user read and write {TUN}"),
            ))
        })
    }

    /// Returns a warning if this machine lacks a program or device that the runs of `pool` need.
    pub fn check(self, pool: &str) -> Option<Warning> {
        self.missing().map(|missing| self.refusal(pool, &missing))
    }

    /// Returns why a node that runs as root on this machine cannot provide this network, if it cannot.
    pub fn probe(self) -> Option<Warning> {
        self.missing().or_else(|| {
            // Only the thread enters the namespace.
            let error = std::thread::spawn(|| unshare(CloneFlags::CLONE_NEWNET)).join().ok()?.err()?;
            let problem = format!("cannot create a network namespace ({})", error.desc());
            (self != Self::Host).then(|| Warning::new(problem, "run the node as root, with CAP_SYS_ADMIN"))
        })
    }

    /// Returns a warning if the runs of `pool` would reach nothing, because this machine or its resolver has only IPv6.
    pub fn check_ipv4(self, pool: &str) -> Option<Warning> {
        if self != Self::Outbound {
            return None;
        }

        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let cause = if is_ipv6_only(&read("/proc/net/route"), &read("/proc/net/if_inet6")) {
            "this machine has IPv6 and no IPv4 default route, so runs reach no other network"
        } else if resolves_only_over_ipv6(&read("/etc/resolv.conf")) {
            "/etc/resolv.conf names only IPv6 servers, so runs resolve no names"
        } else {
            return None;
        };

        Some(Warning::new(
            format!("pool {pool} has network = \"outbound\", which carries only IPv4: {cause}"),
            "give the machine an IPv4 route and resolver (a CLAT is enough); or set network = \"host\" or \"none\"",
        ))
    }

    /// The warning that `pool` is open to other regions, and has the machine's network only because none was chosen.
    pub fn unchosen(pool: &str) -> Warning {
        Warning::new(
            format!("pool {pool} sets no `network`, so other regions' tasks can reach this machine's own services"),
            "install slirp4netns and nftables and set the pool's network = \"outbound\"; or accept this with \"host\"",
        )
    }

    /// The warning that `pool` refuses runs because of `cause`.
    pub fn refusal(self, pool: &str, cause: &Warning) -> Warning {
        let problem = format!("pool {pool} has network = \"{}\" and refuses runs: {}", self.as_str(), cause.problem);
        Warning::new(problem, &cause.fix)
    }
}

/// Whether there is a global IPv6 address but no IPv4 default route. A container bridge has IPv4 even then.
fn is_ipv6_only(ipv4_routes: &str, ipv6_addresses: &str) -> bool {
    const MASK_COLUMN: usize = 7;
    const SCOPE_COLUMN: usize = 3;
    let has_row =
        |table: &str, column, value| table.lines().any(|row| row.split_whitespace().nth(column) == Some(value));

    has_row(ipv6_addresses, SCOPE_COLUMN, "00") && !has_row(ipv4_routes, MASK_COLUMN, "00000000")
}

fn resolves_only_over_ipv6(resolv_conf: &str) -> bool {
    let servers = resolv_conf.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    let servers: Vec<_> = servers.collect();

    !servers.is_empty() && servers.iter().all(|server| server.contains(':'))
}

/// Finds a program in the system's folders.
pub fn program(name: &str) -> Option<PathBuf> {
    program_in(&PROGRAM_DIRS.map(Path::new), name)
}

fn program_in(dirs: &[&Path], name: &str) -> Option<PathBuf> {
    dirs.iter().map(|dir| dir.join(name)).find(|path| access(path, AccessFlags::X_OK).is_ok())
}

fn missing_programs(dirs: &[&Path]) -> Option<Warning> {
    let (names, packages): (Vec<_>, Vec<_>) =
        PROGRAMS.into_iter().filter(|(name, _)| program_in(dirs, name).is_none()).unzip();
    let installer = if program_in(dirs, "dnf").is_some() { "dnf" } else { "apt" };
    let fix = format!("{installer} install {}", packages.join(" "));
    (!names.is_empty()).then(|| Warning::new(format!("not installed: {}", names.join(", ")), fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_or_resolver_with_only_ipv6_is_recognised() {
        let bridge = "docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        let default = "eth0\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n";
        let link_local = "fe800000000000000000000000000001 02 40 20 80     eth0\n";
        let global = "20010db8000000000000000000000001 02 40 00 80     eth0\n";
        assert!(is_ipv6_only(bridge, global));
        assert!(!is_ipv6_only(default, global));
        assert!(!is_ipv6_only(bridge, link_local));

        assert!(resolves_only_over_ipv6("nameserver 2001:db8::53\n# nameserver 10.0.0.53\n"));
        assert!(!resolves_only_over_ipv6("nameserver 2001:db8::53\nnameserver 10.0.0.53\n"));
        assert!(!resolves_only_over_ipv6(""));
    }

    #[test]
    fn missing_programs_are_named_with_their_packages() {
        let dir = tempfile::tempdir().unwrap();
        let missing = || missing_programs(&[dir.path()]).map(|warning| warning.to_string());
        let both = "warning: not installed: slirp4netns, nft; to fix: apt install slirp4netns nftables";
        assert_eq!(missing().unwrap(), both);
        std::os::unix::fs::symlink("/bin/sh", dir.path().join(SLIRP)).unwrap();
        assert_eq!(missing().unwrap(), "warning: not installed: nft; to fix: apt install nftables");
        std::os::unix::fs::symlink("/bin/sh", dir.path().join(NFT)).unwrap();
        assert_eq!(missing(), None);
    }
}
