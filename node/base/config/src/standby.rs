//! The `[standby]` section, which is kept in [`crate::AddedKeys`].

use crate::ConfigProblem;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use toml::{Table, Value};

pub(crate) const KEY: &str = "standby";

/// The part of the reference configuration.
pub(crate) const EXAMPLE: &str = r#"[standby]                              # a second node for this region; see docs/standby.md
listen = "0.0.0.0:7483"                # IP:PORT for the other node (TCP, mutual TLS); opened only with a standby, an invitation or a secret_file
advertise = ""                         # HOST:PORT at which the other node reaches it; empty for this machine's address
url = ""                               # how clients reach this node's API; empty for the address of [http]
secret_file = ""                       # a secret that both machines have, for `standby join --from` without an invitation
"#;

/// How the two nodes of a region reach each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct StandbySection {
    /// The address on which this node accepts the other.
    pub listen: String,
    /// How the other node reaches it; empty for this machine's address.
    pub advertise: String,
    /// How clients reach this node's API; empty for the address of `[http]`.
    pub url: String,
    /// A file with a secret that admits a standby without an invitation; empty for none.
    pub secret_file: PathBuf,
}

impl Default for StandbySection {
    fn default() -> Self {
        Self {
            listen: "0.0.0.0:7483".to_owned(),
            advertise: String::new(),
            url: String::new(),
            secret_file: PathBuf::new(),
        }
    }
}

/// Applies a variable or flag to `table`, and returns whether `key` belongs to this section.
pub(crate) fn set(table: &mut Option<Value>, key: &str, text: &str) -> bool {
    let Some(key) = key.strip_prefix("standby.") else { return false };
    if let Value::Table(table) = table.get_or_insert_with(|| Value::Table(Table::new())) {
        table.insert(key.to_owned(), Value::String(text.to_owned()));
    }
    true
}

/// Stores the table in `section`, or returns its problem.
pub(crate) fn apply(table: Option<Value>, section: &mut StandbySection) -> Option<ConfigProblem> {
    let problem = |key: String, message: String| ConfigProblem { place: String::new(), key, message, hint: None };
    *section = match table?.try_into::<StandbySection>() {
        Ok(parsed) => parsed,
        Err(error) => return Some(problem(KEY.to_owned(), error.to_string().trim().replace('\n', " "))),
    };
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
    let is_url = ["http://", "https://"].iter().any(|scheme| section.url.starts_with(scheme)) && is_plain(&section.url);
    let is_address = section.advertise.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && is_plain(host) && !host.contains('/') && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    let checks = [
        ("listen", section.listen.parse::<SocketAddr>().is_ok(), "IP:PORT"),
        ("advertise", section.advertise.is_empty() || is_address, "HOST:PORT"),
        ("url", section.url.is_empty() || is_url, "an https:// or http:// URL"),
    ];
    let (key, _, expected) = checks.into_iter().find(|(_, is_valid, _)| !is_valid)?;
    Some(problem(format!("{KEY}.{key}"), format!("expected {expected}")))
}

/// The section as text to append to a configuration file. Empty if it has the defaults.
pub(crate) fn to_toml(section: &StandbySection) -> String {
    if *section == StandbySection::default() {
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
        let variable = ("CAUSEWAY_STANDBY__ADVERTISE", "node-0.causeway:7483");
        let loaded = load("[standby]\nlisten = '127.0.0.1:0'\n", &[variable], &[]).unwrap();
        assert_eq!(loaded.added_keys().standby.advertise, variable.1);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load_file(&text).unwrap().added_keys(), loaded.added_keys());
        }
        assert_eq!(load_file(super::EXAMPLE).unwrap().added_keys(), &crate::AddedKeys::default());
        for (line, cause) in
            [("port = 1", "unknown field `port`"), ("listen = 'a'", "IP:PORT"), ("advertise = 'a'", "HOST:PORT")]
        {
            let error = load_file(&format!("[standby]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
