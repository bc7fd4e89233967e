//! Runs the commands of `docs/internals/write-an-adapter.md` verbatim and checks that they produce a working adapter.
//!
//! The Rust skeleton is also a workspace member, so every test run checks it against the first part of the conformance
//! suite. The guide's Rust commands compile several hundred crates, so only `make sdk` runs them.

use e2e::ring::binary;
use std::path::Path;
use std::process::{Command, Output};

/// The guide's commands for one language.
fn commands(language: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/write-an-adapter.md");
    let text = std::fs::read_to_string(page).expect("the guide");
    let (_, rest) = text.split_once(&format!("```sh {language}\n")).expect("its commands");
    rest.split("```").next().unwrap_or_default().to_owned()
}

/// Runs commands in `folder` with the workspace binaries on `PATH`.
fn follow(commands: &str, folder: &Path) -> Output {
    let programs = binary("causeway").expect("is built");
    let path =
        format!("{}:{}", programs.parent().expect("a folder").display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new("sh");
    command.args(["-e", "-c", commands]).current_dir(folder).env("PATH", path);
    // Simulate a user outside this workspace.
    for name in ["CARGO_TARGET_DIR", "CARGO_MANIFEST_DIR", "CARGO", "RUSTFLAGS"] {
        command.env_remove(name);
    }
    command.output().expect("a shell")
}

fn passes_the_first_part(output: &Output) {
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && printed.contains("15 cases: 14 held, 1 not offered, 0 failed"), "{printed}");
}

#[test]
fn the_skeleton_in_rust_passes_the_first_part() {
    let program = binary("causeway-adapter-skeleton").expect("is built");
    let folder = tempfile::tempdir().expect("a folder");
    let command = format!("causeway adapter test --program {}", program.display());
    passes_the_first_part(&follow(&command, folder.path()));
}

/// Includes the cases for accelerators and for a killed or stalled plugin.
#[test]
fn the_whole_suite_needs_no_node() {
    let program = binary("causeway-adapter-local").expect("is built");
    let folder = tempfile::tempdir().expect("a folder");
    let config = serde_json::json!({ "runs_dir": folder.path().join("runs") });
    let command =
        format!("causeway adapter test --program {} --part all --config '{config}' -o json", program.display());
    let output = follow(&command, folder.path());
    let suite: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(output.status.success(), "{suite:#}");
    let cases = suite["cases"].as_array().expect("cases");
    assert!(cases.len() >= 60, "{} cases", cases.len());
    let held = |name: &str| cases.iter().filter(|case| case["case"] == name && case["state"] == "held").count();
    assert_eq!(held("one_chip_runs"), 3, "{suite:#}");
    assert_eq!(held("work_is_found_again_after_a_kill"), 1, "{suite:#}");
    assert_eq!(held("a_backend_that_stalls_loses_and_doubles_nothing"), 1, "{suite:#}");
    // This adapter does not create machines.
    assert_eq!(held("the_same_tag_is_the_same_machine"), 0, "{suite:#}");
}

#[test]
fn a_working_adapter_has_at_most_300_lines() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../adapters/sdk");
    for (comment, files) in [("//", "rust/src/main.rs rust/src/platform.rs"), ("#", "python/plugin.py")] {
        let read = |file| std::fs::read_to_string(folder.join(file)).expect("a part of the skeleton");
        let text: String = files.split(' ').map(read).collect();
        let code = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(comment)).count();
        assert!((100..=300).contains(&code), "{files}: {code} lines without comments");
    }
}

#[test]
fn conversions_are_explained_in_both_directions_for_every_platform() {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/rules");
    for (backend, in_request, in_response) in [
        ("slurm", "job.cpus_per_task", "exit_code"),
        ("kubernetes", "spec.template", "exit_code"),
        ("openstack", "server.flavorRef", "\"machine\""),
        ("vmware", "memory_mb", "no_capacity_now"),
    ] {
        let command = format!("causeway adapter convert --explain --backend {backend} --rules {}", rules.display());
        let output = follow(&command, &rules);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let (there, back) = printed.split_once("and the platform's answer").expect("both ways");
        assert!(output.status.success() && there.contains(in_request) && back.contains(in_response), "{printed}");
    }
}

#[test]
#[ignore = "downloads grpcio: make sdk"]
fn following_the_guide_in_python_leads_to_a_working_adapter() {
    let folder = tempfile::tempdir().expect("a folder");
    passes_the_first_part(&follow(&commands("python"), folder.path()));
}

#[test]
#[ignore = "compiles some hundred crates: make sdk"]
fn following_the_guide_in_rust_leads_to_a_working_adapter() {
    let folder = tempfile::tempdir().expect("a folder");
    passes_the_first_part(&follow(&commands("rust"), folder.path()));
}
