//! Chooses the launcher's program: the small `causeway-run-supervisor` if it can replace the configured one.

use crate::SUPERVISOR_VERSION;
use adapter_machine::LocalConfig;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const SMALL: &str = "causeway-run-supervisor";
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The launcher's command line, without the runs folder.
pub(super) async fn command(config: &LocalConfig) -> Command {
    let configured = &config.supervisor_exe;

    if config.supervisor_args == ["run-supervisor"] && configured.is_absolute() {
        let small = configured.with_file_name(SMALL);
        match check(&small, configured).await {
            Ok(()) => return Command::new(small),
            Err(error) => {
                tracing::info!(program = %small.display(), %error, "not using the small supervisor; runs start more slowly");
            }
        }
    }

    let mut command = Command::new(configured);
    command.args(&config.supervisor_args);
    command
}

async fn check(small: &Path, configured: &Path) -> io::Result<()> {
    // In a folder such as /tmp, any user could have put it there.
    let found = small.symlink_metadata()?;
    let trusted = configured.metadata()?;
    if !found.is_file() || found.uid() != trusted.uid() || found.mode() & !trusted.mode() & 0o022 != 0 {
        return Err(io::Error::other(format!("it is not a file with the owner and mode of {}", configured.display())));
    }

    // Another version would silently ignore the settings that it does not know.
    let output = Command::new(small).arg("--version").env_clear().stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(VERSION_TIMEOUT, output).await??;
    if output.stdout.trim_ascii() != SUPERVISOR_VERSION.as_bytes() {
        return Err(io::Error::other(format!("its version is not {SUPERVISOR_VERSION}")));
    }
    Ok(())
}
