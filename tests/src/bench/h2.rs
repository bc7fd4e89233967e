//! An HTTP/2 client with shared, persistent connections, as busy services use. Drives both Causeway and etcd.

use super::http::LoadResult;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// Connections over which all clients of a measurement are spread.
pub const CONNECTIONS: usize = 8;

/// A connection. Clones share it.
#[derive(Clone)]
pub struct Connection {
    sender: h2::client::SendRequest<Bytes>,
    address: SocketAddr,
}

/// An HTTP/2 response.
#[derive(Debug)]
pub struct Answer {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The trailers, where gRPC puts its status.
    pub trailers: Option<HeaderMap>,
}

impl Connection {
    /// Connects with cleartext HTTP/2 (prior knowledge).
    pub async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { sender, address })
    }

    /// Sends a POST request and reads the whole response.
    pub async fn post(&self, path: &str, headers: &[(&str, &str)], body: Bytes) -> anyhow::Result<Answer> {
        self.call(Method::POST, path, headers, Some(body)).await
    }

    /// Sends a GET request and reads the whole response.
    pub async fn get(&self, path: &str, headers: &[(&str, &str)]) -> anyhow::Result<Answer> {
        self.call(Method::GET, path, headers, None).await
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Bytes>,
    ) -> anyhow::Result<Answer> {
        let mut request = http::Request::builder().method(method).uri(format!("http://{}{path}", self.address));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut sender = self.sender.clone().ready().await?;
        let (answer, mut sending) = sender.send_request(request.body(())?, body.is_none())?;
        if let Some(body) = body {
            sending.send_data(body, true)?;
        }
        let (head, mut reading) = answer.await?.into_parts();
        let mut body = Bytes::new();
        while let Some(data) = reading.data().await {
            let data = data?;
            reading.flow_control().release_capacity(data.len())?;
            body = if body.is_empty() { data } else { [body, data].concat().into() };
        }
        Ok(Answer { status: head.status, headers: head.headers, body, trailers: reading.trailers().await? })
    }
}

/// Runs `clients` closed-loop clients until `time` is up or each has made `calls_each` calls. `call` gets the client's
/// number and that of its call.
///
/// # Errors
/// Fails if any call fails.
pub async fn drive<F: Future<Output = anyhow::Result<()>> + Send>(
    clients: usize,
    time: Duration,
    calls_each: u64,
    call: impl Fn(usize, u64) -> F + Clone + Send + 'static,
) -> anyhow::Result<LoadResult> {
    let (begin, mut loads) = (Instant::now(), tokio::task::JoinSet::new());
    for client in 0..clients {
        let call = call.clone();
        loads.spawn(async move {
            let mut out = LoadResult::default();
            for number in (0..calls_each).take_while(|_| begin.elapsed() < time) {
                let sent = Instant::now();
                match call(client, number).await {
                    Ok(()) => out.us.push(u32::try_from(sent.elapsed().as_micros()).unwrap_or(u32::MAX)),
                    Err(error) => {
                        out.errors += 1;
                        out.example.get_or_insert_with(|| error.to_string());
                    }
                }
            }
            out
        });
    }
    let mut all = LoadResult::default();
    while let Some(part) = loads.join_next().await {
        let part = part?;
        all.us.extend(part.us);
        all.errors += part.errors;
        all.example = all.example.or(part.example);
    }
    all.seconds = begin.elapsed().as_secs_f64();
    ensure!(all.errors == 0, "{} calls failed and {} succeeded: {:?}", all.errors, all.us.len(), all.example);
    Ok(all)
}
