//! The long form of `service.ready`: the request that shows whether a replica can serve.

use super::document::{number, seconds};
use cpi::text::{Content, Node};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::ToSchema;

const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
/// They describe the connection, which the gateway does itself.
const OWN_HEADERS: [&str; 4] = ["connection", "content-length", "transfer-encoding", "upgrade"];
const HEADERS_MAX: usize = 32;
const HEADER_BYTES_MAX: usize = 4096;
const BODY_BYTES_MAX: usize = 16 << 10;

/// How a service's `ready` path is requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ServiceProbe {
    /// The HTTP method.
    pub method: String,
    /// Its headers, with names in lower case.
    pub headers: BTreeMap<String, String>,
    /// Its body. It is sent as JSON, unless `headers` has a content type.
    pub body: Option<String>,
    /// Its port, if that is not the one of the requests.
    pub port: Option<u16>,
    /// Whether a status of 400 to 499 passes too, for a program without a path that shows its health.
    pub allow_client_errors: bool,
    /// How long one probe may take.
    pub timeout_s: u64,
    /// The time between the probes of a ready replica.
    pub interval_s: u64,
    /// A replica is replaced once its probes or requests have failed for this long.
    pub unready_after_s: u64,
}

impl Default for ServiceProbe {
    fn default() -> Self {
        Self {
            method: "GET".to_owned(),
            headers: BTreeMap::new(),
            body: None,
            port: None,
            allow_client_errors: false,
            // SGLang's `/health` waits up to 20 s for a token.
            timeout_s: 30,
            interval_s: 5,
            unready_after_s: 20,
        }
    }
}

fn method(text: &str) -> Result<String, String> {
    let known = METHODS.into_iter().find(|method| method.eq_ignore_ascii_case(text));
    known.map(str::to_owned).ok_or_else(|| format!("write one of {}", METHODS.join(", ")))
}

fn headers(map: &Node) -> Result<BTreeMap<String, String>, String> {
    if !matches!(&map.content, Content::Map(entries) if entries.len() <= HEADERS_MAX) {
        return Err(format!("write a map of up to {HEADERS_MAX} headers, as in {{ Authorization: Bearer abc }}"));
    }

    let mut headers = BTreeMap::new();
    for entry in map.entries() {
        let name = entry.key.to_ascii_lowercase();
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name || !(1..=200).contains(&name.len()) || OWN_HEADERS.contains(&name.as_str()) {
            return Err(format!("a name has letters, digits and -_., and is none of {}", OWN_HEADERS.join(", ")));
        }

        let value = entry.value.text().map(str::trim).filter(|value| value.len() <= HEADER_BYTES_MAX);
        let Some(value) = value.filter(|value| value.bytes().all(|byte| matches!(byte, b' '..=b'~'))) else {
            return Err(format!("the value of {name} must be one line of ASCII, of at most {HEADER_BYTES_MAX} bytes"));
        };
        headers.insert(name, value.to_owned());
    }
    Ok(headers)
}

fn to_json(node: &Node) -> Value {
    match &node.content {
        _ if node.is_null() => Value::Null,
        Content::Scalar { text, is_plain } => {
            let literal = serde_json::from_str::<Value>(text).ok();
            let literal = literal.filter(|value| *is_plain && (value.is_number() || value.is_boolean()));
            literal.unwrap_or_else(|| Value::from(text.as_str()))
        }
        Content::List(items) => items.iter().map(to_json).collect(),
        Content::Map(entries) => entries.iter().map(|entry| (entry.key.clone(), to_json(&entry.value))).collect(),
    }
}

/// Text stays as it is, and a map or a list becomes JSON.
fn body(value: &Node) -> Result<String, String> {
    let body = value.text().map_or_else(|| to_json(value).to_string(), str::to_owned);
    if body.len() > BODY_BYTES_MAX {
        return Err(format!("write at most {BODY_BYTES_MAX} bytes"));
    }
    Ok(body)
}

impl ServiceProbe {
    pub(super) fn set(&mut self, field: &str, value: &Node) -> Result<(), String> {
        let text = value.text().unwrap_or_default().trim();
        match field {
            "method" => self.method = method(text)?,
            "headers" => self.headers = headers(value)?,
            "body" => self.body = Some(body(value)?),
            "port" => self.port = u16::try_from(number(text, 1..=65_535)?).ok(),
            "allow_client_errors" => self.allow_client_errors = text.parse().map_err(|_| "write true or false")?,
            "timeout" => self.timeout_s = seconds(text)?,
            "interval" => self.interval_s = seconds(text)?,
            "unready_after" => self.unready_after_s = seconds(text)?,
            _ => {
                let fields =
                    "path, method, headers, body, port, allow_client_errors, timeout, interval and unready_after";
                return Err(format!("there is no such field; a probe has {fields}"));
            }
        }
        Ok(())
    }

    /// The value of `ready` that has these settings.
    pub(super) fn block(&self, path: &str) -> Value {
        json!({
            "path": path,
            "method": self.method,
            "headers": self.headers,
            "body": self.body,
            "port": self.port,
            "allow_client_errors": self.allow_client_errors,
            "timeout": self.timeout_s,
            "interval": self.interval_s,
            "unready_after": self.unready_after_s,
        })
    }
}
