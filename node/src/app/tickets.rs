//! Starts the listener for tickets, if there is one, and gives the ticket service this node's public endpoint.

use anyhow::Context as _;
use node_config::Config;
use node_http::server::HttpServer;
use node_http::state::AppState;
use node_http::ticket_listener;
use node_mesh::MeshHandle;
use node_tasks::tickets::{OwnEndpoint, Tickets, host_of};
use std::net::SocketAddr;
use std::path::PathBuf;

/// `api` is the main listener, and `certificate` the file with the chain that it serves. Returns the second listener.
pub(super) async fn serve(
    config: &Config,
    state: &AppState,
    tickets: &Tickets,
    (api, certificate): (&HttpServer, Option<PathBuf>),
    mesh_addresses: Vec<String>,
    mesh: &MeshHandle,
) -> anyhow::Result<Option<HttpServer>> {
    let (listener, certificate_file) = match config.tickets.listen.parse() {
        Ok(address) => {
            let (keys, router) = (config.keys_dir(), crate::http::router(state.clone()));
            let host = public_host(address, &mesh_addresses);
            let listener = ticket_listener::serve(&config.tickets.listen, &host, &keys, router, state.clone()).await;
            let listener = listener.context("starting the listener of `tickets.listen`")?;
            (Some(listener), Some(ticket_listener::certificate_file(&keys)))
        }
        Err(_) => (None, certificate),
    };
    let address = listener.as_ref().unwrap_or(api).address();
    let is_tls = certificate_file.is_some();
    let url = match config.tickets.url.as_str() {
        "" => url_of(address, is_tls, &mesh_addresses),
        url => url.to_owned(),
    };

    if config.tickets.url.is_empty() && address.ip().is_unspecified() {
        let host = public_host(address, &mesh_addresses);
        let reachability = mesh.watch_reachability();
        tickets.derive_url(Box::new(move || {
            let host = node_mesh::public_host(&host, &reachability.borrow())?;
            Some(url_at(&host, address.port(), is_tls))
        }));
    }
    tracing::info!(url, "accepting tickets");
    tickets.announce(OwnEndpoint { url, certificate_file, mesh_addresses });
    Ok(listener)
}

/// The host at which others reach a listener. For a wildcard address, that is the host at which members dial this node.
fn public_host(address: SocketAddr, mesh_addresses: &[String]) -> String {
    let reaches = |one: &&String| address.is_ipv6() || !one.starts_with("/ip6/");
    match mesh_addresses.iter().find(reaches) {
        Some(dialled) if address.ip().is_unspecified() => host_of(dialled).to_owned(),
        _ => address.ip().to_string(),
    }
}

fn url_of(address: SocketAddr, is_tls: bool, mesh_addresses: &[String]) -> String {
    url_at(&public_host(address, mesh_addresses), address.port(), is_tls)
}

fn url_at(host: &str, port: u16, is_tls: bool) -> String {
    let scheme = if is_tls { "https" } else { "http" };
    if host.contains(':') { format!("{scheme}://[{host}]:{port}") } else { format!("{scheme}://{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_replaced_by_the_announced_host() {
        let mesh = ["/ip6/2001:db8::1/tcp/7481", "/dns4/node.example.org/tcp/7481"].map(str::to_owned);
        let url = |listen: &str, is_tls| url_of(listen.parse().expect("an address"), is_tls, &mesh);
        assert_eq!(url("0.0.0.0:7581", true), "https://node.example.org:7581");
        assert_eq!(url("[::]:7581", true), "https://[2001:db8::1]:7581");
        assert_eq!(url("192.0.2.1:7480", true), "https://192.0.2.1:7480");
        assert_eq!(url("127.0.0.1:7480", false), "http://127.0.0.1:7480");
    }
}
