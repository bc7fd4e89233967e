//! Packs and unpacks a release's `data.tar.xz`.
//!
//! Stored files are encrypted, so they do not compress. An archive therefore leaves out the large ones that the archive
//! of the previous release has already, and lists them in `borrowed.json`.

use super::Release;
use cpi::ids::ContentDigest;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// Has the earlier `release`, and under `files` the path in its data of each file that was left out.
const BORROWED: &str = "borrowed.json";
/// Files that a node creates again. `runs/etc` is a copy of the machine's own `/etc`.
const LEFT_OUT: &[&str] =
    &["ring/*/ballast", "ring/*/lock", "ring/*/node.json", "ring/*/runs/etc", "LOG", "LOG.old.*", "*.sock"];

pub(super) fn unpack(archive: &Path, folder: &Path) {
    let mut tar = Command::new("tar");
    // On the machine that recorded the archive, the stored time would show that the clock was set back.
    tar.arg("--exclude=clock.json");
    assert!(tar.arg("-xJf").arg(archive).arg("--no-same-owner").current_dir(folder).status().unwrap().success());

    let Ok(borrowed) = std::fs::read(folder.join(BORROWED)) else { return };
    let borrowed: Value = serde_json::from_slice(&borrowed).unwrap();
    let earlier = unpacked(&Release(borrowed["release"].as_str().unwrap().to_owned()));
    for (path, source) in borrowed["files"].as_object().unwrap() {
        std::fs::copy(earlier.path().join(source.as_str().unwrap()), folder.join(path)).unwrap();
    }
}

/// Packs `conf` and `ring` of `folder`, in which no process may run.
pub(super) fn pack(folder: &Path, previous: &Release, archive: &Path) {
    replace_boot_id(folder);

    let earlier = unpacked(previous);
    let sources: BTreeMap<_, _> = large_stored_files(earlier.path()).into_iter().collect();
    let borrowed: BTreeMap<_, _> = large_stored_files(folder)
        .into_iter()
        .filter_map(|(digest, path)| Some((path, sources.get(&digest)?)))
        .collect();
    std::fs::write(folder.join(BORROWED), json!({ "release": previous.0, "files": borrowed }).to_string()).unwrap();

    let mut tar = Command::new("tar");
    // The largest dictionary finds the standby's copies of the active node's files.
    tar.env("XZ_OPT", "-9").args(["--sparse", "-cJf"]).arg(archive).current_dir(folder);
    tar.arg("--no-wildcards-match-slash").args(LEFT_OUT.iter().map(|name| format!("--exclude={name}")));
    tar.args(borrowed.keys().map(|path| format!("--exclude={path}")));
    assert!(tar.args([BORROWED, "conf", "ring"]).status().unwrap().success());
}

/// Makes the run folders those of an earlier boot, so that the recording machine treats them as any other does.
fn replace_boot_id(folder: &Path) {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let script = format!("s/{}/00000000-0000-0000-0000-000000000000/", boot_id.trim());

    let mut find = Command::new("find");
    find.args(["ring", "-maxdepth", "4", "-path", "ring/*/runs/*", "-type", "f"]).current_dir(folder);
    assert!(find.args(["-exec", "sed", "-i", &script, "{}", "+"]).status().unwrap().success());
}

fn unpacked(release: &Release) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    unpack(&release.file("data.tar.xz"), folder.path());
    folder
}

/// The digest and the relative path of each.
fn large_stored_files(folder: &Path) -> Vec<(ContentDigest, String)> {
    let mut find = Command::new("find");
    find.args(["ring", "-path", "ring/*/artifacts/*", "-type", "f", "-size", "+64k"]).current_dir(folder);
    let paths = String::from_utf8(find.output().unwrap().stdout).unwrap();

    let digest_of = |path: &str| ContentDigest::of(&std::fs::read(folder.join(path)).unwrap());
    paths.lines().map(|path| (digest_of(path), path.to_owned())).collect()
}
