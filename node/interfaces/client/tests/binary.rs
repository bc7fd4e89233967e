//! A smoke test of the client. It also makes cargo build the program before any test runs, which the end-to-end tests
//! rely on.

use std::process::Command;

#[test]
fn an_operators_command_points_to_the_system_packages() {
    let output = Command::new(env!("CARGO_BIN_EXE_causeway-client")).arg("node").output().expect("starts");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("system packages"), "{output:?}");
}
