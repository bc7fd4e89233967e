//! `causeway restore --drill`: restores a backup into a scratch folder, loads it, reads its data, and reports.
//!
//! ```text
//! FILE --the real restore--> scratch folder --`state`: what a start loads--> `files`: every pinned artifact --> `report`
//! ```
//!
//! No node runs: there is no mesh, plugin, listener or background task, so a feature that is added later cannot reach
//! anything from here. Its rows are checked once it declares them with `node_storage::stored_tables!`. The only contacts
//! with the outside are a storage engine that is opened read-only, and the `members`, which report whether they accept the keys.

mod files;
mod members;
mod report;
mod state;

use super::backup::{RestoreArgs, failed, is_standard_stream, open, open_input};
use super::backup_key;
use anyhow::Context as _;
use members::NodeIdentity;
use node_backup::{Identities, RestoreOptions};
use node_cli::Context;
use node_cli::exit::{CliError, Exit};
use node_cli::output::bytes;
use node_config::Config;
use report::Report;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// What opening the databases needs besides the backup's own size.
const SPARE_BYTES: u64 = 64 << 20;
const DRAW_EVERY: Duration = Duration::from_millis(250);
/// How long an interrupted drill may take to stop. After that it is blocked in a read, and writes nothing more.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Shared between the drill's threads and the command, which shows it and may cancel the drill.
#[derive(Default)]
struct Progress {
    is_cancelled: AtomicBool,
    unpacked_bytes: AtomicU64,
    artifacts: AtomicU64,
    checked_artifacts: AtomicU64,
    read_bytes: AtomicU64,
}

impl Progress {
    fn proceed(&self) -> io::Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) { Err(io::Error::other("interrupted")) } else { Ok(()) }
    }

    fn line(&self) -> String {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        match load(&self.artifacts) {
            0 => format!("restoring: {}", bytes(load(&self.unpacked_bytes))),
            all => {
                format!("reading: {} of {all} files, {}", load(&self.checked_artifacts), bytes(load(&self.read_bytes)))
            }
        }
    }
}

/// Counts the backup's bytes, and fails once the drill is cancelled.
struct Input<'a> {
    inner: Box<dyn Read>,
    progress: &'a Progress,
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.progress.unpacked_bytes.fetch_add(count as u64, Ordering::Relaxed);
        self.progress.proceed().map(|()| count)
    }
}

/// Runs the drill, and removes its scratch folder however it ends.
pub(super) async fn run(arguments: RestoreArgs, context: &Context) -> Result<Exit, CliError> {
    let file = arguments.file.clone().ok_or_else(|| CliError::usage("name the backup to test"))?;
    let identities = backup_key::identities(&arguments, &file, context)?;

    let connected = members::connected_member(context).await;

    // The handlers come first, so that no signal can leave the folder behind.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;

    let parent = arguments.scratch_dir.clone().unwrap_or_else(std::env::temp_dir);
    let scratch = tempfile::Builder::new()
        .prefix("causeway-drill-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir_in(&parent)
        .with_context(|| format!("cannot create a folder in {}; name another with --scratch-dir", parent.display()))?;
    let folder = scratch.path().canonicalize()?;

    let progress = Arc::new(Progress::default());
    let mut work = tokio::task::spawn_blocking({
        let folder = folder.clone();
        let progress = Arc::clone(&progress);
        move || drill(&file, &identities, &arguments, connected.as_deref(), &folder, &progress)
    });

    let draws = context.output.draws();
    let finished = loop {
        tokio::select! {
            finished = &mut work => break Some(finished),
            _ = interrupt.recv() => break None,
            _ = terminate.recv() => break None,
            _ = hangup.recv() => break None,
            () = tokio::time::sleep(DRAW_EVERY), if draws => draw(&progress.line()),
        }
    };
    if finished.is_none() {
        progress.is_cancelled.store(true, Ordering::Relaxed);
        let _ = tokio::time::timeout(STOP_TIMEOUT, work).await;
    }
    if draws {
        draw("");
    }

    scratch
        .close()
        .with_context(|| format!("cannot remove {}, which has the node's private keys", folder.display()))?;

    let report = finished.context("the drill was interrupted")?.context("the drill failed")??;
    report.print(&context.output)
}

/// Replaces the terminal's current line.
fn draw(line: &str) {
    let _ = io::Write::write_all(&mut io::stderr(), format!("\r\x1b[K{line}").as_bytes());
}

/// Writes only below `scratch`. Blocking.
fn drill(
    file: &Path,
    identities: &Identities,
    arguments: &RestoreArgs,
    connected: Option<&str>,
    scratch: &Path,
    progress: &Progress,
) -> Result<Report, CliError> {
    let backup = open(Input { inner: open_input(file)?, progress }, file, identities)?;
    let mut report = Report::new(file, backup.manifest.clone());

    let own_config = scratch.join("node.toml");
    std::fs::write(&own_config, &backup.config).with_context(|| format!("cannot write {}", own_config.display()))?;
    let config_file = arguments.config.as_deref().unwrap_or(&own_config);
    let mut config = node_config::load(Some(config_file), &arguments.set)?.config;

    let backup_bytes = if is_standard_stream(file) { 0 } else { file.metadata()?.len() };
    check_scratch(scratch, backup.manifest.store_bytes.unwrap_or(backup_bytes), &config)?;

    let live = NodeIdentity::load(&config).ok();

    // From here on, the configuration names none of the live node's files. The vault's default place is the data folder.
    config.data.dir = scratch.join("data");
    config.adapters.host.vault = PathBuf::new();
    config.adapters.host.vault_key = PathBuf::new();
    let options = RestoreOptions { is_drill: true, ..RestoreOptions::default() };
    let contents = backup.restore(&config, options).map_err(failed)?.contents;

    report.volumes = contents.volumes.len();
    report.problems.extend(contents.gaps.iter().map(|gap| format!("the backup is incomplete: {gap}")));
    report.warnings.extend(contents.warnings);

    progress.proceed()?;
    let copy = state::load(&config, &mut report).context("a node would not start from this backup")?;
    members::check(&config, live, connected, &mut report)?;
    files::check(&config, &copy, &contents.copied_datasets, progress, &mut report)?;

    report.problems.extend(copy.records.damaged_rows().into_iter().map(|row| row.cause));
    Ok(report)
}

/// Refuses a scratch folder that is too small, or in which the copy would disturb the live node.
fn check_scratch(scratch: &Path, backup_bytes: u64, config: &Config) -> Result<(), CliError> {
    let place = scratch.parent().unwrap_or(scratch).display();
    if config.data.dir.canonicalize().is_ok_and(|data_dir| scratch.starts_with(data_dir)) {
        return Err(CliError::usage(format!("{place} is inside the data folder: name another with --scratch-dir")));
    }

    let device = scratch.metadata()?.dev();
    let shares_disk = config.data.dir.metadata().is_ok_and(|data_dir| data_dir.dev() == device);
    let reserved = if shares_disk { config.data.free_bytes_min } else { 0 };
    let needed = backup_bytes.saturating_add(SPARE_BYTES).saturating_add(reserved);

    let disk = nix::sys::statvfs::statvfs(scratch).map_err(io::Error::from)?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    if free >= needed {
        return Ok(());
    }

    let reserve = if shares_disk { ", with the node's `data.free_bytes_min`" } else { "" };
    let message = format!(
        "{place} has {} free, and the drill needs {}{reserve}: name another folder with --scratch-dir",
        bytes(free),
        bytes(needed)
    );
    Err(CliError::Failed { message, exit: Exit::Failed })
}
