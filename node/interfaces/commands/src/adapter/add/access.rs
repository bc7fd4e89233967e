//! The detected connection settings of a platform, and helpers for detecting them.

use super::slurm::Remote;
use crate::exit::{CliError, Exit};
use cpi::text::Node;
use jiff::{SignedDuration, Timestamp};
use reqwest::Url;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use zeroize::Zeroizing;

const FILE_BYTES_MAX: u64 = 8 << 20;
/// A credential that expires sooner gets a warning.
const LASTING: SignedDuration = SignedDuration::from_hours(30 * 24);

/// How to reach a platform.
pub(super) struct Access {
    pub url: Url,
    /// The platform as messages name it.
    pub place: String,
    /// Where the settings came from; completes "connecting to PLACE".
    pub description: String,
    /// Keys of the plugin's configuration. Never secrets.
    pub config: Map<String, Value>,
    /// Keys that yield to those of an existing adapter.
    pub defaults: Map<String, Value>,
    /// The credential for the vault.
    pub secret: Option<Zeroizing<String>>,
    pub warnings: Vec<String>,
    /// The login of `--ssh`.
    pub remote: Option<Remote>,
}

impl Access {
    /// `key` is the configuration key of the address.
    pub fn new(key: &str, address: &str) -> Result<Self, CliError> {
        let scheme = address.trim_start().split(':').next().unwrap_or_default().to_lowercase();
        if !matches!(scheme.as_str(), "https" | "http" | "unix") {
            return Err(CliError::usage("the platform's address must begin with https:// or http://"));
        }
        // The text is not repeated, because it may hold a password.
        let url = Url::parse(address)
            .map_err(|error| CliError::usage(format!("the platform's address is invalid: {error}")))?;
        if url.password().is_some() {
            return Err(CliError::usage("the platform's address must not contain a password"));
        }
        let mut access = Self::at(url.to_string(), url);
        access.set(key, address.trim_end_matches('/'));
        Ok(access)
    }

    /// A platform without an API. `url` is its login node's, if that is known.
    pub fn of_commands(place: &str, url: Option<Url>) -> Result<Self, CliError> {
        let url = url.map_or_else(|| Url::parse("ssh://localhost:22"), Ok);
        Ok(Self::at(place.to_owned(), url.map_err(|error| CliError::failed(Exit::Failed, &error))?))
    }

    fn at(place: String, url: Url) -> Self {
        Self {
            url,
            place,
            description: String::new(),
            config: Map::new(),
            defaults: Map::from_iter([("runner".to_owned(), json!("download"))]),
            secret: None,
            warnings: Vec::new(),
            remote: None,
        }
    }

    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.config.insert(key.to_owned(), value.into());
    }

    /// Sets a key if there is a value.
    pub fn set_some(&mut self, key: &str, value: Option<&str>) {
        self.config.extend(value.map(|value| (key.to_owned(), json!(value))));
    }

    /// Stores a token. If it is a JWT that expires soon, warns with `advice`.
    pub fn set_token(&mut self, token: &str, advice: &str) -> Result<(), CliError> {
        let expires = jwt_claims(token)["exp"].as_i64().and_then(|second| Timestamp::from_second(second).ok());
        self.secret = Some(Zeroizing::new(token.trim().to_owned()));
        expires.map_or(Ok(()), |expires| self.check_expiry("token", expires, advice))
    }

    pub fn check_expiry(&mut self, what: &str, expires: Timestamp, advice: &str) -> Result<(), CliError> {
        let left = expires.duration_since(Timestamp::now());
        if left.is_negative() {
            return Err(usage(format!("the {what} expired at {expires}"), advice));
        }
        if left < LASTING {
            let left = crate::output::age(left.as_secs());
            self.warnings.push(format!("the {what} expires in {left}, and the adapter then stops working; {advice}"));
        }
        Ok(())
    }

    /// Warns that a setting which disables certificate checks has no effect.
    pub fn ignore_skip_verify(&mut self, setting: &str) {
        self.warnings.push(format!("{setting} is ignored: the certificate is verified, so pass its CA with --cacert"));
    }
}

/// The environment variables, without empty ones.
pub(super) struct Environment(pub BTreeMap<String, String>);

impl Environment {
    pub fn of_process() -> Self {
        Self(
            std::env::vars_os()
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
                .collect(),
        )
    }

    /// A file with CRLF that the shell has sourced leaves a CR in each value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim_end_matches(['\r', '\n'])).filter(|value| !value.is_empty())
    }

    pub fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// A path below the home folder.
    pub fn in_home(&self, path: &str) -> Option<PathBuf> {
        Some(Path::new(self.get("HOME")?).join(path))
    }

    /// Searches `PATH`.
    pub fn program(&self, name: &str) -> Option<PathBuf> {
        let found =
            std::env::split_paths(self.get("PATH")?).map(|folder| folder.join(name)).find(|path| path.is_file());
        std::path::absolute(found?).ok()
    }

    /// A command line that runs `program` with these variables. Plugins start with an empty environment.
    pub fn command(&self, names: &[&str], more: Vec<String>, program: &Path) -> Vec<String> {
        let variables = names.iter().filter_map(|name| Some(format!("{name}={}", self.get(name)?)));
        let words = ["/usr/bin/env".to_owned()].into_iter().chain(variables).chain(more);
        words.chain([program.display().to_string()]).collect()
    }
}

/// Runs a command line with an empty environment, as a plugin would. Returns its output, or why it failed.
pub(super) fn output_of(words: &[String]) -> Result<Zeroizing<String>, String> {
    let (program, arguments) = words.split_first().ok_or("the command is empty")?;
    let output = Command::new(program).args(arguments).env_clear().stdin(Stdio::null()).output();
    let output = output.map_err(|error| error.to_string())?;
    if output.status.success() {
        return String::from_utf8(output.stdout).map(Zeroizing::new).map_err(|_| "its output is not text".to_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(errors.lines().rfind(|line| !line.trim().is_empty()).map_or_else(|| output.status.to_string(), str::to_owned))
}

pub(super) fn usage(message: impl Into<String>, hint: &str) -> CliError {
    CliError::Usage { message: message.into(), hint: Some(hint.to_owned()) }
}

pub(super) fn read_file(path: &Path) -> Result<Zeroizing<String>, CliError> {
    crate::read_text(&absolute(path)?, FILE_BYTES_MAX).map(Zeroizing::new)
}

/// The node's working folder is not this command's.
pub(super) fn absolute(path: &Path) -> Result<String, CliError> {
    let whole = std::path::absolute(path).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
    Ok(whole.display().to_string())
}

/// Reads a YAML or JSON file. `None` if it is empty.
pub(super) fn read_yaml(path: &Path) -> Result<Option<Node>, CliError> {
    let documents = cpi::text::parse_yaml(&read_file(path)?);
    Ok(documents.map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?.roots.into_iter().next())
}

/// The text of a key, unless it is empty.
pub(super) fn text<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.get(key)?.text().filter(|text| !text.is_empty())
}

/// A boolean as YAML 1.1 and environment variables spell it.
pub(super) fn boolean(text: Option<&str>) -> Option<bool> {
    match text?.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" | "1" => Some(true),
        "false" | "no" | "off" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// The unverified claims of a JWT; null for any other token.
pub(super) fn jwt_claims(token: &str) -> Value {
    let payload = token.split('.').nth(1).unwrap_or_default().trim_end_matches('=');
    let json = data_encoding::BASE64URL_NOPAD.decode(payload.as_bytes()).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

pub(super) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Asks for a password on the terminal. `hint` says how else to give it.
pub(super) fn ask_password(user: &str, hint: &str) -> Result<Zeroizing<String>, CliError> {
    if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        return Err(usage(format!("found no password for {user}"), hint));
    }
    crate::secret::read("Password").map(Zeroizing::new)
}
