//! What is saved when a command ends in or after a save. The tests set the time of the end, so none depends on speed.

use super::*;
use adapter_contract::job::RunArchive;

const ZIP: &str = "PK\x03\x04 tensors PK\x05\x06";
const TRACEBACK: &str = "Traceback (most recent call last):";

/// Applies `PATH:CONTENT` and, to delete, `PATH`. Each change gets its own file time.
fn write(folder: &Path, changes: &[&str]) {
    for change in changes {
        std::thread::sleep(Duration::from_millis(15));
        let Some((path, content)) = change.split_once(':') else {
            std::fs::remove_file(folder.join(change)).unwrap();
            continue;
        };
        std::fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
        std::fs::write(folder.join(path), content).unwrap();
    }
}

fn saved(checkpoints: &Checkpoints) -> Vec<String> {
    let all = latest(&checkpoints.store).unwrap().map(|found| contents(Ok(Outcome::Saved(found))));
    all.into_iter().flatten().filter(|entry| !entry.ends_with(':')).collect()
}

/// The checkpoint that remains if `good` was saved, and the command ends `seconds` after making `changes`. A periodic
/// attempt just before the end makes no difference.
fn after(good: &[&str], changes: &[&str], ending: Ending, seconds: u64) -> Vec<String> {
    let [plain, raced] = [false, true].map(|races| {
        let (_store, folder, mut checkpoints) = setup();
        write(&folder, good);
        checkpoints.save(Attempt::Paused, &Vec::new).unwrap();
        checkpoints.observed.exited = Some(SystemTime::now() + Duration::from_secs(seconds));
        write(&folder, changes);
        if races {
            checkpoints.stage(Attempt::Paused, &Vec::new).unwrap();
        }
        checkpoints.finish(ending).unwrap();
        saved(&checkpoints)
    });
    assert_eq!(plain, raced);
    plain
}

#[test]
fn a_torn_save_never_replaces_a_good_one() {
    let exit = |code, output| Ending::of(Some(code), None, output);
    for ending in [Ending::of(None, Some(6), ""), exit(137, ""), exit(1, TRACEBACK)] {
        assert_eq!(after(&["last:good"], &["last:torn"], ending, 0), ["last:good"]);
    }
    let good = ["last:epoch 1 complete"];
    assert_eq!(after(&good, &["last:epoch 2 co"], exit(1, ""), 30), good);
    assert_eq!(after(&good, &["last", "train.log:x"], Ending::Orderly, 600), good);
    assert_eq!(after(&["a:1", good[0]], &["last"], Ending::Failed, 0), ["a:1", good[0]]);
    let (model, optimizer) = (format!("model.pt:{ZIP}"), format!("optimizer.pt:{ZIP}"));
    let both = [model.as_str(), optimizer.as_str()];
    assert_eq!(after(&both, &["model.pt:PK\x03\x04 more tensors, no end"], Ending::Orderly, 600), both);
    assert_eq!(after(&both, &[&format!("{model}2")], Ending::Crashed, 0), both);
    let short = "m.safetensors:\x1c\0\0\0\0\0\0\0{\"w\":{\"data_offsets\":[0,4]}}123";
    let whole = format!("{short}4");
    assert_eq!(after(&[&whole], &[short], Ending::Orderly, 600), [whole.as_str()]);
}

#[test]
fn a_complete_save_survives_the_end() {
    assert_eq!(after(&[], &["last:first"], Ending::Crashed, 0), ["last:first"]);
    assert_eq!(after(&["last:1"], &["last:2"], Ending::Crashed, 600), ["last:2"]);
    for code in [1, 75, 143] {
        assert_eq!(after(&["last:1"], &["last:2"], Ending::of(Some(code), None, ""), 0), ["last:2"]);
    }
    let next = format!("last.pt:{ZIP}2");
    assert_eq!(after(&[&format!("last.pt:{ZIP}")], &[&next], Ending::Crashed, 0), [next.as_str()]);
}

#[test]
fn an_unfinished_save_is_left_out_and_those_before_it_are_kept() {
    assert_eq!(after(&["last:1"], &["last:2", "last.tmp:3"], Ending::Crashed, 0), ["last:2"]);
    assert_eq!(after(&[], &["e9:whole", "e10:w"], Ending::Crashed, 0), ["e9:whole"]);
    let steps = ["s1/a:1", "s1/b:1", "s2/a:2", "s2/b:2", "s3/a:3"];
    assert_eq!(after(&steps[..2], &steps[2..], Ending::Failed, 0), steps[..4]);
    assert_eq!(after(&["0:old", "1:old"], &["0:new", "1:n"], Ending::Crashed, 0), ["0:old", "1:old"]);
}

#[test]
fn a_handler_may_save_less_unless_it_is_killed() {
    for (is_killed, expected) in [(false, "last:end"), (true, "last:periodic")] {
        let (_store, folder, checkpoints) = setup();
        let mut monitor = Monitor::new(checkpoints, false, 0);
        write(&folder, &["last:periodic"]);
        monitor.checkpoints().save(Attempt::Paused, &Vec::new).unwrap();
        monitor.before_signal(&own(), false);
        write(&folder, &["last:end"]);
        monitor.before_signal(&own(), is_killed);
        assert_eq!(monitor.finish(Ending::Failed).is_some(), is_killed);
        assert_eq!(saved(monitor.checkpoints()), [expected]);
    }
}

#[test]
fn the_user_is_warned_of_an_empty_or_busy_folder() {
    let (_store, folder, checkpoints) = setup();
    let mut monitor = Monitor::new(checkpoints, false, 0);
    assert_eq!((monitor.poll(119_000, &own), monitor.warning()), (None, None));
    monitor.poll(120_000, &own);
    assert!(monitor.warning().unwrap().contains("\"ckpt\" is empty"));
    let _open = File::create(folder.join("db")).unwrap();
    assert_eq!([121_000, 260_000].map(|now| monitor.poll(now, &own)), [None, None]);
    assert!(monitor.warning().unwrap().contains("\"db\" is always being written"));
}

#[test]
fn a_young_run_is_saved_more_often_unless_it_is_large() {
    let interval = |age_ms, bytes| Schedule::new(0, 0).adapt(1_800_000, age_ms, bytes);
    assert_eq!([interval(0, 1), interval(180_000, 1), interval(86_400_000, 1)], [3000, 18_000, 1_800_000]);
    assert_eq!(interval(180_000, 300 << 30), 1_800_000);
}

#[test]
fn a_restore_removes_the_inputs_in_its_folder() {
    let (_store, folder, _) = setup();
    write(&folder, &["old/weights:base", "../data:kept"]);
    symlink("../data", folder.join("data")).unwrap();
    let archive = RunArchive { input: RESTORED_INPUT.to_owned(), into: "ckpt".to_owned() };
    clear_for_restore(folder.parent().unwrap(), &archive).unwrap();
    assert!(!folder.join("old").exists() && folder.join("data").exists());
}
