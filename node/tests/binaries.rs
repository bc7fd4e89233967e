//! Smoke tests of this crate's two binaries. They also make cargo build both before any test runs, which the end-to-end
//! tests rely on.

use std::process::Command;

/// The commit that this program is built from; see `node/build.rs`.
#[cfg(stamped)]
const COMMIT: &str = include_str!(concat!(env!("CAUSEWAY_STAMP"), "/commit"));
#[cfg(not(stamped))]
const COMMIT: &str = env!("BUILT_FROM_COMMIT");

#[test]
fn causeway_prints_its_version() {
    let output = Command::new(env!("CARGO_BIN_EXE_causeway")).arg("--version").output().expect("starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(text.trim(), format!("causeway {}", env!("CARGO_PKG_VERSION")));
}

#[test]
fn the_demo_solves_a_small_system() {
    let folder = tempfile::tempdir().expect("a folder");
    let output = Command::new(env!("CARGO_BIN_EXE_causeway-demo"))
        .args(["lu", "--n", "65", "--seed", "3", "--out"])
        .arg(folder.path())
        .output()
        .expect("starts");
    assert!(output.status.success(), "{output:?}");
    let solution = std::fs::read(folder.path().join("solution.bin")).expect("written");
    node_lab::check::check_solution(&solution, 65, 3).expect("right");
    node_lab::check::check_solution(&solution, 65, 4).expect_err("and it is the solution of no other system");
}

#[test]
fn the_demo_fails_if_the_target_loss_is_not_reached() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data.csv");
    std::fs::write(&data, "x,y,label\n0.1,0.2,1\n0.1,0.2,0\n").expect("writes");
    let output = Command::new(env!("CARGO_BIN_EXE_causeway-demo"))
        .args(["train", "--epochs", "5", "--data"])
        .arg(&data)
        .arg("--out")
        .arg(folder.path())
        .output()
        .expect("starts");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("above the target 0.0005"), "{output:?}");
}

#[test]
fn version_names_the_commit() {
    let no_nodes = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(env!("CARGO_BIN_EXE_causeway"));
    command.env("XDG_CONFIG_HOME", no_nodes.path());
    let output = command.args(["version", "-o", "json"]).env("CAUSEWAY_NODES_DIR", no_nodes.path()).output();
    let version: serde_json::Value = serde_json::from_slice(&output.expect("starts").stdout).expect("JSON");
    assert_eq!(version["commit"], COMMIT);
}

#[test]
fn man_writes_a_page_for_each_command() {
    let folder = tempfile::tempdir().expect("a folder");
    let pages = folder.path().join("man1");
    assert!(Command::new(env!("CARGO_BIN_EXE_causeway")).arg("man").arg(&pages).status().expect("starts").success());
    let page = std::fs::read_to_string(pages.join("causeway-task-run.1")).expect("the page");
    assert!(page.contains("\\-\\-wait"), "{page}");
}

#[test]
fn causeway_runs_the_demo_under_the_demos_name() {
    use std::os::unix::process::CommandExt as _;
    let folder = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(env!("CARGO_BIN_EXE_causeway"));
    let output = command.arg0("./causeway-demo").args(["lu", "--n", "8"]).current_dir(folder.path()).output();
    assert!(output.expect("starts").status.success());
    assert!(folder.path().join("solution.bin").is_file());
}
