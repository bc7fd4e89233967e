//! Tests of what is collected, and of what is reported instead.

use super::report::{LEFT_BEHIND_OUTPUT, REPORT_OUTPUT};
use super::*;
use crate::remote::{UploadEvent, UploadOutcome};
use adapter_contract::job::{RunArchive, RunCheckpoint, RunOptions};
use cpi::ids::ContentDigest;
use cpi::task::job::Upload;
use std::process::Command;

/// Collects `wanted` after `script` has run in a new folder. Returns each output's name with its archive's entries too.
fn after(script: &str, wanted: &[&str], optional: bool, bytes_max: u64) -> (Collected, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    let work = dir.path().join("work");
    std::fs::create_dir(&work).unwrap();
    assert!(Command::new("sh").args(["-ec", script]).current_dir(&work).status().unwrap().success());
    let outputs: Vec<_> = wanted.iter().map(|path| RunOutput { path: (*path).to_owned(), optional }).collect();
    let collected = collect(&work, &outputs, &dir.path().join("archives"), bytes_max);
    let describe = |found: &OutputFound| {
        let content = std::fs::read(&found.source).unwrap();
        assert_eq!((ContentDigest::of(&content), content.len() as u64), (found.digest, found.size_bytes));
        let Some(declared) = archived_output(wanted.iter().copied(), &found.path) else { return found.path.clone() };
        let mut archive = tar::Archive::new(&content[..]);
        let entries = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        format!("{}: {}", archive_folder(declared), entries.collect::<Vec<_>>().join(" "))
    };
    let described = collected.found.iter().map(describe).collect();
    (collected, described)
}

#[test]
fn files_links_folders_and_patterns_are_collected() {
    let script = "mkdir -p d/e empty 'run[1]'; echo w | tee 1.pt d/2.pt d/e/3.pt 'a?' ab 'run[1]/x' > .h.pt
        ln -s 1.pt last; ln -s d latest; ln -s \"$PWD/1.pt\" absolute";
    let wanted = ["last", "absolute", "a?", "latest/e/3.pt", "latest", "empty/", "d/*.pt", "**/*.pt", "l*t", "run[1]"];
    let (collected, found) = after(script, &wanted, false, u64::MAX);
    assert_eq!((collected.failure, collected.warnings), (None, Vec::new()));
    assert_eq!(found[..4], wanted[..4]);
    let archives = [
        "latest: 2.pt e e/3.pt",
        "empty: ",
        "d: 2.pt",
        ".: 1.pt d/2.pt d/e/3.pt",
        ".: last latest latest/2.pt latest/e latest/e/3.pt",
        ".: run[1] run[1]/x",
    ];
    assert_eq!(found[4..], archives);
    assert_eq!(collected.found[4].path, "latest.causeway.tar");
}

#[test]
fn what_exists_and_is_not_returned_is_reported() {
    let script = "echo key > ../secret; ln -s ../secret link; ln -s .. up; ln -s loop loop; mkfifo fifo
        mkdir d; echo w > d/a; ln -s ../link d/b";
    let wanted = ["link", "up/secret", "up/*", "loop", "fifo", "d", "none", "*.none"];
    let (optional, found) = after(script, &wanted, true, u64::MAX);
    assert_eq!(found, ["d: a"]);
    assert_eq!((optional.failure, optional.warnings.len()), (None, 6), "{:?}", optional.warnings);
    let failure = |wanted| after(script, wanted, false, u64::MAX).0.failure.unwrap();
    assert_eq!(failure(&wanted[..1]).code, ReasonCode::UnsafePath);
    let missing = Reason::new(ReasonCode::OutputMissing, "none: no such file or folder; *.none: nothing matches");
    assert_eq!(failure(&wanted[5..]), missing);
}

#[test]
fn holes_count_and_an_oversized_output_does_not_cost_the_others() {
    let script = "mkdir d; truncate -s 1M a b d/c; ln a twin; echo > small";
    let (collected, found) = after(script, &["a", "twin", "b", "d/", "small"], true, (2 << 20) - 1);
    assert_eq!(found, ["a", "twin", "small"]);
    let detail = collected.failure.unwrap().detail;
    assert!(detail.starts_with("b: ") && detail.contains("; d/: "), "{detail}");
}

#[test]
fn the_marker_of_executable_outputs_round_trips() {
    assert_eq!(executable_marker(&[false]), None);
    assert_eq!(executable_outputs(&executable_marker(&[false, true, true]).unwrap()), [1, 2]);
    assert!(executable_outputs("stdout1").is_empty());
}

#[test]
fn links_as_the_run_saw_them_are_followed_and_bad_ones_in_a_folder_fail_nothing() {
    let script = "mkdir out .cache; echo w | tee 3.pt > .cache/log; ln -s /run/causeway/run/3.pt best
        ln -s /run/causeway/run/.cache/log out/log; ln -s /usr out/outside; ln -s gone out/dangling";
    let (collected, found) = after(script, &["best", "out/"], false, u64::MAX);
    assert_eq!((found, collected.failure), (vec!["best".to_owned(), "out: log".to_owned()], None));
    assert!(collected.warnings[0].contains("out/dangling") && collected.warnings[1].contains("out/outside"));
}

/// Runs `script` among some inputs, with the output `*.json`, two uploads and a checkpoint folder. Returns the run's
/// reason, the names of what it returns, and its report.
fn ending(script: &str, adjust: impl FnOnce(&mut Ending)) -> (Option<ReasonCode>, Vec<String>, Report) {
    let (work, archives) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let shell =
        |script| assert!(Command::new("sh").args(["-ec", script]).current_dir(&work).status().unwrap().success());
    let wanted =
        ["*.json", REPORT_OUTPUT, LEFT_BEHIND_OUTPUT].map(|path| RunOutput { path: path.into(), optional: true });
    let options = RunOptions {
        uploads: ["one", "two"].map(|path| Upload { path: path.into(), to: "s3://b/".into(), optional: true }).into(),
        checkpoint: Some(RunCheckpoint { path: "saved".into(), every_ms: 1 }),
        ..Default::default()
    };
    let mut ending = Ending::new(work.path().into(), archives.path().into(), wanted.into(), &options);
    shell("echo input | tee train.py > notes");
    ending.record_inputs();
    shell(script);
    adjust(&mut ending);
    let collected = ending.collect();
    let report = collected.found.iter().find(|found| found.path == REPORT_OUTPUT);
    let report = report.map(|found| serde_json::from_slice(&std::fs::read(&found.source).unwrap()).unwrap());
    let names = collected.found.into_iter().map(|found| found.path).collect();
    (collected.failure.map(|reason| reason.code), names, report.unwrap_or_default())
}

fn kept_names(report: Report) -> Vec<String> {
    report.left_behind.unwrap().largest.into_iter().filter(|file| file.kept).map(|file| file.path).collect()
}

#[test]
fn new_and_changed_files_are_kept_without_inputs_outputs_and_caches() {
    assert_eq!(ending("mv notes moved", |_| ()), (None, Vec::new(), Report::default()));
    let script = "mkdir -p .cache src/__pycache__ env saved; echo more >> notes; seq 99 > src/model.pt
        touch .cache/a .netrc src/__pycache__/a env/pyvenv.cfg env/a score.json saved/last";
    assert_eq!(kept_names(ending(script, |_| ()).2), ["src/model.pt", "notes", "saved/last"]);
    let failed = ending(script, |run| run.failure = Some(ReasonCode::Oom.into()));
    assert_eq!(kept_names(failed.2), ["src/model.pt", "notes"]);
}

#[test]
fn credentials_in_home_are_named_and_not_kept_unless_they_are_outputs() {
    let (work, archives) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let wanted =
        [".env", LEFT_BEHIND_OUTPUT, REPORT_OUTPUT].map(|path| RunOutput { path: path.into(), optional: true });
    let ending = Ending::new(work.path().into(), archives.path().into(), wanted.into(), &RunOptions::default());
    ending.record_inputs();
    for name in [".env", ".netrc", "pole.env"] {
        std::fs::write(work.path().join(name), "new").unwrap();
    }

    let collected = ending.collect();
    assert_eq!(collected.found[0].path, ".env");
    assert_eq!(collected.warnings, ["the credential \".netrc\" is not kept; to get it, name it in `outputs`"]);
    let report = std::fs::read(archives.path().join(REPORT_OUTPUT)).unwrap();
    assert_eq!(kept_names(serde_json::from_slice(&report).unwrap()), ["pole.env"]);
}

#[test]
fn the_latest_files_that_fit_are_kept_and_all_are_counted() {
    let script = "truncate -s 1M a b; truncate -s 1T hole; touch -d yesterday a";
    let (reason, _, report) = ending(script, |run| run.file_bytes_max = 3 << 19);
    assert_eq!((reason, report.left_behind.as_ref().map(|left| (left.files, left.kept_files))), (None, Some((3, 1))));
    assert_eq!(kept_names(report), ["b"]);
}

#[test]
fn an_upload_that_did_not_arrive_is_returned_and_the_command_is_not_repeated() {
    let (reason, names, report) = ending("touch one two", |run| {
        run.upload_events = vec![UploadEvent { index: 0, outcome: UploadOutcome::Sent }];
        run.upload_failure = Some(ReasonCode::TransferFailed.into());
    });
    assert_eq!(names, ["two", REPORT_OUTPUT]);
    assert_eq!((reason, report.outputs[0].kind), (Some(ReasonCode::OutputMissing), NoteKind::NotUploaded));
}

#[test]
fn an_output_over_the_gateways_limit_does_not_cost_the_others() {
    let (reason, names, report) = ending("truncate -s 2M one; echo > two", |run| run.sent_bytes_max = 1 << 20);
    assert_eq!(names, ["two", REPORT_OUTPUT]);
    assert_eq!((reason, report.outputs[0].kind), (Some(ReasonCode::OutputMissing), NoteKind::NotReturned));
}

#[test]
fn an_upload_that_another_element_may_overwrite_is_kept() {
    let (reason, names, report) = ending("mkdir one; echo 1 > one/score", |run| {
        run.upload_events = vec![UploadEvent { index: 0, outcome: UploadOutcome::Sent }];
        run.keeps_uploads = true;
    });
    assert_eq!(reason, None);
    assert_eq!(names, [LEFT_BEHIND_OUTPUT, REPORT_OUTPUT]);
    assert_eq!(kept_names(report), ["one/score"]);
}

/// Runs `script` in a workdir with earlier results. Returns the outputs, with the files of archives, and the notes.
fn after_earlier_results(script: &str, has_failed: bool) -> (Vec<String>, Vec<(String, NoteKind)>) {
    let work = tempfile::tempdir().unwrap();
    let archives = tempfile::tempdir().unwrap();
    let shell =
        |script| assert!(Command::new("sh").args(["-ec", script]).current_dir(&work).status().unwrap().success());

    let declared = ["metrics.json", "model/", "*.csv", "saved/", REPORT_OUTPUT];
    let wanted = declared.map(|path| RunOutput { path: path.into(), optional: false });
    let options = RunOptions {
        archives: vec![RunArchive { input: "part".into(), into: ".".into() }],
        checkpoint: Some(RunCheckpoint { path: "saved".into(), every_ms: 1 }),
        ..Default::default()
    };
    let mut ending = Ending::new(work.path().into(), archives.path().into(), wanted.into(), &options);

    shell("mkdir model saved; touch -d yesterday metrics.json model/config model/old a.csv saved/state model");
    ending.record_inputs();
    shell(script);
    ending.failure = has_failed.then(|| ReasonCode::ExitNonzero.into());
    let mut collected = ending.collect();
    assert_eq!(collected.failure.is_some(), has_failed);

    let report = collected.found.pop_if(|found| found.path == REPORT_OUTPUT).map(|found| found.source);
    let report: Option<Report> = report.map(|path| serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap());
    let describe = |found: &OutputFound| {
        if !is_archive(&found.path) {
            return found.path.clone();
        }
        let mut archive = tar::Archive::new(std::fs::File::open(&found.source).unwrap());
        let entries = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        entries.collect::<Vec<_>>().join(" ")
    };

    let notes = report.unwrap_or_default().outputs.into_iter().map(|note| (note.path, note.kind));
    (collected.found.iter().map(describe).collect(), notes.collect())
}

#[test]
fn an_earlier_result_is_not_returned_but_a_restored_checkpoint_is() {
    for has_failed in [false, true] {
        let (found, notes) = after_earlier_results("true", has_failed);
        assert_eq!(found, ["state"]);
        assert_eq!(notes, ["metrics.json", "model/", "*.csv"].map(|path| (path.to_owned(), NoteKind::Unchanged)));
    }
}

#[test]
fn a_folder_that_the_run_wrote_to_keeps_its_inputs_only_after_a_success() {
    let script = "touch metrics.json model/weights; mv a.csv b.csv";
    let (found, notes) = after_earlier_results(script, false);
    assert_eq!(found, ["metrics.json", "config old weights", "b.csv", "state"]);
    assert_eq!(notes, [("model/".to_owned(), NoteKind::HasInputs)]);

    assert_eq!(after_earlier_results(script, true).0, ["metrics.json", "weights", "b.csv", "state"]);
    assert_eq!(after_earlier_results("rm model/old", false).0, ["config", "state"]);
}

#[test]
fn temporary_files_are_kept_after_those_of_the_runs_folder() {
    let kept = |bytes_max: u64| {
        let run = tempfile::tempdir().unwrap();
        let shell =
            |script| assert!(Command::new("sh").args(["-ec", script]).current_dir(&run).status().unwrap().success());
        let wanted = [REPORT_OUTPUT, LEFT_BEHIND_OUTPUT].map(|path| RunOutput { path: path.into(), optional: true });
        let [work, archives, tmp] = ["work", "archives", "tmp"].map(|name| run.path().join(name));
        let mut ending = Ending::new(work, archives, wanted.into(), &RunOptions::default());
        ending.temporary = vec![TemporaryFolder::tmp(tmp)];
        ending.file_bytes_max = bytes_max;

        shell("mkdir -p work tmp/out tmp/causeway-ranks tmp/.cache; echo old > tmp/earlier");
        ending.record_inputs();
        shell(
            "truncate -s 1M work/log; touch -d yesterday work/log; truncate -s 2M tmp/out/model; touch tmp/lock
            echo key | tee tmp/causeway-ranks/key > tmp/.cache/data",
        );
        let archive = std::fs::File::open(&ending.collect().found[0].source).unwrap();
        let mut archive = tar::Archive::new(archive);
        let entries = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        entries.collect::<Vec<_>>()
    };

    assert_eq!(kept(u64::MAX), [".causeway-tmp/out/model", "log"]);
    assert_eq!(kept(5 << 19), ["log"]);
}
