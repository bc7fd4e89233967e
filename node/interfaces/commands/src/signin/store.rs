//! The file of saved contexts. It holds tokens, so only its owner may read it.

use crate::exit::CliError;
use adapter_contract::platform::{create_mode, create_private_folder, shared_mode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 1 << 20;

/// How a context's token was obtained.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Method {
    Password,
    Sso,
    #[default]
    Token,
}

/// A login at one node.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Saved {
    /// The node's base URL, and the only one to which the token is sent.
    pub address: String,
    pub region: String,
    pub user: String,
    #[serde(default)]
    pub method: Method,
    pub ca_file: Option<PathBuf>,
    /// The data folder of a node on this machine, through which its pinned certificate and its files are found.
    pub data_dir: Option<PathBuf>,
    pub project: Option<String>,
    /// `None` after `logout`.
    pub token: Option<String>,
    pub expires_at: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Contexts {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Saved>,
}

fn unusable(path: &Path, cause: impl std::fmt::Display) -> CliError {
    CliError::Usage {
        message: format!("cannot use the saved contexts in {}: {cause}", path.display()),
        hint: Some("correct the file, or delete it and log in again".to_owned()),
    }
}

impl Contexts {
    /// Reads the file. A damaged one is an error, because ignoring it could make a command use the node's API key.
    pub fn read(path: &Path) -> Result<Self, CliError> {
        let metadata = match path.metadata() {
            Ok(metadata) => metadata,
            // `sudo -u` can leave HOME at another user's folder.
            Err(error) if is_absent(&error) => return Ok(Self::default()),
            Err(error) => return Err(unusable(path, error)),
        };
        if !metadata.is_file() || metadata.len() > BYTES_MAX {
            return Err(unusable(path, format!("expected a file of at most {BYTES_MAX} bytes")));
        }
        if shared_mode(&metadata).is_some() {
            return Err(CliError::Usage {
                message: format!("{} holds tokens, and other users have access to it", path.display()),
                hint: Some(format!("run `chmod 600 {}`", path.display())),
            });
        }
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| unusable(path, error))?;
        let text = cpi::text::decode(&bytes).map_err(|error| unusable(path, error))?;
        let contexts: Self = toml::from_str(&text).map_err(|error| {
            // The error's own text quotes the line, which may hold a token.
            let before = text.as_bytes().iter().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| **byte == b'\n').count() + 1;
            let cause = Some(error.message()).filter(|text| !text.contains(node_api::access::TOKEN_PREFIX));
            unusable(path, format!("line {line}: {}", cause.unwrap_or("a token is in the wrong place")))
        })?;
        let is_url = |address: &str| address.starts_with("https://") || address.starts_with("http://");
        if let Some((name, _)) = contexts.contexts.iter().find(|(_, saved)| !is_url(&saved.address)) {
            return Err(unusable(path, format!("the address of {name} does not begin with https:// or http://")));
        }
        match &contexts.current {
            Some(name) if !contexts.contexts.contains_key(name) => {
                Err(unusable(path, format!("`current` is {name:?}, and there is no such context")))
            }
            _ => Ok(contexts),
        }
    }

    /// Changes the file atomically, under a lock that excludes other commands.
    pub fn update<T>(path: &Path, change: impl FnOnce(&mut Self) -> Result<T, CliError>) -> Result<T, CliError> {
        // Replace the target of a symbolic link, not the link.
        let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let folder = path.parent().unwrap_or(Path::new("."));
        let failed = |error| CliError::Other(anyhow::Error::new(error).context(format!("writing {}", path.display())));
        create_private_folder(folder).map_err(failed)?;
        let lock = create_mode(0o600).create(true).read(true).append(true).open(path.with_extension("lock"));
        let lock = lock.map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut contexts = Self::read(path)?;
        let result = change(&mut contexts)?;
        let text = toml::to_string(&contexts).map_err(|error| unusable(path, error))?;
        adapter_contract::vault::replace_file(path, text.as_bytes()).map_err(failed)?;
        Ok(result)
    }

    pub fn get(&self, name: &str) -> Result<&Saved, CliError> {
        self.contexts.get(name).ok_or_else(|| {
            CliError::NotFound(format!("there is no context {name:?}; `causeway context list` shows the saved ones"))
        })
    }
}

fn is_absent(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    matches!(error.kind(), NotFound | NotADirectory | PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn add(path: &Path, name: &str) {
        let token = Some("cwk_1.secret".to_owned());
        let saved = Saved { address: "https://a:1".to_owned(), token, ..Saved::default() };
        Contexts::update(path, |all| Ok(all.contexts.insert(name.to_owned(), saved))).unwrap();
    }

    #[test]
    fn concurrent_changes_are_all_kept_in_a_private_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("causeway/contexts.toml");
        std::thread::scope(|scope| (0..8).for_each(|at| drop(scope.spawn(move || add(path, &format!("u.{at}@r"))))));
        assert_eq!(Contexts::read(path).unwrap().contexts.len(), 8);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(Contexts::read(path).err().unwrap().hint().unwrap().contains("chmod 600"));
    }

    #[test]
    fn an_edited_file_is_read_or_refused_without_showing_its_token() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("contexts.toml");
        add(path, "a");
        let text = std::fs::read_to_string(path).unwrap();
        std::fs::write(path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        assert_eq!(Contexts::read(path).unwrap().contexts["a"].token.as_deref(), Some("cwk_1.secret"));
        for (edited, cause) in [
            (text.replace("secret\"", "secret"), "line 6"),
            (text.replace("method = \"token\"\ntoken", "method"), "line 5"),
            (text.replace("address", "adress"), "adress"),
            (text.replace("https://", ""), "https://"),
            (format!("current = \"b\"\n{text}"), "no such context"),
        ] {
            std::fs::write(path, edited).unwrap();
            let error = Contexts::read(path).err().unwrap().to_string();
            assert!(error.contains(cause) && !error.contains("secret"), "{error}");
        }
    }
}
