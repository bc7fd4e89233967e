//! Scheduled backups that share files, and their rotation.

use crate::Backup;
use crate::archive::{CONFIG, CONTENTS, Contents, MANIFEST, Writer};
use crate::error::BackupError;
use crate::output::{Item, Output};
use crate::rotation::{collect, list, rotate};
use crate::shared::{SharedFiles, SharedWriter};
use cpi::ids::ContentDigest;
use serde_json::json;
use std::fs::File;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

struct Folder {
    root: TempDir,
    shared: SharedWriter,
}

impl Folder {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Self { shared: SharedFiles::of_region(root.path(), "a").lock().unwrap(), root }
    }

    /// Writes the backup of `day`, in which each file's content is its name.
    fn back_up(&self, day: u8, files: &[&str]) -> PathBuf {
        let path = self.root.path().join(format!("a-202701{day:02}T000000Z.tar"));
        let mut file = File::create(&path).unwrap();
        let stop = CancellationToken::new();
        let mut output = Output {
            writer: Writer::new(&mut file),
            contents: Contents::default(),
            shared: Some(&self.shared),
            stop: &stop,
        };

        let manifest = json!({
            "format": 2, "created_at": "2027-01-01T00:00:00Z", "federation": "lab", "region": "a", "member": "m1",
            "applied_index": 1, "artifacts": true, "shared_folder": self.root.path().join("earlier-mount"),
        });
        output.writer.add_bytes(MANIFEST, manifest.to_string().as_bytes()).unwrap();
        output.writer.add_bytes(CONFIG, b"").unwrap();

        for name in files {
            let item = Item { name: Path::new(name), key: ContentDigest::of(name.as_bytes()), size: name.len() as u64 };
            if !output.reuse(&item).unwrap() {
                output.add(&item, name.as_bytes()).unwrap();
            }
        }
        output.writer.add_bytes(CONTENTS, &serde_json::to_vec(&output.contents).unwrap()).unwrap();
        output.writer.finish().unwrap();
        path
    }

    fn prune(&self, newest: &Path, keep: u32) {
        rotate(self.root.path(), "a", newest, keep).unwrap();
        collect(self.root.path(), "a", &self.shared).unwrap();
    }

    fn shared_files(&self) -> Vec<PathBuf> {
        let folders = self.shared.files.0.read_dir().unwrap().flat_map(|entry| entry.unwrap().path().read_dir());
        folders.flatten().map(|entry| entry.unwrap().path()).collect()
    }
}

fn verify(file: &Path) -> Result<Contents, BackupError> {
    Backup::open(File::open(file).unwrap())?.stored_at(file).verify()
}

#[test]
fn rotation_deletes_only_what_no_remaining_backup_needs() {
    let folder = Folder::new();
    let renamed = folder.root.path().join("before-upgrade.tar");
    std::fs::rename(folder.back_up(1, &["common", "first"]), &renamed).unwrap();
    let second = folder.back_up(2, &["common", "second"]);
    let third = folder.back_up(3, &["common", "third"]);
    let fourth = folder.back_up(4, &["common"]);
    assert_eq!(folder.shared_files().len(), 4);

    folder.prune(&fourth, 2);
    assert!(!second.exists());
    assert_eq!(folder.shared_files().len(), 3);
    for file in [renamed, third, fourth] {
        verify(&file).unwrap();
    }
}

#[test]
fn nothing_is_collected_while_a_backup_cannot_be_read() {
    let folder = Folder::new();
    let first = folder.back_up(1, &["first"]);
    File::options().write(true).open(&first).unwrap().set_len(1500).unwrap();

    assert!(collect(folder.root.path(), "a", &folder.shared).is_err());
    assert_eq!(folder.shared_files().len(), 1);
}

#[test]
fn backups_with_gaps_never_push_out_the_last_whole_one() {
    let folder = Folder::new();
    let whole = folder.back_up(1, &["old", "deleted"]);

    folder.shared.begin(0, u64::MAX);
    for day in 2..5 {
        let newest = folder.back_up(day, &["old", "new"]);
        assert!(verify(&newest).unwrap().gaps[0].contains("no room"));
        folder.prune(&newest, 1);
    }
    assert_eq!(list(folder.root.path(), "a").unwrap().len(), 2);
    assert_eq!(verify(&whole).unwrap(), Contents::default());
}

#[test]
fn a_damaged_shared_file_is_reported_and_the_next_backup_replaces_it() {
    let folder = Folder::new();
    let first = folder.back_up(1, &["weights"]);

    let shared = folder.shared_files().remove(0);
    let mut bytes = std::fs::read(&shared).unwrap();
    bytes[0] ^= 1;
    std::fs::write(&shared, bytes).unwrap();
    assert!(matches!(verify(&first), Err(BackupError::SharedFile { .. })));

    folder.back_up(2, &["weights"]);
    verify(&first).unwrap();
}

#[test]
fn a_second_node_cannot_change_the_shared_files() {
    let folder = Folder::new();
    assert!(matches!(folder.shared.files.clone().lock(), Err(BackupError::Busy(_))));
}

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
    assert_eq!(Vec::from_iter(files.iter().map(|file| file.is_draft)), [true, false, false]);
}
