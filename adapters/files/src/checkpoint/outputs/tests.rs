//! Saves and restores outputs through archives. The test process acts as the run.

use super::*;
use crate::checkpoint::gang::{GangProgress, combine_saves};
use crate::checkpoint::{Attempt, Checkpoints, Outcome, RESTORED_INPUT, latest, of_rank};
use crate::ranks::Rank;
use adapter_contract::job::{RunArchive, RunCheckpoint};
use std::fs;
use std::io::Write as _;

/// A run on one server, with the checkpoint folder `out/ck` and the outputs `out/` and `*.pt`.
struct Run {
    folder: tempfile::TempDir,
    checkpoints: Checkpoints,
    outputs: Outputs,
    notes: Vec<String>,
}

impl Run {
    fn begin(rank: u32, ranks: u32, restored: Option<&Path>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let work = folder.path().join("work");
        fs::create_dir_all(work.join("out/ck")).unwrap();
        fs::write(work.join("out/input"), "input").unwrap();

        let checkpoint = RunCheckpoint { path: "out/ck".to_owned(), every_ms: 60_000 };
        let mut options = RunOptions { checkpoint: Some(checkpoint.clone()), ..RunOptions::default() };
        if let Some(archive) = restored {
            crate::archive::unpack(fs::File::open(archive).unwrap(), &work, "out/ck", &Default::default()).unwrap();
            options.archives.push(RunArchive { input: RESTORED_INPUT.to_owned(), into: "out/ck".to_owned() });
        }

        let own = (ranks > 1).then(|| Rank::begin(rank));
        let declared = vec!["out/".to_owned(), "*.pt".to_owned()];
        let env = |name: &str| (name == RANKS_VARIABLE).then(|| ranks.to_string());
        let run = OutputsOfRun { work: &work, inside: &work, declared, options: &options, env: &env, rank };
        let (outputs, notes) = Outputs::begin(run).unwrap();

        let checkpoints = Checkpoints::new(&work, &checkpoint, folder.path(), 1 << 20);
        let checkpoints = checkpoints.of_rank(own).with_outputs(outputs.clone());
        checkpoints.skip_current().unwrap();
        Self { folder, checkpoints, outputs: outputs.unwrap(), notes }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join("work").join(path)
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(path), content).unwrap();
        self.outputs.notice();
    }

    fn append(&self, path: &str, text: &str) {
        let mut file = fs::File::options().create(true).append(true).open(self.path(path)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        drop(file);
        self.outputs.notice();
    }

    fn read(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.path(path)).ok()
    }

    /// Polls, and lets so much time pass that further changes are no part of a burst.
    fn work(&self) {
        let listing = self.checkpoints.list(&Writers::new()).unwrap();
        self.checkpoints.poll_outputs(&listing, &Writers::new()).unwrap();
        std::thread::sleep(Duration::from_millis(1100));
    }

    fn pack(&self) -> Option<PathBuf> {
        let outcome = self.checkpoints.save(Attempt::Paused, &Vec::new).unwrap();
        self.checkpoints.note_unsaved_outputs(&self.checkpoints.list(&Writers::new()).unwrap()).unwrap();
        if let Outcome::Saved(found) = outcome { Some(found.source) } else { None }
    }
}

#[test]
fn outputs_are_restored_as_they_were_at_the_save() {
    let run = Run::begin(0, 1, None);
    let best = "1".repeat(100_000);
    run.append("out/rows", "1\n");
    run.write("best.pt", &best);
    run.write("out/status", "1");
    run.write("out/old", "1");
    run.write("other", "1");
    std::os::unix::fs::symlink(run.path("best.pt"), run.path("out/link")).unwrap();
    run.work();
    run.write("out/ck/step", "1");

    run.work();
    run.append("out/rows", "2\n");
    run.write("best.pt", "2".repeat(200_000));
    run.write("out/status", "22");
    run.write("out/new", "2");
    ["out/old", "out/input"].iter().for_each(|path| fs::remove_file(run.path(path)).unwrap());

    let next = Run::begin(0, 1, run.pack().as_deref());
    let read = |path| next.read(path).unwrap_or_default();
    assert_eq!(["out/rows", "out/status", "out/old", "out/input"].map(read), ["1\n", "1", "1", "input"]);
    assert!(read("best.pt") == best && read("out/link") == best);
    assert_eq!(["out/new", "other"].map(|path| next.read(path)), [None, None]);
    assert_eq!(next.path("out/ck").read_dir().unwrap().count(), 1);
    assert!(next.notes.is_empty(), "{:?}", next.notes);
}

#[test]
fn rows_that_are_noticed_together_are_divided_at_the_save() {
    let run = Run::begin(0, 1, None);
    let mut rows = fs::File::create(run.path("out/rows")).unwrap();
    for step in 1..=5 {
        std::thread::sleep(Duration::from_millis(400));
        rows.write_all(format!("row {step}\n").as_bytes()).unwrap();
        if step == 3 {
            fs::write(run.path("out/ck/step"), "3").unwrap();
        }
        if step < 3 {
            run.outputs.notice();
        }
    }

    let next = Run::begin(0, 1, run.pack().as_deref());
    assert_eq!(next.read("out/rows").unwrap(), "row 1\nrow 2\nrow 3\n");
}

#[test]
fn outputs_alone_are_no_save_and_restored_ones_are_saved_again() {
    let run = Run::begin(0, 1, None);
    run.write("best.pt", "1");
    fs::remove_file(run.path("out/input")).unwrap();
    run.outputs.notice();
    assert_eq!(run.pack(), None);

    run.work();
    run.write("out/ck/step", "1");
    let second = Run::begin(0, 1, run.pack().as_deref());
    second.append("out/rows", "2\n");
    assert_eq!(second.pack(), None);

    second.work();
    second.write("out/ck/step", "2");
    let third = Run::begin(0, 1, second.pack().as_deref());
    let read = |path| third.read(path);
    assert_eq!(["best.pt", "out/rows", "out/input"].map(read), [Some("1".into()), Some("2\n".into()), None]);
}

#[test]
fn an_output_that_is_too_large_is_named_and_does_not_cost_the_checkpoint() {
    let run = Run::begin(0, 1, None);
    run.write("out/small", "1");
    run.write("out/large", vec![1; 2 << 20]);
    run.work();
    run.write("out/ck/step", "1");

    let next = Run::begin(0, 1, run.pack().as_deref());
    assert_eq!(["out/ck/step", "out/small", "out/large"].map(|path| next.path(path).exists()), [true, true, false]);
    assert!(next.notes.concat().contains("out/large"), "{:?}", next.notes);
}

#[test]
fn a_gang_waits_for_the_outputs_of_a_rank_that_never_saves() {
    let ranks = [0, 1].map(|rank| Run::begin(rank, 2, None));
    let [first, other] = &ranks;
    let mut progress = GangProgress::default();
    let mut due = || {
        let reports = ranks.each_ref().map(|run| of_rank(run.folder.path()).unwrap());
        progress.due(&reports, (0, 60_000), None, false).unwrap()
    };

    for row in ["0\n", "1\n"] {
        other.append("out/rows", row);
        other.pack().unwrap();
    }
    assert_eq!(due(), None);

    other.append("out/rows", "2\n");
    other.work();
    first.write("out/ck/step", "2");
    first.pack().unwrap();
    assert_eq!(due(), None);

    other.work();
    other.append("out/rows", "3\n");
    other.write("out/new", "3");
    other.pack().unwrap();
    assert_eq!(due(), Some(1));

    let parts = ranks.iter().map(|run| latest(run.folder.path()).unwrap().unwrap()).enumerate().collect();
    let whole = combine_saves(parts, &Default::default(), 1, first.folder.path().join("whole")).unwrap();
    let next = [0, 1].map(|rank| Run::begin(rank, 2, Some(&whole.source)));
    assert_eq!(next.each_ref().map(|run| run.read("out/rows")), [None, Some("0\n1\n2\n".into())]);
    assert_eq!(next[1].read("out/new"), None);
}
