//! The node's life as one of a pair: waiting as the standby, and connecting the running region to the pair.

use super::{App, announced, node_file, parts, shown_certificate};
use anyhow::Context as _;
use async_trait::async_trait;
use node_alerts::{Alerts, Fault};
use node_api::system::Check;
use node_config::Config;
use node_http::state::ReadinessCheck;
use node_standby::{Addresses, Region, Standby};
use node_telemetry::background;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// An active node usually hears from its standby within this time after a restart.
const SERVE_AFTER: Duration = Duration::from_millis(500);
const POLL_PERIOD: Duration = Duration::from_secs(2);

/// Fails if another program holds a port that the region needs here. Otherwise that would show only after a takeover.
fn check_ports(config: &Config) -> anyhow::Result<()> {
    let is_taken = |error: Option<io::Error>| error.is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    let listeners = [
        ("gateway.listen", &config.gateway.listen),
        ("tickets.listen", &config.tickets.listen),
        ("adapters.remote.listen", &config.adapters.remote.listen),
        ("adapters.desk.listen", &config.adapters.desk.listen),
    ];
    let mut taken = listeners.into_iter().find(|(_, listen)| {
        listen.parse::<SocketAddr>().is_ok_and(|address| is_taken(TcpListener::bind(address).err()))
    });
    for listen in &config.mesh.listen {
        let parts: Vec<&str> = listen.split('/').collect();
        let [_, _, ip, protocol, port, ..] = parts[..] else { continue };
        let (Ok(ip), Ok(port)) = (ip.parse::<IpAddr>(), port.parse::<u16>()) else { continue };
        let error =
            if protocol == "udp" { UdpSocket::bind((ip, port)).err() } else { TcpListener::bind((ip, port)).err() };
        if is_taken(error) {
            taken = Some(("mesh.listen", listen));
        }
    }
    match taken {
        Some((key, listen)) => anyhow::bail!("this standby could not take over: {listen} (`{key}`) is already in use"),
        None => Ok(()),
    }
}

/// Serves the standby's API until the region may start here.
pub(super) async fn until_active(config: &Config, standby: &Standby) -> anyhow::Result<()> {
    if standby.is_demoted()
        && let Err(error) = check_ports(config)
    {
        standby.leave().await;
        return Err(error);
    }
    let addresses = crate::cli::announced(config);
    let mut active = Box::pin(standby.until_active(addresses));
    if !standby.is_demoted()
        && let Ok(outcome) = tokio::time::timeout(SERVE_AFTER, &mut active).await
    {
        return Ok(outcome?);
    }
    let stop = CancellationToken::new();
    let _stop_on_drop = stop.clone().drop_guard();
    let router = node_standby::routes::passive_router(standby.clone());
    let http = node_http::server::serve(config.http.clone(), router).await?;
    standby.set_http_address(http.address());
    let own_host = standby.subscribe().borrow().hosts.first().cloned();
    if let Some(host) = own_host.filter(|_| standby.is_demoted()) {
        node_supply::plugins::serve_added_gateway_at(config, &host).context("recording this machine's host")?;
    }
    let file = node_file(config, &http, Vec::new(), shown_certificate(config, &http, &stop)?)?;
    let published = file.publish().context("writing node.json")?;
    tracing::info!(region = %config.region.name, http = http.url(), role = standby.status().role, "the node is waiting");
    super::systemd::notify();
    tokio::select! {
        outcome = &mut active => outcome?,
        () = Box::pin(super::abandoned_runs::remove(config, standby)) => active.await?,
    }
    drop(published);
    http.stop(Duration::from_millis(50)).await;
    Ok(())
}

/// Gives the pair what it needs from the region, and starts its tasks once there is a standby.
pub(super) async fn feature(app: &mut App) -> anyhow::Result<()> {
    let standby = app.get::<Standby>()?;
    let ip_of = |address: &String| address.split('/').nth(2)?.parse::<IpAddr>().ok();
    let listening = app.mesh.listening();
    let own = listening.iter().filter(|address| !parts::is_loopback(address)).find_map(ip_of);
    standby.set_region(Region {
        registry: app.registry.clone(),
        audit: app.get().ok(),
        dependencies: app.get()?,
        ip: own.or_else(|| announced(&app.config, &listening).iter().find_map(ip_of)),
        runtime: tokio::runtime::Handle::current(),
    });
    node_standby::metrics::watch(&app.metrics, &standby);
    app.ready_if(Unblocked(standby.clone()));

    let (mut addresses, stop) = (standby.subscribe(), app.stop.clone());
    let (handle, alerts) = (app.registry.clone(), app.get::<Alerts>()?);
    let delay = Duration::from_millis(app.config.negotiation.lease_ttl_ms.min(30_000));
    let follow = async move {
        addresses.wait_for(|addresses| !addresses.urls.is_empty()).await.map(drop).context("the pair has ended")?;
        let report = |is_automatic| standby.set_automatic(is_automatic);
        let witness = node_membership::witness::watch(handle.clone(), report, CancellationToken::new());
        let alert = async {
            loop {
                alerts.observe("standby_lost", (delay, POLL_PERIOD), POLL_PERIOD, faults(&standby));
                background::pause(POLL_PERIOD).await;
            }
        };
        tokio::select! {
            () = witness => {}
            () = standby.clone().copy_registry(handle) => {}
            () = alert => {}
        }
        anyhow::Ok(())
    };
    background::spawn("standby", async move { stop.run_until_cancelled(Box::pin(follow)).await.unwrap_or(Ok(())) });
    Ok(())
}

/// Sends the generation and both nodes' addresses to workers, runners and remote plugins.
pub(super) async fn announce(app: &mut App) -> anyhow::Result<()> {
    let (mut addresses, plugins) = (app.get::<Standby>()?.subscribe(), app.placement()?.plugins.clone());
    let mut sent: Option<Addresses> = None;
    let mut send = move |mut known: Addresses| {
        known.gateways.extend(plugins.added_gateway_urls(&known.hosts));
        if sent.replace(known.clone()).as_ref() != Some(&known) {
            plugins.host().announce(known.generation, known.plugin_listeners, known.gateways);
        }
    };
    send(addresses.borrow_and_update().clone());
    let follow = async move {
        loop {
            // With a standby, a gateway that is added later must be announced too.
            let is_paired = !addresses.borrow().hosts.is_empty();
            tokio::select! {
                changed = addresses.changed() => if changed.is_err() { return },
                () = background::pause(POLL_PERIOD), if is_paired => {}
            }
            let known = addresses.borrow_and_update().clone();
            send(known);
        }
    };
    background::spawn("standby_addresses", app.stop.clone().run_until_cancelled_owned(follow));
    Ok(())
}

fn faults(standby: &Standby) -> Vec<Fault> {
    let status = standby.status();
    let Some(peer) = status.peer.filter(|_| !status.in_sync) else { return Vec::new() };
    let cause = status.last_error.map(|error| format!(": {error:.300}")).unwrap_or_default();
    let state = status.state.replace('_', " ");
    let summary = format!("the standby at {} is {state}, so new writes are on one disk only{cause}", peer.address);
    let next_step = "See `causeway standby status`. Start the standby, or replace it: docs/operate/standby.md.";
    vec![Fault::new("standby", summary, next_step, Vec::new())]
}

/// An active node is not ready while it completes no write.
struct Unblocked(Standby);

#[async_trait]
impl ReadinessCheck for Unblocked {
    async fn check(&self) -> Check {
        let status = self.0.status();
        let detail = match status.state.as_str() {
            "none" => "the region has no standby".to_owned(),
            "blocked" => "writes wait, because neither the standby nor the registry's quorum responds".to_owned(),
            state => format!("active in generation {}; the standby is {}", status.generation, state.replace('_', " ")),
        };
        Check { name: "standby".to_owned(), ok: status.state != "blocked", detail }
    }
}
