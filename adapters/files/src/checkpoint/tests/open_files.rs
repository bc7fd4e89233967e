//! Files that stay open. The tests set the times of the polls.

use super::*;

const SQLITE: &str = "SQLite format 3\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// Polls twice, a minute apart.
fn watch(checkpoints: &mut Checkpoints) {
    let baseline = read_state(&checkpoints.store).unwrap().baseline;
    for ago in [60, 0] {
        let listing = checkpoints.list(&tree::writers(&own())).unwrap();
        checkpoints.open_files.observe(&listing, &baseline, SystemTime::now() - Duration::from_secs(ago));
    }
}

#[test]
fn an_open_log_neither_delays_nor_discards_a_save() {
    for name in ["progress.csv", "train.out", "history"] {
        let (_store, folder, mut checkpoints) = setup();
        let mut log = File::create(folder.join(name)).unwrap();
        log.write_all(b"1\n").unwrap();
        std::fs::write(folder.join("weights"), "1").unwrap();
        watch(&mut checkpoints);
        assert_eq!(contents(checkpoints.save(Attempt::Paused, &own)), [format!("{name}:1\n"), "weights:1".to_owned()]);

        std::fs::write(folder.join("weights"), "2").unwrap();
        log.write_all(b"2").unwrap();
        checkpoints.before_signal(&own());
        drop(log);
        assert_eq!(contents(checkpoints.save_final(false)), [format!("{name}:1\n2"), "weights:2".to_owned()]);
    }
}

#[test]
fn a_state_file_that_stays_open_is_no_log() {
    let (_store, folder, mut checkpoints) = setup();
    let mut model = File::create(folder.join("model.pt")).unwrap();
    model.write_all(b"half\n").unwrap();
    std::fs::write(folder.join("step"), "1").unwrap();

    watch(&mut checkpoints);
    assert_eq!(checkpoints.save(Attempt::Paused, &own).unwrap(), Outcome::Busy("model.pt".into()));
}

#[test]
fn a_database_is_saved_as_it_was_during_the_pause() {
    let (_store, folder, checkpoints) = setup();
    let mut database = File::create(folder.join("study.db")).unwrap();
    database.write_all(SQLITE.as_bytes()).unwrap();
    std::fs::write(folder.join("study.db-journal"), "undo").unwrap();

    let commit = || {
        std::fs::write(folder.join("study.db"), format!("{SQLITE}later")).unwrap();
        std::fs::remove_file(folder.join("study.db-journal")).unwrap();
    };
    assert_eq!(checkpoints.stage_paused(Attempt::Live, &own, &commit).unwrap(), None);
    assert_eq!(contents(checkpoints.publish()), [format!("study.db:{SQLITE}"), "study.db-journal:undo".to_owned()]);

    assert_eq!(contents(checkpoints.save_final(true)), [format!("study.db:{SQLITE}later")]);
    assert_eq!(read_state(&checkpoints.store).unwrap().saves, 2);
}

#[test]
fn a_restored_database_is_not_taken_for_an_input() {
    for is_restored in [false, true] {
        let (_store, folder, checkpoints) = setup();
        std::fs::write(folder.join("study.db"), SQLITE).unwrap();
        let mut monitor = Monitor::new(checkpoints, is_restored, 0);

        assert_eq!(monitor.poll(600_000, &Vec::new), None);
        assert_eq!(monitor.warning().is_none(), is_restored, "{:?}", monitor.warning());
    }
}
