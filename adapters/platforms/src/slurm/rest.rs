//! The slurmrestd client: API version negotiation, requests and error handling.

use super::answers::{
    ApiMessage, Errors, Handle, Job, Jobs, Node, Nodes, Nothing, Partition, Partitions, Reservation, Reservations,
    Submitted,
};
use super::config::SlurmConfig;
use super::convert::Converter;
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use adapter_contract::vault::Secret;
use adapter_protocol::plugin::credential;
use cpi::reason::ReasonCode;
use serde::Deserialize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Request timeout. slurmrestd waits 9 s for an unreachable controller, and the node waits 10 s for the plugin.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum response size. A list of 20,000 jobs takes about 120 MB.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Idle connections to keep, since a node submits several runs concurrently.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Tested API versions, best first. Only Slurm 23.02 offers v0.0.39, and it also offers v0.0.38.
const TESTED_VERSIONS: [u32; 6] = [42, 41, 40, 38, 37, 36];

/// Chooses the best tested API version, otherwise the oldest version newer than those.
fn choose(offered: &std::collections::BTreeSet<u32>) -> Option<u32> {
    let tried = TESTED_VERSIONS.iter().find(|api| offered.contains(*api));
    tried.or_else(|| offered.iter().find(|api| **api > TESTED_VERSIONS[0])).copied()
}

/// The outcome of a submission: a job, or Slurm's rejection. The outer error means that the outcome is unknown.
pub(super) type SubmitOutcome = Result<Result<Handle, AdapterError>, AdapterError>;

pub(super) struct Rest {
    http: reqwest::Client,
    base: String,
    /// The API version, such as `38` for v0.0.38.
    api: u32,
    user: String,
    credential: Option<String>,
    /// The most recent token passed with a call, for background polls.
    token: Mutex<Option<Secret>>,
    converter: Arc<Converter>,
}

fn down(why: impl std::fmt::Display) -> AdapterError {
    AdapterError::passing(ReasonCode::AdapterDown, format!("slurmrestd: {why}"))
}

/// Formats an error with all its causes, because reqwest's own message says little.
fn chain(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {}", chain(source)))
}

impl Rest {
    /// Connects and negotiates an API version.
    pub async fn open(config: &SlurmConfig, converter: Arc<Converter>) -> Result<Self, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config.{why}"));
        // A provider may already be installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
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
        let mut rest = Self {
            http,
            base,
            api: 0,
            user: config.user.clone(),
            credential: config.credential.clone(),
            token: Mutex::new(None),
            converter,
        };
        rest.api = rest.agree().await?;
        Ok(rest)
    }

    /// The API version, such as `38` for v0.0.38.
    pub fn api(&self) -> u32 {
        self.api
    }

    async fn agree(&self) -> Result<u32, AdapterError> {
        #[derive(Deserialize)]
        struct Document {
            paths: std::collections::BTreeMap<String, serde::de::IgnoredAny>,
        }
        let (_, body) = self.send(reqwest::Method::GET, "/openapi/v3", None).await?;
        let document: Document = serde_json::from_slice(&body)
            .map_err(|error| down(format!("cannot parse the OpenAPI document: {error}")))?;
        let number = |path: &str| path.strip_prefix("/slurm/v0.0.")?.split('/').next()?.parse().ok();
        let offered: std::collections::BTreeSet<u32> = document.paths.keys().filter_map(|path| number(path)).collect();
        choose(&offered).ok_or_else(|| {
            let offered: Vec<String> = offered.iter().map(|api| format!("v0.0.{api}")).collect();
            let offered = if offered.is_empty() { "none".to_owned() } else { offered.join(", ") };
            let why = format!(
                "slurmrestd offers {offered}: expected v0.0.36 or newer; select its plugins with the -s option"
            );
            AdapterError::fatal(ReasonCode::BackendUnsupported, why)
        })
    }

    fn token(&self) -> Result<Option<Secret>, AdapterError> {
        let Some(name) = &self.credential else { return Ok(None) };
        let mut kept = lock(&self.token);
        if let Some(given) = credential(name) {
            *kept = Some(given);
        }
        kept.clone().map(Some).ok_or_else(|| {
            AdapterError::passing(ReasonCode::NotPermitted, format!("the call did not include the credential {name:?}"))
        })
    }

    /// Stores the current call's token, so that calls that send no request still refresh it.
    pub fn keep_token(&self) {
        // A missing token is reported by the request that needs it.
        let _ = self.token();
    }

    async fn send(
        &self,
        method: reqwest::Method,
        path: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<(reqwest::StatusCode, Vec<u8>), AdapterError> {
        let mut request = self.http.request(method, format!("{}{path}", self.base));
        if let Some(token) = self.token()? {
            let mut value = reqwest::header::HeaderValue::from_bytes(token.expose().trim_ascii()).map_err(|_| {
                AdapterError::passing(ReasonCode::NotPermitted, "the token is not a valid header value")
            })?;
            value.set_sensitive(true);
            request = request.header("X-SLURM-USER-NAME", &self.user).header("X-SLURM-USER-TOKEN", value);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let mut response = request.send().await.map_err(|error| down(chain(&error)))?;
        let status = response.status();
        let mut bytes = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(|error| down(chain(&error)))? {
            if bytes.len() + piece.len() > RESPONSE_BYTES_MAX {
                return Err(down(format!("the response has more than {RESPONSE_BYTES_MAX} bytes")));
            }
            bytes.extend_from_slice(&piece);
        }
        if status == reqwest::StatusCode::UNAUTHORIZED || status == reqwest::StatusCode::FORBIDDEN {
            return Err(AdapterError::passing(ReasonCode::NotPermitted, "slurmrestd rejected the token"));
        }
        Ok((status, bytes))
    }

    /// Sends a request and parses the response. Any error in the body fails the call, so that a failure is not mistaken
    /// for an empty list.
    async fn call<T: serde::de::DeserializeOwned>(
        &self,
        method: reqwest::Method,
        path: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<Result<T, AdapterError>, AdapterError> {
        let path = format!("/slurm/v0.0.{}{path}", self.api);
        let (status, bytes) = self.send(method, &path, body).await?;
        let unread = |error: serde_json::Error| down(format!("{path} returned {status}: {error}"));
        let envelope = serde_json::from_slice::<Errors>(&bytes).map_err(unread)?;
        if let Some(release) = envelope.release() {
            self.converter.answered_by(release);
        }
        let errors = envelope.errors;
        if errors.is_empty() && status.is_success() {
            return serde_json::from_slice(&bytes).map(Ok).map_err(unread);
        }
        Ok(Err(self.refusal(&path, status, &errors)))
    }

    fn refusal(&self, path: &str, status: reqwest::StatusCode, errors: &[ApiMessage]) -> AdapterError {
        let code = |entry: &ApiMessage| if entry.error_code == 0 { entry.error_number } else { entry.error_code };
        let entry = errors.iter().find(|entry| code(entry) != 0).or(errors.first());
        let texts: Vec<&str> = errors
            .iter()
            .flat_map(|entry| [entry.error.as_str(), entry.description.as_str()])
            .filter(|text| !text.is_empty())
            .collect();
        let text = if texts.is_empty() { format!("{path} returned {status}") } else { texts.join("; ") };
        self.converter.refusal(entry.map_or(0, code), &text)
    }

    pub async fn jobs(&self) -> Result<Vec<Job>, AdapterError> {
        Ok(self.call::<Jobs>(reqwest::Method::GET, "/jobs", None).await??.jobs)
    }

    pub async fn nodes(&self) -> Result<Vec<Node>, AdapterError> {
        Ok(self.call::<Nodes>(reqwest::Method::GET, "/nodes", None).await??.nodes)
    }

    pub async fn partitions(&self) -> Result<Vec<Partition>, AdapterError> {
        Ok(self.call::<Partitions>(reqwest::Method::GET, "/partitions", None).await??.partitions)
    }

    pub async fn reservations(&self) -> Result<Vec<Reservation>, AdapterError> {
        Ok(self.call::<Reservations>(reqwest::Method::GET, "/reservations", None).await??.reservations)
    }

    /// Submits a job or a job array.
    pub async fn submit(&self, document: &serde_json::Value) -> SubmitOutcome {
        let path = format!("/slurm/v0.0.{}/job/submit", self.api);
        let (status, bytes) = self.send(reqwest::Method::POST, &path, Some(document)).await?;
        let unread = |error: serde_json::Error| down(format!("{path} returned {status}: {error}"));
        let errors = serde_json::from_slice::<Errors>(&bytes).map_err(unread)?.errors;
        match serde_json::from_slice::<Submitted>(&bytes).map_err(unread)?.job_id {
            // A job ID means success even with a warning, such as a temporarily unavailable partition.
            Some(number) if number > 0 => Ok(Ok(Handle { number, element: None })),
            _ if errors.is_empty() => Err(down("the submission returned no job ID")),
            _ => {
                let refused = self.refusal(&path, status, &errors);
                if refused.reason.code == ReasonCode::AdapterDown { Err(refused) } else { Ok(Err(refused)) }
            }
        }
    }

    /// Cancels a job. Succeeds if the job does not exist or has already ended.
    pub async fn delete(&self, job: Handle) -> Result<(), AdapterError> {
        match self.call::<Nothing>(reqwest::Method::DELETE, &format!("/job/{job}"), None).await? {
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
    use serde_json::json;

    #[test]
    fn best_tested_api_version_is_chosen() {
        let chosen = |offered: &[u32]| choose(&offered.iter().copied().collect());
        assert_eq!(chosen(&[36, 37, 38]), Some(38));
        assert_eq!(chosen(&[38, 39]), Some(38));
        assert_eq!(chosen(&[40, 41, 42]), Some(42));
        assert_eq!((chosen(&[43, 44]), chosen(&[35]), chosen(&[])), (Some(43), None, None));
    }

    #[tokio::test]
    async fn plain_http_requires_insecure_even_on_loopback() {
        let config = |insecure: bool| {
            let value = json!({ "url": "http://127.0.0.1:1", "credential": "token", "insecure": insecure });
            SlurmConfig::read(value).unwrap()
        };
        let converter = || Arc::new(Converter::open(None).unwrap().0);
        let refused = Rest::open(&config(false), converter()).await.err().unwrap();
        assert_eq!(refused.reason.code, ReasonCode::InvalidTask, "{refused}");
        assert!(refused.to_string().contains("insecure = true"), "{refused}");
        // With `insecure`, it fails later, on the missing credential.
        let next = Rest::open(&config(true), converter()).await.err().unwrap();
        assert_eq!(next.reason.code, ReasonCode::NotPermitted, "{next}");
    }
}
