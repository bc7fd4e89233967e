//! Lasting volumes on this machine. Each is a folder `volumes/ID` next to the run folders:
//!
//! | entry | content |
//! |---|---|
//! | `files/` | what runs see; each run owns it through an id-mapped mount |
//! | `size` | its limit in bytes, which supervisors read again for each count; it is written last, and deleted first |
//! | `used` | the bytes at the last complete count |

use super::folder::{read_json, write_json};
use super::prepare::remove_tree;
use adapter_contract::contract::AdapterError;
use adapter_contract::job::RunMount;
use adapter_contract::sync::lock;
use adapter_contract::volume::{VolumeAction, VolumeReport, VolumeRequest};
use adapter_files::space::{Ledger, Occupant};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::units::ByteSize;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The name has no leading dot, because earlier releases delete such folders when they start.
pub(super) const VOLUMES: &str = "volumes";
const FILES: &str = "files";
const SIZE: &str = "size";
const USED: &str = "used";
/// Empty files that are deleted if a run uses up the disk's inodes. Nobody but its owner deletes a volume's own files.
const SPARE_INODES: &str = "spare-inodes";
const SPARE_INODES_COUNT: u32 = 256;
/// How long an inspection counts. It then reports the last complete count.
const COUNT_TIME: Duration = Duration::from_secs(2);
/// Held from the check of the free space until the size that passed it is stored.
static RESERVING: Mutex<()> = Mutex::new(());

/// The folder of one volume.
pub(super) struct Volume(PathBuf);

impl Volume {
    pub fn named(runs_dir: &Path, id: TaskId) -> Self {
        Self(runs_dir.join(VOLUMES).join(id.to_string()))
    }

    /// The volume that `mount` shows, if it is one. The name of its parent does not count, because that may be a link.
    pub fn of(mount: &RunMount) -> Option<Self> {
        let folder = mount.source.parent().filter(|_| mount.writable && mount.source.ends_with(FILES))?;
        Some(Self(folder.to_owned())).filter(|volume| volume.size().is_some())
    }

    pub fn files(&self) -> PathBuf {
        self.0.join(FILES)
    }

    pub fn size(&self) -> Option<u64> {
        read_json(&self.0.join(SIZE)).ok()
    }

    pub fn used(&self) -> u64 {
        read_json(&self.0.join(USED)).unwrap_or(0)
    }

    pub fn note_used(&self, bytes: u64) {
        if bytes != self.used() {
            let _ = write_json(&self.0, USED, &bytes);
        }
    }

    /// Sets some inodes aside, unless that is done or they are not the disk's limit, or scarce already.
    pub fn keep_spare_inodes(&self) {
        let folder = self.0.join(SPARE_INODES);
        let has_plenty = adapter_files::space::Inodes::of(&self.0).is_some_and(|disk| disk.free > disk.floor());

        if has_plenty && fs::create_dir(&folder).is_ok() {
            let _ = (0..SPARE_INODES_COUNT).try_for_each(|number| fs::write(folder.join(number.to_string()), ""));
        }
    }

    pub fn release_spare_inodes(&self) {
        let _ = remove_tree(&self.0.join(SPARE_INODES));
    }

    fn set_size(&self, bytes: u64) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.files())?;
        let draft = self.0.join(".size");
        fs::write(&draft, bytes.to_string())?;
        File::open(&draft)?.sync_all()?;
        fs::rename(draft, self.0.join(SIZE))?;
        self.0.ancestors().take(3).try_for_each(|folder| File::open(folder)?.sync_all())
    }
}

/// Whether `source`, a path without links, is the folder that runs get of a volume.
pub(super) fn is_volume(runs_dir: &Path, source: &Path) -> bool {
    let all = runs_dir.join(VOLUMES).canonicalize().ok();
    source.ends_with(FILES) && all.is_some_and(|all| source.ancestors().nth(2) == Some(all.as_path()))
}

/// What the volumes in this folder may still write.
pub(super) struct PromisedSpace(pub PathBuf);

impl Occupant for PromisedSpace {
    fn promised_bytes(&self) -> u64 {
        let volumes = self.0.read_dir().into_iter().flatten().flatten().map(|entry| Volume(entry.path()));
        volumes.map(|it| it.size().unwrap_or(0).saturating_sub(it.used())).fold(0, u64::saturating_add)
    }
}

/// Fails unless `more` bytes can be promised. Caches give way later, when the space is needed.
fn check_space(ledger: &Ledger, more: u64) -> Result<(), AdapterError> {
    let free = ledger.available_bytes();
    if more <= free {
        return Ok(());
    }
    let why = format!("the machine's disk has space for {} more of volumes", ByteSize(free >> 20 << 20));
    Err(AdapterError::fatal(ReasonCode::DiskFull, why))
}

fn disk_error(error: &io::Error) -> AdapterError {
    AdapterError::passing(ReasonCode::DiskFull, format!("the folder of the volumes: {error}"))
}

/// Carries out a request. Blocking; a deletion lasts until the files are gone.
pub(super) fn manage(runs_dir: &Path, ledger: &Ledger, request: &VolumeRequest) -> Result<VolumeReport, AdapterError> {
    let volume = Volume::named(runs_dir, request.id);
    let disk = |error: io::Error| disk_error(&error);
    match (request.action, volume.size()) {
        (VolumeAction::Check, None) => check_space(ledger, request.size_bytes)?,
        (VolumeAction::Create, size @ None) | (VolumeAction::Grow, size @ Some(_)) => {
            let _reserving = lock(&RESERVING);
            check_space(ledger, request.size_bytes.saturating_sub(size.unwrap_or(0)))?;
            volume.set_size(request.size_bytes.max(size.unwrap_or(0))).map_err(disk)?;
        }
        (VolumeAction::Delete, _) => {
            let _ = fs::remove_file(volume.0.join(SIZE));
            remove_tree(&volume.0).map_err(disk)?;
        }
        (VolumeAction::Inspect, Some(_)) => {
            let until = Instant::now() + COUNT_TIME;
            if let Some(bytes) = adapter_files::volume::used_bytes(&volume.files(), || Instant::now() < until) {
                volume.note_used(bytes);
            }
        }
        _ => {}
    }
    let mut report = VolumeReport::default();
    (report.exists, report.source) = (volume.size().is_some() && volume.files().is_dir(), volume.files());
    report.used_bytes = report.exists.then(|| volume.used());
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_created_once_grows_and_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let runs_dir = dir.path().canonicalize().unwrap();
        let ledger = Ledger::of(&runs_dir);
        let call =
            |action, bytes| manage(&runs_dir, &ledger, &VolumeRequest::new(TaskId([1; 16]), action, bytes, "p".into()));
        assert!(!call(VolumeAction::Grow, 1 << 20).unwrap().exists, "only a creation creates it");
        assert_eq!(call(VolumeAction::Check, u64::MAX).unwrap_err().reason.code, ReasonCode::DiskFull);

        let source = call(VolumeAction::Create, 1 << 20).unwrap().source;
        fs::write(source.join("kept"), [1; 65_536]).unwrap();
        assert!(is_volume(&runs_dir, &source) && !is_volume(&runs_dir, &runs_dir.join("run/files")));
        call(VolumeAction::Grow, 2 << 20).unwrap();
        call(VolumeAction::Create, 1 << 20).unwrap();
        assert_eq!(Volume::of(&RunMount::writable("v", &source)).unwrap().size(), Some(2 << 20));
        assert!(call(VolumeAction::Inspect, 0).unwrap().used_bytes >= Some(65_536));
        let promised_bytes = PromisedSpace(runs_dir.join(VOLUMES)).promised_bytes();
        assert!(((1 << 20)..=(2 << 20) - 65_536).contains(&promised_bytes));

        for _ in 0..2 {
            assert!(!call(VolumeAction::Delete, 0).unwrap().exists && !source.exists());
        }
    }
}
