//! The `[gateway]` section.

use crate::section::section;
use crate::validate::Check;
use std::net::SocketAddr;

section! {
    /// How the node serves requests to services. See docs/services/services.md.
    #[derive(Eq)]
    pub struct ServiceGatewaySection {
        /// IP:PORT for services without a model, with the TLS settings of `[http]`. Empty: no listener.
        pub listen: String = String::new(),
        /// URL at which clients reach that listener. Empty: derived from its address.
        pub url: String = String::new(),
        /// Largest request body in bytes, 1024 to 268435456. Larger ones get 413.
        pub body_bytes_max: usize = 32 << 20,
        /// Requests that may wait for a replica of one service, 1 to 1000000. Further ones get 429.
        pub queue_max: u32 = 1024,
        /// Seconds that they wait, 1 to 86400. Then they get 503.
        pub queue_timeout_s: u64 = 600,
    }
}

impl Check {
    pub(super) fn service_gateway(&mut self, section: &ServiceGatewaySection) {
        let is_address = section.listen.parse::<SocketAddr>().is_ok();
        self.require("gateway.listen", section.listen.is_empty() || is_address, "IP:PORT");

        let is_url = ["http://", "https://"].iter().any(|scheme| section.url.starts_with(scheme));
        self.require("gateway.url", section.url.is_empty() || is_url, "an https:// or http:// URL");

        self.range("gateway.body_bytes_max", section.body_bytes_max, 1024..=256 << 20);
        self.range("gateway.queue_max", section.queue_max, 1..=1_000_000);
        self.range("gateway.queue_timeout_s", section.queue_timeout_s, 1..=86_400);
    }
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::{load, load_file};

    #[test]
    fn the_section_is_checked_and_survives_printing_and_backups() {
        let loaded = load("[gateway]\nlisten = '127.0.0.1:0'\n", &[("CAUSEWAY_GATEWAY__QUEUE_MAX", "7")], &[]).unwrap();
        assert_eq!(loaded.config.gateway.queue_max, 7);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load_file(&text).unwrap().config, loaded.config);
        }
        for (line, cause) in [
            ("port = 1", "`gateway.port`: there is no such key"),
            ("listen = 'a'", "IP:PORT"),
            ("queue_max = 0", "1 to"),
        ] {
            let error = load_file(&format!("[gateway]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
