//! The syntax of a rule file's `[http]` section.

use cpi::reason::ReasonCode;
use cpi::resource::Firmness;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HttpText {
    /// The API's base URL, for example `https://api.example.net`. The plugin's `url` setting overrides it.
    pub(super) base_url: Option<String>,
    #[serde(default)]
    pub(super) auth: AuthText,
    /// Headers added to every request.
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) patience: Limits,
    /// How firmly the platform guarantees offered capacity.
    #[serde(default = "estimate")]
    pub(super) firmness: Firmness,
    /// Whether the platform runs container images.
    #[serde(default)]
    pub(super) runs_images: bool,
    /// Whether the machines that `provision` creates admit only the node, and not each other. The contract requires that,
    /// so the author of a rule file declares the exception, as that of a plugin does.
    #[serde(default = "yes")]
    pub(super) isolates_machines: bool,
    /// By verb; see [`VERBS`].
    pub(super) verb: BTreeMap<String, VerbText>,
    /// Rules that classify error responses. The first match wins, and the defaults apply if none matches.
    #[serde(default)]
    pub(super) error: Vec<ErrorText>,
}

fn yes() -> bool {
    true
}

fn estimate() -> Firmness {
    Firmness::Estimate
}

/// Every verb's name and whether it is required.
pub(super) const VERBS: &[(&str, bool)] = &[
    ("submit", true),
    ("lookup", false),
    ("status", false),
    ("list", true),
    ("logs", false),
    ("cancel", true),
    ("remove", true),
    ("renew", false),
    ("upload", false),
    ("output", false),
    ("health", false),
    ("classes", false),
    ("servers", false),
    ("volumes", false),
    ("reserve", false),
    ("unreserve", false),
    ("provision", false),
    ("machines", false),
    ("modify", false),
    ("power", false),
    ("release", false),
];

/// Timeouts, retry policy and size limits.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Limits {
    /// Timeout for one request, in ms, 10 to 600,000. Default 5,000.
    pub(super) request_ms: u64,
    /// Timeout for one verb including retries, in ms. Default 9,000, below the plugin host's call timeout.
    pub(super) verb_ms: u64,
    /// Maximum response size, in bytes. Default 4 MiB.
    pub(super) answer_bytes_max: usize,
    /// Maximum concurrent requests, 1 to 256. Default 8.
    pub(super) requests_max: usize,
    /// Maximum retries per request, 0 to 20. Default 5.
    pub(super) retries_max: u32,
    /// Initial retry backoff, in ms. It doubles on each retry, with jitter. Default 100.
    pub(super) backoff_ms_min: u64,
    /// Maximum retry backoff, in ms. Default 2,000.
    pub(super) backoff_ms_max: u64,
    /// Upper limit applied to `Retry-After`, in ms. Default 60,000.
    pub(super) retry_after_ms_max: u64,
    /// Interval for polling runs while any are active, in ms. Default 2,000.
    pub(super) poll_ms: u64,
    /// Interval for polling servers while the inventory is followed, in ms. Default 5,000.
    pub(super) servers_poll_ms: u64,
    /// How long a run's status is cached, in ms. Default 200.
    pub(super) fresh_ms: u64,
    /// Maximum pages per list. Default 1,000.
    pub(super) pages_max: u32,
    /// Maximum total size of the inputs embedded in a submission, in bytes. Default 1 MiB.
    pub(super) inline_bytes_max: u64,
    /// Maximum size of one output, in bytes. Default 1 GiB.
    pub(super) output_bytes_max: u64,
    /// Maximum bytes read from a log if the platform has no ranged reads. Default 16 MiB.
    pub(super) log_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_ms: 5_000,
            verb_ms: 9_000,
            answer_bytes_max: 4 << 20,
            requests_max: 8,
            retries_max: 5,
            backoff_ms_min: 100,
            backoff_ms_max: 2_000,
            retry_after_ms_max: 60_000,
            poll_ms: 2_000,
            servers_poll_ms: 5_000,
            fresh_ms: 200,
            pages_max: 1_000,
            inline_bytes_max: 1 << 20,
            output_bytes_max: 1 << 30,
            log_bytes_max: 16 << 20,
        }
    }
}

/// The authentication method. Secrets are referenced by their names in the vault.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum AuthText {
    /// No authentication.
    #[default]
    None,
    /// A header with a secret.
    Header {
        /// The header name. Default `authorization`.
        #[serde(default = "authorization")]
        header: String,
        /// Text placed before the secret, for example `"Bearer "`.
        #[serde(default)]
        prefix: String,
        /// The secret's name.
        credential: String,
    },
    /// HTTP Basic; the secret is `user:password`.
    Basic {
        /// The secret's name.
        credential: String,
    },
    /// A short-lived token obtained from a token endpoint.
    Token(TokenText),
    /// AWS Signature Version 4: each request is signed with an access key.
    AwsSigv4(AccessKeyText),
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AccessKeyText {
    /// The region in the signature's scope, for example `us-east-1`.
    pub(super) region: String,
    /// The service in the signature's scope, for example `batch`.
    pub(super) service: String,
    pub(super) access_key_id: SecretText,
    /// Always from the vault.
    pub(super) secret_access_key: SecretName,
    /// The token of a temporary key.
    pub(super) session_token: Option<SecretName>,
}

fn authorization() -> String {
    "authorization".to_owned()
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenText {
    /// Path segments of the token endpoint, relative to the base URL.
    pub(super) path: Vec<String>,
    #[serde(default)]
    pub(super) encoding: Encoding,
    /// Fields of the token request. In JSON, a dotted name denotes a nested object.
    pub(super) fields: BTreeMap<String, SecretText>,
    /// Dotted path of the token in the response.
    #[serde(default = "access_token")]
    pub(super) token: String,
    /// The response header that holds the token. Overrides `token`.
    pub(super) token_header: Option<String>,
    /// Dotted path of the token's lifetime in seconds. If the response has none, the token is used until it is
    /// rejected.
    #[serde(default = "expires_in")]
    pub(super) expires_s: String,
    /// Renew this many seconds before expiry, but at most half the lifetime. Default 30.
    #[serde(default = "thirty")]
    pub(super) early_s: u64,
    /// Dotted path of a refresh token in the response.
    pub(super) refresh_token: Option<String>,
    /// Fields of a refresh request. The refresh token is added under the name `refresh_as`.
    #[serde(default)]
    pub(super) refresh_fields: BTreeMap<String, SecretText>,
    #[serde(default = "refresh_as")]
    pub(super) refresh_as: String,
    /// The request header that carries the token.
    #[serde(default = "authorization")]
    pub(super) header: String,
    #[serde(default = "bearer")]
    pub(super) prefix: String,
}

fn access_token() -> String {
    "access_token".to_owned()
}

fn expires_in() -> String {
    "expires_in".to_owned()
}

fn thirty() -> u64 {
    30
}

fn refresh_as() -> String {
    "refresh_token".to_owned()
}

fn bearer() -> String {
    "Bearer ".to_owned()
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Encoding {
    #[default]
    Form,
    Json,
}

/// A literal string or a reference to a vault secret.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub(super) enum SecretText {
    Text(String),
    Secret(SecretName),
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SecretName {
    pub(super) credential: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VerbText {
    pub(super) method: String,
    /// Whether the request is idempotent. Defaults to true except for POST and PATCH.
    pub(super) repeatable: Option<bool>,
    /// CEL over `body`: the list of items of a page.
    pub(super) items: Option<String>,
    /// CEL over `body` and `page` (counts from 1): query parameters of the next page, or null after the last.
    pub(super) next: Option<String>,
    /// CEL over `item`: whether the item belongs to Causeway. Other items are skipped before any rule sees them.
    pub(super) ours: Option<String>,
    /// For logs: CEL over `body` that extracts the text. If unset, the response body is the log.
    pub(super) text: Option<String>,
    /// For logs: whether the platform accepts an offset and a length. Otherwise the adapter reads the whole log and
    /// slices it.
    #[serde(default)]
    pub(super) ranged: bool,
    /// For logs: the streams that the platform provides. Other streams are empty.
    pub(super) streams: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ErrorText {
    /// HTTP statuses. Default: all from 400.
    #[serde(default)]
    pub(super) status: Vec<u16>,
    /// Verbs. Default: all.
    #[serde(default)]
    pub(super) verbs: Vec<String>,
    /// CEL over `status` and `body` (null if not JSON). An expression that fails to evaluate does not match.
    pub(super) when: Option<String>,
    #[serde(default)]
    pub(super) means: Means,
    /// For a fault: the reason.
    pub(super) code: Option<ReasonCode>,
    /// For a fault: whether a retry may help. Defaults to the reason code's own setting.
    pub(super) retryable: Option<bool>,
    /// For a fault: CEL over `status` and `body` that produces the error detail.
    pub(super) detail: Option<String>,
}

/// The meaning of an error response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Means {
    /// The request failed.
    #[default]
    Fault,
    /// The resource does not exist.
    Absent,
    /// The resource is already in the requested state.
    Done,
}
