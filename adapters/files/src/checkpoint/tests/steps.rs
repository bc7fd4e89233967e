//! Steps that look smaller than their predecessors, and steps that rank 0 deletes.

use super::*;
use crate::checkpoint::deletions::StepWatch;
use crate::delivery::{DELETED_STEPS, Descriptor, Header, merge};

const WHOLE: [&str; 2] = ["checkpoint-100/model.bin", "checkpoint-100/optimizer.bin"];

/// Each file gets its own time.
fn write(folder: &Path, paths: &[&str]) {
    for path in paths {
        std::thread::sleep(Duration::from_millis(15));
        std::fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
        std::fs::write(folder.join(path), "state").unwrap();
    }
}

fn listing(checkpoints: &Checkpoints) -> Listing {
    checkpoints.list(&Writers::new()).unwrap()
}

fn descriptor(checkpoints: &Checkpoints) -> Descriptor {
    Descriptor::read(&latest(&checkpoints.store).unwrap().unwrap().source).unwrap().unwrap()
}

fn has(descriptor: &Descriptor, path: &str) -> bool {
    descriptor.manifest.entries().any(|entry| entry.path == Path::new(path))
}

/// A run that has saved [`WHOLE`], and has packed half of the next step.
fn half_saved(rank: Option<u32>) -> (tempfile::TempDir, PathBuf, Checkpoints) {
    let (store, folder, checkpoints) = setup();
    let checkpoints = checkpoints.in_chunks(true).of_rank(rank.map(Rank::begin));
    write(&folder, &WHOLE);
    checkpoints.save(Attempt::Paused, &Vec::new).unwrap();

    write(&folder, &["checkpoint-200/model.bin"]);
    assert_eq!(checkpoints.stage(Attempt::Forced, &Vec::new).unwrap(), None);
    (store, folder, checkpoints)
}

fn looks_smaller(before: &[&str], next: &[&str]) -> bool {
    let (_store, folder, checkpoints) = setup();
    write(&folder, before);
    write(&folder, next);
    !StepReview::of(&listing(&checkpoints), &State::default(), None).unfinished.is_empty()
}

#[test]
fn a_smaller_step_is_stored_aside_until_the_next_begins_and_delays_no_log() {
    let (_store, folder, checkpoints) = half_saved(None);
    let aside = ".causeway-unfinished/checkpoint-200/model.bin";
    checkpoints.publish().unwrap();

    write(&folder, &["train.log"]);
    checkpoints.save(Attempt::Paused, &Vec::new).unwrap();
    let saved = descriptor(&checkpoints);
    assert!(has(&saved, aside) && has(&saved, "train.log") && !has(&saved, "checkpoint-200"));
    assert_eq!(saved.header.saves, 1);

    write(&folder, &["checkpoint-300/model.bin"]);
    checkpoints.save(Attempt::Paused, &Vec::new).unwrap();
    let saved = descriptor(&checkpoints);
    assert!(has(&saved, "checkpoint-200/model.bin") && !has(&saved, aside) && !has(&saved, "checkpoint-300"));
    assert_eq!(saved.header.saves, 2);
}

#[test]
fn a_successful_exit_does_not_vouch_for_a_step_that_another_rank_crashed_in() {
    let (_store, folder, checkpoints) = setup();
    let mut monitor = Monitor::new(checkpoints.in_chunks(true), false, 0);
    write(&folder, &WHOLE);
    monitor.checkpoints().save(Attempt::Paused, &Vec::new).unwrap();
    write(&folder, &["checkpoint-200/model.bin", "latest"]);
    assert_eq!(monitor.checkpoints().stage(Attempt::Forced, &Vec::new).unwrap(), None);

    monitor.exited(Duration::ZERO, true);
    assert!(monitor.finish(Ending::Crashed).unwrap().contains("checkpoint-200"));
    assert!(!has(&descriptor(monitor.checkpoints()), "checkpoint-200"));
}

#[test]
fn a_smaller_step_of_a_rank_waits_for_the_next_however_long_it_is_quiet() {
    let (_store, folder, checkpoints) = half_saved(Some(0));
    let next_day = SystemTime::now() + Duration::from_secs(86_400);
    assert!(matches!(checkpoints.review(&listing(&checkpoints), next_day).unwrap(), Review::Waiting));

    write(&folder, &["checkpoint-300/model.bin"]);
    assert!(matches!(checkpoints.review(&listing(&checkpoints), next_day).unwrap(), Review::Published));
    let saved = descriptor(&checkpoints);
    assert!(has(&saved, "checkpoint-200/model.bin") && !has(&saved, "checkpoint-300"));
}

#[test]
fn a_smaller_step_is_set_aside_unless_the_run_ends_well() {
    for (ending, path, saves) in [
        (Ending::Orderly, "checkpoint-200/model.bin", 2),
        (Ending::Failed, ".causeway-unfinished/checkpoint-200/model.bin", 1),
    ] {
        let (_store, _folder, mut checkpoints) = half_saved(None);
        checkpoints.observed.exited = Some(SystemTime::now() + Duration::from_secs(3600));
        checkpoints.finish(ending).unwrap();

        let saved = descriptor(&checkpoints);
        assert!(has(&saved, path) && has(&saved, WHOLE[1]), "{ending:?}");
        assert_eq!(saved.header.saves, saves);
    }
}

#[test]
fn a_resumed_run_is_not_given_unfinished_steps() {
    let (_store, folder, checkpoints) = setup();
    write(&folder, &[WHOLE[0], ".causeway-unfinished/checkpoint-200/model.bin"]);
    checkpoints.begin(true).unwrap();
    assert!(folder.join(WHOLE[0]).exists() && !folder.join(UNFINISHED).exists());
}

#[test]
fn settings_that_a_resumed_run_writes_are_no_new_save() {
    let (_store, folder, checkpoints) = setup();
    let checkpoints = checkpoints.in_chunks(true);
    write(&folder, &["model.bin", "config.json"]);
    checkpoints.begin(true).unwrap();

    for (path, saves) in [("config.json", 0), ("training_args.bin", 0), ("model.bin", 1), ("config.json", 2)] {
        write(&folder, &[path]);
        checkpoints.save(Attempt::Paused, &Vec::new).unwrap();
        assert_eq!(descriptor(&checkpoints).header.saves, saves, "{path}");
    }
}

#[test]
fn the_layouts_of_common_programs_are_compared() {
    let megatron = ["iter_0000100/__0_0.distcp", "iter_0000100/__1_0.distcp"];
    assert!(looks_smaller(&megatron, &["iter_0000200/__0_0.distcp"]));
    let deepspeed = ["checkpoint-100/global_step100/model_states.bin", "checkpoint-100/rng_state.bin"];
    assert!(looks_smaller(&deepspeed, &["checkpoint-200/global_step200/model_states.bin"]));
    assert!(looks_smaller(&["model_step1.bin", "optimizer_step1.bin"], &["model_step2.bin"]));

    let orbax = ["100/d/0832cad6c37f82d4eedd897dcbb8da9d", "100/d/247d4b7c814d8b1a23fa8a20f36a88f7"];
    assert!(!looks_smaller(&orbax, &["200/d/35a545f74995e511808d4f94dfbef3aa"]));
    assert!(!looks_smaller(&["0/shard", "0/metadata"], &["1/shard"]));
    assert!(!looks_smaller(&WHOLE, &["checkpoint-200/model.bin", "last/model.bin", "last/optimizer.bin"]));
}

#[test]
fn a_deleted_step_is_reported_and_a_renamed_one_is_not() {
    let (_store, folder, checkpoints) = setup();
    write(&folder, &["step-1/shard-0", "step-2/shard-0"]);
    let mut watch = StepWatch::default();
    let mut deleted = Vec::new();
    watch.update(&listing(&checkpoints), &mut deleted);

    std::fs::remove_dir_all(folder.join("step-1")).unwrap();
    std::fs::rename(folder.join("step-2"), folder.join("best")).unwrap();
    watch.update(&listing(&checkpoints), &mut deleted);
    assert_eq!(deleted, [Path::new("step-1")]);
}

#[test]
fn a_deleted_step_goes_on_the_other_ranks_once_all_have_a_later_one() {
    let save = |rank: u32, paths: &[&str]| {
        let (store, folder, checkpoints) = setup();
        let checkpoints = checkpoints.in_chunks(true).of_rank(Some(Rank::begin(rank)));
        write(&folder, paths);
        checkpoints.save(Attempt::Forced, &Vec::new).unwrap();
        (store, folder, checkpoints)
    };
    let (_first, _, first) = save(0, &["step-2/shard-0"]);
    let header = Header { deleted_steps: vec!["step-1".into()], ..Header::default() };
    let first = Descriptor { header, ..descriptor(&first) };
    let merged = |other: &Checkpoints| merge(&[(0, first.clone()), (1, descriptor(other))], &[0, 1]).unwrap();

    let (_behind, _, behind) = save(1, &["step-1/shard-1"]);
    assert!(has(&merged(&behind), "step-1/shard-1"));

    let (store, folder, second) = save(1, &["step-1/shard-1", "step-2/shard-1"]);
    let whole = merged(&second);
    assert!(!has(&whole, "step-1/shard-1") && has(&whole, "step-2/shard-1"));

    let order = serde_json::to_vec(&whole.header.deleted_steps).unwrap();
    std::fs::write(store.path().join(DELETED_STEPS), order).unwrap();
    second.follow_deletions(&mut listing(&second)).unwrap();
    assert!(!folder.join("step-1").exists() && folder.join("step-2/shard-1").exists());
    assert!(!second.note_behind(&listing(&second)).unwrap());
}
