//! The `[mail]` and `[orders]` sections and their validation.

use crate::is_guarded;
use crate::section::section;
use crate::validate::Check;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::PathBuf;

/// How the connection to the mail relay is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MailSecurity {
    /// STARTTLS, which the relay must offer.
    Starttls,
    /// TLS from the first byte.
    Tls,
    /// No encryption.
    Plain,
}

section! {
    /// The SMTP relay for mail about tasks, work orders and partners. See docs/operate/monitoring.md.
    pub struct MailSection {
        /// The relay's host name or address. Empty: no mail is sent.
        pub relay: String = String::new(),
        /// Its port. 0: 587 for `starttls`, 465 for `tls` and 25 for `plain`.
        pub port: u16 = 0,
        /// `starttls`, `tls`, or `plain` for a relay on this machine.
        pub security: MailSecurity = MailSecurity::Starttls,
        /// The sender, as in "Causeway <causeway@example.org>".
        pub from: String = String::new(),
        /// The account at the relay. Empty: no login.
        pub user: String = String::new(),
        /// File with that account's password, read for each mail.
        pub password_file: PathBuf = PathBuf::new(),
        /// PEM file with the only certificate authorities to trust for the relay. Empty: the system's.
        pub ca_file: PathBuf = PathBuf::new(),
    }
}

section! {
    /// Work orders. Their deadlines and recipients are set with `causeway order template`. See docs/sell/work-orders.md.
    pub struct OrdersSection {
        /// URL to which each event of an order is posted: https, or http to this machine. Empty: none.
        pub webhook_url: String = String::new(),
        /// Name of the vault secret that signs these requests. It must begin with `webhook/`.
        pub webhook_secret: String = "webhook/orders".to_owned(),
        /// Days for which an ended order is kept with its attachments, 1 to 3650. Reports and lead times use only these.
        pub retention_days: u32 = 90,
    }
}

impl Check {
    pub(super) fn mail(&mut self, mail: &MailSection) {
        let relay = &mail.relay;
        if relay.is_empty() {
            return;
        }
        let address = relay.parse::<IpAddr>().ok();
        let is_local = relay == "localhost" || address.is_some_and(|address| address.is_loopback());
        if address.is_none() && !relay.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
            let message = format!("{relay:?} is not a host name or an address");
            self.refuse("mail.relay", message, Some("give the port in `mail.port`"));
        } else if mail.security == MailSecurity::Plain && !is_local {
            self.refuse(
                "mail.security",
                "`plain` is only for a relay on this machine",
                Some("use `starttls` or `tls`"),
            );
        }
        if !mail.from.contains('@') || mail.from.contains(char::is_control) {
            self.refuse("mail.from", "expected a mail address, such as causeway@example.org", None);
        }
        if mail.user.is_empty() != mail.password_file.as_os_str().is_empty() {
            self.refuse("mail.password_file", "expected both `user` and `password_file`, or neither", None);
        }
    }

    pub(super) fn orders(&mut self, orders: &OrdersSection) {
        self.range("orders.retention_days", orders.retention_days, 1..=3_650);
        if !orders.webhook_url.is_empty() && !is_guarded(&orders.webhook_url) {
            self.refuse("orders.webhook_url", "expected https, or http to 127.0.0.1, [::1] or localhost", None);
        }
        if !orders.webhook_secret.starts_with("webhook/") {
            let message = "expected the name of a vault secret that begins with `webhook/`";
            self.refuse("orders.webhook_secret", message, Some("store one with `causeway vault put webhook/orders`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unprotected_or_incomplete_relay_is_refused() {
        let problems = |relay: &str, from: &str, user: &str| {
            let (relay, from, user) = (relay.to_owned(), from.to_owned(), user.to_owned());
            let mail = MailSection { relay, from, user, security: MailSecurity::Plain, ..MailSection::default() };
            let config = crate::Config { mail, ..Default::default() };
            crate::validate(&config).into_iter().map(|problem| problem.key).collect::<Vec<_>>()
        };
        assert!(problems("::1", "node@example.org", "").is_empty());
        assert_eq!(problems("smtp.example.org", "", "ann"), ["mail.security", "mail.from", "mail.password_file"]);
        assert_eq!(problems("localhost:25", "node@example.org\r\nBcc: x", ""), ["mail.relay", "mail.from"]);
    }
}
