//! The `outbound` network: slirp4netns connects a run's network namespace to the machine's network, and a firewall in
//! that namespace rejects the machine's own addresses, and optionally the site's private ones (see `private`).
//!
//! The run has no capability over its network namespace, so it can neither change the firewall nor send raw packets.
//! A helper process loads the firewall before slirp4netns starts, and again whenever the machine's addresses change.
//! If that fails, it disconnects the run. It also restarts a slirp4netns that dies.

use super::private::PrivateRules;
use super::sys;
use crate::local::firewall::{command, load_rules};
use adapter_machine::{NFT, SLIRP, SandboxOptions};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStderr};
use std::time::Duration;

/// The run's subnet. It is link-local, so that it hides no real network.
const SUBNET: &str = "169.254.250.0/24";
/// The address in `SUBNET` at which slirp4netns forwards DNS to the machine's resolver.
const DNS: &str = "169.254.250.3";
/// Always rejected: this host, loopback, link-local (the gateway, and a cloud's metadata service), multicast, broadcast.
const CLOSED: &str = "0.0.0.0/8, 127.0.0.0/8, 169.254.0.0/16, 224.0.0.0/4, 255.255.255.255";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const RESTART_PAUSE_MS: u16 = 1000;
/// How soon a new address of an excepted host is opened.
const EXCEPTIONS_POLL_MS: u16 = 5000;

/// The supervisor's handle to the helper process, which exits when this is dropped or the supervisor dies.
pub(super) struct Uplink {
    pid: Pid,
    channel: UnixStream,
    connected: bool,
}

impl Uplink {
    /// Forks the helper. Call this while still in the machine's network namespace. slirp4netns opens its
    /// sockets in the group `gid`, if there is one.
    pub fn fork(options: &SandboxOptions, gid: Option<u32>) -> io::Result<Self> {
        let (channel, mut theirs) = UnixStream::pair()?;
        let supervisor = nix::unistd::getpid();
        let Some(pid) = sys::fork()? else {
            if let Err(error) = serve(&mut theirs, supervisor, options, gid) {
                eprintln!("run-supervisor: a run has no outbound network: {error}");
                let _ = writeln!(theirs, "{}", error.to_string().replace('\n', " "));
            }
            sys::exit_now(0)
        };
        Ok(Self { pid, channel, connected: false })
    }

    /// Connects the network namespace that this process is now in, and waits until it works.
    pub fn connect(&mut self) -> io::Result<()> {
        self.channel.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        self.channel.write_all(b"\n")?;
        let mut reply = String::new();
        BufReader::new(&self.channel).read_line(&mut reply)?;
        self.connected = reply == "\n";
        if self.connected { Ok(()) } else { Err(io::Error::other(format!("no outbound network: {}", reply.trim()))) }
    }

    pub fn pid(&self) -> Pid {
        self.pid
    }
}

impl Drop for Uplink {
    fn drop(&mut self) {
        let _ = self.channel.shutdown(Shutdown::Both);
        if !self.connected {
            // It may be stuck.
            let _ = nix::sys::signal::kill(self.pid, nix::sys::signal::Signal::SIGKILL);
        }
        let _ = nix::sys::wait::waitpid(self.pid, None);
    }
}

/// The run's `resolv.conf`: the machine's, with the forwarder as its only server.
pub(super) fn resolv_conf() -> String {
    let host = std::fs::read_to_string(super::view::RESOLV_CONF).unwrap_or_default();
    let kept = host.lines().filter(|line| ["search", "domain", "options"].iter().any(|key| line.starts_with(key)));
    kept.fold(format!("nameserver {DNS}\n"), |text, line| text + line + "\n")
}

/// The helper process. Replies with an empty line once the network works.
fn serve(channel: &mut UnixStream, supervisor: Pid, options: &SandboxOptions, gid: Option<u32>) -> io::Result<()> {
    sys::close_all_but(channel.as_raw_fd())?;
    channel.read_exact(&mut [0])?;
    let namespace = File::open(format!("/proc/{supervisor}/ns/net"))?;
    let mut private = PrivateRules::start(options)?;
    let mut private_rules = || private.as_mut().map(PrivateRules::current).unwrap_or_default();

    // Subscribe first, so that no change is missed.
    let changes = route_changes()?;
    let mut own = own_addresses()?;
    let mut loaded = firewall(&own, &private_rules());
    load_firewall(&namespace, &loaded)?;

    let mut slirp = Some(Slirp::start(&namespace, gid)?);
    channel.write_all(b"\n")?;
    loop {
        let fds = [channel.as_fd(), changes.as_fd()].into_iter().chain(slirp.iter().map(|slirp| slirp.errors.as_fd()));
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let timeout = match slirp {
            None => PollTimeout::from(RESTART_PAUSE_MS),
            Some(_) if options.close_private_addresses => PollTimeout::from(EXCEPTIONS_POLL_MS),
            Some(_) => PollTimeout::NONE,
        };
        match poll(&mut fds, timeout) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready: Vec<bool> = fds.into_iter().map(|fd| fd.any() == Some(true)).collect();
        if ready[0] {
            return Ok(());
        }
        if ready[1] {
            while socket::recv(changes.as_raw_fd(), &mut [0; 64], MsgFlags::MSG_DONTWAIT).is_ok() {}
            own = own_addresses()?;
        }

        let rules = firewall(&own, &private_rules());
        if rules != loaded {
            load_firewall(&namespace, &rules)?;
            loaded = rules;
        }

        if slirp.is_none() {
            slirp = Slirp::start(&namespace, gid).ok();
        } else if ready[2] && slirp.take_if(|slirp| !slirp.discard_errors()).is_some() {
            let _ = writeln!(io::stderr(), "run-supervisor: {SLIRP} died, and a run lost its connections; restarting");
        }
    }
}

/// A socket that becomes readable when an IPv4 route changes. Each address has a local route.
fn route_changes() -> io::Result<OwnedFd> {
    let changes =
        socket::socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkRoute)?;
    socket::bind(changes.as_raw_fd(), &NetlinkAddr::new(0, nix::libc::RTMGRP_IPV4_ROUTE.unsigned_abs()))?;
    Ok(changes)
}

fn own_addresses() -> io::Result<BTreeSet<String>> {
    Ok(local_routes(&std::fs::read_to_string("/proc/self/net/fib_trie")?))
}

/// The prefixes that the machine delivers to itself. Unlike the interfaces' addresses, they include whole local ranges.
fn local_routes(fib_trie: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut leaf = None;
    for line in fib_trie.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["|--", address] => leaf = address.parse::<Ipv4Addr>().ok(),
            [length, _, "LOCAL" | "BROADCAST", ..] => found.extend(leaf.map(|address| format!("{address}{length}"))),
            _ => {}
        }
    }
    // A transparent proxy has such a route in a table of its own, for marked packets only.
    found.remove("0.0.0.0/0");
    found
}

/// The script that replaces the firewall. No exception in `private_rules` can open the machine's `own` addresses.
fn firewall(own: &BTreeSet<String>, private_rules: &str) -> String {
    let closed = own.iter().fold(CLOSED.to_owned(), |list, prefix| list + ", " + prefix);
    format!(
        "table inet causeway
        delete table inet causeway
        table inet causeway {{
            set closed {{ type ipv4_addr; flags interval; auto-merge; elements = {{ {closed} }}; }}
            chain output {{
                type filter hook output priority 0; policy drop;
                oif lo accept
                ip daddr {DNS} udp dport 53 accept
                ip daddr {DNS} tcp dport 53 accept
                ip daddr @closed reject
                {private_rules}
                meta nfproto ipv4 accept
                reject
            }}
        }}\n"
    )
}

/// Replaces the firewall of `namespace` atomically.
fn load_firewall(namespace: &File, rules: &str) -> io::Result<()> {
    let mut nft = command(NFT)?;
    sys::in_network(&mut nft, namespace.try_clone()?);
    load_rules(nft, rules)
}

/// A running slirp4netns. It also exits by itself when its standard input is closed.
struct Slirp {
    process: Child,
    errors: ChildStderr,
}

impl Slirp {
    fn start(namespace: &File, gid: Option<u32>) -> io::Result<Self> {
        let (mut ready, theirs) = io::pipe()?;
        // From another group, it may not be allowed to open the supervisor's namespace.
        let namespace = namespace.try_clone()?;
        for inherited in [theirs.as_fd(), namespace.as_fd()] {
            fcntl(inherited, FcntlArg::F_SETFD(FdFlag::empty()))?;
        }

        let mut slirp = command(SLIRP)?;
        if let Some(gid) = gid {
            slirp.gid(gid);
        }
        slirp
            .args(["--configure", "--mtu=65520", "--disable-host-loopback", "--enable-sandbox", "--enable-seccomp"])
            .args([format!("--cidr={SUBNET}"), format!("--ready-fd={}", theirs.as_raw_fd())])
            .args(["--exit-fd=0", "--netns-type=path", &format!("/proc/self/fd/{}", namespace.as_raw_fd()), "tap0"]);
        // Its sandbox detaches the old root but makes only `/` private. Where mounts are shared, as under systemd, that
        // would unmount the machine's nested mounts too.
        sys::isolate_mounts(&mut slirp);
        let mut process = slirp.spawn()?;
        let errors = process.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut slirp = Self { process, errors };
        drop(theirs);
        if ready.read(&mut [0])? == 1 {
            return Ok(slirp);
        }
        let mut errors = String::new();
        let _ = (&mut slirp.errors).take(1024).read_to_string(&mut errors);
        Err(io::Error::other(format!("{SLIRP}: {}", errors.trim())))
    }

    /// Reads its messages, because a full pipe would block it and so the run's network. Returns `false` if it has exited.
    fn discard_errors(&mut self) -> bool {
        !matches!(self.errors.read(&mut [0; 4096]), Ok(0))
    }
}

impl Drop for Slirp {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn local_ranges_and_broadcast_addresses_are_the_machines_own() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 0.0.0.0\n        /0 universe UNICAST\n        /0 host LOCAL\n\
            |-- 10.1.0.0\n /24 link UNICAST\n /16 host LOCAL\n |-- 10.2.0.7\n /32 host LOCAL\n\
            |-- 10.2.0.255\n /32 link BROADCAST\n |-- 10.3.0.0\n /16 link UNICAST\n";
        assert_eq!(Vec::from_iter(super::local_routes(trie)), ["10.1.0.0/16", "10.2.0.255/32", "10.2.0.7/32"]);
    }
}
