//! Packs volumes into an archive, and unpacks them again.

use super::*;
use crate::archive::{Contents, Reader, Writer};
use crate::output::Output;
use crate::unpack::Unpacker;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

const ID: TaskId = TaskId([1; 16]);

/// A data folder with a key and an empty volume, and the volume's `files`.
fn node() -> (TempDir, PathBuf) {
    let data_dir = tempfile::tempdir().unwrap();
    fs::create_dir(data_dir.path().join("keys")).unwrap();
    NodeKeys::open(&crate::artifacts_key(data_dir.path()), false).unwrap();

    let folder = folder_of(data_dir.path(), ID);
    fs::create_dir_all(folder.join("files")).unwrap();
    fs::write(folder.join("size"), "1048576").unwrap();
    (data_dir, folder.join("files"))
}

fn back_up(data_dir: &Path, out: &mut dyn Write) -> Contents {
    let stop = CancellationToken::new();
    let mut output = Output {
        writer: Writer::new(out),
        contents: Contents::default(),
        shared: None,
        stop: &stop,
        is_optional: false,
    };
    output.writer.add_bytes("data/keys/artifacts.key", &fs::read(crate::artifacts_key(data_dir)).unwrap()).unwrap();

    pack(data_dir, ID, &mut output).unwrap();
    output.writer.finish().unwrap();
    output.contents
}

fn restore(archive: &[u8], data_dir: &Path) -> PathBuf {
    let staging = tempfile::tempdir().unwrap();
    let mut volumes = VolumeUnpacker::new(Some(data_dir), None).unwrap();

    let unpacker = Unpacker { folder: Some(staging.path()), volumes: Some(&mut volumes), ..Unpacker::default() };
    unpacker.run(Reader::new(archive)).unwrap();
    volumes.install().unwrap();
    folder_of(data_dir, ID).join("files")
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::fill(bytes.as_mut_slice());
    bytes
}

#[test]
fn modes_times_links_and_holes_come_back_and_nothing_outside_is_read() {
    let (data_dir, files) = node();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("large"), noise(4 << 20)).unwrap();

    let long = "n".repeat(255);
    fs::create_dir(files.join(".hidden")).unwrap();
    fs::write(files.join(".hidden").join(&long), "a line in clear").unwrap();
    fs::hard_link(files.join(".hidden").join(&long), files.join("twin")).unwrap();
    fs::set_permissions(files.join("twin"), Permissions::from_mode(0o4750)).unwrap();
    fs::set_permissions(files.join(".hidden"), Permissions::from_mode(0o555)).unwrap();
    symlink(outside.path(), files.join("out")).unwrap();
    nix::unistd::mkfifo(&files.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();

    let sparse = File::create(files.join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 1 << 33).unwrap();
    sparse.set_len(1 << 34).unwrap();

    let mut archive = Vec::new();
    assert_eq!(back_up(data_dir.path(), &mut archive), Contents { volumes: [ID].into(), ..Contents::default() });
    assert!(archive.len() < 3 << 20 && !archive.windows(15).any(|bytes| bytes == b"a line in clear"));

    let target = tempfile::tempdir().unwrap();
    let restored = restore(&archive, target.path());
    let stat = |name: &str| restored.join(name).symlink_metadata().unwrap();

    assert_eq!(fs::read(restored.join("twin")).unwrap(), b"a line in clear");
    assert_eq!((stat("twin").mode() & 0o7777, stat("twin").nlink()), (0o750, 2));
    assert_eq!(stat("twin").modified().unwrap(), files.join("twin").metadata().unwrap().modified().unwrap());
    assert_eq!((stat(&format!(".hidden/{long}")).ino(), stat(".hidden").mode() & 0o777), (stat("twin").ino(), 0o555));
    assert_eq!(fs::read_link(restored.join("out")).unwrap(), outside.path());
    assert!(!restored.join("pipe").exists());

    let mut middle = [0; 6];
    File::open(restored.join("sparse")).unwrap().read_exact_at(&mut middle, 1 << 33).unwrap();
    assert_eq!((&middle, stat("sparse").len()), (b"middle", 1 << 34));

    // A volume that is still there is newer than the backup.
    fs::write(restored.join("twin"), "newer").unwrap();
    assert_eq!(fs::read(restore(&archive, target.path()).join("twin")).unwrap(), b"newer");
}

/// Calls `change` when the first chunk is written, which is in the middle of a large file.
struct Meddler<F: FnOnce()> {
    archive: Vec<u8>,
    change: Option<F>,
}

impl<F: FnOnce()> Write for Meddler<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(change) = self.change.take_if(|_| self.archive.len() > 4096) {
            change();
        }
        self.archive.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_file_that_is_rewritten_is_read_again_and_one_that_vanishes_is_left_out() {
    let (data_dir, files) = node();
    fs::write(files.join("a"), noise(16 << 20)).unwrap();
    fs::write(files.join("b"), "gone").unwrap();

    let newer = noise(1 << 20);
    let change = || {
        fs::write(files.join("a"), &newer).unwrap();
        fs::remove_file(files.join("b")).unwrap();
    };
    let mut out = Meddler { archive: Vec::new(), change: Some(change) };
    assert!(back_up(data_dir.path(), &mut out).warnings.is_empty());

    let target = tempfile::tempdir().unwrap();
    let restored = restore(&out.archive, target.path());
    assert!(fs::read(restored.join("a")).unwrap() == newer && !restored.join("b").exists());
}

#[test]
fn folders_that_are_nested_too_deep_cost_only_themselves() {
    let (data_dir, files) = node();
    fs::create_dir_all(files.join("d/".repeat(DEPTH_MAX))).unwrap();
    fs::write(files.join("notes"), "kept").unwrap();

    let mut archive = Vec::new();
    assert!(back_up(data_dir.path(), &mut archive).warnings[0].contains("nested"));

    let target = tempfile::tempdir().unwrap();
    assert_eq!(fs::read(restore(&archive, target.path()).join("notes")).unwrap(), b"kept");
}

#[test]
fn a_name_that_leads_out_of_its_folder_is_refused() {
    let header =
        |name: &str| Header { mode: 0, modified_s: 0, modified_ns: 0, inode: 0, name: name.into(), target: vec![] };
    assert_eq!(Header::decode(&header("...").encode()), Some(header("...")));
    for name in ["", ".", "..", "a/b", "/a"] {
        assert_eq!(Header::decode(&header(name).encode()), None, "{name}");
    }
}
