//! A wide-area network of real IP packets, for the mix and the benchmarks. Needs root, `ip`, `nft` and `/dev/net/tun`.
//!
//! ```text
//!  site 1                                        site 2
//!  host ──veth── router ──TUN── wire ──TUN── router ──veth── host
//! ```
//!
//! Each host and each router is a network namespace. The [`Wire`] only delays packets, because not every kernel has
//! netem. Loss, firewalls and NAT are nftables rules in a site's router: see [`Condition`]. Nothing is added to the
//! caller's own namespace, and everything disappears with the process.

mod condition;
mod namespace;
mod port_forward;
mod site;
mod wire;

pub use self::condition::Condition;
pub use self::port_forward::PortForward;
pub use self::site::Site;
pub use self::wire::Wire;

use anyhow::Context as _;
use std::time::Duration;

/// Sites that are all equally far apart.
pub struct Internet {
    wire: Wire,
    last_number: u8,
}

impl Internet {
    /// A network without sites.
    pub fn new(round_trip: Duration) -> Self {
        Self { wire: Wire::new(round_trip), last_number: 0 }
    }

    /// Adds a site that all others can reach.
    pub fn add_site(&mut self) -> anyhow::Result<Site> {
        self.last_number = self.last_number.checked_add(1).context("too many sites")?;
        Site::new(&self.wire, self.last_number).context("creating a site")
    }
}
