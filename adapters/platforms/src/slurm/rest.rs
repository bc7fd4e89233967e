//! The slurmrestd client: API version negotiation, requests and error handling.

use super::answers::{
    ApiMessage, Errors, Handle, Job, Node, Nodes, Nothing, Partition, Partitions, Reservation, Reservations, Submitted,
};
use super::config::SlurmConfig;
use super::convert::Converter;
use super::health::job_user;
use super::limits::Accounting;
use super::listing::{self, Listing};
use super::token::Tokens;
use super::transport::{Reply, SubmitOutcome, Transport};
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Request timeout. slurmrestd waits 9 s for an unreachable controller, and the node waits 10 s for the plugin.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum size of a response other than a job list. 10,000 nodes take about 30 MB.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Error numbers from `slurm_errno.h`: a failed authentication, and a job that does not exist.
const AUTHENTICATION_ERRORS: [i64; 4] = [1007, 6000, 6001, 9008];
const INVALID_JOB_ID: i64 = 2017;
/// Idle connections to keep, since a node submits several runs concurrently.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Tested API versions, best first. Only Slurm 23.02 offers v0.0.39, and it also offers v0.0.38.
const TESTED_VERSIONS: [u32; 6] = [42, 41, 40, 38, 37, 36];

/// Chooses the best tested API version, otherwise the oldest version newer than those.
fn choose(offered: &std::collections::BTreeSet<u32>) -> Option<u32> {
    let tried = TESTED_VERSIONS.iter().find(|api| offered.contains(*api));
    tried.or_else(|| offered.iter().find(|api| **api > TESTED_VERSIONS[0])).copied()
}

#[derive(Clone, Copy)]
struct Api {
    /// The version, such as `38` for v0.0.38.
    version: u32,
    /// Whether slurmdbd's endpoints are offered in that version.
    has_accounting: bool,
}

pub(super) struct Rest {
    http: reqwest::Client,
    base: String,
    /// `None` until it is negotiated.
    api: Mutex<Option<Api>>,
    user: String,
    tokens: Tokens,
    converter: Arc<Converter>,
}

fn down(why: impl std::fmt::Display) -> AdapterError {
    AdapterError::passing(ReasonCode::AdapterDown, format!("slurmrestd: {why}"))
}

/// Formats an error with all its causes, because reqwest's own message says little.
fn chain(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {}", chain(source)))
}

/// Whether an error number means that the connection to the controller failed, perhaps after it got the request.
fn is_connection_error(number: i64) -> bool {
    matches!(number, 1001..=1004 | 1800..=1805 | 5003..=5005)
}

async fn body_of(mut response: Response) -> Result<Vec<u8>, AdapterError> {
    let mut bytes = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(|error| down(chain(&error)))? {
        if bytes.len() + piece.len() > RESPONSE_BYTES_MAX {
            return Err(down(format!("the response has more than {RESPONSE_BYTES_MAX} bytes")));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}

impl Rest {
    /// Creates the client. It sends nothing yet.
    pub fn new(config: &SlurmConfig, tokens: Tokens, converter: Arc<Converter>) -> Result<Self, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config.{why}"));
        // A provider may already be installed.
        adapter_dial::tls::install_provider();
        let mut builder = reqwest::Client::builder()
            // A redirect would forward the token, which is in a custom header, to another host.
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .timeout(REQUEST_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        let base = if let Some(path) = config.url.strip_prefix("unix:") {
            builder = builder.unix_socket(path);
            "http://localhost".to_owned()
        } else {
            let url = reqwest::Url::parse(&config.url).map_err(|error| wrong(format!("url: {error}")))?;
            match url.scheme() {
                "https" => {}
                // This applies to loopback too: anyone who can capture packets or bind the port first gets the token.
                "http" if config.insecure => {
                    eprintln!("config.url uses plain HTTP: tokens can be intercepted");
                }
                _ => {
                    let why = "expected unix: or https:, or http: with insecure = true";
                    return Err(wrong(format!("url: {why}")));
                }
            }
            config.url.trim_end_matches('/').to_owned()
        };
        if let Some(path) = &config.ca_file {
            let pem = std::fs::read(path).map_err(|error| wrong(format!("ca_file: {}: {error}", path.display())))?;
            let authorities = reqwest::Certificate::from_pem_bundle(&pem);
            builder = builder.tls_certs_only(authorities.map_err(|error| wrong(format!("ca_file: {error}")))?);
        }
        let http = builder.build().map_err(|error| wrong(format!("url: {}", chain(&error))))?;
        let user = job_user(config, tokens.is_used());
        Ok(Self { http, base, api: Mutex::default(), user, tokens, converter })
    }

    async fn api(&self) -> Result<Api, AdapterError> {
        #[derive(Deserialize)]
        struct Document {
            paths: std::collections::BTreeMap<String, serde::de::IgnoredAny>,
        }
        if let Some(api) = *lock(&self.api) {
            return Ok(api);
        }
        let body = body_of(self.send(self.http.get(format!("{}/openapi/v3", self.base))).await?).await?;
        let document: Document = serde_json::from_slice(&body).map_err(|error| {
            down(format!("no OpenAPI document at /openapi/v3 ({error}): expected a url without a path"))
        })?;
        let offered = |prefix: &str| -> std::collections::BTreeSet<u32> {
            let number = |path: &String| path.strip_prefix(prefix)?.split('/').next()?.parse().ok();
            document.paths.keys().filter_map(number).collect()
        };
        let version = choose(&offered("/slurm/v0.0.")).ok_or_else(|| {
            let offered: Vec<String> = offered("/slurm/v0.0.").iter().map(|api| format!("v0.0.{api}")).collect();
            let offered = if offered.is_empty() { "none".to_owned() } else { offered.join(", ") };
            down(format!("it offers {offered}: expected v0.0.36 or newer; select its plugins with the -s option"))
        })?;
        let api = Api { version, has_accounting: offered("/slurmdb/v0.0.").contains(&version) };
        *lock(&self.api) = Some(api);
        Ok(api)
    }

    /// A request to the controller's API.
    async fn request(&self, method: Method, path: &str) -> Result<RequestBuilder, AdapterError> {
        let version = self.version().await?;
        Ok(self.http.request(method, format!("{}/slurm/v0.0.{version}{path}", self.base)))
    }

    fn rejected(&self) -> AdapterError {
        self.tokens.distrust();
        let why = match self.tokens.expired() {
            Some(at) => format!("Slurm rejected the token, which expired at {at}"),
            None if self.tokens.is_used() => format!("Slurm rejected the token for user {:?}", self.user),
            None => "Slurm requires a token: set credential, token_file or token_command".to_owned(),
        };
        AdapterError::passing(ReasonCode::NotPermitted, why)
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<Response, AdapterError> {
        if let Some(token) = self.tokens.current().await? {
            let mut value = reqwest::header::HeaderValue::from_bytes(token.expose()).map_err(|_| self.rejected())?;
            value.set_sensitive(true);
            request = request.header("X-SLURM-USER-NAME", &self.user).header("X-SLURM-USER-TOKEN", value);
        }
        let response = request.send().await.map_err(|error| down(chain(&error)))?;
        match response.status() {
            StatusCode::UNAUTHORIZED | StatusCode::NETWORK_AUTHENTICATION_REQUIRED => Err(self.rejected()),
            _ => Ok(response),
        }
    }

    /// The error for a response that is not slurmrestd's JSON.
    fn unreadable(&self, status: StatusCode, error: &dyn std::error::Error) -> AdapterError {
        match status {
            StatusCode::FORBIDDEN => return self.rejected(),
            // An upgrade may have removed the API version.
            StatusCode::NOT_FOUND => *lock(&self.api) = None,
            _ => {}
        }
        down(format!("cannot read the response ({status}): {}", chain(error)))
    }

    /// Fails for any error in the body, so that a failure is not mistaken for an empty list.
    fn check(&self, status: StatusCode, envelope: &Errors) -> Result<(), AdapterError> {
        if let Some(release) = envelope.release() {
            self.converter.answered_by(release);
        }
        if envelope.errors.is_empty() && status.is_success() {
            Ok(())
        } else {
            Err(self.refusal(status, &envelope.errors))
        }
    }

    fn refusal(&self, status: StatusCode, errors: &[ApiMessage]) -> AdapterError {
        let number = errors.iter().map(ApiMessage::number).find(|number| *number > 0).unwrap_or(0);
        let texts: Vec<&str> = errors
            .iter()
            .flat_map(|entry| [entry.error.as_str(), entry.description.as_str()])
            .filter(|text| !text.is_empty())
            .collect();
        let text = if texts.is_empty() { format!("the response is {status}") } else { texts.join("; ") };
        // Slurm 22.05 closes the connection if the token is invalid, and then reports no cause.
        let is_unspecified = number == 0 && text.contains("Unspecified error");
        if AUTHENTICATION_ERRORS.contains(&number) || (is_unspecified && self.tokens.expired().is_some()) {
            return self.rejected();
        }
        if is_unspecified && self.tokens.is_used() {
            self.tokens.distrust();
            return down(format!("the controller rejected the token or is unreachable: {text}"));
        }
        if is_unspecified || is_connection_error(number) {
            return down(text);
        }
        self.converter.refusal(number, &text)
    }

    async fn call<T: DeserializeOwned>(&self, request: RequestBuilder) -> Reply<T> {
        let response = self.send(request).await?;
        let status = response.status();
        let bytes = body_of(response).await?;
        let unreadable = |error: serde_json::Error| self.unreadable(status, &error);
        match self.check(status, &serde_json::from_slice(&bytes).map_err(unreadable)?) {
            Ok(()) => serde_json::from_slice(&bytes).map(Ok).map_err(unreadable),
            Err(refused) => Ok(Err(refused)),
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Reply<T> {
        self.call(self.request(Method::GET, path).await?).await
    }

    async fn listing(&self, path: &str, timeout: Duration) -> Result<Listing, AdapterError> {
        let response = self.send(self.request(Method::GET, path).await?.timeout(timeout)).await?;
        let status = response.status();
        if status == StatusCode::NOT_MODIFIED && path.contains("update_time") {
            return Ok(Listing::default());
        }
        let (envelope, listing) = listing::read(response).await.map_err(|error| self.unreadable(status, &error))?;
        if path.starts_with("/job/") && envelope.errors.iter().any(|error| error.number() == INVALID_JOB_ID) {
            return Ok(Listing::default());
        }
        self.check(status, &envelope)?;
        listing.ok_or_else(|| down("the response has no job list"))
    }
}

#[async_trait]
impl Transport for Rest {
    fn label(&self) -> Option<String> {
        lock(&self.api).map(|api| format!("v0.0.{}", api.version))
    }

    fn user(&self) -> String {
        self.user.clone()
    }

    fn notes(&self) -> Vec<String> {
        self.tokens.notes()
    }

    fn keep_credentials(&self) {
        self.tokens.keep();
    }

    fn lists_all_users(&self) -> bool {
        true
    }

    async fn version(&self) -> Result<u32, AdapterError> {
        Ok(self.api().await?.version)
    }

    async fn jobs(&self, timeout: Duration) -> Result<Listing, AdapterError> {
        self.listing("/jobs", timeout).await
    }

    async fn job(&self, number: i64) -> Result<Vec<Job>, AdapterError> {
        Ok(self.listing(&format!("/job/{number}"), REQUEST_TIMEOUT).await?.jobs)
    }

    /// Asking for changes since tomorrow costs the controller nothing.
    async fn probe(&self) -> Result<(), AdapterError> {
        let tomorrow = jiff::Timestamp::now().as_second() + 86_400;
        self.listing(&format!("/jobs?update_time={tomorrow}"), REQUEST_TIMEOUT).await.map(drop)
    }

    async fn nodes(&self) -> Reply<Vec<Node>> {
        Ok(self.get::<Nodes>("/nodes").await?.map(|reply| reply.nodes))
    }

    async fn partitions(&self) -> Reply<Vec<Partition>> {
        Ok(self.get::<Partitions>("/partitions").await?.map(|reply| reply.partitions))
    }

    async fn reservations(&self) -> Result<Vec<Reservation>, AdapterError> {
        Ok(self.get::<Reservations>("/reservations").await??.reservations)
    }

    async fn accounting(&self) -> Result<Accounting, AdapterError> {
        let api = self.api().await?;
        if !api.has_accounting {
            return Ok(Accounting::default());
        }
        let url = |path: &str| format!("{}/slurmdb/v0.0.{}/{path}", self.base, api.version);
        let mut of_user = reqwest::Url::parse(&url("associations")).map_err(down)?;
        of_user.query_pairs_mut().append_pair("user", &self.user);
        let qos = self.call::<Accounting>(self.http.get(url("qos"))).await??.qos;
        let associations = self.call::<Accounting>(self.http.get(of_user)).await?;
        Ok(Accounting { qos, associations: associations.map(|reply| reply.associations).unwrap_or_default() })
    }

    async fn submit(&self, document: &serde_json::Value) -> SubmitOutcome {
        let response = self.send(self.request(Method::POST, "/job/submit").await?.json(document)).await?;
        let status = response.status();
        let bytes = body_of(response).await?;
        let unreadable = |error: serde_json::Error| self.unreadable(status, &error);
        let errors = serde_json::from_slice::<Errors>(&bytes).map_err(unreadable)?.errors;
        match serde_json::from_slice::<Submitted>(&bytes).map_err(unreadable)?.job_id {
            // A job ID means success even with a warning, such as a temporarily unavailable partition.
            Some(number) if number > 0 => Ok(Ok(Handle { number, element: None })),
            _ if errors.is_empty() => Err(down("the submission returned no job ID")),
            _ => {
                // An invalid token and a site's `job_submit` plugin both cause an error without a number.
                let is_unspecified = errors.iter().all(|error| error.number() <= 0)
                    && errors.iter().any(|error| error.error.contains("Unspecified error"));
                let mut refused = match is_unspecified && self.probe().await.is_ok() {
                    true => self.converter.refusal(0, "the site's rules refuse the job"),
                    false => self.refusal(status, &errors),
                };

                let body: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
                if let Some(words) = body["job_submit_user_msg"].as_str().filter(|words| !words.is_empty()) {
                    refused.reason.detail = format!("{}; {words:.500}", refused.reason.detail);
                }
                if refused.reason.code == ReasonCode::AdapterDown { Err(refused) } else { Ok(Err(refused)) }
            }
        }
    }

    /// Submits the job held, and cancels it. Older versions of the API have no dry run.
    async fn try_job(&self, document: &serde_json::Value) -> Reply<()> {
        let mut held = document.clone();
        held["job"]["hold"] = true.into();

        match self.submit(&held).await? {
            Ok(job) => self.delete(job).await.map(Ok),
            Err(refused) => Ok(Err(refused)),
        }
    }

    async fn delete(&self, job: Handle) -> Result<(), AdapterError> {
        match self.call::<Nothing>(self.request(Method::DELETE, &format!("/job/{job}")).await?).await? {
            Ok(Nothing {}) => Ok(()),
            Err(refused) if refused.reason.detail.contains("Invalid job id") => Ok(()),
            Err(refused) if refused.reason.detail.contains("already") => Ok(()),
            Err(refused) => Err(refused),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::site::Site;
    use serde_json::json;

    #[test]
    fn best_tested_api_version_is_chosen() {
        let chosen = |offered: &[u32]| choose(&offered.iter().copied().collect());
        assert_eq!(chosen(&[36, 37, 38]), Some(38));
        assert_eq!(chosen(&[38, 39]), Some(38));
        assert_eq!(chosen(&[40, 41, 42]), Some(42));
        assert_eq!((chosen(&[43, 44]), chosen(&[35]), chosen(&[])), (Some(43), None, None));
    }

    fn client(insecure: bool) -> Result<Rest, AdapterError> {
        let table = json!({ "url": "http://127.0.0.1:1", "credential": "token", "insecure": insecure });
        let (config, site) = Site::read(table).unwrap();
        Rest::new(&config, Tokens::new(&config, &site), Arc::new(Converter::open(None).unwrap().0))
    }

    #[tokio::test]
    async fn plain_http_requires_insecure_even_on_loopback() {
        let refused = client(false).err().unwrap();
        assert_eq!(refused.reason.code, ReasonCode::InvalidTask, "{refused}");
        assert!(refused.to_string().contains("insecure = true"), "{refused}");
        // With `insecure`, it fails later, on the missing credential.
        let next = client(true).unwrap().version().await.unwrap_err();
        assert_eq!(next.reason.code, ReasonCode::NotPermitted, "{next}");
    }

    /// Source: `slurm/slurm_errno.h`.
    #[test]
    fn error_numbers_become_reason_codes() {
        let rest = client(true).unwrap();
        for (numbers, code) in [
            (&[1007, 2057][..], ReasonCode::NotPermitted),
            (&[1800, 1801, 1802, 1803, 5005, 2027], ReasonCode::AdapterDown),
            (&[2070, 2105], ReasonCode::PoolCordoned),
            (&[2005, 2006, 2069], ReasonCode::ShapeTooLarge),
            (&[2072], ReasonCode::BackendUnsupported),
            (&[2032], ReasonCode::Internal),
        ] {
            for number in numbers {
                let errors = [ApiMessage { error_number: *number, ..ApiMessage::default() }];
                assert_eq!(rest.refusal(StatusCode::INTERNAL_SERVER_ERROR, &errors).reason.code, code, "{number}");
            }
        }
    }
}
