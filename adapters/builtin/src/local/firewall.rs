//! Closes the TCP ports of guests that have the machine's network to everything but their own ranks.
//!
//! One nftables table covers all such runs of this backend, by their user ids:
//!
//! - Another machine may connect to a run only if it has one of the run's ranks.
//! - A run with the `outbound` network has this machine's address, so it may not connect to those machines at all. The
//!   provider's calendar keeps other users' runs with the machine's network away.
//!
//! The kernel knows the owner of an outgoing packet only. So a refused handshake is reset at the listener's reply. That
//! reply has no owner if it is a SYN cookie, and so the port is also closed for the next seconds: a flood of requests
//! cannot fill the listener's queue.
//!
//! A run stays in the table until it is removed, because a rank may end before the others. The table outlives this
//! process, as the runs do.

use super::known::{Runs, lock};
use adapter_machine::{NFT, program};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The group `nogroup`. Root's sockets in this group are those of runs with the `outbound` network.
pub(super) const OUTBOUND_GID: u32 = 65_534;
/// A restart of the site's own firewall may delete every table.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The addresses from which each run accepts connections, by its user id.
type PeersByUid = BTreeMap<u32, BTreeSet<IpAddr>>;

pub(super) struct Firewall {
    table: String,
    /// Locked while the table is loaded, so that an older version never follows a newer one.
    state: Mutex<State>,
}

struct State {
    runs: PeersByUid,
    /// Whether the kernel may have the table, perhaps from an earlier process.
    may_exist: bool,
}

impl Firewall {
    /// The table is named after the first of the backend's user ids, which no other backend on the machine has.
    pub fn new(first_uid: u32) -> Self {
        let state = State { runs: PeersByUid::new(), may_exist: true };
        Self { table: format!("inet causeway_{first_uid}"), state: Mutex::new(state) }
    }

    /// Notes a run of an earlier process, whose rules are loaded already.
    pub fn note(&self, uid: u32, peers: BTreeSet<IpAddr>) {
        lock(&self.state).runs.insert(uid, peers);
    }

    /// Closes the ports of `uid` to all machines but `peers`. Blocking.
    pub fn add(&self, uid: u32, peers: BTreeSet<IpAddr>) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.runs.insert(uid, peers);

        self.load(&mut state).inspect_err(|_| {
            state.runs.remove(&uid);
        })
    }

    /// Deletes the rules of `uid`, if it has any. Blocking.
    pub fn remove(&self, uid: u32) {
        let mut state = lock(&self.state);
        if state.runs.remove(&uid).is_some()
            && let Err(error) = self.load(&mut state)
        {
            tracing::warn!(%error, "failed to delete a run's firewall rules; will retry");
        }
    }

    /// Blocking.
    fn reload(&self) {
        let mut state = lock(&self.state);
        if state.runs.is_empty() && !state.may_exist {
            return;
        }

        // Without runs, a failure means only that this machine has no nftables.
        if let Err(error) = self.load(&mut state)
            && !state.runs.is_empty()
        {
            tracing::warn!(%error, "failed to reload the firewall of guests' runs; will retry");
        }
    }

    fn load(&self, state: &mut State) -> io::Result<()> {
        load_rules(command(NFT)?, &rules(&self.table, &state.runs))?;
        state.may_exist = !state.runs.is_empty();
        Ok(())
    }
}

/// Call this after the runs of an earlier process are noted.
pub(super) async fn keep_loaded(inner: Arc<Runs>) {
    loop {
        let inner = Arc::clone(&inner);
        let _ = tokio::task::spawn_blocking(move || inner.firewall.as_ref().map(Firewall::reload)).await;
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
}

/// The script that replaces `table`, or deletes it if there are no runs.
fn rules(table: &str, runs: &PeersByUid) -> String {
    const REJECT: &str = "reject with tcp reset";

    let mut script = format!("table {table}\ndelete table {table}\n");
    if runs.is_empty() {
        return script;
    }

    // Only handshakes pass the first rules. No run can listen on a port below 1024.
    script += &format!(
        "table {table} {{
            chain requests {{ }}
            chain replies {{ }}
            chain outbound_requests {{ }}
            chain input {{
                type filter hook input priority 0; policy accept;
                tcp flags & (syn | ack) == syn iif != lo jump requests
            }}
            chain output {{
                type filter hook output priority 0; policy accept;
                tcp flags & (syn | ack) == syn | ack oif != lo jump replies
                tcp flags & (syn | ack) == syn tcp dport >= 1024 meta skuid 0 meta skgid {OUTBOUND_GID} jump outbound_requests
            }}
        }}\n"
    );

    for (uid, peers) in runs {
        for (family, kind, is_ipv6) in [("ip", "ipv4_addr", false), ("ip6", "ipv6_addr", true)] {
            let set = format!("{family}_peers_{uid}");
            let ports = format!("{family}_ports_{uid}");
            script += &format!(
                "add set {table} {set} {{ type {kind}; }}
                add set {table} {ports} {{ type {kind} . inet_service; flags dynamic, timeout; timeout 5s; size 65536; }}
                add rule {table} replies meta skuid {uid} update @{ports} {{ {family} saddr . tcp sport }}
                add rule {table} replies meta skuid {uid} {family} daddr != @{set} {REJECT}
                add rule {table} requests {family} daddr . tcp dport @{ports} {family} saddr != @{set} {REJECT}
                add rule {table} outbound_requests {family} daddr @{set} {REJECT}\n"
            );

            for peer in peers.iter().filter(|peer| peer.is_ipv6() == is_ipv6) {
                script += &format!("add element {table} {set} {{ {peer} }}\n");
            }
        }
    }
    script
}

/// A command of the system, with pipes for its input and its errors.
pub(super) fn command(name: &str) -> io::Result<Command> {
    let mut command = Command::new(program(name).ok_or_else(|| io::Error::other(format!("{name} is not installed")))?);
    command.env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    Ok(command)
}

/// Lets `nft`, a [`command`], apply `rules` atomically.
pub(super) fn load_rules(mut nft: Command, rules: &str) -> io::Result<()> {
    let mut nft = nft.args(["-f", "-"]).spawn()?;
    let written = nft.stdin.take().map(|mut input| input.write_all(rules.as_bytes()));

    let output = nft.wait_with_output()?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{NFT}: {}", errors.lines().next().unwrap_or_default())));
    }
    written.transpose().map(drop)
}
