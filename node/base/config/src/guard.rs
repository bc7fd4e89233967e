//! The `[proxy]`, `[rate_limits]` and `[alerts]` sections and their validation.

use crate::config::Config;
use crate::is_guarded;
use crate::section::section;
use crate::validate::Check;
use ipnet::IpNet;
use std::net::IpAddr;

section! {
    /// Reverse proxies and load balancers in front of the HTTP API. See docs/operate/monitoring.md.
    pub struct ProxySection {
        /// Addresses or networks of the proxies, as in ["10.0.0.5", "fd00::/64"]. Only from these is `X-Forwarded-For`
        /// accepted as the client's address, which rate limits, alerts and the audit log use, and `X-Forwarded-Proto` as
        /// its scheme. See docs/operate/install.md.
        pub trusted: Vec<String> = Vec::new(),
    }
}

impl ProxySection {
    /// The valid entries of `trusted`.
    pub fn networks(&self) -> Vec<IpNet> {
        self.trusted.iter().filter_map(|text| network(text)).collect()
    }
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(|address| address.to_canonical().into()))
}

section! {
    /// Limits on each user and client address of the HTTP API. Further requests get 429 with `Retry-After`. Rates are 0
    /// to 1000000, and 0 means no limit. An IPv6 /64 counts as one address. See docs/operate/monitoring.md.
    pub struct RateLimitsSection {
        /// Requests per second of one user, over all its tokens and sessions.
        pub user_per_second: u32 = 5_000,
        /// Requests per second of all users at one address.
        pub address_per_second: u32 = 10_000,
        /// Logins per second from one address and, counted separately, its requests without valid credentials.
        pub anonymous_per_second: u32 = 100,
        /// Requests per second with the node's API key, to which no other limit of this section applies.
        pub api_key_per_second: u32 = 0,
        /// How many seconds' worth of each of these rates an idle client may use at once, 1 to 3600.
        pub burst_s: u32 = 5,
        /// Percentage of `http.writes_per_second`, `http.streams_max` and `http.concurrency_max` that one user may use,
        /// 1 to 100.
        pub user_share_percent: u32 = 25,
        /// Seconds over which wrong passwords are counted, 1 to 86400. This is also the longest wait.
        pub password_window_s: u64 = 300,
        /// Wrong passwords for one user from one address, after which that address must wait to try that user again.
        pub password_failures: u32 = 5,
        /// Wrong passwords from one address, after which it may try only users who have logged in from it before.
        pub password_failures_per_address: u32 = 30,
        /// Wrong passwords for one user, after which each address that is new for the user gets only one attempt.
        pub password_failures_per_user: u32 = 20,
    }
}

section! {
    /// When alerts are raised, and where they are sent. Thresholds are 1 to 1000000. See docs/operate/monitoring.md.
    pub struct AlertsSection {
        /// URL to which each new alert is posted: https, or http to this machine. It may be that of a DingTalk, WeCom,
        /// Feishu or Slack robot; see docs/jobs/logs.md. Empty: none.
        pub webhook_url: String = String::new(),
        /// Name of the vault secret that signs these requests. It must begin with `webhook/`.
        pub webhook_secret: String = "webhook/alerts".to_owned(),
        /// Seconds over which the following thresholds are counted, 1 to 86400.
        pub window_s: u64 = 300,
        /// Different user names with wrong passwords from one address that raise `password_spraying`. So do ten times as
        /// many from all addresses together.
        pub sprayed_users: u32 = 10,
        /// Different invalid tokens from one address that raise `token_guessing`.
        pub invalid_tokens: u32 = 10,
        /// Different ids that one user requests and gets 404 for, which raise `id_enumeration`.
        pub missing_ids: u32 = 30,
        /// Denied requests of one user, or of one address without valid credentials, that raise `denial_burst`.
        pub denials: u32 = 30,
        /// Whether a token that is used from a new network (IPv4 /24, IPv6 /48) raises `new_network`.
        pub new_network: bool = true,
    }
}

impl Check {
    pub(super) fn guard(&mut self, config: &Config) {
        let Config { proxy, rate_limits: limits, alerts, .. } = config;
        for text in &proxy.trusted {
            let problem = match network(text) {
                None => "is not an address or a network such as 10.0.0.0/24",
                Some(network) if network.prefix_len() == 0 => "would let every client choose its own address",
                Some(_) => continue,
            };
            self.refuse("proxy.trusted", format!("{text:?} {problem}"), Some("list the addresses of your proxies"));
        }
        for (key, value, least) in [
            ("rate_limits.user_per_second", limits.user_per_second, 0),
            ("rate_limits.address_per_second", limits.address_per_second, 0),
            ("rate_limits.anonymous_per_second", limits.anonymous_per_second, 0),
            ("rate_limits.api_key_per_second", limits.api_key_per_second, 0),
            ("rate_limits.password_failures", limits.password_failures, 1),
            ("rate_limits.password_failures_per_address", limits.password_failures_per_address, 1),
            ("rate_limits.password_failures_per_user", limits.password_failures_per_user, 1),
            ("alerts.sprayed_users", alerts.sprayed_users, 1),
            ("alerts.invalid_tokens", alerts.invalid_tokens, 1),
            ("alerts.missing_ids", alerts.missing_ids, 1),
            ("alerts.denials", alerts.denials, 1),
        ] {
            self.range(key, value, least..=1_000_000);
        }
        self.range("rate_limits.burst_s", limits.burst_s, 1..=3_600);
        self.range("rate_limits.user_share_percent", limits.user_share_percent, 1..=100);
        self.range("rate_limits.password_window_s", limits.password_window_s, 1..=86_400);
        self.range("alerts.window_s", alerts.window_s, 1..=86_400);
        if !alerts.webhook_url.is_empty() && !is_guarded(&alerts.webhook_url) {
            self.refuse("alerts.webhook_url", "expected https, or http to 127.0.0.1, [::1] or localhost", None);
        }
        if !alerts.webhook_secret.starts_with("webhook/") {
            let message = "expected the name of a vault secret that begins with `webhook/`";
            self.refuse("alerts.webhook_secret", message, Some("store one with `causeway vault put webhook/alerts`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    #[test]
    fn invalid_proxies_limits_and_webhooks_are_refused() {
        let mut config = Config::default();
        config.proxy.trusted = ["10.0.0.5", "fd00::/64"].map(str::to_owned).to_vec();
        config.rate_limits.user_per_second = 0;
        assert!(crate::validate(&config).is_empty());
        assert_eq!(config.proxy.networks()[0].to_string(), "10.0.0.5/32");

        config.proxy.trusted = ["proxy.example", "10.0.0.0/33", "0.0.0.0/0"].map(str::to_owned).to_vec();
        config.rate_limits.burst_s = 0;
        config.alerts.webhook_url = "http://example.org/".to_owned();
        config.alerts.webhook_secret = "cloud/password".to_owned();
        let keys: Vec<String> = crate::validate(&config).into_iter().map(|problem| problem.key).collect();
        assert_eq!(keys[..3], ["proxy.trusted"; 3]);
        assert_eq!(keys[3..], ["rate_limits.burst_s", "alerts.webhook_url", "alerts.webhook_secret"]);
    }
}
