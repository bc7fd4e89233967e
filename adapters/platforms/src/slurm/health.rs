//! Health notes about the configuration, and which nodes have failed.

use super::answers::Node;
use super::config::SlurmConfig;
use super::site::Site;

/// The user that jobs run as. Without a token, slurmrestd uses the identity of the process at the other end of its socket.
pub(super) fn job_user(config: &SlurmConfig, has_token: bool) -> String {
    if has_token || !config.url.starts_with("unix:") {
        return config.user.clone();
    }
    let uid = nix::unistd::geteuid();
    nix::unistd::User::from_uid(uid).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name)
}

/// Warnings about settings that work but are unsafe.
pub(super) fn warnings(config: &SlurmConfig, site: &Site, user: &str) -> Vec<String> {
    let root = "tasks run as root on the compute nodes: set `user` to an unprivileged account and use its token, or \
                confirm with allow_root = true";
    let warnings = [
        (matches!(user, "root" | "0") && !site.allow_root, root),
        (config.insecure, "plain HTTP is allowed: insecure = true"),
    ];
    warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

/// Why a node has failed, unless it works or is out of service on purpose.
pub(super) fn failure_of(node: &Node) -> Option<String> {
    let (state, flags) = node.state_and_flags();
    let has = |wanted: &str| flags.iter().any(|flag| flag.eq_ignore_ascii_case(wanted));

    let is_planned = ["DRAIN", "MAINTENANCE", "REBOOT_ISSUED", "POWERING_UP", "POWERING_DOWN"].into_iter().any(has);
    // A node that does not wake is set down, and powered down again.
    let is_asleep = (has("POWERED_DOWN") || has("POWER_DOWN")) && !node.reason.contains("ResumeTimeout");
    let has_failed = (state == "down" || has("NOT_RESPONDING")) && state != "future" && !is_planned && !is_asleep;

    let fallback = if state == "down" { "down" } else { "not responding" };
    has_failed.then(|| if node.reason.is_empty() { fallback.to_owned() } else { node.reason.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_drained_or_saves_power_has_not_failed() {
        for (state, reason, expected) in [
            ("IDLE", "", None),
            ("MIXED NOT_RESPONDING", "", Some("not responding")),
            ("DOWN NOT_RESPONDING", "Not responding", Some("Not responding")),
            ("DOWN", "Node unexpectedly rebooted", Some("Node unexpectedly rebooted")),
            ("DOWN DRAIN NOT_RESPONDING", "new disks", None),
            ("DOWN REBOOT_ISSUED", "reboot issued", None),
            ("IDLE POWERED_DOWN NOT_RESPONDING", "", None),
            ("ALLOCATED POWERING_UP NOT_RESPONDING", "", None),
            ("DOWN POWERED_DOWN", "ResumeTimeout reached", Some("ResumeTimeout reached")),
        ] {
            let words = state.split(' ').map(str::to_owned).collect();
            let node = Node { state: words, reason: reason.to_owned(), ..Node::default() };
            assert_eq!(failure_of(&node).as_deref(), expected, "{state}");
        }
    }
}
