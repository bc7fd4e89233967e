//! The `[standby]` section.

use crate::section::section;
use crate::validate::Check;
use std::net::SocketAddr;
use std::path::PathBuf;

section! {
    /// How the two nodes of a region reach each other. See docs/operate/standby.md.
    #[derive(Eq)]
    pub struct StandbySection {
        /// IP:PORT for the other node (TCP, mutual TLS). Opened only with a standby, an invitation or a `secret_file`.
        pub listen: String = "0.0.0.0:7483".to_owned(),
        /// HOST:PORT at which the other node reaches it. Empty: this machine's address.
        pub advertise: String = String::new(),
        /// URL at which clients reach this node's API. Empty: the address of `[http]`.
        pub url: String = String::new(),
        /// File with a secret that both machines have, for `standby join --from` without an invitation. Empty: none.
        pub secret_file: PathBuf = PathBuf::new(),
    }
}

impl Check {
    pub(super) fn standby(&mut self, section: &StandbySection) {
        let StandbySection { listen, advertise, url, .. } = section;
        self.require("standby.listen", listen.parse::<SocketAddr>().is_ok(), "IP:PORT");
        self.require("standby.advertise", advertise.is_empty() || is_host_and_port(advertise), "HOST:PORT");

        let is_url = ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) && is_plain(url);
        self.require("standby.url", url.is_empty() || is_url, "an https:// or http:// URL");
    }
}

fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    !host.is_empty() && is_plain(host) && !host.contains('/') && port.parse::<u16>().is_ok_and(|port| port > 0)
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::{load, load_file};

    #[test]
    fn the_section_is_checked_and_survives_printing_and_backups() {
        let variable = ("CAUSEWAY_STANDBY__ADVERTISE", "node-0.causeway:7483");
        let loaded = load("[standby]\nlisten = '127.0.0.1:0'\n", &[variable], &[]).unwrap();
        assert_eq!(loaded.config.standby.advertise, variable.1);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load_file(&text).unwrap().config, loaded.config);
        }
        for (line, cause) in [
            ("port = 1", "`standby.port`: there is no such key"),
            ("listen = 'a'", "IP:PORT"),
            ("advertise = 'a'", "HOST:PORT"),
        ] {
            let error = load_file(&format!("[standby]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
