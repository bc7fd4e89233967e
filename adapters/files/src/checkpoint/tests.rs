//! Checkpoint tests in which the test process acts as the run.

mod crashes;
mod open_files;
mod starvation;
mod steps;

use super::damage::SIGNAL_DELAY;
use super::*;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::symlink;

fn own() -> Vec<i32> {
    vec![std::process::id() as i32]
}

/// Returns the store, the checkpoint folder in the run's folder, and the checkpoints.
fn setup() -> (tempfile::TempDir, PathBuf, Checkpoints) {
    let store = tempfile::tempdir().unwrap();
    let root = store.path().join("work");
    std::fs::create_dir_all(root.join("ckpt")).unwrap();
    let checkpoint = RunCheckpoint { path: "ckpt".to_owned(), every_ms: 60_000 };
    let checkpoints = Checkpoints::new(&root, &checkpoint, store.path(), 1 << 20).mounted_at(Path::new("/job"));
    (store, root.join("ckpt"), checkpoints)
}

fn contents(outcome: io::Result<Outcome>) -> Vec<String> {
    let Ok(Outcome::Saved(found)) = outcome else { panic!("{outcome:?}") };
    let bytes = std::fs::read(&found.source).unwrap();
    assert_eq!((found.digest, found.size_bytes), (ContentDigest::of(&bytes), bytes.len() as u64));
    let describe = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
        let mut entry = entry.unwrap();
        let link = entry.link_name().unwrap().map(|target| format!(">{}", target.display())).unwrap_or_default();
        let path = entry.path().unwrap().display().to_string();
        format!("{path}:{link}{}", io::read_to_string(&mut entry).unwrap())
    };
    tar::Archive::new(&bytes[..]).entries().unwrap().map(describe).collect()
}

#[test]
fn only_changes_are_saved_and_old_archives_are_removed() {
    let (store, folder, checkpoints) = setup();
    std::fs::write(folder.join("step"), "restored").unwrap();
    checkpoints.skip_current().unwrap();
    assert_eq!(checkpoints.save(Attempt::Paused, &own).unwrap(), Outcome::Unchanged);
    for step in ["1", "22", "333"] {
        std::fs::write(folder.join("step"), step).unwrap();
        assert_eq!(contents(checkpoints.save(Attempt::Paused, &Vec::new)), [format!("step:{step}")]);
    }
    assert_eq!(checkpoints.save_final(false).unwrap(), Outcome::Unchanged);
    assert_eq!(latest(store.path()).unwrap().unwrap().sequence, 3);
    assert_eq!([1, 2, 3].map(|sequence| checkpoints.archive(sequence).exists()), [false, true, true]);
}

#[test]
fn a_half_written_file_is_not_saved_but_an_open_log_is() {
    let (_store, folder, mut checkpoints) = setup();
    let mut log = File::options().create(true).append(true).open(folder.join("losses")).unwrap();
    log.write_all(b"0.5").unwrap();
    assert_eq!(contents(checkpoints.save(Attempt::Live, &own)), ["losses:0.5"]);
    let mut model = File::create(folder.join("model")).unwrap();
    model.write_all(b"half").unwrap();
    let busy = Outcome::Busy("model".into());
    assert_eq!(checkpoints.save(Attempt::Paused, &own).unwrap(), busy);
    checkpoints.before_signal(&own());
    drop(model);
    assert_eq!(checkpoints.save_final(false).unwrap(), busy);
    // The signal's handler writes the file again.
    std::thread::sleep(2 * SIGNAL_DELAY);
    std::fs::write(folder.join("model"), "whole").unwrap();
    assert_eq!(contents(checkpoints.save_final(false)), ["losses:0.5", "model:whole"]);
}

#[test]
fn a_change_during_packing_discards_the_archive() {
    let (store, folder, checkpoints) = setup();
    let grow = || {
        File::options().create(true).append(true).open(folder.join("model")).unwrap().write_all(b"x").unwrap();
        Vec::new()
    };
    assert_eq!(checkpoints.save(Attempt::Paused, &grow).unwrap(), Outcome::Busy("model".into()));
    assert!(latest(store.path()).unwrap().is_none() && !store.path().join(DRAFT).exists());
}

#[test]
fn nothing_outside_the_folder_is_saved() {
    let (store, folder, checkpoints) = setup();
    std::fs::create_dir(folder.join("d")).unwrap();
    let links = [("d/abs", "/job/ckpt/x"), ("last", "d"), ("out", "../.."), ("root", "/"), ("via", "last/../..")];
    links.iter().for_each(|(path, target)| symlink(target, folder.join(path)).unwrap());
    nix::unistd::mkfifo(&folder.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert_eq!(contents(checkpoints.save_final(false)), ["d:", "d/abs:>../x", "last:>d"]);
    File::create(folder.join("sparse")).unwrap().set_len(1 << 40).unwrap();
    assert_eq!(checkpoints.save_final(false).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    std::fs::remove_dir_all(&folder).unwrap();
    symlink(store.path(), &folder).unwrap();
    assert!(checkpoints.save_final(false).unwrap_err().to_string().contains("must be a folder"));
}

#[test]
fn a_busy_folder_is_retried_with_more_force() {
    let mut schedule = Schedule::new(60_000, 0);
    assert_eq!([59_999, 60_000].map(|now| schedule.attempt(now)), [None, Some(Attempt::Live)]);
    schedule.finished(true, 60_000);
    let attempts = [65_000, 90_000, 960_000].map(|now| schedule.attempt(now).unwrap());
    assert_eq!(attempts, [Attempt::Live, Attempt::Paused, Attempt::Forced]);
    schedule.finished(false, 100_000);
    assert_eq!((schedule.due_ms(), schedule.attempt(2_000_000)), (160_000, Some(Attempt::Live)));
}

#[test]
fn resumed_ranks_save_only_their_shards_and_different_steps_are_not_combined() {
    let save = |rank: usize, step: u32| {
        let (store, folder, checkpoints) = setup();
        std::fs::create_dir(folder.join("step-1")).unwrap();
        for name in ["shard-0", "shard-1", "shard-2", "metadata"] {
            std::fs::write(folder.join("step-1").join(name), "old").unwrap();
        }
        let checkpoints = checkpoints.of_rank(Some(Rank::begin(rank as u32)));
        checkpoints.begin(true).unwrap();

        std::fs::create_dir(folder.join(format!("step-{step}"))).unwrap();
        std::fs::write(folder.join(format!("step-{step}/shard-{rank}")), "new").unwrap();
        std::fs::remove_dir_all(folder.join("step-1")).unwrap();
        let outcome = checkpoints.save(Attempt::Paused, &own).unwrap();
        let Outcome::Saved(found) = outcome else { panic!("{outcome:?}") };
        (store, (rank, found))
    };
    let [(store, first), (_second, second), (_ahead, ahead)] = [save(0, 2), save(1, 2), save(1, 3)];
    let writers = gang::Writers { ranks: vec![0, 1], is_in_doubt: true };
    let combine = |other| gang::combine_saves(vec![first.clone(), other], &writers, 2, store.path().join("whole"));

    assert!(combine(ahead).unwrap_err().into_adapter_error().reason.detail.contains("different steps"));
    let whole = combine(second).unwrap();
    assert_eq!(Vec::from_iter(crate::ranks::writers_of(&whole.source).unwrap()), [0, 1]);
    assert_eq!(contents(Ok(Outcome::Saved(whole)))[1..], ["step-2/shard-0:new", "step-2/shard-1:new"]);
}
