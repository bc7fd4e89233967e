//! Tests of what is collected, and of what is reported instead.

use super::*;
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
    assert_eq!(failure(&wanted[5..]).code, ReasonCode::UnsafePath);
    let missing = Reason::new(ReasonCode::OutputMissing, "none: no such file or folder; *.none: nothing matches");
    assert_eq!(failure(&wanted[6..]), missing);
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
