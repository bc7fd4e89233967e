//! The `[transfers]` section, which is kept in [`crate::AddedKeys`].

use crate::ConfigProblem;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

pub(crate) const KEY: &str = "transfers";

/// The part of the reference configuration.
pub(crate) const EXAMPLE: &str = r#"[transfers]                            # of files between regions; see docs/transfers.md
send_bytes_per_second = 0              # cap on all that this node sends; 0 for none, or at least 100000
receive_bytes_per_second = 0           # cap on all that it fetches
streams = 8                            # parallel streams from each region for one file, 1 to 32
window_bytes = 134217728               # chunks that are requested and not yet written, for all files together, 8 MiB to 4 GiB
direct = true                          # false: fetch over the mesh's connection only, without TCP connections of their own
congestion_control = "bbr"             # of those connections, if the kernel allows it; "" for its default
"#;

/// How files travel between regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct TransfersSection {
    /// Cap on what this node sends; 0 for none.
    pub send_bytes_per_second: u64,
    /// Cap on what this node fetches; 0 for none.
    pub receive_bytes_per_second: u64,
    /// Parallel streams from each region for one file.
    pub streams: usize,
    /// Bytes that are requested and not yet written, for all files together.
    pub window_bytes: u64,
    /// Whether a fetch opens TCP connections of its own.
    pub direct: bool,
    /// The algorithm with which this node sends on such connections; empty for the kernel's default.
    pub congestion_control: String,
}

impl Default for TransfersSection {
    fn default() -> Self {
        Self {
            send_bytes_per_second: 0,
            receive_bytes_per_second: 0,
            streams: 8,
            window_bytes: 128 << 20,
            direct: true,
            congestion_control: "bbr".to_owned(),
        }
    }
}

/// Applies a variable or flag to `table`, and returns whether `key` belongs to this section.
pub(crate) fn set(table: &mut Option<Value>, key: &str, text: &str) -> bool {
    let Some(key) = key.strip_prefix("transfers.") else { return false };
    let value = text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Boolean));
    if let Value::Table(table) = table.get_or_insert_with(|| Value::Table(Table::new())) {
        table.insert(key.to_owned(), value.unwrap_or_else(|_| Value::String(text.to_owned())));
    }
    true
}

/// Stores the table in `section`, or returns its problem.
pub(crate) fn apply(table: Option<Value>, section: &mut TransfersSection) -> Option<ConfigProblem> {
    let problem = |key: String, message: String| ConfigProblem { place: String::new(), key, message, hint: None };
    *section = match table?.try_into::<TransfersSection>() {
        Ok(parsed) => parsed,
        Err(error) => return Some(problem(KEY.to_owned(), error.to_string().trim().replace('\n', " "))),
    };
    let is_rate = |rate: u64| rate == 0 || rate >= 100_000;
    let checks = [
        ("send_bytes_per_second", is_rate(section.send_bytes_per_second), "0, or at least 100000"),
        ("receive_bytes_per_second", is_rate(section.receive_bytes_per_second), "0, or at least 100000"),
        ("streams", (1..=32).contains(&section.streams), "1 to 32"),
        ("window_bytes", (8_u64 << 20..=4_u64 << 30).contains(&section.window_bytes), "8388608 to 4294967296"),
        ("congestion_control", section.congestion_control.len() < 16, "a name such as `bbr` or `cubic`"),
    ];
    let (key, _, expected) = checks.into_iter().find(|(_, is_valid, _)| !is_valid)?;
    Some(problem(format!("{KEY}.{key}"), format!("expected {expected}")))
}

/// The section as text to append to a configuration file. Empty if it has the defaults.
pub(crate) fn to_toml(section: &TransfersSection) -> String {
    if *section == TransfersSection::default() {
        return String::new();
    }
    format!("\n[{KEY}]\n{}", Table::try_from(section).expect("the section has only plain fields"))
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::{load, load_file};

    #[test]
    fn transfers_are_checked_and_survive_printing_and_backups() {
        let env = [("CAUSEWAY_TRANSFERS__DIRECT", "false")];
        let loaded = load("[transfers]\nstreams = 2\n", &env, &["transfers.streams=3"]).unwrap();
        assert_eq!((loaded.added_keys().transfers.streams, loaded.added_keys().transfers.direct), (3, false));
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load_file(&text).unwrap().added_keys(), loaded.added_keys());
        }
        assert_eq!(load_file(super::EXAMPLE).unwrap().added_keys(), &crate::AddedKeys::default());
        for (line, cause) in [("stream = 2", "unknown field `stream`"), ("streams = 0", "expected 1 to 32")] {
            let error = load_file(&format!("[transfers]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
