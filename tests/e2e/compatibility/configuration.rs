//! The configuration keys of each release still exist.

use super::Release;
use e2e::ring::binary;
use std::process::Command;

#[test]
fn the_released_configuration_with_every_key_is_accepted() {
    for release in Release::all() {
        let mut check = Command::new(binary("causeway").unwrap());
        check.env("XDG_CONFIG_HOME", "/nonexistent");
        let output = check.args(["config", "check"]).arg(release.file("node.toml")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
