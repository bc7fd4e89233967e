//! Gangs that keep saving must keep getting checkpoints.

use super::*;
use crate::checkpoint::gang::{GangProgress, combine_saves};

fn write(folder: &Path, path: &str) {
    let path = folder.join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, "state").unwrap();
}

#[test]
fn a_restored_step_that_a_rank_has_changed_does_not_make_its_next_ones_look_unfinished() {
    let (_store, folder, checkpoints) = setup();
    for path in ["step-1/shard-0", "step-1/shard-1", "step-1/rng", ".causeway-ranks/1/step-1/rng"] {
        write(&folder, path);
    }
    let checkpoints = checkpoints.of_rank(Some(Rank::begin(1)));
    checkpoints.begin(true).unwrap();

    std::thread::sleep(SIGNAL_DELAY);
    write(&folder, "step-2/shard-1");
    write(&folder, "step-2/rng");
    std::fs::remove_dir_all(folder.join("step-1")).unwrap();
    assert_eq!(contents(checkpoints.save(Attempt::Paused, &own))[1..], ["step-2/rng:state", "step-2/shard-1:state"]);
}

fn reports(saves: [u64; 2], is_behind: bool) -> [RankCheckpoint; 2] {
    saves.map(|saves| RankCheckpoint { sequence: saves, saves, is_behind, ..Default::default() })
}

/// Whether a checkpoint is made of two ranks that have packed `saves` times, and last packed `steps`.
fn is_made(gang: &mut GangProgress, saves: [u64; 2], steps: [u32; 2], is_behind: bool) -> bool {
    let due = gang.due(&reports(saves, is_behind), (0, 0), None, false).unwrap();
    due.is_some_and(|sequence| is_combined(gang, sequence, steps))
}

fn is_combined(gang: &mut GangProgress, sequence: u64, steps: [u32; 2]) -> bool {
    let [(store, first), (_other, second)] = [0, 1].map(|rank| {
        let (store, folder, checkpoints) = setup();
        write(&folder, &format!("step-{}/shard-{rank}", steps[rank]));
        checkpoints.save(Attempt::Forced, &Vec::new).unwrap();
        let found = latest(store.path()).unwrap().unwrap();
        (store, (rank, found))
    });
    let whole = combine_saves(vec![first, second], &gang.writers(), sequence, store.path().join("whole"));
    whole.inspect(|found| gang.made(found)).inspect_err(|error| gang.refused(error)).is_ok()
}

#[test]
fn the_logs_of_a_resumed_gang_are_no_checkpoint_without_a_rank_that_has_restored_files() {
    let store = tempfile::tempdir().unwrap();
    let resumed = crate::checkpoint::alignment::Alignment::resumed(2, &[0, 1].into());
    std::fs::write(store.path().join("checkpoint-ranks.json"), serde_json::to_vec(&resumed).unwrap()).unwrap();
    let mut gang = GangProgress::default();
    gang.keep_in(store.path());

    let mut reports = [RankCheckpoint::default(); 2];
    reports[0].sequence = 2;
    assert_eq!(gang.due(&reports, (0, 0), Some(true), false).unwrap(), None);
    reports[1].sequence = 1;
    assert_eq!(gang.due(&reports, (0, 0), Some(true), false).unwrap(), Some(3));
}

#[test]
fn counts_that_are_out_of_phase_are_corrected_by_the_steps() {
    let gang = &mut GangProgress::default();
    assert!(is_made(gang, [1, 1], [1, 1], false));

    // Rank 0 packs step 1 a second time, and notices step 2 after rank 1 has packed it.
    assert!(!is_made(gang, [2, 2], [1, 2], false));
    assert!(!is_made(gang, [3, 2], [2, 2], true));
    assert!(is_made(gang, [3, 2], [2, 2], false));

    assert!(!is_made(gang, [3, 3], [2, 3], false));
    assert!(is_made(gang, [4, 3], [3, 3], false));
}

#[test]
fn ranks_that_never_rest_are_combined_as_soon_as_their_steps_agree() {
    let gang = &mut GangProgress::default();
    assert!(!is_made(gang, [3, 3], [5, 4], true));
    assert!(!is_made(gang, [3, 4], [5, 6], true));
    assert!(is_made(gang, [4, 4], [6, 6], true));
}

/// Both ranks save step 2, and then step 3 as they stop. Rank 1 packs only the latter, before rank 0 has noticed it.
/// Returns whether a checkpoint is made at the end, when rank 0 has packed `last_step`.
fn is_last_save_kept(every_ms: u64, last_step: u32, is_rank_lost: bool) -> bool {
    let gang = &mut GangProgress::default();
    assert!(is_made(gang, [1, 1], [1, 1], false));

    let mut stopping = reports([2, 2], false);
    stopping[1].has_ended = true;
    let due = gang.due(&stopping, (2, every_ms), None, false).unwrap();
    assert!(!due.is_some_and(|sequence| is_combined(gang, sequence, [2, 3])));

    let mut ended = reports([3, 2], false);
    ended[0].has_ended = true;
    ended[1].has_ended = true;
    ended[1].is_stale = is_rank_lost;
    assert_eq!(gang.due(&ended, (2, every_ms), None, false), Ok(None));

    let due = gang.due(&ended, (2, every_ms), Some(true), false);
    matches!(due, Ok(Some(sequence)) if is_combined(gang, sequence, [last_step, 3]))
}

#[test]
fn a_last_save_is_kept_if_its_steps_agree_although_a_rank_skipped_the_one_before() {
    for every_ms in [0, 1_800_000] {
        assert!(is_last_save_kept(every_ms, 3, false), "{every_ms}");
        assert!(!is_last_save_kept(every_ms, 4, false), "{every_ms}");
        assert!(!is_last_save_kept(every_ms, 3, true), "{every_ms}");
    }
}
