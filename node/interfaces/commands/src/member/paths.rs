//! `member test`: checks whether the members can dial this node, then tests every path to each of them.

use super::reachability;
use crate::client::{EmptyBody, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, bytes, column, print};
use crate::{Client, Context, Format, Output, Reply};
use clap::Args;
use node_api::members::MemberView;
use node_api::paths::{PathDirection, PathTestView, PathTransport, PathView, PeerTestView, ReachabilityView};
use serde_json::{Value, json};
use std::time::Duration;

/// How long to wait for one region without `--timeout`. It exceeds the node's own limit.
const TEST_TIMEOUT: Duration = Duration::from_secs(95);

const COLUMNS: &[Column] = &[
    column("PATH", "path", Kind::Text),
    column("DIALLED BY", "dialler", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("CARRIES", "carries", Kind::Text),
    column("ROUND TRIP", "rtt_ms", Kind::Millis),
    column("LOSS", "loss", Kind::Text),
    column("SEND", "send", Kind::Text),
    column("RECEIVE", "receive", Kind::Text),
    column("CONGESTION", "congestion", Kind::Text),
];

/// Arguments of `member test`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  causeway member test dalian\n\n\
    Each region takes about 15 s and sends tens of megabytes. CONGESTION is the congestion control of this node, then that of the \
    other. Exit code 1 if a region has no working path.")]
pub struct TestArgs {
    /// Member id or region. Default: all other members.
    #[arg(value_name = "REGION")]
    member: Option<String>,
}

pub(super) async fn run(arguments: TestArgs, context: &Context) -> Result<Exit, CliError> {
    let timeout = context.limit().unwrap_or(TEST_TIMEOUT);
    let client = Context { timeout: Some(timeout), ..context.clone() }.client()?;
    let output = &context.output;
    let is_table = matches!(output.format, Format::Table | Format::Wide);

    // Report a mistyped region or column before the slow part.
    let regions = select_regions(&client, arguments.member.as_deref()).await?;
    output.list_text(&Value::Null, COLUMNS, "path")?;

    let check = client.post_as::<ReachabilityView>("/v1/paths/check", &EmptyBody {}).await?;
    if is_table {
        print(&reachability_text(&check))?;
    }
    if regions.is_empty() {
        output.say("there is no other member to test");
    }

    // One region at a time, because concurrent tests would lower each other's rates.
    let mut tests: Vec<Reply<PeerTestView>> = Vec::new();
    for region in &regions {
        let path = format!("/v1/members/{}/test", encode(region));
        let test = client.post_as::<PeerTestView>(&path, &EmptyBody {}).await?;
        if is_table {
            print(&test_text(&test, output)?)?;
        }
        tests.push(test);
    }

    if !is_table {
        let items: Vec<&Value> = tests.iter().map(|test| &test.json).collect();
        output.list(&json!({ "reachability": check.json, "items": items }), COLUMNS, "region")?;
    }

    let failed: Vec<&str> = tests.iter().filter(|test| !works(test)).map(|test| test.region.as_str()).collect();
    if failed.is_empty() {
        return Ok(Exit::Ok);
    }
    Err(CliError::Failed { message: format!("no path to {} works", failed.join(", ")), exit: Exit::Failed })
}

/// The regions to test: the named one, or else all other members. Naming this region selects none, which leaves only
/// the check of its reachability.
async fn select_regions(client: &Client, named: Option<&str>) -> Result<Vec<String>, CliError> {
    let page = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await?;
    let mut members: Vec<&MemberView> =
        page.items.iter().filter(|member| matches!(member.state.as_str(), "active" | "suspended")).collect();

    if let Some(named) = named {
        members.retain(|member| member.id == named || member.region == named);
        if members.is_empty() {
            let message = format!("{named:?} is not a member of this federation; `causeway member list` shows them");
            return Err(CliError::NotFound(message));
        }
    }

    let others = members.into_iter().filter(|member| member.connection != "self");
    Ok(others.map(|member| member.region.clone()).collect())
}

fn works(test: &PeerTestView) -> bool {
    test.paths.iter().any(|path| path.failure.is_none())
}

fn reachability_text(view: &ReachabilityView) -> String {
    let mut text = format!("{}\n", reachability::describe(view));
    for address in &view.reachable_addresses {
        text.push_str(&format!("  {address}\n"));
    }
    text
}

/// A heading, the table of paths, and below it the failures and remedies, which are too long for a cell.
fn test_text(test: &PeerTestView, output: &Output) -> Result<String, CliError> {
    let state = if test.is_connected { "connected" } else { "away" };
    let mut text = format!("\n{}: {state}\n", test.region);

    if !test.paths.is_empty() {
        let rows: Vec<Value> = test.paths.iter().map(|path| row(path, &test.region)).collect();
        text.push_str(&output.list_text(&json!(rows), COLUMNS, "path")?);
    }
    for tested in &test.paths {
        if let Some(failure) = &tested.failure {
            let path = &tested.path;
            text.push_str(&format!("{} from {}: {failure}\n", path_name(path), dialler(path, &test.region)));
        }
    }
    for remedy in &test.remedies {
        text.push_str(&format!("fix: {remedy}\n"));
    }
    Ok(text)
}

fn row(test: &PathTestView, region: &str) -> Value {
    let carries = match (test.carries_control, test.carries_bulk) {
        (true, true) => "control,bulk",
        (true, false) => "control",
        (false, true) => "bulk",
        (false, false) => "",
    };
    let congestion = match (test.congestion_control.as_deref(), test.peer_congestion_control.as_deref()) {
        (None, None) => String::new(),
        (own, peer) => format!("{}/{}", own.unwrap_or("-"), peer.unwrap_or("-")),
    };

    json!({
        "path": path_name(&test.path),
        "dialler": dialler(&test.path, region),
        "state": if test.failure.is_none() { "ok" } else { "failed" },
        "carries": carries,
        "rtt_ms": test.rtt_ms,
        "loss": test.loss.map(percent),
        "send": test.send_bytes_per_second.map(rate),
        "receive": test.receive_bytes_per_second.map(rate),
        "congestion": congestion,
    })
}

pub(crate) fn path_name(path: &PathView) -> String {
    match (path.transport, &path.relay) {
        (PathTransport::Quic, _) => "quic".to_owned(),
        (PathTransport::Tcp, _) => "tcp".to_owned(),
        (PathTransport::Proxy, _) => "proxy".to_owned(),
        (PathTransport::Relay, None) => "relay".to_owned(),
        (PathTransport::Relay, Some(relay)) => format!("relay {relay}"),
    }
}

fn dialler<'a>(path: &PathView, region: &'a str) -> &'a str {
    match path.direction {
        PathDirection::Outbound => "this region",
        PathDirection::Inbound => region,
    }
}

pub(crate) fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

fn rate(bytes_per_second: u64) -> String {
    format!("{}/s", bytes(bytes_per_second))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;

    #[test]
    fn a_report_has_each_path_and_keeps_a_peers_text_harmless() {
        let test: PeerTestView = complete(json!({
            "region": "dalian",
            "is_connected": true,
            "paths": [
                {
                    "path": { "transport": "tcp", "direction": "inbound" },
                    "carries_control": true, "carries_bulk": true, "rtt_ms": 41.2, "loss": 0.012,
                    "send_bytes_per_second": 3 << 20, "receive_bytes_per_second": 512 << 10,
                    "congestion_control": "bbr", "peer_congestion_control": "cubic",
                },
                { "path": { "transport": "quic", "direction": "outbound" }, "failure": "timed out\u{1b}[2J\nfix: x" },
            ],
            "remedies": ["open UDP port 7481"],
        }));
        let now = jiff::Timestamp::UNIX_EPOCH;
        let output = Output { format: Format::Table, quiet: true, color: false, columns: Vec::new(), now };

        let text = test_text(&test, &output).expect("all columns exist");
        let lines: Vec<String> = text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect();
        assert_eq!(lines[3], "tcp dalian ok control,bulk 41.2 ms 1.2% 3 MiB/s 512 KiB/s bbr/cubic");
        assert_eq!(lines[4], "quic this region failed - - - - - -");
        assert!(lines[5].starts_with("quic from this region: timed out") && !text.contains('\u{1b}'), "{text}");
        assert_eq!(lines[6..], ["fix: open UDP port 7481"]);

        assert!(works(&test));
        assert!(!works(&PeerTestView { paths: test.paths[1..].to_vec(), ..test }));
    }
}
