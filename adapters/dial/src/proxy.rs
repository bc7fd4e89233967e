//! An HTTP proxy, and its CONNECT tunnels.

use http::uri::Authority;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The longest response header that is read from the proxy.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The port that curl assumes, so that the download of the runner and the runner agree.
const PORT_DEFAULT: u16 = 1080;

/// An HTTP proxy. It has no `Debug`, because it may hold a password.
#[derive(Clone)]
pub struct Proxy {
    address: String,
    /// `USER:PASSWORD`, percent-encoded.
    credentials: Option<String>,
    /// The environment variable that names it.
    variable: &'static str,
}

/// A variable does not name an HTTP proxy. The value is not quoted, because it may hold a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{variable}: expected http://[USER:PASSWORD@]HOST:PORT")]
pub struct InvalidProxy {
    variable: &'static str,
}

/// Why a proxy opened no tunnel.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error(transparent)]
    Invalid(#[from] InvalidProxy),
    #[error("proxy {proxy}: {cause}; check {variable}")]
    Unreachable { proxy: String, variable: &'static str, cause: io::Error },
    #[error("proxy {proxy}: HTTP {status}: check the user and password in {variable}")]
    Login { proxy: String, variable: &'static str, status: u16 },
    #[error("proxy {proxy}: HTTP 403: it must allow CONNECT to {target}; Squid allows only port 443 by default")]
    Forbidden { proxy: String, target: String },
    #[error("proxy {proxy}: HTTP {status}: it did not connect to {target}")]
    Failed { proxy: String, target: String, status: u16 },
    #[error("proxy {proxy}: the response to CONNECT is not HTTP")]
    NotHttp { proxy: String },
}

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST:PORT`, which is the value of `variable`.
    pub fn parse(variable: &'static str, url: &str) -> Result<Self, InvalidProxy> {
        let invalid = || InvalidProxy { variable };
        let rest = url.trim().strip_prefix("http://").ok_or_else(invalid)?.trim_end_matches('/');
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((credentials, address)) => (Some(credentials.to_owned()), address),
            None => (None, rest),
        };

        let authority: Authority = address.parse().map_err(|_| invalid())?;
        let host = authority.host();
        let port = match address.strip_prefix(host) {
            _ if host.is_empty() => None,
            Some("") => Some(PORT_DEFAULT),
            Some(rest) => rest.strip_prefix(':').and_then(|port| port.parse().ok()),
            None => None,
        };
        let port: u16 = port.ok_or_else(invalid)?;

        // `Authority` also accepts brackets inside a name.
        if host.contains(['[', ']']) && !host.starts_with('[') {
            return Err(invalid());
        }
        Ok(Self { address: format!("{host}:{port}"), credentials, variable })
    }

    /// Its `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The URL, including the password.
    pub fn url(&self) -> String {
        let credentials = self.credentials.as_ref().map(|credentials| format!("{credentials}@"));
        format!("http://{}{}", credentials.unwrap_or_default(), self.address)
    }

    /// Opens a tunnel to `target`, which is `HOST:PORT`. The proxy resolves the host.
    pub async fn connect(&self, target: &str) -> Result<TcpStream, ProxyError> {
        let stream = TcpStream::connect(&self.address).await.map_err(|cause| self.unreachable(cause))?;
        self.tunnel(stream, target).await
    }

    /// Turns a connection to the proxy into a tunnel.
    pub(crate) async fn tunnel(&self, mut stream: TcpStream, target: &str) -> Result<TcpStream, ProxyError> {
        let status = self.exchange(&mut stream, target).await.map_err(|cause| self.unreachable(cause))?;

        let proxy = self.address.clone();
        let target = target.to_owned();
        match status {
            Some(200..=299) => Ok(stream),
            Some(status @ (401 | 407)) => Err(ProxyError::Login { proxy, variable: self.variable, status }),
            Some(403) => Err(ProxyError::Forbidden { proxy, target }),
            Some(status) => Err(ProxyError::Failed { proxy, target, status }),
            None => Err(ProxyError::NotHttp { proxy }),
        }
    }

    pub(crate) fn unreachable(&self, cause: io::Error) -> ProxyError {
        ProxyError::Unreachable { proxy: self.address.clone(), variable: self.variable, cause }
    }

    /// Sends the request, and returns the response's status if the response is HTTP.
    async fn exchange(&self, stream: &mut TcpStream, target: &str) -> io::Result<Option<u16>> {
        // A target from another member's record must not add lines to the request.
        if target.parse::<Authority>().is_err() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the target is not HOST:PORT"));
        }
        stream.set_nodelay(true)?;
        stream.write_all(self.request(target).as_bytes()).await?;

        // Read single bytes, because whatever follows the header belongs to the target.
        let mut header = Vec::new();
        while !header.ends_with(b"\r\n\r\n") && !header.ends_with(b"\n\n") {
            if header.len() >= HEADER_BYTES_MAX {
                return Ok(None);
            }
            header.push(stream.read_u8().await?);
        }

        let header = String::from_utf8_lossy(&header);
        Ok(header.strip_prefix("HTTP/").and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok()))
    }

    pub(crate) fn request(&self, target: &str) -> String {
        let authorization = self.credentials.as_ref().map(|credentials| {
            let plain: Vec<u8> = percent_encoding::percent_decode_str(credentials).collect();
            format!("Proxy-Authorization: Basic {}\r\n", data_encoding::BASE64.encode(&plain))
        });
        format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", authorization.unwrap_or_default())
    }
}
