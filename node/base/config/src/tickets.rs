//! The `[tickets]` section and its validation.

use crate::config::Config;
use crate::section::section;
use crate::validate::Check;
use std::net::SocketAddr;

section! {
    /// Tickets, with which a submitter reaches a task at its custodians if the origin is down. See
    /// docs/jobs/durability.md.
    pub struct TicketsSection {
        /// Seconds for which this region's tickets are valid, 1 to 7776000. While this node is down, a revoked user's
        /// tickets can work for that long.
        pub ttl_s: u64 = 7_776_000,
        /// Address and port of a second HTTPS listener that accepts only tickets, with a self-signed certificate. Set it
        /// if other regions' users cannot reach `http.listen`. Empty: no such listener.
        pub listen: String = String::new(),
        /// The `https` URL at which other regions' users present tickets to this node, if it is behind a proxy or a
        /// translated port. Empty: `tickets.listen`, or else `http.listen`, with the host of `mesh.announce` in place of
        /// a wildcard.
        pub url: String = String::new(),
    }
}

impl Check {
    pub(super) fn tickets(&mut self, config: &Config) {
        let TicketsSection { ttl_s, listen, url } = &config.tickets;
        self.range("tickets.ttl_s", *ttl_s, 1..=7_776_000);
        if !listen.is_empty() && listen.parse::<SocketAddr>().is_err() {
            self.refuse("tickets.listen", format!("{listen:?} is not an address: expected IP:PORT"), None);
        }
        let is_plain = |rest: &str| {
            rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
                && rest.len() <= 255
                && rest.bytes().all(|b| b.is_ascii_graphic() && !b"?#@".contains(&b))
        };
        if !url.is_empty() && !url.strip_prefix("https://").is_some_and(is_plain) {
            self.refuse("tickets.url", format!("{url:?}: expected a URL such as https://node.example.org:7581"), None);
        }
    }
}
