//! Posts one request in its receiver's format, and keeps to the chat services' rate limits.

use crate::chat::{self, Chat};
use crate::{Notify, NotifyError, SIGNATURE_HEADER, TIMESTAMP_HEADER, sign};
use adapter_contract::vault::{Secret, Vault};
use node_config::is_guarded;
use node_outbox::Failure;
use reqwest::{StatusCode, Url};
use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Timeout for one request, and the longest wait for its turn.
const REQUEST_MAX: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 16 << 10;

/// A URL with its signing secret.
pub struct Receiver {
    url: Url,
    secret: Option<Secret>,
}

impl Receiver {
    /// Reads the secret of `notify` from `vault`. A chat service needs none.
    pub fn of(notify: &Notify, vault: &Vault) -> Result<Self, NotifyError> {
        let url = Url::parse(&notify.url).map_err(|_| NotifyError::Url)?;
        let secret = notify.signing_secret(vault);
        let secret = if Chat::of(&url).is_some() { secret.ok() } else { Some(secret?) };
        Ok(Self { url, secret })
    }

    /// Parses a URL, which white space and a signing secret may follow.
    pub fn parse(value: &Secret) -> Option<Self> {
        let mut words = str::from_utf8(value.expose()).ok()?.split_whitespace();
        let url = words.next().filter(|url| is_guarded(url))?.parse().ok()?;
        let secret = words.next().map(|secret| Secret::new(secret.into()));
        words.next().is_none().then_some(Self { url, secret })
    }

    /// The name of its chat service, or `None` if it takes Causeway's JSON.
    pub fn service(&self) -> Option<&'static str> {
        Chat::of(&self.url).map(Chat::name)
    }

    /// Whether it is on a chat service's own host, and so outside the node's network.
    pub fn is_public(&self) -> bool {
        chat::is_public(&self.url)
    }
}

/// Signs and posts requests. It follows no redirects.
pub struct Sender {
    /// Built at the first request, because reading the system's certificates slows down a node's start.
    client: LazyLock<reqwest::Client>,
    /// The earliest time of the next request to each chat robot.
    turns: Mutex<BTreeMap<Url, Instant>>,
}

fn build_client() -> reqwest::Client {
    let builder = || reqwest::Client::builder().timeout(REQUEST_MAX).redirect(reqwest::redirect::Policy::none());
    // Building fails on a system without CA certificates. Plain HTTP must still work there.
    let client = builder().build().or_else(|_| builder().tls_certs_only([]).build());
    client.expect("a client that trusts no CA needs nothing from the system")
}

impl Default for Sender {
    fn default() -> Self {
        Self { client: LazyLock::new(build_client), turns: Mutex::default() }
    }
}

impl Sender {
    /// Posts `text` to a chat service, or `json` to any other receiver, once.
    pub async fn post(&self, receiver: &Receiver, text: &str, json: &[u8]) -> Result<(), Failure> {
        let (mut url, secret) = (receiver.url.clone(), receiver.secret.as_ref().map(Secret::expose));
        let chat = Chat::of(&url);
        let now = Duration::from_millis(node_api::time::now_ms());
        let request = if let Some(chat) = chat {
            tokio::time::sleep(self.take_turn(&url, chat.interval())?).await;
            let body = chat.request(&mut url, text, secret, now);
            self.client.post(url).header("content-type", "application/json; charset=utf-8").json(&body)
        } else {
            let mut request = self.client.post(url).header("content-type", "application/json");
            if let Some(secret) = secret {
                request = request.header(SIGNATURE_HEADER, sign(secret, now.as_secs(), json));
            }
            request.header(TIMESTAMP_HEADER, now.as_secs()).body(json.to_vec())
        };
        let mut response = request.send().await.map_err(unavailable)?;
        let status = response.status();
        let why = format!("the receiver returned {status}");
        if status == StatusCode::TOO_MANY_REQUESTS {
            let seconds = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
            return Err(Failure::Throttled(why, Duration::from_secs(seconds.unwrap_or(30_u64).clamp(1, 3_600))));
        }
        let Some(chat) = chat else { return if status.is_success() { Ok(()) } else { Err(Failure::Refused(why)) } };
        let mut reply = Vec::new();
        while reply.len() < REPLY_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(unavailable)?
        {
            reply.extend_from_slice(&chunk);
        }
        chat.check(status, &reply)
    }

    /// Reserves the robot's next turn, and returns the time until then.
    fn take_turn(&self, url: &Url, interval: Duration) -> Result<Duration, Failure> {
        let (mut turns, now) = (self.turns.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        turns.retain(|_, at| *at > now);
        let turn = turns.entry(url.clone()).or_insert(now);
        let wait = *turn - now;
        if wait > REQUEST_MAX {
            return Err(Failure::Throttled("other messages are waiting for the robot's rate limit".to_owned(), wait));
        }
        *turn += interval;
        Ok(wait)
    }
}

fn unavailable(error: reqwest::Error) -> Failure {
    let error = error.without_url();
    let cause = std::iter::successors(std::error::Error::source(&error), |&cause| cause.source()).last();
    Failure::Unavailable(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
}
