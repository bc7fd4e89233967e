//! Squid as a site's only way out. It allows CONNECT to port 443, and nothing else.

use super::federation::{Federation, eventually};
use crate::internet::Site;
use anyhow::{Context as _, ensure};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const FETCH_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/squid.sh");
const PORT: u16 = 3128;

/// Returns the path of the program. The first call on a machine downloads it, so it must not be made in a namespace.
pub fn fetch() -> anyhow::Result<PathBuf> {
    let output = Command::new(FETCH_SCRIPT).stderr(Stdio::inherit()).output().context("starting scripts/squid.sh")?;
    ensure!(output.status.success(), "scripts/squid.sh ended with {}", output.status);
    Ok(Path::new(String::from_utf8(output.stdout)?.trim()).join("squid"))
}

/// Dropping it kills the proxy.
pub struct Squid {
    pub url: String,
    process: Child,
}

impl Squid {
    /// Returns once the proxy listens.
    pub fn start(federation: &Federation, site: &Site) -> anyhow::Result<Self> {
        let address = site.add_proxy_address()?;

        let config = federation.folder.join("squid.conf");
        let settings = format!(
            "http_port {address}:{PORT}\ntcp_outgoing_address {address}\n\
             acl tls port 443\nhttp_access allow CONNECT tls\nhttp_access deny all\n\
             visible_hostname proxy.test\ndns_nameservers 127.0.0.1\npinger_enable off\ncache deny all\n\
             pid_filename none\naccess_log none\ncache_log /dev/null\nnetdb_filename none\n\
             mime_table /dev/null\nicon_directory {folder}\nerror_directory {folder}\nunlinkd_program /bin/true\n",
            folder = federation.folder.display(),
        );
        std::fs::write(&config, settings)?;

        // Squid names its shared memory after its service, so it gets a /dev/shm of its own.
        let script = r#"mount -t tmpfs tmpfs /dev/shm; exec "$0" -N -d 1 -f "$1""#;
        let mut command = site.command(Path::new("unshare"));
        command.args(["--mount", "sh", "-ec", script]).arg(fetch()?).arg(config);
        let process = command.stderr(File::create(federation.logs.join("squid.log"))?).spawn()?;

        let squid = Self { url: format!("http://{address}:{PORT}"), process };
        eventually(|| site.run(&format!("ss -Hltn sport = {PORT} | grep -q ."))).context("Squid does not listen")?;
        Ok(squid)
    }
}

impl Drop for Squid {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
