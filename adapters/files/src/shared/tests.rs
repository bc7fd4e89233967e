//! Tests of a shared folder, with several ranks in one process.

use super::*;
use crate::checkpoint::Ending;
use adapter_contract::contract::RunKey;
use adapter_contract::shared_name;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::SystemTime;

fn join(parent: &Path, rank: u32) -> Member {
    Member::join(SharedRun(parent.join("shared-run")), "ckpt", rank, 2).unwrap()
}

#[test]
fn rank_0_starts_first_and_learns_how_the_others_ended() {
    let parent = tempfile::tempdir().unwrap();
    let mut first = join(parent.path(), 0);
    let mut second = join(parent.path(), 1);

    assert_eq!(second.may_start(), Ok(false));
    assert_eq!(first.may_start(), Ok(true));
    first.set_running();
    assert_eq!(second.may_start(), Ok(true));

    second.set_running();
    assert_eq!(first.others_ending(), None);
    second.set_ended(Ending::Crashed);
    assert_eq!(first.others_ending(), Some(Ending::Crashed));
}

#[test]
fn separate_folders_and_a_missing_mount_are_named() {
    let parents = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut first = join(parents[0].path(), 0);
    let _second = join(parents[1].path(), 1);

    assert_eq!(first.may_start_after(Duration::ZERO), Ok(false));
    let detail = first.may_start_after(Duration::MAX).unwrap_err().detail;
    assert!(detail.contains("is not shared between the servers") && detail.contains("rank 1 wrote"), "{detail}");

    let unmounted = SharedRun(parents[0].path().join("absent/shared-run"));
    assert!(Member::join(unmounted, "ckpt", 0, 2).unwrap_err().detail.contains("is mounted"));
}

#[test]
fn an_open_shard_is_a_write_and_an_open_log_is_not() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("work/open-files");
    fs::create_dir_all(&folder).unwrap();
    let is_writing = || writes::Writes::default().poll(&[std::process::id().cast_signed()], "open-files");

    let _log = File::create(folder.join("train.log")).unwrap();
    assert!(!is_writing());
    let _shard = File::create(folder.join("shard-1")).unwrap();
    assert!(is_writing());
}

#[test]
fn a_copy_keeps_links_contents_and_times() {
    let parent = tempfile::tempdir().unwrap();
    let source = parent.path().join("source");
    fs::create_dir_all(source.join("step-1")).unwrap();
    let file = File::create(source.join("step-1/model")).unwrap();
    file.write_all_at(b"weights", 1 << 20).unwrap();
    file.set_len(2 << 20).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::new(1_000, 7)).unwrap();
    fs::hard_link(source.join("step-1/model"), source.join("best")).unwrap();
    symlink("step-1", source.join("latest")).unwrap();

    let target = parent.path().join("target");
    copy::copy_tree(&source, &target).unwrap();
    let copied = target.join("latest/model").metadata().unwrap();
    assert_eq!(copied.modified().unwrap(), file.metadata().unwrap().modified().unwrap());
    assert_eq!(copied.nlink(), 2);
    assert!(fs::read(target.join("best")).unwrap() == fs::read(source.join("best")).unwrap());
}

#[test]
fn only_abandoned_folders_of_runs_are_swept() {
    let parent = tempfile::tempdir().unwrap();
    let epoch = Epoch { counter: 1, member: MemberId(1) };
    let run = |attempt| shared_name(&RunKey { task: TaskId([1; 16]), fence: Fence { epoch, attempt } });
    let names = [run(1), format!("{}.gone", run(2)), run(3), "shared-data".to_owned()];
    let folders = names.map(|name| parent.path().join(name));
    for folder in &folders {
        fs::create_dir(folder).unwrap();
    }
    for old in &folders[2..] {
        File::open(old).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }

    sweep(parent.path());
    assert_eq!(folders.map(|folder| folder.exists()), [true, false, false, true]);
}
