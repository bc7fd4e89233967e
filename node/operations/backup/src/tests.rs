//! Scheduled backups that share files, their encryption and their rotation.

use crate::Backup;
use crate::archive::{CONFIG, CONTENTS, Contents, MANIFEST, SHARED_KEY, Writer};
use crate::encryption::{Encryption, Identities, KeyError, OperatorKey, check_recipient, shared_key};
use crate::error::BackupError;
use crate::output::{Item, Output};
use crate::reencrypt::Reencryption;
use crate::rotation::{collect, list, rotate};
use crate::shared::{SharedFiles, SharedWriter};
use cpi::ids::ContentDigest;
use serde_json::json;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

struct Folder {
    root: TempDir,
    data: TempDir,
    /// Without it, archives are not encrypted.
    key: Option<OperatorKey>,
}

impl Folder {
    fn new() -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
            data: tempfile::tempdir().unwrap(),
            key: Some(OperatorKey::generate()),
        }
    }

    fn recipient(&self) -> String {
        self.key.as_ref().map(OperatorKey::recipient).unwrap_or_default()
    }

    fn encryption(&self) -> Option<Encryption> {
        Encryption::open(self.data.path(), &self.recipient()).unwrap()
    }

    fn lock(&self) -> Result<SharedWriter, BackupError> {
        let key = shared_key(self.data.path(), &self.recipient()).unwrap();
        SharedFiles { root: SharedFiles::root_in(self.root.path(), "a"), key }.lock()
    }

    fn node_keys(&self) -> Identities {
        Identities::of_node(self.data.path()).unwrap()
    }

    fn operator_keys(&self) -> Identities {
        self.key.as_ref().map(|key| Identities::parse(&key.secret()).unwrap()).unwrap_or_default()
    }

    /// Writes the backup of `day`, in which each file's content is its name.
    fn back_up(&self, day: u8, files: &[&str]) -> PathBuf {
        self.back_up_to(&self.lock().unwrap(), day, files)
    }

    fn back_up_to(&self, shared: &SharedWriter, day: u8, files: &[&str]) -> PathBuf {
        let extension = if self.key.is_some() { "tar.age" } else { "tar" };
        let path = self.root.path().join(format!("a-202701{day:02}T000000Z.{extension}"));
        let mut file = File::create(&path).unwrap();

        match self.encryption() {
            Some(encryption) => encryption.encrypt(&mut file, |out| self.write(out, shared, files)).unwrap(),
            None => self.write(&mut file, shared, files).unwrap(),
        }
        path
    }

    fn write(&self, out: &mut dyn Write, shared: &SharedWriter, files: &[&str]) -> Result<(), BackupError> {
        let stop = CancellationToken::new();
        let mut output = Output {
            writer: Writer::new(out),
            contents: Contents::default(),
            shared: Some(shared),
            stop: &stop,
            is_optional: false,
        };

        let manifest = json!({
            "format": 2, "created_at": "2027-01-01T00:00:00Z", "federation": "lab", "region": "a", "member": "m1",
            "applied_index": 1, "artifacts": true, "shared_folder": self.root.path().join("earlier-mount"),
        });
        output.writer.add_bytes(MANIFEST, manifest.to_string().as_bytes())?;
        output.writer.add_bytes(CONFIG, b"")?;
        output.writer.add_bytes(SHARED_KEY, &shared.files.key.0)?;

        // Rotation must skip several encrypted blocks.
        output.writer.add_bytes("data/records", &vec![7; 200_000])?;

        for name in files {
            let item = Item { name: Path::new(name), key: ContentDigest::of(name.as_bytes()), size: name.len() as u64 };
            if !output.reuse(&item)? {
                output.add(&item, name.as_bytes())?;
            }
        }
        output.writer.add_bytes(CONTENTS, &serde_json::to_vec(&output.contents).unwrap())?;
        output.writer.finish()
    }

    fn collect(&self) -> Result<(), BackupError> {
        let shared = self.lock()?;
        collect(self.root.path(), "a", &self.node_keys(), &shared)
    }

    fn prune(&self, newest: &Path, keep: u32) {
        rotate(self.root.path(), "a", &self.node_keys(), newest, keep).unwrap();
        self.collect().unwrap();
    }

    fn reencrypt(&self, free_bytes_min: u64) -> Result<(), BackupError> {
        let reencryption = Reencryption {
            folder: self.root.path(),
            region: "a",
            encryption: &self.encryption().unwrap(),
            identities: &self.node_keys(),
            free_bytes_min,
            stop: &CancellationToken::new(),
        };
        reencryption.run()
    }

    fn shared_files(&self) -> Vec<PathBuf> {
        let below = |folder: PathBuf| folder.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
        below(SharedFiles::root_in(self.root.path(), "a")).flat_map(below).flat_map(below).collect()
    }

    /// With the operator's key.
    fn verify(&self, file: &Path) -> Result<Contents, BackupError> {
        Backup::open(self.operator_keys().open_file(file)?)?.stored_at(file).verify()
    }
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
        folder.verify(&file).unwrap();
    }
}

#[test]
fn nothing_is_collected_while_a_backup_cannot_be_read() {
    let folder = Folder::new();
    let first = folder.back_up(1, &["first"]);
    File::options().write(true).open(&first).unwrap().set_len(100_000).unwrap();

    assert!(folder.collect().is_err());
    assert_eq!(folder.shared_files().len(), 1);
}

#[test]
fn backups_with_gaps_never_push_out_the_last_whole_one() {
    let folder = Folder::new();
    let whole = folder.back_up(1, &["old", "deleted"]);

    for day in 2..5 {
        let shared = folder.lock().unwrap();
        shared.begin(0, u64::MAX);
        let newest = folder.back_up_to(&shared, day, &["old", "new"]);
        drop(shared);

        assert!(folder.verify(&newest).unwrap().gaps[0].contains("no room"));
        folder.prune(&newest, 1);
    }
    assert_eq!(list(folder.root.path(), "a").unwrap().len(), 2);
    assert_eq!(folder.verify(&whole).unwrap(), Contents::default());
}

#[test]
fn a_damaged_shared_file_is_reported_and_the_next_backup_replaces_it() {
    let folder = Folder::new();
    let first = folder.back_up(1, &["weights"]);

    let shared = folder.shared_files().remove(0);
    let mut bytes = std::fs::read(&shared).unwrap();
    bytes[0] ^= 1;
    std::fs::write(&shared, bytes).unwrap();
    assert!(matches!(folder.verify(&first), Err(BackupError::SharedFile { .. })));

    folder.back_up(2, &["weights"]);
    folder.verify(&first).unwrap();
}

#[test]
fn a_second_node_cannot_change_the_shared_files() {
    let folder = Folder::new();
    let _first = folder.lock().unwrap();
    assert!(matches!(folder.lock(), Err(BackupError::Busy(_))));
}

#[test]
fn only_this_regions_scheduled_files_can_be_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let own = [".a-20270103T000000Z.tarXy12", "a-20270102T000000Z.tar.age", "a-20270101T000000Z.tar"];
    let others = ["a.tar", "a-b-20270101T000000Z.tar", "a-20270101T000000Z.tar.gpg", "a-before-upgrade.tar"];
    for name in own.iter().chain(&others) {
        File::create(folder.path().join(name)).unwrap();
    }

    let files = list(folder.path(), "a").unwrap();
    assert_eq!(Vec::from_iter(files.iter().map(|file| file.path.file_name().unwrap())), own);
    assert_eq!(Vec::from_iter(files.iter().map(|file| file.is_draft)), [true, false, false]);
}

#[test]
fn shared_files_of_any_size_come_back_and_show_neither_content_nor_its_digest() {
    let folder = Folder::new();
    let shared = folder.lock().unwrap();

    for size in [0, 1, 128 << 10, (256 << 10) + 1] {
        let content = Vec::from_iter(b"weights ".iter().copied().cycle().take(size));
        let key = ContentDigest::of(&content);
        assert!(shared.put(&key, size as u64, &mut content.as_slice(), Path::new("item")).unwrap());
        assert!(shared.has(&key, size as u64));

        let mut read = Vec::new();
        shared.files.read(&shared.files.name_of(&key), &mut read, Path::new("item")).unwrap();
        assert!(read == content);

        for file in folder.shared_files() {
            assert!(!file.ends_with(key.hex()));
            assert!(!std::fs::read(file).unwrap().windows(7).any(|bytes| bytes == b"weights"));
        }
    }
}

#[test]
fn a_new_recipient_restores_every_earlier_backup_and_the_former_one_none() {
    let mut folder = Folder { key: None, ..Folder::new() };
    let plain = folder.back_up(1, &["common", "first"]);
    let renamed = folder.root.path().join("before-upgrade.tar");
    std::fs::rename(folder.back_up(2, &["common"]), &renamed).unwrap();
    let note = folder.root.path().join("README");
    std::fs::write(&note, "no backup").unwrap();

    folder.key = Some(OperatorKey::generate());
    let third = folder.back_up(3, &["common"]);

    // Whoever has opened one of those backups has the node's keys of that time.
    let former_keys = [folder.operator_keys(), folder.node_keys()];
    folder.key = Some(OperatorKey::generate());
    let newest = folder.back_up(4, &["common"]);

    assert!(matches!(folder.reencrypt(u64::MAX / 2), Err(BackupError::Reencrypt { .. })));
    folder.verify(&plain).unwrap();

    folder.reencrypt(0).unwrap();
    assert!(!plain.exists());
    assert_eq!(std::fs::read_to_string(note).unwrap(), "no backup");

    for file in [&plain.with_added_extension("age"), &renamed, &third, &newest] {
        assert_eq!(folder.verify(file).unwrap(), Contents::default());
        assert!(matches!(Identities::default().open_file(file), Err(BackupError::Encrypted)));
        assert!(former_keys.iter().all(|keys| matches!(keys.open_file(file), Err(BackupError::WrongIdentity))));
    }

    std::fs::remove_file(renamed).unwrap();
    folder.prune(&newest, 1);
    assert_eq!(folder.shared_files().len(), 1);
    folder.verify(&newest).unwrap();
}

#[test]
fn a_node_that_lacks_a_backups_key_leaves_it_whole() {
    let mut folder = Folder::new();
    let foreign = folder.back_up(1, &["weights"]);

    folder.data = tempfile::tempdir().unwrap();
    let own = folder.back_up(2, &[]);
    folder.reencrypt(0).unwrap();
    folder.prune(&own, 1);
    folder.verify(&foreign).unwrap();
}

#[test]
fn damage_in_an_encrypted_archive_is_reported_as_that() {
    let folder = Folder::new();
    let file = folder.back_up(1, &["weights"]);
    let bytes = std::fs::read(&file).unwrap();

    for position in [20_000, 100_000, bytes.len() - 1] {
        let mut changed = bytes.clone();
        changed[position] ^= 1;
        for damaged in [&changed[..], &bytes[..position], &bytes[..100]] {
            std::fs::write(&file, damaged).unwrap();
            assert!(matches!(folder.verify(&file), Err(BackupError::Damaged(_))), "at {position}");
        }
    }
}

#[test]
fn keys_are_found_as_people_save_them() {
    let key = OperatorKey::generate();
    let secret = key.secret();

    for text in [format!("\u{feff}# mine\r\n  {secret} \r\n\r\n"), format!("key: \"{secret}\""), secret.to_lowercase()]
    {
        assert_eq!(Identities::parse(&text).unwrap().recipients(), [key.recipient()]);
    }
    assert_eq!(Identities::parse(&secret[..60]).err(), Some(KeyError::Mistyped));
    assert_eq!(Identities::parse(&key.recipient()).err(), Some(KeyError::NoSecretKey));

    assert_eq!(check_recipient(&format!(" {}\n", key.recipient())), Ok(()));
    assert_eq!(check_recipient(&key.recipient()[..1000]), Err(KeyError::Mistyped));
    assert_eq!(check_recipient(&secret), Err(KeyError::NoPublicKey));
}
