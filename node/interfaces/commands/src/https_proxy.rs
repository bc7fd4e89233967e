//! The forward proxy in `HTTPS_PROXY`, through which a node on another machine is reached.

use reqwest::{NoProxy, Proxy, Url};
use std::net::IpAddr;

/// The proxy for the node at `node`. It leaves out the hosts in `NO_PROXY`.
pub(crate) fn from_environment(node: &str) -> Option<Proxy> {
    let read = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let text = read("https_proxy").or_else(|| read("HTTPS_PROXY")).filter(|_| may_be_proxied(node))?;
    Some(Proxy::https(text.as_str()).ok()?.no_proxy(NoProxy::from_env()))
}

fn may_be_proxied(node: &str) -> bool {
    let Ok(node) = Url::parse(node) else { return false };
    let host = node.host_str().unwrap_or_default().trim_matches(['[', ']']);
    node.scheme() == "https" && host != "localhost" && !host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::may_be_proxied;

    #[test]
    fn only_https_to_another_machine_is_proxied() {
        assert!(may_be_proxied("https://node:7480"));
        for node in ["http://node", "https://localhost:1", "https://127.0.0.2", "https://[::1]:7480"] {
            assert!(!may_be_proxied(node), "{node}");
        }
    }
}
