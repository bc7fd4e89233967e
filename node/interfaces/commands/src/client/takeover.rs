//! Sends each request to the active node of a region that has a standby.
//!
//! Responses name both nodes, and `$XDG_STATE_HOME/causeway/addresses` remembers them for later commands. A request goes
//! to the other node only if it is a read, or certainly had no effect.

use super::Client;
use crate::exit::CliError;
use crate::installed::user_folder;
use crate::task::tickets::is_usable;
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use node_api::failover::{ADDRESSES_HEADER, STANDBY_HEADER};
use reqwest::{Method, Request, RequestBuilder, Response, StatusCode, Url};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a request waits for a standby to take over.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(30);
/// How long it waits if neither node responds. In a planned switch, both ports can be closed for a moment.
const SWITCH_WITHIN: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Interval between probes while a request or stream is open. A lost machine does not close its connections.
const WATCH_EVERY: Duration = Duration::from_secs(3);
/// That interval without a standby. The probes then notice one that is added meanwhile.
const LEARN_EVERY: Duration = Duration::from_secs(15);
const URLS_MAX: usize = 8;
/// These are about the node that the user selected, whatever its role.
const NODE_PATHS: [&str; 6] = ["/readyz", "/v1/status", "/version", "/metrics", "/v1/standby", "/v1/standby:promote"];

/// The nodes of a region, shared by the clones of a client.
#[derive(Default)]
pub(super) struct Nodes {
    file: Option<PathBuf>,
    /// The URLs that the region announced; empty without a standby.
    urls: Mutex<Vec<String>>,
    /// `None` until a probe has found it, and after a failure.
    active: Mutex<Option<String>>,
}

impl Nodes {
    /// What this user has learned from the node at `base`.
    pub fn remembered(base: &str) -> Self {
        let name = ContentDigest::of(base.as_bytes()).hex();
        Self::in_file(
            user_folder("XDG_STATE_HOME", ".local/state").map(|state| state.join("causeway/addresses").join(name)),
        )
    }

    pub fn in_file(file: Option<PathBuf>) -> Self {
        let saved = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        Self { file, urls: Mutex::new(saved.lines().map(str::to_owned).collect()), active: Mutex::default() }
    }

    fn has_standby(&self) -> bool {
        !lock(&self.urls).is_empty()
    }

    fn remember(&self, urls: Vec<String>) {
        let mut known = lock(&self.urls);
        if *known == urls {
            return;
        }
        // Without the file, only later commands are affected: they begin with the selected node alone.
        if let Some(file) = &self.file {
            let _ = file.parent().map(std::fs::create_dir_all);
            let _ = replace_file(file, urls.join("\n").as_bytes());
        }
        *known = urls;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Active,
    Standby,
    Unknown,
}

/// A request that got no response.
pub(super) struct Unanswered {
    pub error: CliError,
    /// Whether a connection was made, so that the node may have acted on the request.
    pub was_sent: bool,
}

impl Client {
    pub(super) fn execute(&self, request: RequestBuilder) -> BoxFuture<'_, Result<Response, CliError>> {
        Box::pin(async move {
            let mut request = request.build().map_err(|error| self.network_error(&error))?;
            let path = self.path_of(request.url());
            let is_for_region = !NODE_PATHS.contains(&path.split('?').next().unwrap_or_default());
            let is_read = [Method::GET, Method::HEAD].contains(request.method());
            let deadline = Instant::now() + self.timeout.min(TAKEOVER_WITHIN);
            loop {
                let active = if is_for_region { self.active(deadline).await } else { None };
                let url = active.clone().unwrap_or_else(|| self.base.clone());
                let (copy, had_standby) = (request.try_clone(), self.nodes.has_standby());
                let sent = self.execute_at(&url, &path, request).await;
                let is_repeatable = match &sent {
                    Ok(response) if is_standby(response) && response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                        true
                    }
                    Ok(_) => return sent.map_err(|unanswered| unanswered.error),
                    Err(unanswered) => is_read || !unanswered.was_sent,
                };
                lock(&self.nodes.active).take();
                // If the search has just failed, another would too.
                let may_find = self.nodes.has_standby() && (active.is_some() || !had_standby);
                match copy {
                    Some(copy) if is_for_region && is_repeatable && may_find && Instant::now() < deadline => {
                        request = copy
                    }
                    _ => return sent.map_err(|unanswered| unanswered.error),
                }
                sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// The part of `url` that follows the base URL.
    fn path_of(&self, url: &Url) -> String {
        let base = Url::parse(&self.base).map_or(0, |base| base.as_str().trim_end_matches('/').len());
        url.as_str().get(base..).unwrap_or_default().to_owned()
    }

    async fn execute_at(&self, url: &str, path: &str, mut request: Request) -> Result<Response, Unanswered> {
        if url != self.base {
            *request.url_mut() = Url::parse(&format!("{url}{path}")).map_err(|error| Unanswered {
                error: CliError::Connect { addr: url.to_owned(), cause: error.to_string() },
                was_sent: false,
            })?;
        }
        let response = tokio::select! {
            response = self.transmit(request) => response.map_err(|mut unanswered| {
                if let CliError::Connect { addr, .. } = &mut unanswered.error {
                    url.clone_into(addr);
                }
                unanswered
            })?,
            error = self.replaced(url) => return Err(Unanswered { error, was_sent: true }),
        };
        self.learn(url, &response);
        Ok(response)
    }

    fn learn(&self, url: &str, response: &Response) {
        match response.headers().get(ADDRESSES_HEADER).and_then(|value| value.to_str().ok()) {
            Some(list) => {
                let urls = list.split(',').map(|one| one.trim().trim_end_matches('/').to_owned());
                self.nodes.remember(urls.filter(|one| is_usable(one, &self.base)).take(URLS_MAX).collect());
            }
            // An error may come from a proxy. If the selected node was removed, the other one is still needed.
            None if response.status().is_success() && url == self.base => self.nodes.remember(Vec::new()),
            None => {}
        }
    }

    /// The URL of the active node. `None` if the region has no standby, or no node has become active by `deadline`.
    async fn active(&self, deadline: Instant) -> Option<String> {
        if !self.nodes.has_standby() {
            return None;
        }
        let known = lock(&self.nodes.active).clone();
        if known.is_some() {
            return known;
        }
        let mut give_up = Instant::now() + SWITCH_WITHIN;
        loop {
            match self.search(None).await {
                Ok(url) => return Some(url),
                Err(Role::Standby) => give_up = deadline,
                Err(_) => {}
            }
            if Instant::now() >= give_up.min(deadline) {
                return None;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Probes the nodes other than `except` concurrently, and records the active one. The error is [`Role::Standby`] if a
    /// standby responded.
    async fn search(&self, except: Option<&str>) -> Result<String, Role> {
        let mut urls = lock(&self.nodes.urls).clone();
        if !urls.contains(&self.base) {
            urls.push(self.base.clone());
        }
        let mut probes = FuturesUnordered::new();
        for url in urls {
            if Some(url.as_str()) != except {
                probes.push(async move { (self.probe(&url).await, url) }.boxed());
            }
        }
        let mut found = Role::Unknown;
        while let Some((role, url)) = probes.next().await {
            match role {
                Role::Active => {
                    *lock(&self.nodes.active) = Some(url.clone());
                    return Ok(url);
                }
                Role::Standby => found = role,
                Role::Unknown => {}
            }
        }
        Err(found)
    }

    /// Sends no credentials.
    async fn probe(&self, url: &str) -> Role {
        let Ok(request) = self.http.get(format!("{url}/livez")).timeout(PROBE_TIMEOUT).build() else {
            return Role::Unknown;
        };
        let Ok(response) = self.transmit(request).await else { return Role::Unknown };
        // Without TLS, any program may have taken a remembered port.
        let is_ours =
            url == self.base || url.starts_with("https://") || response.headers().contains_key(ADDRESSES_HEADER);
        let role = if is_standby(&response) {
            Role::Standby
        } else if is_ours && response.status().is_success() {
            Role::Active
        } else {
            Role::Unknown
        };
        if role == Role::Active {
            self.learn(url, &response);
        }
        // A connection is reused only once its response has been read.
        let _ = response.bytes().await;
        role
    }

    /// Completes once the node at `url` has stopped responding and another one is active.
    async fn replaced(&self, url: &str) -> CliError {
        loop {
            sleep(if self.nodes.has_standby() { WATCH_EVERY } else { LEARN_EVERY }).await;
            if self.probe(url).await == Role::Unknown
                && let Ok(successor) = self.search(Some(url)).await
            {
                return CliError::Connect { addr: url.to_owned(), cause: format!("{successor} has taken over") };
            }
        }
    }

    /// The body of `response`. It ends with an error if its node is replaced.
    pub(super) fn body_of(&self, response: Response) -> BoxStream<'static, Result<Bytes, CliError>> {
        let url = lock(&self.nodes.active).clone().unwrap_or_else(|| self.base.clone());
        let (watcher, client) = (self.clone(), self.clone());
        let replaced = async move { watcher.replaced(&url).await }.boxed();
        let pieces =
            response.bytes_stream().map(move |piece| piece.map_err(|error| client.network_error(&error))).boxed();
        let body = futures::stream::unfold(Some((pieces, replaced)), |state| async move {
            let (mut pieces, mut replaced) = state?;
            let next = tokio::select! {
                biased;
                piece = pieces.next() => Ok(piece?),
                error = &mut replaced => Err(error),
            };
            Some(match next {
                Ok(piece) => (piece, Some((pieces, replaced))),
                Err(error) => (Err(error), None),
            })
        });
        body.fuse().boxed()
    }
}

fn is_standby(response: &Response) -> bool {
    response.headers().contains_key(STANDBY_HEADER)
}

#[cfg(test)]
mod tests;
