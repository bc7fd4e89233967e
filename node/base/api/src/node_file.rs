//! Discovery files, which let the CLI find the nodes that run on the same machine.
//!
//! A node writes two identical files, readable only by their owner: `node.json` in its data folder, and
//! `<region>-<pid>.json` in a per-user folder. That folder is `CAUSEWAY_NODES_DIR` if set, else
//! `$XDG_RUNTIME_DIR/causeway/nodes`, else `/run/causeway/nodes` for root and `~/.local/state/causeway/nodes` for other
//! users. The files hold no secret, only the path of the API key file.

use adapter_contract::platform::{create_mode, create_private_folder, is_root};
use serde::{Deserialize, Serialize};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Connection details of a running node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// Its region.
    pub region: String,
    /// Its PID.
    pub pid: u32,
    /// When it started, RFC 3339 UTC.
    pub started_at: String,
    /// Base URL of its HTTP interface.
    pub url: String,
    /// The file with its API key.
    pub api_key_file: PathBuf,
    /// A copy of the certificate that the node currently serves, if it uses TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The file from which the node loads that certificate and its renewals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<PathBuf>,
    /// Multiaddresses its mesh listens on.
    #[serde(default)]
    pub mesh: Vec<String>,
    /// Its data folder.
    pub data_dir: PathBuf,
    /// The vault of its plugins' credentials.
    pub vault: PathBuf,
    /// The file of the vault's key.
    pub vault_key: PathBuf,
    /// Folder of the certificate authority for remote plugins.
    pub passes_dir: PathBuf,
    /// The `HOST:PORT` of the plugin listener, if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugin_address: Option<String>,
}

/// The files of a running node; they are removed when this is dropped.
#[derive(Debug)]
pub struct Published {
    paths: Vec<PathBuf>,
}

impl Drop for Published {
    fn drop(&mut self) {
        for path in &self.paths {
            let _ = std::fs::remove_file(path);
        }
    }
}

impl Published {
    /// Leaves the file in the data folder when this is dropped.
    pub fn keep_in_data_folder(&mut self) {
        self.paths.retain(|path| !path.ends_with("node.json"));
    }

    /// Rewrites the files of the same process, without a moment in which they are missing.
    pub fn replace(mut self, file: &NodeFile) -> std::io::Result<Self> {
        let published = file.publish()?;
        self.paths.clear();
        Ok(published)
    }
}

impl NodeFile {
    /// Writes both files.
    ///
    /// # Errors
    /// Fails if the file in the data folder cannot be written. A failure in the per-user folder is only logged.
    pub fn publish(&self) -> std::io::Result<Published> {
        let mut paths = vec![self.data_dir.join("node.json")];
        self.write(&paths[0])?;
        if let Some(folder) = nodes_dirs().first() {
            let path = folder.join(format!("{}-{}.json", self.region, self.pid));
            let written = create_private_folder(folder).and_then(|()| self.write(&path));
            match written {
                Ok(()) => paths.push(path),
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "failed to write the node file; the CLI will not discover this node")
                }
            }
        }
        Ok(Published { paths })
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let staged = path.with_extension(format!("json.{}", self.pid));
        let _ = std::fs::remove_file(&staged);
        let mut file = create_mode(0o600).write(true).create_new(true).open(&staged)?;
        file.write_all(&serde_json::to_vec_pretty(self).expect("a node file has only plain fields"))?;
        std::fs::rename(&staged, path)
    }

    /// Reads one file.
    ///
    /// # Errors
    /// It is missing or not a node file.
    pub fn read(path: &Path) -> std::io::Result<Self> {
        let bytes = std::fs::read(path)?;
        serde_json::from_slice(&bytes).map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, error))
    }

    /// Whether the process is still running. A zombie (exited but not yet reaped) is not.
    pub fn is_alive(&self) -> bool {
        let stat = std::fs::read(format!("/proc/{}/stat", self.pid)).unwrap_or_default();
        // The command name in parentheses may contain anything; the state follows the last `)`.
        let state = stat.iter().rposition(|&byte| byte == b')').and_then(|end| stat.get(end + 2));
        state.is_some_and(|state| !matches!(state, b'Z' | b'X'))
    }

    /// Returns this user's running nodes, sorted by region. Removes the files of dead nodes.
    pub fn running() -> Vec<Self> {
        let folders = nodes_dirs();
        let entries = folders.iter().filter_map(|folder| std::fs::read_dir(folder).ok()).flatten().flatten();
        let mut out = Vec::new();
        for path in entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "json")) {
            match Self::read(&path) {
                Ok(node) if node.is_alive() => out.push(node),
                Ok(_) => drop(std::fs::remove_file(&path)),
                Err(_) => {}
            }
        }
        out.sort_by(|a, b| (&a.region, a.pid).cmp(&(&b.region, b.pid)));
        out
    }
}

/// The per-user folders of node files. A node writes to the first, and the CLI reads all of them, because a service has
/// no login session while the user's shell does.
fn nodes_dirs() -> Vec<PathBuf> {
    let folder = |name: &str| std::env::var_os(name).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    if let Some(only) = folder("CAUSEWAY_NODES_DIR") {
        return vec![only];
    }
    let lasting = if is_root() {
        Some(PathBuf::from("/run/causeway/nodes"))
    } else {
        folder("HOME").map(|home| home.join(".local/state/causeway/nodes"))
    };
    in_order(folder("XDG_RUNTIME_DIR"), lasting)
}

fn in_order(session: Option<PathBuf>, lasting: Option<PathBuf>) -> Vec<PathBuf> {
    session.map(|runtime| runtime.join("causeway/nodes")).into_iter().chain(lasting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_but_unreaped_node_is_not_alive() {
        let mut process = std::process::Command::new("sleep").arg("60").spawn().expect("it starts");
        let node = NodeFile {
            region: "dalian".to_owned(),
            pid: process.id(),
            started_at: "2026-01-01T00:00:00Z".to_owned(),
            url: "http://127.0.0.1:1".to_owned(),
            api_key_file: PathBuf::new(),
            ca_file: None,
            tls_cert: None,
            mesh: Vec::new(),
            data_dir: PathBuf::new(),
            vault: PathBuf::new(),
            vault_key: PathBuf::new(),
            passes_dir: PathBuf::new(),
            plugin_address: None,
        };
        assert!(node.is_alive());
        process.kill().expect("it is killed");
        let pid = nix::unistd::Pid::from_raw(i32::try_from(process.id()).expect("a process id"));
        let ended = nix::sys::wait::WaitPidFlag::WEXITED | nix::sys::wait::WaitPidFlag::WNOWAIT;
        nix::sys::wait::waitid(nix::sys::wait::Id::Pid(pid), ended).expect("it ended");
        assert!(!node.is_alive());
        process.wait().expect("its end");
        assert!(!node.is_alive());
    }

    #[test]
    fn a_shell_with_a_session_looks_where_a_service_without_one_writes() {
        let lasting = || Some(PathBuf::from("/run/causeway/nodes"));
        let service = in_order(None, lasting());
        let shell = in_order(Some("/run/user/0".into()), lasting());
        assert_eq!(service.len(), 1);
        assert!(shell.contains(&service[0]), "{shell:?}");
        assert_eq!(shell[0], Path::new("/run/user/0/causeway/nodes"), "one of the session writes there");
    }
}
