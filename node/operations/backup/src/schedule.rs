//! Makes backups on a schedule, and raises alerts about old and failed ones.

use crate::archive::{CONFIG, REGISTRY};
use crate::create::{Sources, create_file, has_engine};
use crate::error::{BackupError, at};
use crate::escrow::Depositor;
use crate::last::LastBackup;
use crate::{Backup, Checkpoints};
use adapter_contract::sync::lock;
use cpi::ids::MemberId;
use jiff::Timestamp;
use node_alerts::{Alerts, Fault};
use node_api::backups::BackupStatus;
use node_api::time::timestamp;
use node_config::{BackupSection, Config};
use node_storage::gate::{self, Action};
use node_telemetry::background;
use node_telemetry::metrics::Metrics;
use node_telemetry::spawn::spawn_blocking;
use prometheus_client::metrics::gauge::Gauge;
use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const POLL_PERIOD: Duration = Duration::from_secs(5);
/// The pause after a failure doubles up to this.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(900);
/// Without a schedule, a weekly backup raises no alert.
const UNSCHEDULED_AGE_MAX_S: u64 = 8 * 86_400;
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

#[derive(Debug, thiserror::Error)]
enum ScheduleError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("`backup.dir` is inside the data folder")]
    InsideData,
    #[error("`backup.dir` is on the data folder's disk, which backups with artifacts could fill")]
    SameDisk,
    #[error("the backup was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// The backups of a running node. Clones share them.
#[derive(Clone)]
pub struct Schedule {
    checkpoints: Checkpoints,
    depositor: Depositor,
    me: MemberId,
    signing_key: [u8; 32],
    started_at: Timestamp,
    error: Arc<Mutex<Option<String>>>,
}

/// A time in the future counts too, so that a wrong clock cannot end the schedule.
fn age_s(time: Timestamp) -> u64 {
    timestamp().as_second().abs_diff(time.as_second())
}

fn age_max_s(section: &BackupSection) -> u64 {
    match section.alert_after_s {
        0 if section.is_scheduled() => 2 * section.every_s.max(POLL_PERIOD.as_secs()),
        0 => UNSCHEDULED_AGE_MAX_S,
        seconds => seconds,
    }
}

impl Schedule {
    /// `signing_key` is this node's public one.
    pub fn new(checkpoints: Checkpoints, depositor: Depositor, me: MemberId, signing_key: [u8; 32]) -> Self {
        Self { checkpoints, depositor, me, signing_key, started_at: timestamp(), error: Arc::default() }
    }

    /// Makes the scheduled backups and watches all, until `stop` is cancelled.
    pub fn start(self, alerts: Alerts, metrics: &Metrics, stop: &CancellationToken) {
        let newest: Gauge = Gauge::default();
        let copies: Gauge = Gauge::default();
        metrics.with_registry(|all| {
            all.register("backup_timestamp_seconds", "When the newest complete backup began, or 0", newest.clone());
            all.register("escrow_copies", "Members that have this region's current objects", copies.clone());
        });

        if self.config().backup.is_scheduled() {
            background::spawn("backups", stop.clone().run_until_cancelled_owned(self.clone().run()));
        }
        background::every("backup_alerts", POLL_PERIOD, stop, self, move |this| {
            let status = this.status();
            newest.set(status.last.as_ref().map_or(0, |last| last.created_at.as_second()));
            copies.set(status.escrow_regions.len() as i64);

            alerts.observe("backup_old", (2 * POLL_PERIOD, POLL_PERIOD), POLL_PERIOD, old_backups(&status));
            alerts.observe("backup_failed", (Duration::ZERO, POLL_PERIOD), POLL_PERIOD, failures(&status));
            std::future::ready(())
        });
    }

    fn config(&self) -> &Config {
        &self.checkpoints.config
    }

    pub(crate) fn status(&self) -> BackupStatus {
        let section = &self.config().backup;
        let last = LastBackup::load(&self.config().data.dir);
        let roster = || self.checkpoints.registry.reader().roster();

        // A region that neither has nor expects a backup is only warned by `doctor`.
        let expects_one = section.is_scheduled() || section.alert_after_s > 0;
        let since = last.as_ref().map(|last| last.view.created_at).or(expects_one.then_some(self.started_at));
        let escrow = self.depositor.status();

        BackupStatus {
            is_old: since.is_some_and(|since| age_s(since) > age_max_s(section)),
            is_outdated: last.as_ref().is_some_and(|last| last.is_outdated(self.me, &self.signing_key, &roster())),
            last: last.map(|last| last.view),
            every_s: section.is_scheduled().then_some(section.every_s),
            error: lock(&self.error).clone(),
            escrow_regions: escrow.regions,
            escrow_error: escrow.error,
        }
    }

    async fn run(self) {
        let period = Duration::from_secs(self.config().backup.every_s);
        let mut delay = POLL_PERIOD;
        loop {
            tokio::time::sleep(delay.min(period)).await;

            let failure = self.back_up_if_due().await.err().map(|error| match std::error::Error::source(&error) {
                Some(cause) => format!("{error}: {cause}"),
                None => error.to_string(),
            });
            delay = if failure.is_some() { (2 * delay).min(RETRY_DELAY_MAX) } else { POLL_PERIOD };
            if let Some(error) = &failure {
                tracing::warn!(%error, "a scheduled backup failed; will retry");
            }
            *lock(&self.error) = failure;
        }
    }

    async fn back_up_if_due(&self) -> Result<(), ScheduleError> {
        let config = self.checkpoints.config.clone();
        let existing = spawn_blocking(move || list(&config.backup.dir, config.region.name.as_str())).await??;
        let is_recent = existing.iter().any(|file| file.is_complete && age_s(file.time) < self.config().backup.every_s);

        let status = self.status();
        let is_admitted = self.checkpoints.registry.has_applied_admission();
        if !is_admitted || (is_recent && status.last.is_some() && !status.is_outdated) {
            return Ok(());
        }

        let checkpoint = PathBuf::from(self.checkpoints.create().await?.path);
        let config = self.checkpoints.config.clone();
        let written = spawn_blocking(move || {
            let written = write(&config, &checkpoint);
            // The next backup removes it otherwise.
            let _ = std::fs::remove_dir_all(checkpoint);
            written
        });
        written.await?
    }
}

/// Writes a backup and reads it back. Only then does it delete old ones. Blocking.
fn write(config: &Config, checkpoint: &Path) -> Result<(), ScheduleError> {
    let folder = config.backup.dir.canonicalize().map_err(at(&config.backup.dir))?;
    if config.data.dir.canonicalize().is_ok_and(|data_dir| folder.starts_with(data_dir)) {
        return Err(ScheduleError::InsideData);
    }

    // The chunks in an engine are useless without their lists, which are among the artifacts.
    let artifacts = config.backup.artifacts || !config.storage.url.is_empty() || has_engine(&config.data.dir);
    if artifacts && could_fill_data_disk(&folder, &config.data.dir).map_err(at(&folder))? {
        return Err(ScheduleError::SameDisk);
    }

    let region = config.region.name.as_str();
    for interrupted in list(&folder, region)?.iter().filter(|file| !file.is_complete) {
        std::fs::remove_file(&interrupted.path).map_err(at(&interrupted.path))?;
    }

    let (vault, vault_key) = config.vault_files();
    let sources = Sources {
        data_dir: config.data.dir.clone(),
        config: checkpoint.join(CONFIG),
        records: checkpoint.join("records"),
        registry: checkpoint.join(REGISTRY),
        vault,
        vault_key,
        artifacts,
    };
    let file = folder.join(format!("{region}-{}.tar", timestamp().strftime(TIME_FORMAT)));
    let summary = create_file(&sources, &file)?;

    let written = BufReader::new(File::open(&file).map_err(at(&file))?);
    Backup::open(written).and_then(Backup::verify).inspect_err(|_| drop(std::fs::remove_file(&file)))?;
    LastBackup::store(&sources, &summary, Some(&file))?;
    tracing::info!(file = %file.display(), bytes = summary.bytes, "wrote a backup");

    // The next backup makes up for a rotation that must wait.
    if !gate::allows(Action::ExpireRecords) {
        return Ok(());
    }

    let older = list(&folder, region)?.into_iter().filter(|other| other.path != file);
    for old in older.skip(config.backup.keep.saturating_sub(1) as usize) {
        std::fs::remove_file(&old.path).map_err(at(&old.path))?;
    }
    Ok(())
}

/// Whether `folder` is on the data folder's disk, and a copy of the artifacts would take over half of its free space.
fn could_fill_data_disk(folder: &Path, data_dir: &Path) -> io::Result<bool> {
    if folder.metadata()?.dev() != data_dir.metadata()?.dev() {
        return Ok(false);
    }
    let disk = nix::sys::statvfs::statvfs(folder)?;
    Ok(bytes_below(&data_dir.join("artifacts")) > disk.blocks_available().saturating_mul(disk.fragment_size()) / 2)
}

fn bytes_below(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { bytes_below(&entry.path()) } else { metadata.len() })
    });
    sizes.sum()
}

struct ScheduledFile {
    path: PathBuf,
    time: Timestamp,
    is_complete: bool,
}

impl ScheduledFile {
    fn parse(path: PathBuf, region: &str) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let is_complete = !name.starts_with('.');
        let (time, rest) = name.trim_start_matches('.').strip_prefix(region)?.strip_prefix('-')?.split_once(".tar")?;
        if is_complete && !rest.is_empty() {
            return None;
        }

        let time = jiff::civil::DateTime::strptime(TIME_FORMAT, time).ok()?;
        let time = jiff::tz::Offset::UTC.to_timestamp(time).ok()?;
        Some(Self { path, time, is_complete })
    }
}

/// The files that the schedule of `region` has written to `folder`, newest first.
fn list(folder: &Path, region: &str) -> Result<Vec<ScheduledFile>, BackupError> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(at(folder))? {
        files.extend(ScheduledFile::parse(entry.map_err(at(folder))?.path(), region));
    }
    files.sort_by_key(|file| std::cmp::Reverse(file.time));
    Ok(files)
}

fn old_backups(status: &BackupStatus) -> Vec<Fault> {
    let summary = match &status.last {
        Some(_) if status.is_outdated => "keys or members have changed since the newest backup".to_owned(),
        Some(last) if status.is_old => format!("the newest backup is from {}", last.created_at),
        None if status.is_old => "the region has no backup".to_owned(),
        _ => return Vec::new(),
    };
    let next_step = "Run `causeway backup FILE`, or set `backup.dir` for a schedule: docs/operate/backup.md.";
    vec![Fault::new("backup", summary, next_step, Vec::new())]
}

fn failures(status: &BackupStatus) -> Vec<Fault> {
    let mut faults = Vec::new();
    if let Some(error) = &status.error {
        let next_step = "Check that `backup.dir` is mounted, is writable and has free space.";
        faults.push(Fault::new("backup", format!("the scheduled backup failed: {error:.300}"), next_step, Vec::new()));
    }
    if let Some(error) = &status.escrow_error {
        let next_step = "A restore would return only what its backup has, so back up often.";
        faults.push(Fault::new("escrow", format!("the escrow failed: {error:.300}"), next_step, Vec::new()));
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_regions_scheduled_files_can_be_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let own = [".a-20270103T000000Z.tarXy12", "a-20270102T000000Z.tar", "a-20270101T000000Z.tar"];
        let others = ["a.tar", "a-b-20270101T000000Z.tar", "a-20270101T000000Z.tar.age", "a-before-upgrade.tar"];
        for name in own.iter().chain(&others) {
            File::create(folder.path().join(name)).unwrap();
        }

        let files = list(folder.path(), "a").unwrap();
        assert_eq!(Vec::from_iter(files.iter().map(|file| file.path.file_name().unwrap())), own);
        assert_eq!(Vec::from_iter(files.iter().map(|file| file.is_complete)), [false, true, true]);
    }
}
