//! The `[gateway]` section, which is kept in [`crate::AddedKeys`].

use crate::ConfigProblem;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use toml::{Table, Value};

pub(crate) const KEY: &str = "gateway";

/// The part of the reference configuration.
pub(crate) const EXAMPLE: &str = r#"[gateway]                              # requests to services; see docs/gateway.md
listen = ""                            # IP:PORT for services without a model, with the TLS settings of [http]; empty for none
url = ""                               # how clients reach that listener, if not by its address
body_bytes_max = 33554432              # the largest request, 1024 to 268435456; larger ones get 413
queue_max = 1024                       # requests that may wait for a replica of one service; further ones get 429
queue_timeout_s = 600                  # how long they wait, 1 to 86400; then they get 503
"#;

/// How the node serves requests to services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ServiceGatewaySection {
    /// The address for services without a model; empty for none.
    pub listen: String,
    /// How clients reach that listener; empty for its address.
    pub url: String,
    /// The largest body of a request.
    pub body_bytes_max: usize,
    /// The requests that may wait for a replica of one service.
    pub queue_max: u32,
    /// How long they wait.
    pub queue_timeout_s: u64,
}

impl Default for ServiceGatewaySection {
    fn default() -> Self {
        Self {
            listen: String::new(),
            url: String::new(),
            body_bytes_max: 32 << 20,
            queue_max: 1024,
            queue_timeout_s: 600,
        }
    }
}

/// Applies a variable or flag to `table`, and returns whether `key` belongs to this section.
pub(crate) fn set(table: &mut Option<Value>, key: &str, text: &str) -> bool {
    let Some(key) = key.strip_prefix("gateway.") else { return false };
    if let Value::Table(table) = table.get_or_insert_with(|| Value::Table(Table::new())) {
        table.insert(key.to_owned(), text.parse().map_or_else(|_| Value::String(text.to_owned()), Value::Integer));
    }
    true
}

/// Stores the table in `section`, or returns its problem.
pub(crate) fn apply(table: Option<Value>, section: &mut ServiceGatewaySection) -> Option<ConfigProblem> {
    let problem = |key: String, message: String| ConfigProblem { place: String::new(), key, message, hint: None };
    *section = match table?.try_into::<ServiceGatewaySection>() {
        Ok(parsed) => parsed,
        Err(error) => return Some(problem(KEY.to_owned(), error.to_string().trim().replace('\n', " "))),
    };
    let is_url = ["http://", "https://"].iter().any(|scheme| section.url.starts_with(scheme));
    let checks = [
        ("listen", section.listen.is_empty() || section.listen.parse::<SocketAddr>().is_ok(), "IP:PORT"),
        ("url", section.url.is_empty() || is_url, "an https:// or http:// URL"),
        ("body_bytes_max", (1024..=256 << 20).contains(&section.body_bytes_max), "1024 to 268435456"),
        ("queue_max", (1..=1_000_000).contains(&section.queue_max), "1 to 1000000"),
        ("queue_timeout_s", (1..=86_400).contains(&section.queue_timeout_s), "1 to 86400"),
    ];
    let (key, _, expected) = checks.into_iter().find(|(_, is_valid, _)| !is_valid)?;
    Some(problem(format!("{KEY}.{key}"), format!("expected {expected}")))
}

/// The section as text to append to a configuration file. Empty if it has the defaults.
pub(crate) fn to_toml(section: &ServiceGatewaySection) -> String {
    if *section == ServiceGatewaySection::default() {
        return String::new();
    }
    format!("\n[{KEY}]\n{}", Table::try_from(section).expect("the section has only plain fields"))
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::{load, load_file};

    #[test]
    fn the_section_is_checked_and_survives_printing_and_backups() {
        let loaded = load("[gateway]\nlisten = '127.0.0.1:0'\n", &[("CAUSEWAY_GATEWAY__QUEUE_MAX", "7")], &[]).unwrap();
        assert_eq!(loaded.added_keys().gateway.queue_max, 7);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load_file(&text).unwrap().added_keys(), loaded.added_keys());
        }
        assert_eq!(load_file(super::EXAMPLE).unwrap().added_keys(), &crate::AddedKeys::default());
        for (line, cause) in
            [("port = 1", "unknown field `port`"), ("listen = 'a'", "IP:PORT"), ("queue_max = 0", "1 to")]
        {
            let error = load_file(&format!("[gateway]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
