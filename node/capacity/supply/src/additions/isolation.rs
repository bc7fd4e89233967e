//! Tests what a cluster isolates: the test job runs as a guest, and reports what it can see.

use adapter_contract::isolation::GuestIsolation;

/// The job gets as much isolation as its node can give.
pub(super) const GUEST: GuestIsolation = GuestIsolation { is_required: false, wants_own_network: true };

/// In the sandbox the shell's parent is outside its PID namespace, and `/etc` lacks what is not listed.
pub(super) const PROBE: &str = r#"[ "$PPID" = 0 ] && [ ! -e /etc/shadow ] && echo isolated files
grep -q ^tap0 /proc/net/route && echo isolated ports
true
"#;

/// A remark on the `output` of [`PROBE`].
pub(super) fn judge(output: &str) -> &'static str {
    let has = |line: &str| output.lines().any(|printed| printed == line);

    if !has("isolated files") {
        "warning: the test job was not isolated from the account's other jobs, so other regions' tasks will not start here. \
         Allow unprivileged user namespaces on the nodes, or give each region a user with --origin-user"
    } else if has("isolated ports") {
        "other regions' tasks get files, processes and ports of their own"
    } else {
        "other regions' tasks get files and processes of their own. The test job had the node's network: for a task to \
         share a node, that needs slirp4netns and nftables, or the setting network=host"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_outside_a_sandbox_is_reported() {
        let output = std::process::Command::new("/bin/sh").args(["-c", PROBE]).output().unwrap();

        assert!(output.status.success());
        assert!(judge(&String::from_utf8_lossy(&output.stdout)).starts_with("warning: "));
        assert!(judge("isolated files\nisolated ports\n").ends_with("ports of their own"));
    }
}
