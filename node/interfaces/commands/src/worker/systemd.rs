//! Installs and starts the worker's systemd unit.

use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

pub const UNIT: &str = "causeway-worker";
/// The unit's proxy variables. The file need not exist.
pub const PROXY_FILE: &str = "/etc/causeway/worker-proxy.env";

/// Whether systemd runs, and this user may install units.
pub fn is_usable() -> bool {
    nix::unistd::geteuid().is_root() && Path::new("/run/systemd/system").is_dir()
}

/// Writes a unit that runs this program with `folder`, enables it, and starts or restarts it.
pub fn install(folder: &Path) -> anyhow::Result<()> {
    let path = format!("/etc/systemd/system/{UNIT}.service");
    std::fs::write(&path, unit(&std::env::current_exe()?, folder)).with_context(|| format!("cannot write {path}"))?;
    for arguments in [&["daemon-reload"][..], &["enable", "--quiet", UNIT], &["restart", UNIT]] {
        let status = Command::new("systemctl").args(arguments).status().context("cannot run systemctl")?;
        anyhow::ensure!(status.success(), "`systemctl {}` failed ({status})", arguments.join(" "));
    }
    Ok(())
}

fn unit(program: &Path, folder: &Path) -> String {
    // Variables are expanded in arguments, but not in the program's path.
    let (program, folder) = (quoted(program), quoted(folder).replace('$', "$$"));
    format!(
        "[Unit]
Description=Causeway worker
After=network-online.target remote-fs.target nss-lookup.target nvidia-fabricmanager.service
Wants=network-online.target
# A node on the same machine must stop later, to receive the checkpoints.
After=causeway.service

[Service]
EnvironmentFile=-{PROXY_FILE}
ExecStart={program} worker run --dir {folder}
# Moves the runs if the machine shuts down, but not if only this service stops.
ExecStop={program} host shutdown --if-stopping --worker-dir {folder}
TimeoutStopSec=27min
Restart=always
RestartSec=2
# Runs have their own supervisors and must survive a restart of the worker.
KillMode=process
Delegate=yes
LimitNOFILE=65536
LimitMEMLOCK=infinity

[Install]
WantedBy=multi-user.target
"
    )
}

fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    format!("\"{}\"", text.replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_single_words_in_the_unit() {
        let unit = unit(Path::new("/opt/my tools/causeway"), Path::new("/srv/100% \"$new\"\nUser=x"));
        let expected = r#"ExecStart="/opt/my tools/causeway" worker run --dir "/srv/100%% \"$$new\"\nUser=x""#;
        assert!(unit.lines().any(|line| line == expected), "{unit}");
    }
}
