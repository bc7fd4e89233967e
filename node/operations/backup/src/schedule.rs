//! Makes backups on a schedule, and raises alerts about old, failed and unencrypted ones.

use crate::archive::{CONFIG, REGISTRY};
use crate::create::Sources;
use crate::encryption::{self, Encryption, Identities, check_schedule};
use crate::error::{BackupError, at};
use crate::escrow::Depositor;
use crate::last::LastBackup;
use crate::reencrypt::Reencryption;
use crate::rotation::{self, TIME_FORMAT, list};
use crate::shared::{SharedFiles, SharedWriter};
use crate::target::{Scheduled, is_same_disk, publish, write_draft};
use crate::{Backup, Checkpoints, Selection, volumes};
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
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const POLL_PERIOD: Duration = Duration::from_secs(5);
/// The pause after a failure doubles up to this.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(900);
/// Without a schedule, a weekly backup raises no alert.
const UNSCHEDULED_AGE_MAX_S: u64 = 8 * 86_400;
/// Users' files leave room for the records of at most this many backups.
const COMING_BACKUPS_MAX: u64 = 30;

#[derive(Debug, thiserror::Error)]
enum ScheduleError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("`backup.dir` is inside the data folder")]
    InsideData,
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
            background::spawn("backups", stop.clone().run_until_cancelled_owned(self.clone().run(stop.clone())));
        }
        background::every("backup_alerts", POLL_PERIOD, stop, self, move |this| {
            let status = this.status();
            newest.set(status.last.as_ref().map_or(0, |last| last.created_at.as_second()));
            copies.set(status.escrow_regions.len() as i64);

            alerts.observe("backup_old", (2 * POLL_PERIOD, POLL_PERIOD), POLL_PERIOD, old_backups(&status));
            alerts.observe("backup_failed", (Duration::ZERO, POLL_PERIOD), POLL_PERIOD, failures(&status));
            alerts.observe("backup_unencrypted", (Duration::ZERO, POLL_PERIOD), POLL_PERIOD, unencrypted(&status));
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

        let gaps = last.as_ref().filter(|_| section.is_scheduled()).and_then(|last| last.view.gaps.first());
        let error =
            lock(&self.error).clone().or(gaps.map(|gap| format!("it has the records, but is incomplete: {gap}")));

        BackupStatus {
            is_old: since.is_some_and(|since| age_s(since) > age_max_s(section)),
            is_outdated: last.as_ref().is_some_and(|last| last.is_outdated(self.me, &self.signing_key, &roster())),
            last: last.map(|last| last.view),
            every_s: section.is_scheduled().then_some(section.every_s),
            is_unencrypted: section.lacks_recipient() && section.allow_unencrypted,
            error,
            escrow_regions: escrow.regions,
            escrow_error: escrow.error,
            ..BackupStatus::default()
        }
    }

    /// Also compares the newest backup with what the node stores now. Blocking.
    pub(crate) fn status_with_coverage(&self) -> BackupStatus {
        let data_dir = &self.config().data.dir;
        let backed_up = LastBackup::artifacts(data_dir);
        let (_, mut unsaved) = self.checkpoints.selector.select();
        unsaved.retain(|digest, _| !backed_up.contains(digest));

        BackupStatus {
            is_missing: LastBackup::load(data_dir).is_some_and(|last| last.is_missing()),
            unsaved_files: unsaved.len() as u64,
            unsaved_bytes: unsaved.values().sum(),
            local_volumes: volumes::list(data_dir).unwrap_or_default().iter().map(ToString::to_string).collect(),
            ..self.status()
        }
    }

    async fn run(self, stop: CancellationToken) {
        let period = Duration::from_secs(self.config().backup.every_s);
        let mut delay = POLL_PERIOD;
        let mut is_all_encrypted = false;
        loop {
            tokio::time::sleep(delay.min(period)).await;

            let failure = self.run_once(&mut is_all_encrypted, &stop).await.err().map(|error| match error {
                ScheduleError::Backup(error) => error.with_causes(),
                other => other.to_string(),
            });
            delay = if failure.is_some() { (2 * delay).min(RETRY_DELAY_MAX) } else { POLL_PERIOD };
            if let Some(error) = &failure {
                tracing::warn!(%error, "a scheduled backup failed; will retry");
            }
            *lock(&self.error) = failure;
        }
    }

    /// Makes a backup if one is due. After that and after the node's start, it encrypts the earlier ones.
    async fn run_once(&self, is_all_encrypted: &mut bool, stop: &CancellationToken) -> Result<(), ScheduleError> {
        check_schedule(&self.config().backup)?;
        if !self.checkpoints.registry.has_applied_admission() {
            return Ok(());
        }

        let config = self.checkpoints.config.clone();
        let checks_recipient = !*is_all_encrypted;
        let is_recent = spawn_blocking(move || has_recent(&config, checks_recipient)).await??;

        let status = self.status();
        if !is_recent || status.last.is_none() || status.is_outdated {
            *is_all_encrypted = false;
            self.back_up(stop.clone()).await?;
        }

        if !*is_all_encrypted {
            let config = self.checkpoints.config.clone();
            let stop = stop.clone();
            spawn_blocking(move || encrypt_earlier(&config, &stop)).await??;
            *is_all_encrypted = true;
        }
        Ok(())
    }

    async fn back_up(&self, stop: CancellationToken) -> Result<(), ScheduleError> {
        let checkpoint = PathBuf::from(self.checkpoints.create().await?.path);
        let config = self.checkpoints.config.clone();
        let written = spawn_blocking(move || {
            let written = write(&config, &checkpoint, stop);
            // The next backup removes it otherwise.
            let _ = std::fs::remove_dir_all(checkpoint);
            written
        });
        written.await?
    }
}

/// Whether the folder has a backup from this period. With `checks_recipient`, it must be for the present one. Blocking.
fn has_recent(config: &Config, checks_recipient: bool) -> Result<bool, BackupError> {
    let mut files = list(&config.backup.dir, config.region.name.as_str())?;
    files.retain(|file| !file.is_draft && age_s(file.time) < config.backup.every_s);

    if checks_recipient && let Some(encryption) = Encryption::open(&config.data.dir, &config.backup.recipient)? {
        return Ok(files.iter().any(|file| encryption.covers(&file.path)));
    }
    Ok(!files.is_empty())
}

/// Returns the schedule's folder, with the right to change it.
fn lock_folder(config: &Config) -> Result<(PathBuf, SharedWriter), ScheduleError> {
    let folder = config.backup.dir.canonicalize().map_err(at(&config.backup.dir))?;
    if config.data.dir.canonicalize().is_ok_and(|data_dir| folder.starts_with(data_dir)) {
        return Err(ScheduleError::InsideData);
    }

    let root = SharedFiles::root_in(&folder, config.region.name.as_str());
    let key = encryption::shared_key(&config.data.dir, &config.backup.recipient)?;
    Ok((folder, SharedFiles { root, key }.lock()?))
}

/// Blocking.
fn encrypt_earlier(config: &Config, stop: &CancellationToken) -> Result<(), ScheduleError> {
    let Some(encryption) = Encryption::open(&config.data.dir, &config.backup.recipient)? else { return Ok(()) };
    let (folder, _lock) = lock_folder(config)?;

    let reencryption = Reencryption {
        folder: &folder,
        region: config.region.name.as_str(),
        encryption: &encryption,
        identities: &Identities::of_node(&config.data.dir)?,
        free_bytes_min: if is_same_disk(&folder, &config.data.dir)? { config.data.free_bytes_min } else { 0 },
        stop,
    };
    Ok(reencryption.run()?)
}

/// Writes a backup and reads it back. Only then does it delete old ones. Blocking.
fn write(config: &Config, checkpoint: &Path, stop: CancellationToken) -> Result<(), ScheduleError> {
    let (folder, shared) = lock_folder(config)?;
    let encryption = Encryption::open(&config.data.dir, &config.backup.recipient)?;
    let identities = Identities::of_node(&config.data.dir)?;

    let region = config.region.name.as_str();
    let (drafts, existing): (Vec<_>, Vec<_>) = list(&folder, region)?.into_iter().partition(|file| file.is_draft);
    for draft in drafts {
        std::fs::remove_file(&draft.path).map_err(at(&draft.path))?;
    }

    let extension = if encryption.is_some() { "tar.age" } else { "tar" };
    let (vault, vault_key) = config.vault_files();
    let sources = Sources {
        data_dir: config.data.dir.clone(),
        config: checkpoint.join(CONFIG),
        records: checkpoint.join("records"),
        registry: checkpoint.join(REGISTRY),
        vault,
        vault_key,
        storage: config.storage.clone(),
        free_bytes_min: config.data.free_bytes_min,
        artifacts: config.backup.artifacts,
        selection: Selection::load(checkpoint),
        encryption,
        stop,
    };

    // One more than `keep` exists while the next is written, and another if the newest have gaps.
    let coming_backups = u64::from(config.backup.keep).saturating_sub(existing.len() as u64) + 2;
    let scheduled = Scheduled { shared: &shared, coming_backups: coming_backups.min(COMING_BACKUPS_MAX) };

    let file = folder.join(format!("{region}-{}.{extension}", timestamp().strftime(TIME_FORMAT)));
    let (draft, summary) = write_draft(&sources, &file, Some(scheduled)).inspect_err(|error| {
        // What this attempt has added may keep even the records from fitting.
        if matches!(error, BackupError::Write(_)) {
            let _ = rotation::collect(&folder, region, &identities, &shared);
        }
    })?;

    identities.open_file(draft.path()).and_then(Backup::open).and_then(Backup::verify_archive)?;
    let summary = publish(draft, summary, file.clone())?;
    LastBackup::store(&sources, &summary)?;
    tracing::info!(file = %file.display(), bytes = summary.bytes, gaps = ?summary.contents.gaps, "wrote a backup");

    // The next backup makes up for a rotation that must wait.
    if gate::allows(Action::ExpireRecords) {
        rotation::rotate(&folder, region, &identities, &file, config.backup.keep)?;
        rotation::collect(&folder, region, &identities, &shared)?;
    }
    Ok(())
}

fn old_backups(status: &BackupStatus) -> Vec<Fault> {
    let summary = match &status.last {
        Some(_) if status.is_outdated => "keys or members have changed since the newest backup".to_owned(),
        Some(last) if status.is_old => format!("the newest backup is from {}", last.created_at),
        None if status.is_old => "the region has no backup".to_owned(),
        _ => return Vec::new(),
    };
    let next_step = "Run `causeway backup FILE`, or set up a schedule: docs/operate/backup.md.";
    vec![Fault::new("backup", summary, next_step, Vec::new())]
}

fn unencrypted(status: &BackupStatus) -> Vec<Fault> {
    let summary = "scheduled backups are not encrypted, so whoever reads `backup.dir` can act as this region";
    let next_step = "Run `causeway backup --new-key --config FILE` to set `backup.recipient`, and restart the node.";
    Vec::from_iter(status.is_unencrypted.then(|| Fault::new("backup", summary.to_owned(), next_step, Vec::new())))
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
