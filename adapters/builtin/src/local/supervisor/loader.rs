//! Adds the accelerators' driver to the dynamic loader's cache of an image.
//!
//! `LD_LIBRARY_PATH` alone is not enough: scripts replace it, and some programs read only the cache. The machine's
//! `ldconfig` does the work, in the sandbox and as the run's user. The image's own is not used, because the supervisor
//! waits for this step and must not depend on the task's code.

use super::view::Own;
use adapter_machine::Grant;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// glibc's statically linked program. On Ubuntu, `ldconfig` is a script around the first of these.
const ON_MACHINE: [&str; 3] = ["/sbin/ldconfig.real", "/sbin/ldconfig", "/usr/sbin/ldconfig"];
const IN_RUN: &str = "/run/causeway/ldconfig";
/// Keeps the driver in the cache if the run calls `ldconfig` itself.
const CONFIG: &str = "/etc/ld.so.conf.d/00-causeway-driver.conf";
/// The search order of this one call: the driver, the image's configuration, [`DEFAULTS`].
const DRAFT: &str = "/etc/ld.so.conf.causeway";
/// Folders that only some distributions' `ldconfig` searches by default.
const DEFAULTS: [&str; 4] = ["/lib64", "/usr/lib64", "/lib", "/usr/lib"];
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(2);

/// The folders of the driver's libraries, as an image has them.
fn folders(grant: &Grant) -> BTreeSet<&Path> {
    let is_library = |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().contains(".so"));
    let files = grant.driver_files.keys().filter(|path| is_library(path)).filter_map(|path| path.parent());
    let searched = grant.search_paths.iter().filter(|(variable, _)| variable == "LD_LIBRARY_PATH");
    files.chain(searched.map(|(_, folder)| Path::new(folder))).collect()
}

/// Adds the machine's `ldconfig` to the view that is being planned, if the run gets a driver.
pub(super) fn add_program(grant: &Grant, own: &mut Own) {
    if !folders(grant).is_empty() {
        let program = ON_MACHINE.into_iter().find_map(|path| Path::new(path).canonicalize().ok());
        own.renamed.extend(program.map(|program| (program, IN_RUN.into())));
    }
}

/// Rewrites the cache. Call this in the image, after dropping privileges. An image without glibc has no cache.
pub(super) fn update_cache(grant: &Grant) -> io::Result<()> {
    let folders = folders(grant);
    if folders.is_empty() || !["/etc/ld.so.cache", "/etc/ld.so.conf"].iter().any(|path| Path::new(path).exists()) {
        return Ok(());
    }
    Path::new(CONFIG).parent().map(fs::create_dir_all).transpose()?;
    let folders = grant.compat_folder().map(Path::new).into_iter().chain(folders);
    let lines = folders.map(Path::to_string_lossy).collect::<Vec<_>>().join("\n");
    replace(CONFIG, &format!("{lines}\n"))?;
    replace(DRAFT, &format!("{lines}\ninclude /etc/ld.so.conf\n{}\n", DEFAULTS.join("\n")))?;
    let ran = run(Command::new(IN_RUN).args(["-X", "-f", DRAFT]));
    ran.and(fs::remove_file(DRAFT))
}

/// Follows no link at `path`, which could lead to a device that blocks.
fn replace(path: &str, text: &str) -> io::Result<()> {
    let _ = fs::remove_file(path);
    File::create_new(path)?.write_all(text.as_bytes())
}

fn run(command: &mut Command) -> io::Result<()> {
    let mut child = command.env_clear().stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() && began.elapsed() < TIMEOUT {
        std::thread::sleep(POLL);
    }
    let _ = child.kill();
    let status = child.wait()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("ldconfig ended with {status}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_folders_with_libraries_are_cached() {
        let files = ["/a/lib/libcuda.so.1", "/a/lib/libnvidia-ml.so.1", "/a/bin/nvidia-smi"];
        let searched = [("LD_LIBRARY_PATH", "/b/lib"), ("PATH", "/a/bin")];
        let grant = Grant {
            driver_files: files.into_iter().map(|path| (path.into(), path.into())).collect(),
            search_paths: searched.into_iter().map(|(name, folder)| (name.to_owned(), folder.to_owned())).collect(),
            ..Grant::default()
        };
        assert_eq!(Vec::from_iter(folders(&grant)), ["/a/lib", "/b/lib"].map(Path::new));
    }
}
