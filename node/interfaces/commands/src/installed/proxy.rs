//! Hands this command's proxy variables to a systemd service, which does not inherit them.

use adapter_contract::vault::replace_file;
use adapter_dial::{EXCEPTION_VARIABLES, PROXY_VARIABLES};
use anyhow::Context as _;
use std::path::Path;

const HEADER: &str = "# The HTTP proxy of a Causeway service. Restart the service after a change.\n";

/// The proxy variables that are set. It has no `Debug`, because it may hold a password.
pub struct ProxyEnvironment {
    /// Begins with the variable that counts.
    variables: Vec<(&'static str, String)>,
}

impl ProxyEnvironment {
    /// Those of this process; `None` if it has no proxy.
    pub fn current() -> Option<Self> {
        Self::from_variables(&|name| std::env::var(name).ok())
    }

    fn from_variables(read: &dyn Fn(&str) -> Option<String>) -> Option<Self> {
        let value = |name| Some((name, read(name).filter(|text| !text.trim().is_empty())?));

        let mut variables: Vec<_> = PROXY_VARIABLES.into_iter().filter_map(value).collect();
        if variables.is_empty() {
            return None;
        }
        variables.extend(EXCEPTION_VARIABLES.into_iter().filter_map(value));
        Some(Self { variables })
    }

    /// The name of the variable that counts.
    pub fn variable(&self) -> &'static str {
        self.variables[0].0
    }

    /// Writes a file for systemd's `EnvironmentFile=`, which only its owner can read.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let write = || {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            replace_file(path, self.render().as_bytes())
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    fn render(&self) -> String {
        let mut text = HEADER.to_owned();
        for (name, value) in &self.variables {
            // systemd and the shell read a value in double quotes the same way.
            let mut escaped = value.trim().to_owned();
            for special in ['\\', '"', '`', '$'] {
                escaped = escaped.replace(special, &format!("\\{special}"));
            }
            text.push_str(&format!("{name}=\"{escaped}\"\n"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;
    use std::process::Command;

    #[test]
    fn the_file_is_private_and_keeps_special_characters() {
        let url = r#"http://u:a"b\c$HOME`d'#@proxy:3128"#;
        let read = |name: &str| match name {
            "HTTPS_PROXY" => Some(url.to_owned()),
            "no_proxy" => Some("a, b".to_owned()),
            _ => None,
        };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/proxy.env");

        ProxyEnvironment::from_variables(&read).unwrap().write(&path).unwrap();

        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        let script = r#". "$0"; printf '%s|%s' "$HTTPS_PROXY" "$no_proxy""#;
        let printed = Command::new("/bin/sh").args(["-c", script]).arg(&path).output().unwrap().stdout;
        assert_eq!(String::from_utf8(printed).unwrap(), format!("{url}|a, b"));
    }

    #[test]
    fn exceptions_alone_are_no_proxy() {
        let read = |name: &str| Some(if name == "NO_PROXY" { "a" } else { " " }.to_owned());
        assert!(ProxyEnvironment::from_variables(&read).is_none());
    }
}
