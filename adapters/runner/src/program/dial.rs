//! Connects to the gateway of the region's active node, and notices when the standby has taken over.

use super::Setting;
use crate::announce::REPEAT_EVERY;
use crate::proto;
use adapter_protocol::failover::{Announcement, connect_any};
use std::time::Duration;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Uri};
use tonic::{Code, Request, Streaming};

/// Timeout for connecting, and for the gateway's reply to Hello.
pub(super) const CONNECT_WITHIN: Duration = Duration::from_secs(15);
/// HTTP/2 keepalive interval and timeout.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A connection to a gateway whose generation is the highest that this runner has seen.
pub(super) struct Gateway {
    pub url: String,
    pub channel: Channel,
    /// `None` if the gateway's release sends none.
    announcements: Option<Streaming<Announcement>>,
}

/// Connects to whichever known gateway accepts first.
pub(super) async fn connect(setting: &Setting) -> Result<Gateway, String> {
    let urls = setting.nodes.borrow().addresses();
    let connected = connect_any(urls, CONNECT_WITHIN, |url| connect_to(setting, url)).await;
    let (url, gateway) = connected.map_err(|why| format!("failed to connect to the gateway at {why}"))?;
    setting.nodes.borrow_mut().connected(&url);
    Ok(gateway)
}

async fn connect_to(setting: &Setting, url: String) -> Result<Gateway, String> {
    let channel = open_channel(setting, &url).await?;
    let mut request = Request::new(proto::WatchNodesRequest { run: setting.run.clone() });
    let bearer = format!("Bearer {}", setting.token).parse();
    request
        .metadata_mut()
        .insert("authorization", bearer.map_err(|_| "the token is not a valid header value".to_owned())?);
    let watched = proto::run_failover_client::RunFailoverClient::new(channel.clone()).watch_nodes(request).await;
    let mut announcements = match watched {
        Ok(response) => response.into_inner(),
        Err(status) if status.code() == Code::Unimplemented => {
            return Ok(Gateway { url, channel, announcements: None });
        }
        Err(status) => return Err(super::link::text(status)),
    };
    let first = announcements.message().await.map_err(super::link::text)?.ok_or("the gateway closed the stream")?;
    setting.nodes.borrow_mut().accept(first).map_err(|old| old.to_string())?;
    Ok(Gateway { url, channel, announcements: Some(announcements) })
}

async fn open_channel(setting: &Setting, url: &str) -> Result<Channel, String> {
    let mut endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(|error| format!("{}: {error}", super::URL_VARIABLE))?
        .connect_timeout(CONNECT_WITHIN)
        .max_frame_size(adapter_files::delivery::FRAME_BYTES_MAX)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE);
    if url.starts_with("https://") {
        let ca = setting.ca_pem.as_ref().ok_or_else(|| format!("{} is not set", super::CA_VARIABLE))?;
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
        endpoint = endpoint.tls_config(tls).map_err(|error| chain(&error))?;
    } else if setting.url.starts_with("https://") {
        return Err("it has no TLS, unlike the gateway in the ticket".to_owned());
    }
    let connected = match setting.proxy.clone() {
        Some(proxy) => {
            let connector = tower::service_fn(move |target: Uri| {
                let proxy = proxy.clone();
                async move { proxy.connect(&host_and_port(&target)).await.map(hyper_util::rt::TokioIo::new) }
            });
            endpoint.connect_with_connector(connector).await
        }
        None => endpoint.connect().await,
    };
    connected.map_err(|error| chain(&error))
}

fn host_and_port(url: &Uri) -> String {
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    format!("{}:{port}", url.host().unwrap_or_default())
}

impl Gateway {
    /// Records the announcements, and completes once another gateway has a higher generation.
    ///
    /// A machine that is gone closes no connection. Silence does not prove that, because a slow link delays announcements
    /// too, so it only starts a search for the successor.
    pub async fn replaced(&mut self, setting: &Setting) -> String {
        let Some(announcements) = &mut self.announcements else { return std::future::pending().await };
        let generation = setting.nodes.borrow().latest().generation;
        loop {
            tokio::select! {
                received = announcements.message() => match received {
                    Ok(Some(announcement)) => {
                        if let Err(old) = setting.nodes.borrow_mut().accept(announcement) {
                            return old.to_string();
                        }
                    }
                    // The session ends too, and reports the cause.
                    Ok(None) | Err(_) => return std::future::pending().await,
                },
                successor = successor(setting, &self.url, generation) => {
                    return format!("the gateway at {successor} has taken over");
                }
            }
        }
    }
}

/// After two missed announcements, polls the gateways other than `current` until one is past `generation`.
async fn successor(setting: &Setting, current: &str, generation: u64) -> String {
    tokio::time::sleep(REPEAT_EVERY * 2).await;
    loop {
        let mut others = setting.nodes.borrow().latest().addresses.clone();
        others.retain(|url| url != current);
        if others.is_empty() {
            return std::future::pending().await;
        }
        let newer = move |url: String| async move {
            connect_to(setting, url).await?;
            let is_newer = setting.nodes.borrow().latest().generation > generation;
            if is_newer { Ok(()) } else { Err("it has not taken over".to_owned()) }
        };
        if let Ok((url, ())) = connect_any(others, CONNECT_WITHIN, newer).await {
            return url;
        }
        tokio::time::sleep(REPEAT_EVERY / 2).await;
    }
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut causes: Vec<String> =
        std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string).collect();
    causes.dedup();
    causes.join(": ")
}
