//! The forward proxy through which a node on another machine is reached.
//!
//! The variables and their exceptions are those of nodes and workers. reqwest makes the connection, so the CLI can also
//! use an `https://` proxy.

use adapter_dial::{Dialler, PROXY_VARIABLES};
use reqwest::{Proxy, Url};
use std::net::IpAddr;

/// The environment's proxy.
pub(crate) struct ForwardProxy {
    /// The variable that names it.
    pub variable: &'static str,
    /// It leaves out the hosts in `NO_PROXY`. That is decided for each request, because a standby has another host.
    pub proxy: Proxy,
}

impl ForwardProxy {
    /// The proxy for the node at `node`.
    pub(crate) fn from_environment(node: &str) -> Option<Self> {
        if !may_be_proxied(node) {
            return None;
        }

        let read = |name: &str| std::env::var(name).ok();
        let dialler = Dialler::from_variables(&read);
        let (variable, url) = setting(&read, &dialler)?;

        let proxy = Proxy::custom(move |target| applies_to(&dialler, target).then(|| url.clone()));
        Some(Self { variable, proxy })
    }
}

/// The variable that counts, and the proxy's URL.
fn setting(read: &dyn Fn(&str) -> Option<String>, dialler: &Dialler) -> Option<(&'static str, String)> {
    let value = |name| Some((name, read(name).filter(|text| !text.trim().is_empty())?));
    let (variable, text) = PROXY_VARIABLES.into_iter().find_map(value)?;

    // Without a port, `CAUSEWAY_PROXY` means 1080 in all programs. The CLI takes the scheme's port for `HTTPS_PROXY`.
    let url = match dialler.proxy() {
        Some(proxy) if variable == PROXY_VARIABLES[0] => proxy.url(),
        _ if text.contains("://") => text,
        _ => format!("http://{text}"),
    };
    Some((variable, url))
}

fn applies_to(dialler: &Dialler, target: &Url) -> bool {
    let host = target.host_str().unwrap_or_default();
    target.scheme() == "https" && dialler.proxy_for(&format!("{host}:{}", target.port().unwrap_or(443))).is_some()
}

fn may_be_proxied(node: &str) -> bool {
    let Ok(node) = Url::parse(node) else { return false };
    let host = node.host_str().unwrap_or_default().trim_matches(['[', ']']);
    node.scheme() == "https" && host != "localhost" && !host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(variables: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> {
        move |name| variables.iter().find(|(one, _)| *one == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn only_https_to_another_machine_is_proxied() {
        assert!(may_be_proxied("https://node:7480"));
        for node in ["http://node", "https://localhost:1", "https://127.0.0.2", "https://[::1]:7480"] {
            assert!(!may_be_proxied(node), "{node}");
        }
    }

    #[test]
    fn causeway_proxy_comes_first_and_https_proxy_keeps_its_forms() {
        let chosen = |own, common| {
            let variables = [("CAUSEWAY_PROXY", own), ("HTTPS_PROXY", common)];
            let read = reader(&variables);
            setting(&read, &Dialler::from_variables(&read)).map(|(variable, url)| format!("{variable}={url}"))
        };

        assert_eq!(chosen("u:p@own", "http://common:1").unwrap(), "CAUSEWAY_PROXY=http://u:p@own:1080");
        assert_eq!(chosen("", "common").unwrap(), "HTTPS_PROXY=http://common");
        assert_eq!(chosen("", "https://common:1").unwrap(), "HTTPS_PROXY=https://common:1");
        assert_eq!(chosen("", ""), None);
    }

    #[test]
    fn no_proxy_is_applied_to_each_url() {
        let dialler = Dialler::from_variables(&reader(&[("HTTPS_PROXY", "https://p:1"), ("NO_PROXY", ".inside")]));
        let applies = |url: &str| applies_to(&dialler, &url.parse().unwrap());

        assert!(applies("https://standby.outside") && applies("https://[2001:db8::1]:7480"));
        assert!(!applies("https://node.inside:7480") && !applies("http://standby.outside"));
    }
}
