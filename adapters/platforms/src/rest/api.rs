//! A compiled rule file: the request, response and error mapping of each verb. The whole file is validated on load.

use super::file::{AuthText, ErrorText, HttpText, Limits, Means, SecretText, VERBS, VerbText};
use adapter_contract::contract::AdapterError;
use adapter_rules::{ConvertError, Direction, Expression, Rules};
use cpi::reason::ReasonCode;
use cpi::resource::Firmness;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// Why a rule file failed to load.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadApiError {
    #[error("{path}: {why}")]
    Read { path: String, why: String },
    #[error("{0}")]
    Rules(#[from] adapter_rules::LoadRulesError),
    #[error("rules {rules}: {place}: {why}")]
    Place { rules: String, place: String, why: String },
}

/// The output of a verb's south section.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RequestParts {
    /// Path segments relative to the base URL. Each is percent-encoded, so a value cannot escape its segment.
    pub(super) path: Vec<String>,
    #[serde(default)]
    pub(super) query: BTreeMap<String, Value>,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) body: Option<Value>,
}

#[derive(Debug)]
pub(super) struct Verb {
    pub(super) name: &'static str,
    pub(super) method: Method,
    pub(super) repeatable: bool,
    pub(super) items: Option<Expression>,
    pub(super) next: Option<Expression>,
    pub(super) ours: Option<Expression>,
    pub(super) text: Option<Expression>,
    pub(super) ranged: bool,
    pub(super) streams: Option<Vec<String>>,
}

#[derive(Debug)]
pub(super) struct ErrorRule {
    pub(super) status: Vec<u16>,
    pub(super) verbs: Vec<String>,
    pub(super) when: Option<Expression>,
    pub(super) means: Means,
    pub(super) code: Option<ReasonCode>,
    pub(super) retryable: Option<bool>,
    pub(super) detail: Option<Expression>,
}

/// An API, as a rule file describes it.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) rules: Rules,
    pub(super) base_url: Option<String>,
    pub(super) auth: AuthText,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) limits: Limits,
    pub(super) firmness: Firmness,
    pub(super) runs_images: bool,
    pub(super) isolates_machines: bool,
    pub(super) errors: Vec<ErrorRule>,
    verbs: BTreeMap<&'static str, Verb>,
}

/// The north section that parses a verb's response; `None` if the verb requires none.
fn answers(verb: &str) -> Option<&'static str> {
    Some(match verb {
        "lookup" | "status" | "list" => "run",
        "classes" => "class",
        "servers" => "server",
        "volumes" => "volume",
        "reserve" => "reservation",
        "machines" => "machine",
        _ => return None,
    })
}

impl Api {
    /// Loads and validates a rule file.
    pub(super) fn read(path: &Path) -> Result<Self, LoadApiError> {
        let read = |why: String| LoadApiError::Read { path: path.display().to_string(), why };
        let length = std::fs::metadata(path).map_err(|error| read(error.to_string()))?.len();
        if length > adapter_rules::FILE_BYTES_MAX {
            return Err(read("expected at most 1 MiB".to_owned()));
        }
        Self::parse(&std::fs::read_to_string(path).map_err(|error| read(error.to_string()))?)
    }

    /// Parses and validates the text of a rule file.
    pub(super) fn parse(text: &str) -> Result<Self, LoadApiError> {
        let rules = Rules::parse(text)?;
        let name = rules.name().to_owned();
        let wrong = |place: &str, why: &str| LoadApiError::Place {
            rules: name.clone(),
            place: place.to_owned(),
            why: why.to_owned(),
        };
        let http = rules.http().ok_or_else(|| wrong("[http]", "the section is missing"))?.clone();
        let http: HttpText = serde_json::from_value(http).map_err(|error| wrong("[http]", &error.to_string()))?;
        check(&http.patience).map_err(|(field, why)| wrong(&format!("[http.patience] {field}"), why))?;
        if rules.backend() != "rest" {
            return Err(wrong("backend", "expected \"rest\""));
        }
        if let AuthText::AwsSigv4(key) = &http.auth {
            for (field, text) in [("region", &key.region), ("service", &key.service)] {
                if !super::sigv4::is_scope_part(text) {
                    return Err(wrong(&format!("[http.auth] {field}"), "expected letters, digits, `-`, `_` or `.`"));
                }
            }
        }
        let mut verbs = BTreeMap::new();
        for (name, text) in http.verb {
            let place = format!("[http.verb.{name}]");
            let Some((known, _)) = VERBS.iter().find(|(known, _)| *known == name) else {
                let all: Vec<&str> = VERBS.iter().map(|(name, _)| *name).collect();
                return Err(wrong(&place, &format!("no such verb; there are {}", all.join(", "))));
            };
            if !rules.has(Direction::South, known) {
                return Err(wrong(&place, &format!("add a section [south.{known}] that builds its request")));
            }
            if let Some(section) = answers(known)
                && !rules.has(Direction::North, section)
            {
                return Err(wrong(&place, &format!("add a section [north.{section}] that parses its response")));
            }
            verbs.insert(*known, verb(known, text).map_err(|why| wrong(&place, &why))?);
        }
        let missing = VERBS.iter().find(|(name, needed)| *needed && !verbs.contains_key(name));
        if let Some((name, _)) = missing {
            return Err(wrong(&format!("[http.verb.{name}]"), "the section is missing"));
        }
        for verb in ["list", "lookup", "classes", "servers", "volumes", "machines"] {
            if verbs.get(verb).is_some_and(|verb| verb.items.is_none()) {
                return Err(wrong(&format!("[http.verb.{verb}] items"), "expected an expression that finds the list"));
            }
        }
        let makes = ["provision", "machines", "modify", "power", "release"];
        if makes.iter().any(|verb| verbs.contains_key(verb)) && !makes.iter().all(|verb| verbs.contains_key(verb)) {
            return Err(wrong("[http.verb]", "machines need all of provision, machines, modify, power and release"));
        }
        if verbs.contains_key("reserve") != verbs.contains_key("unreserve") {
            return Err(wrong("[http.verb]", "reserve and unreserve must be defined together"));
        }
        let errors: Result<Vec<ErrorRule>, String> = http.error.into_iter().map(error_rule).collect();
        let errors = errors.map_err(|why| wrong("[[http.error]]", &why))?;
        Ok(Self {
            base_url: http.base_url,
            auth: http.auth,
            headers: http.headers,
            limits: http.patience,
            firmness: http.firmness,
            runs_images: http.runs_images,
            isolates_machines: http.isolates_machines,
            errors,
            verbs,
            rules,
        })
    }

    /// The names of the secrets used for authentication.
    pub(super) fn credentials(&self) -> Vec<&str> {
        match &self.auth {
            AuthText::None => Vec::new(),
            AuthText::Header { credential, .. } | AuthText::Basic { credential } => vec![credential],
            AuthText::Token(how) => how
                .fields
                .values()
                .chain(how.refresh_fields.values())
                .filter_map(|text| match text {
                    SecretText::Secret(secret) => Some(secret.credential.as_str()),
                    SecretText::Text(_) => None,
                })
                .collect(),
            AuthText::AwsSigv4(key) => {
                let id = match &key.access_key_id {
                    SecretText::Secret(secret) => Some(secret),
                    SecretText::Text(_) => None,
                };
                let secrets = [id, Some(&key.secret_access_key), key.session_token.as_ref()];
                secrets.into_iter().flatten().map(|secret| secret.credential.as_str()).collect()
            }
        }
    }

    pub(super) fn has(&self, verb: &str) -> bool {
        self.verbs.contains_key(verb)
    }

    /// Looks up a verb. Fails as unsupported if the rules do not define it.
    pub(super) fn verb(&self, name: &str) -> Result<&Verb, AdapterError> {
        self.verbs.get(name).ok_or_else(|| {
            let why = format!("rules {} have no [http.verb.{name}]", self.rules.name());
            AdapterError::fatal(ReasonCode::BackendUnsupported, why)
        })
    }

    /// Builds the request for `verb` from the document `what`.
    ///
    /// # Errors
    /// If the rules do not cover `what`. The detail names the rule to add.
    pub(super) fn request(&self, verb: &Verb, what: &Value) -> Result<RequestParts, AdapterError> {
        let unsupported = |why: String| AdapterError::fatal(ReasonCode::BackendUnsupported, why);
        let made = self.rules.convert(Direction::South, verb.name, what).map_err(|error| match &error {
            ConvertError::UnmappedValue { table, .. } if table == "chips" => {
                AdapterError::fatal(ReasonCode::ChipUnavailable, error.to_string())
            }
            _ => unsupported(error.to_string()),
        })?;
        serde_json::from_value(made).map_err(|error| {
            let why =
                format!("rules {}: [south.{}] produced an invalid request: {error}", self.rules.name(), verb.name);
            unsupported(why)
        })
    }

    /// Converts a response, or one item of it, with the north `section`.
    ///
    /// # Errors
    /// If the rules do not cover the response. The error is retryable: the run continues while the operator adds a
    /// rule.
    pub(super) fn read_answer<T: for<'a> Deserialize<'a>>(
        &self,
        section: &str,
        response: &Value,
    ) -> Result<T, AdapterError> {
        let down = |why: String| AdapterError::passing(ReasonCode::AdapterDown, why);
        let read = self.rules.convert(Direction::North, section, response).map_err(|error| down(error.to_string()))?;
        serde_json::from_value(read).map_err(|error| {
            down(format!("rules {}: [north.{section}] produced invalid output: {error}", self.rules.name()))
        })
    }
}

fn verb(name: &'static str, text: VerbText) -> Result<Verb, String> {
    let method = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"]
        .into_iter()
        .find(|known| *known == text.method)
        .and_then(|known| Method::from_bytes(known.as_bytes()).ok())
        .ok_or_else(|| format!("method {:?}: expected GET, HEAD, POST, PUT, PATCH or DELETE", text.method))?;
    let compile = |field: &str, text: Option<String>, names: &[&str]| {
        text.map(|text| Expression::compile(text, names)).transpose().map_err(|why| format!("{field}: {why}"))
    };
    if text.next.is_some() && text.items.is_none() {
        return Err("next: requires items".to_owned());
    }
    let known = |stream: &String| stream == "stdout" || stream == "stderr";
    if !text.streams.iter().flatten().all(known) {
        return Err("streams: expected stdout and stderr".to_owned());
    }
    Ok(Verb {
        name,
        repeatable: text.repeatable.unwrap_or(method != Method::POST && method != Method::PATCH),
        method,
        items: compile("items", text.items, &["body"])?,
        next: compile("next", text.next, &["body", "page"])?,
        ours: compile("ours", text.ours, &["item"])?,
        text: compile("text", text.text, &["body"])?,
        ranged: text.ranged,
        streams: text.streams,
    })
}

fn error_rule(text: ErrorText) -> Result<ErrorRule, String> {
    if let Some(verb) = text.verbs.iter().find(|verb| !VERBS.iter().any(|(known, _)| known == verb)) {
        return Err(format!("verbs: no such verb {verb}"));
    }
    if (text.means == Means::Fault) != text.code.is_some() {
        return Err("code: needed for a fault, and not allowed otherwise".to_owned());
    }
    let compile = |text: Option<String>| text.map(|text| Expression::compile(text, &["status", "body"])).transpose();
    Ok(ErrorRule {
        status: text.status,
        verbs: text.verbs,
        when: compile(text.when)?,
        means: text.means,
        code: text.code,
        retryable: text.retryable,
        detail: compile(text.detail)?,
    })
}

fn check(limits: &Limits) -> Result<(), (&'static str, &'static str)> {
    let in_range = |field, holds: bool, expected| if holds { Ok(()) } else { Err((field, expected)) };
    in_range("request_ms", (10..=600_000).contains(&limits.request_ms), "expected 10 to 600000")?;
    in_range("verb_ms", (10..=600_000).contains(&limits.verb_ms), "expected 10 to 600000")?;
    in_range("answer_bytes_max", (1..=64 << 20).contains(&limits.answer_bytes_max), "expected 1 byte to 64 MiB")?;
    in_range("requests_max", (1..=256).contains(&limits.requests_max), "expected 1 to 256")?;
    in_range("retries_max", limits.retries_max <= 20, "expected 0 to 20")?;
    in_range("backoff_ms_min", limits.backoff_ms_min > 0, "expected at least 1")?;
    in_range("backoff_ms_max", limits.backoff_ms_max >= limits.backoff_ms_min, "expected at least backoff_ms_min")?;
    in_range("poll_ms", (10..=3_600_000).contains(&limits.poll_ms), "expected 10 to 3600000")?;
    in_range("servers_poll_ms", (10..=3_600_000).contains(&limits.servers_poll_ms), "expected 10 to 3600000")?;
    in_range("pages_max", (1..=100_000).contains(&limits.pages_max), "expected 1 to 100000")?;
    in_range("log_bytes_max", limits.log_bytes_max <= 256 << 20, "expected at most 256 MiB")
}
