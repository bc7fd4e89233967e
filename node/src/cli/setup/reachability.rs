//! Reports whether other regions can dial a node that has just joined.

use node_api::paths::ReachabilityView;
use node_cli::{Client, Output};
use node_config::Config;
use serde_json::json;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a node that has just started gets to connect to a member that can dial back.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Has other members dial back, and prints the result. The set-up is complete whatever that is.
pub(super) async fn report(client: &Client, config: &Config, output: &Output) {
    if config.mesh.listen.iter().all(|address| is_loopback(address)) {
        return;
    }

    let began = Instant::now();
    let view = loop {
        match client.post_as::<ReachabilityView>("/v1/paths/check", &json!({})).await {
            Ok(view) if !view.checked_by.is_empty() => break (*view).clone(),
            Ok(_) if began.elapsed() < CONNECT_WITHIN => tokio::time::sleep(POLL_INTERVAL).await,
            _ => break ReachabilityView::default(),
        }
    };
    output.say(describe(&view));
}

fn is_loopback(multiaddress: &str) -> bool {
    let host = multiaddress.split('/').nth(2).unwrap_or_default();
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn describe(view: &ReachabilityView) -> String {
    if view.checked_by.is_empty() {
        return "no member has checked yet whether other regions can dial this machine; `causeway member test` does"
            .to_owned();
    }

    let host = view.reachable_addresses.first().and_then(|address| address.split('/').nth(2));
    let at = host.map(|host| format!(" at {host}")).unwrap_or_default();
    match (view.udp, view.tcp) {
        (true, true) => format!("other regions can dial this machine{at}, over UDP and TCP"),
        (true, false) => format!("other regions can dial this machine{at} over UDP only; open the port for TCP too"),
        (false, true) => {
            format!("other regions can dial this machine{at} over TCP; none got through over UDP, so check that port")
        }
        (false, false) => "other regions cannot dial this machine, so the node dials them, and uses a relay for those \
                           that it cannot dial; `causeway member test` shows the paths"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_by_nobody_is_not_reported_as_a_closed_port() {
        let mut view = ReachabilityView::default();
        assert!(describe(&view).starts_with("no member has checked"));

        view.checked_by = vec!["lyon".to_owned()];
        assert!(describe(&view).starts_with("other regions cannot dial"));

        view.tcp = true;
        view.reachable_addresses = vec!["/ip4/203.0.113.7/tcp/443".to_owned()];
        assert!(describe(&view).contains("at 203.0.113.7 over TCP; none"));
    }
}
