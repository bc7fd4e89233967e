//! Input files of a simulation: sites, links, servers, tasks as CSV, the policy as TOML. See `docs/internals/simulator.md`.

mod links;
mod servers;
mod sites;
mod table;
mod tasks;

pub use links::{Pairs, read_pairs};
pub use servers::{Access, ServerRow, Spread, read_servers, spread_servers};
pub use sites::{Site, read_sites};
pub use table::{InputError, Row, Table};
pub use tasks::{TaskExtra, TaskRow, read_tasks, read_tasks_with_extras};

use consensus_core::negotiation::NegotiationConfig;
use std::path::Path;

/// The default policy, in the format that [`read_policy`] reads.
pub fn default_policy() -> String {
    toml::to_string(&NegotiationConfig::default()).expect("a policy has only plain fields")
}

/// Reads a policy: a [`NegotiationConfig`] in TOML. Omitted keys keep their defaults.
///
/// # Errors
/// [`InputError`] with the file, line and column.
pub fn read_policy(path: &Path) -> Result<NegotiationConfig, InputError> {
    let file = path.display().to_string();
    let text = std::fs::read_to_string(path).map_err(|source| InputError::Open { file: file.clone(), source })?;
    policy_of(file, &text)
}

fn policy_of(file: String, text: &str) -> Result<NegotiationConfig, InputError> {
    toml::from_str(text).map_err(|error| {
        let before = error.span().map_or("", |span| &text[..span.start.min(text.len())]);
        let line = before.matches('\n').count() as u64 + 1;
        let column = before.rsplit('\n').next().map_or(1, |rest| rest.chars().count() + 1);
        InputError::Policy { file, line, column, what: error.message().to_owned() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_policy_parses_as_the_default() {
        let text = default_policy();
        assert_eq!(policy_of("policy.toml".to_owned(), &text).unwrap(), NegotiationConfig::default());
        for key in ["wave_size", "[provider]", "[weights]", "[custody]"] {
            assert!(text.contains(key), "{key} is missing:\n{text}");
        }
    }

    #[test]
    fn a_node_only_key_is_rejected_with_its_position() {
        let error =
            policy_of("policy.toml".to_owned(), "wave_size = 4\nask_timeout_ms = 100\n").unwrap_err().to_string();
        assert!(error.starts_with("policy.toml, line 2, column 1: ") && error.contains("ask_timeout_ms"), "{error}");
    }
}
