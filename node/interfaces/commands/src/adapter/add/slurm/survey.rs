//! Asks a cluster, through Slurm's commands, for the settings that the plugin needs.

use super::shell::{Report, Shell};
use cpi::text::shell_quote;
use std::path::Path;

/// The variables that Slurm's commands need to find their controller.
pub(super) const VARIABLES: [&str; 2] = ["SLURM_CONF", "SLURM_CONF_SERVER"];
/// The folders in which the plugin and its jobs find programs anyway.
const USUAL_FOLDERS: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// Many sites add Slurm to `PATH` only in a login shell, which is too slow for every poll.
const INSTALLATION_SCRIPT: &str = r#"say sbatch "$(command -v sbatch)"
say SLURM_CONF "$SLURM_CONF"
say SLURM_CONF_SERVER "$SLURM_CONF_SERVER"
bash -lc 'printf "\ncauseway:%s=%s\n" sbatch "$(type -P sbatch)" SLURM_CONF "$SLURM_CONF" \
  SLURM_CONF_SERVER "$SLURM_CONF_SERVER"' || true"#;

/// The address is the login node's on the route to a compute node.
const CLUSTER_SCRIPT: &str = r#"set -f
say user "$(id -un)"
say uid "$(id -u)"
sinfo --noheader --format=%R >/dev/null || exit
for account in $(sacctmgr -nP show associations user="$(id -un)" format=account | sort -u); do
  say account "$account"
done
say tmp "$(scontrol show config | sed -n 's/^TmpFS *= *//p')"

PATH=$PATH:/usr/sbin:/sbin
say address "$(uname -n)"
node=$(sinfo --noheader --Node --format=%o | head -n 1)
node=$(getent ahostsv4 "$node" | sed -n '1s/ .*//p')
[ -z "$node" ] || say address "$(ip route get "$node" | sed -n 's/.* src \([0-9.]*\).*/\1/p')""#;

/// Where Slurm's commands are, and the variables that they need.
#[derive(Debug)]
pub(super) struct Installation {
    /// `None` if it is one of the usual folders.
    folder: Option<String>,
    variables: Vec<(&'static str, String)>,
}

impl Installation {
    pub fn new<'a>(sbatch: &Path, variable: impl Fn(&str) -> Option<&'a str>) -> Self {
        let folder = sbatch.parent().and_then(Path::to_str).filter(|folder| !USUAL_FOLDERS.contains(folder));
        let variables = VARIABLES.into_iter().filter_map(|name| Some((name, variable(name)?.to_owned())));
        Self { folder: folder.map(str::to_owned), variables: variables.collect() }
    }

    /// Looks on a login node. `None` if it has no `sbatch`.
    pub fn find(shell: Shell<'_>) -> Result<Option<Self>, String> {
        let report = shell.run(INSTALLATION_SCRIPT)?;
        Ok(report.last("sbatch").map(|sbatch| Self::new(Path::new(sbatch), |name| report.last(name))))
    }

    /// The shell code that precedes each of Slurm's commands.
    pub fn setup(&self) -> String {
        let path = self.folder.iter().map(|folder| format!(r#"export PATH={}:"$PATH""#, shell_quote(folder)));
        let variables = self.variables.iter().map(|(name, value)| format!("export {name}={}", shell_quote(value)));
        path.chain(variables).collect::<Vec<_>>().join("; ")
    }
}

/// The cluster as one user sees it.
#[derive(Debug)]
pub(super) struct Cluster {
    report: Report,
}

impl Cluster {
    pub fn survey(shell: Shell<'_>, setup: &str) -> Result<Self, String> {
        Ok(Self { report: shell.run(&format!("{setup}\n{CLUSTER_SCRIPT}"))? })
    }

    pub fn user(&self) -> &str {
        self.report.last("user").unwrap_or_default()
    }

    pub fn is_root(&self) -> bool {
        self.report.last("uid") == Some("0")
    }

    /// The user's accounts. Empty on a cluster without accounting.
    pub fn accounts(&self) -> Vec<&str> {
        self.report.all("account")
    }

    /// The folder that the site gives jobs for temporary files, unless it is `/tmp` or differs between nodes.
    pub fn run_dir(&self) -> Option<&str> {
        self.report.last("tmp").filter(|folder| folder.starts_with('/') && !folder.contains('%') && *folder != "/tmp")
    }

    /// The login node as compute nodes reach it.
    pub fn address(&self) -> Option<&str> {
        self.report.last("address")
    }
}
