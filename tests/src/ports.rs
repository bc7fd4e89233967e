//! Reserves ports for test nodes. The ports lie below the kernel's ephemeral range, and a lock file excludes other
//! tests of this user. A port therefore stays free until its node binds it, and while a killed node is down.

use anyhow::{Context as _, bail};
use std::fs::File;
use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

/// Lowest port to try, above those of well-known services.
const FIRST: u16 = 10_000;
/// Default start of the kernel's ephemeral range.
const OUTGOING: u16 = 32_768;

/// A UDP and TCP port, reserved until this is dropped.
#[derive(Debug)]
pub struct Port {
    /// The port number.
    pub number: u16,
    _lock: File,
}

impl Port {
    /// Reserves the next port that is free and not reserved by another test.
    pub fn take() -> anyhow::Result<Self> {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        // A user cannot write to the folder that root's tests have left.
        let folder = std::env::temp_dir().join(format!("causeway-test-ports-{}", nix::unistd::geteuid()));
        std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
        let span = outgoing().max(FIRST + 1) - FIRST;
        // Start at a per-process offset, so that processes rarely contend for a port.
        let begin = (std::process::id().wrapping_mul(797) % u32::from(span)) as u16;
        for _ in 0..span {
            let step = NEXT.fetch_add(1, Ordering::Relaxed) % span;
            let number = FIRST + ((u32::from(begin) + u32::from(step)) % u32::from(span)) as u16;
            let path = folder.join(number.to_string());
            let lock = File::options().create(true).truncate(false).write(true).open(&path);
            let lock = lock.with_context(|| format!("opening {}", path.display()))?;
            if lock.try_lock().is_ok() && is_free(number) {
                return Ok(Self { number, _lock: lock });
            }
        }
        bail!("no port from {FIRST} on is free for both UDP and TCP")
    }
}

fn is_free(port: u16) -> bool {
    UdpSocket::bind(("127.0.0.1", port)).is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// The first port of the kernel's ephemeral range.
fn outgoing() -> u16 {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    range.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(OUTGOING)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn reserved_ports_are_unique_and_unused() {
        let first = Port::take().unwrap();
        assert!(first.number < outgoing());
        let used = TcpListener::bind(("127.0.0.1", first.number)).unwrap();
        let ports: Vec<Port> = (0..64).map(|_| Port::take().unwrap()).collect();
        let numbers: BTreeSet<u16> = ports.iter().map(|port| port.number).collect();
        assert_eq!(numbers.len(), 64);
        assert!(!numbers.contains(&used.local_addr().unwrap().port()));
    }
}
