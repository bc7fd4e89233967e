//! Conversions between contract and wire types for mounted and cached folders.

use super::tasks::{digest, path_text};
use super::{WireError, list, proto, text};
use adapter_contract::contract::RunInput;
use adapter_contract::job::{FolderParts, RunMount};
use std::collections::BTreeMap;

/// The variable of a run's `env` that carries its mounts to a plugin or runner, as JSON.
pub const MOUNTS_VARIABLE: &str = "CAUSEWAY_MOUNTS";

/// Writes `mounts` into a run's `env`, in place of any that its task has put there.
pub fn write_mounts(mounts: &[RunMount], env: &mut BTreeMap<String, String>) -> Result<(), WireError> {
    env.remove(MOUNTS_VARIABLE);
    if !mounts.is_empty() {
        let json = serde_json::to_string(mounts).map_err(|_| WireError::new(MOUNTS_VARIABLE, "paths in UTF-8"))?;
        env.insert(MOUNTS_VARIABLE.to_owned(), json);
    }
    Ok(())
}

/// Parses the value of [`MOUNTS_VARIABLE`].
pub fn read_mounts(value: Option<String>) -> Result<Vec<RunMount>, WireError> {
    let parse = |json: String| serde_json::from_str(&json).map_err(|_| WireError::new(MOUNTS_VARIABLE, "a JSON list"));
    value.map_or_else(|| Ok(Vec::new()), parse)
}

impl From<FolderParts> for proto::FolderParts {
    fn from(parts: FolderParts) -> Self {
        let input = |input: RunInput| proto::Input {
            path: input.path,
            source: path_text(&input.source),
            digest: input.digest.0.to_vec(),
            executable: input.executable,
        };
        Self {
            files: parts.files.into_iter().map(input).collect(),
            archives: parts.archives.into_iter().map(input).collect(),
        }
    }
}

impl TryFrom<proto::FolderParts> for FolderParts {
    type Error = WireError;
    fn try_from(wire: proto::FolderParts) -> Result<Self, WireError> {
        let input = |input: proto::Input| -> Result<RunInput, WireError> {
            Ok(RunInput {
                path: text("parts.path", input.path)?,
                source: text("parts.source", input.source)?.into(),
                digest: digest("parts.digest", &input.digest)?,
                executable: input.executable,
            })
        };
        Ok(Self {
            files: list("parts.files", wire.files, input)?,
            archives: list("parts.archives", wire.archives, input)?,
        })
    }
}
