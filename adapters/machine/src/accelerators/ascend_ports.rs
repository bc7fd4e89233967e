//! Checks the network ports of Ascend chips, over which HCCL reaches other servers.
//!
//! `hccn_tool -net_health` is not used: it also fails on a good port whose test address is wrong.

use super::tool;
use super::vendor::Listed;
use adapter_contract::host::Severity;
use futures::future::join_all;
use std::net::IpAddr;
use std::path::Path;

/// Marks the chips whose port has an address and is down. A missing or failing tool reports no fault.
pub(super) async fn check(chips: &mut [Listed], tools_dir: &Path) {
    let Some(hccn_tool) = tool::find("hccn_tool", tools_dir) else { return };
    let links = join_all(chips.iter().map(|chip| query(&hccn_tool, chip, "-link", "link status"))).await;

    // A server that works alone needs no cables.
    if !links.iter().any(|link| link.as_deref() == Some("UP")) {
        return;
    }

    for (chip, link) in chips.iter_mut().zip(links) {
        if chip.problem.is_none() && link.as_deref() == Some("DOWN") && has_address(&hccn_tool, chip).await {
            let why = format!("its network port is down (`hccn_tool -i {} -link -g`)", chip.id);
            chip.problem = Some(Severity::Transient.because(why));
        }
    }
}

async fn has_address(hccn_tool: &Path, chip: &Listed) -> bool {
    let text = query(hccn_tool, chip, "-ip", "ipaddr").await.unwrap_or_default();
    text.parse::<IpAddr>().is_ok_and(|address| !address.is_unspecified())
}

/// The value in the line `FIELD: VALUE` that the tool prints for `topic`.
async fn query(hccn_tool: &Path, chip: &Listed, topic: &str, field: &str) -> Option<String> {
    // The tool takes physical ids.
    if chip.is_logical {
        return None;
    }

    let text = tool::output(hccn_tool, &["-i", chip.id.as_str(), topic, "-g"]).await.ok()?;
    let (_, value) = text.lines().filter_map(|line| line.split_once(':')).find(|(name, _)| name.trim() == field)?;
    Some(value.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    /// Port 0 is up, 1 is down, 2 is down and has no address, and 3 cannot be queried.
    const TOOL: &str = r#"#!/bin/sh
case "$*" in
"-i 0 -link -g") echo "link status: UP" ;;
"-i "[12]" -link -g") echo "link status: DOWN" ;;
"-i 2 -ip -g") echo "Get ipconf failed, because no ip was preset there!" ;;
*" -ip -g") printf 'ipaddr:192.0.2.1\nnetmask:255.255.255.0\n' ;;
*) exit 1 ;;
esac
"#;

    async fn severities(ids: &[u32], tools_dir: &Path) -> Vec<Option<Severity>> {
        let mut chips: Vec<_> = ids.iter().map(|id| Listed { id: id.to_string(), ..Listed::default() }).collect();
        check(&mut chips, tools_dir).await;
        chips.into_iter().map(|chip| Some(chip.problem?.severity)).collect()
    }

    #[tokio::test]
    async fn only_a_configured_port_of_a_cabled_server_counts_as_down() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(severities(&[0, 1], dir.path()).await, [None; 2]);

        let path = dir.path().join("hccn_tool");
        std::fs::write(&path, TOOL).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(severities(&[0, 1, 2, 3], dir.path()).await, [None, Some(Severity::Transient), None, None]);
        assert_eq!(severities(&[1, 2, 3], dir.path()).await, [None; 3]);
    }
}
