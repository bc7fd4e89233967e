//! Forms the lab's federation with the commands that operators use. Regions join in the order of the ring file.
//!
//! ```text
//! first region   causeway init --config FILE --approvals 1 --voters 3 ; causeway node
//! other regions  on the first: causeway member invite --for REGION --enterprise CODE
//!                locally:      causeway member join TOKEN --config FILE
//!                on the first: causeway member approve REGION
//!                locally:      causeway node
//! ```

use crate::process::{NodeProcess, Shell};
use crate::ring::RegionSpec;
use anyhow::{Context as _, bail};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Timeout for one region's join, including its approval.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between attempts to approve the join.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `causeway init` for the first region. Returns `false` if the region is already a member.
pub fn found(node: &NodeProcess, enterprise: &str) -> anyhow::Result<bool> {
    if node.is_founded() {
        return Ok(false);
    }

    // One person runs all regions, so the first admits the others alone.
    let config = node.config.display().to_string();
    node.run(&["init", "--config", &config, "--enterprise", enterprise, "--approvals", "1", "--voters", "3"])?;
    Ok(true)
}

/// Invites, joins and approves a region. Returns `false` if it is already a member.
///
/// `first` runs commands against an existing member.
pub async fn join(first: &Shell, node: &NodeProcess, region: &RegionSpec) -> anyhow::Result<bool> {
    if node.is_founded() {
        return Ok(false);
    }
    let name = region.name.as_str();
    let invite = ["member", "invite", "--for", name, "--enterprise", &region.enterprise];
    let invitation = first.json(&invite).await?;
    let token = invitation["token"].as_str().context("the invitation has no token")?;

    let config = node.config.display().to_string();
    let mut join = tokio::process::Command::from(node.command(&["member", "join", token, "--config", &config]));
    let joining = join.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn();
    let mut joining = Box::pin(joining.context("starting causeway member join")?.wait_with_output());

    let begin = Instant::now();
    let mut approved = false;
    loop {
        tokio::select! {
            ended = &mut joining => {
                let output = ended?;
                if !output.status.success() {
                    bail!("{name} could not join: {}", String::from_utf8_lossy(&output.stderr).trim());
                }
                break;
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        if begin.elapsed() > JOIN_TIMEOUT {
            bail!("{name} could not join within {JOIN_TIMEOUT:?}");
        }
        if !approved {
            // Fails with `not found` until the join request has arrived.
            approved = first.output(&["member", "approve", name]).await?.status.success();
        }
    }
    Ok(true)
}
