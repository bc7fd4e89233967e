//! The time of an input on a bad path, compared with that on a better one. The paths take turns in one federation.

use super::federation::{Federation, Region};
use super::squid::Squid;
use super::{Options, Row};
use crate::bench::files::write_random;
use crate::internet::Condition;
use crate::ring::items;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use std::time::Duration;

const LOSS: Condition = Condition::Loss(1);
const NAT: Condition = Condition::Nat(200);
/// A slower transfer is cancelled, and counts as this long.
const TIMEOUT_S: u32 = 150;
const SMALL_MIB: u64 = 4;
/// How long the nodes have to react to bad UDP before the first transfer.
const ADAPTATION: Duration = Duration::from_secs(30);

/// The transfers on one path.
struct Series<'a> {
    label: &'static str,
    origin: &'a Region,
    provider: &'a Region,
    seconds: Vec<f64>,
    has_timed_out: bool,
}

impl<'a> Series<'a> {
    fn new(label: &'static str, origin: &'a Region, provider: &'a Region) -> Self {
        Self { label, origin, provider, seconds: Vec::new(), has_timed_out: false }
    }

    fn mean_s(&self) -> f64 {
        self.seconds.iter().sum::<f64>() / self.seconds.len() as f64
    }

    /// Sends new random bytes, and records the time from the task's binding until its input is staged.
    fn transfer(&mut self, mib: u64) -> anyhow::Result<()> {
        let input = self.origin.folder.join("input");
        write_random(&input, mib << 20)?.sync_all()?;
        let id = self.origin.submit(self.provider, "true", Some(&input))?;

        let waited = self.origin.run(&["task", "wait", &id, "--timeout", &TIMEOUT_S.to_string()]);
        if waited.is_err() && self.origin.json(&["task", "status", &id])?["state"] == "staging" {
            self.origin.run(&["task", "cancel", &id, "--yes"])?;
            self.seconds.push(TIMEOUT_S.into());
            self.has_timed_out = true;
            return Ok(());
        }
        waited?;

        let events = items(&self.origin.json(&["task", "events", &id])?);
        let time_of = |kind: &str| -> anyhow::Result<Timestamp> {
            let event =
                events.iter().find(|event| event["kind"] == kind).with_context(|| format!("no event {kind}"))?;
            Ok(event["at"].as_str().unwrap_or_default().parse()?)
        };
        self.seconds.push(time_of("staged")?.duration_since(time_of("bound")?).as_secs_f64());
        Ok(())
    }

    fn describe(&self) -> String {
        let times: Vec<_> = self.seconds.iter().map(|seconds| format!("{seconds:.1}")).collect();
        let remark = if self.has_timed_out { " (cancelled)" } else { "" };
        format!("{}: {} s{remark}", self.label, times.join(", "))
    }
}

/// Runs the rounds until one has a timeout, and returns the description of all times.
fn take_turns(all: &mut [&mut Series<'_>], mib: u64, options: &Options) -> anyhow::Result<String> {
    for _ in 0..options.rounds {
        for series in all.iter_mut() {
            series.transfer(mib).context(series.label)?;
        }
        if all.iter().any(|series| series.has_timed_out) {
            break;
        }
    }
    Ok(all.iter().map(|series| series.describe()).collect::<Vec<_>>().join("; "))
}

/// The row for the rate of `subject` as a share of that of `baseline`.
fn rate_row(title: String, subject: &Series<'_>, baseline: &Series<'_>, target: f64, details: String) -> Row {
    let ratio = baseline.mean_s() / subject.mean_s();
    let figure = match (subject.has_timed_out, baseline.has_timed_out) {
        (_, true) => "none".to_owned(),
        (true, false) => format!("under {ratio:.2} ×"),
        (false, false) => format!("{ratio:.2} ×"),
    };
    let is_met = ratio >= target && !subject.has_timed_out && !baseline.has_timed_out;
    Row { title, figure, target: format!("{target} ×"), is_met, details }
}

fn three(federation: &Federation) -> anyhow::Result<&[Region; 3]> {
    federation.regions.first_chunk().context("a region is missing")
}

pub fn outbound_only(options: &Options) -> anyhow::Result<Row> {
    let mut federation = Federation::found("outbound", options)?;
    federation.add("reachable", &[LOSS])?;
    federation.add("closed", &[NAT, LOSS])?;
    against_reachable(&federation, "from behind NAT", 0.8, options)
}

pub fn through_proxy(options: &Options) -> anyhow::Result<Row> {
    let mut federation = Federation::found("proxy", options)?;
    federation.add("reachable", &[LOSS])?;

    let site = federation.add_site(&[Condition::ProxyOnly, NAT, LOSS])?;
    let congestion_control = site.run("cat /proc/sys/net/ipv4/tcp_congestion_control")?;
    let squid = Squid::start(&federation, &site)?;
    federation.add_at("closed", site, Some(squid.url.clone()))?;

    let mut row = against_reachable(&federation, "through Squid", 0.5, options)?;
    row.details += &format!("; Squid sends with {congestion_control}");
    Ok(row)
}

fn against_reachable(
    federation: &Federation,
    how: &'static str,
    target: f64,
    options: &Options,
) -> anyhow::Result<Row> {
    let [hub, reachable, closed] = three(federation)?;
    let mut baseline = Series::new("reachable", reachable, hub);
    let mut subject = Series::new(how, closed, hub);
    let details = take_turns(&mut [&mut baseline, &mut subject], options.mib, options)?;

    let title = format!("rate of {} MiB {how} at 1 % loss, against a reachable region", options.mib);
    Ok(rate_row(title, &subject, &baseline, target, details))
}

pub fn lossy_udp(options: &Options) -> anyhow::Result<Row> {
    // Both begin on QUIC, so that each must find TCP by itself.
    let mut federation = Federation::found("udp", options)?;
    federation.add("blocked", &[Condition::TcpBlocked])?;
    federation.add("lossy", &[Condition::TcpBlocked])?;

    let [hub, blocked, lossy] = three(&federation)?;
    blocked.site.set(&[Condition::UdpBlocked])?;
    lossy.site.set(&[Condition::UdpLoss(12)])?;
    std::thread::sleep(ADAPTATION);

    let mut baseline = Series::new("blocked", hub, blocked);
    let mut subject = Series::new("lossy", hub, lossy);
    let details = take_turns(&mut [&mut baseline, &mut subject], SMALL_MIB, options)?;
    ensure!(!baseline.has_timed_out, "nothing arrives without UDP; {details}");

    let ratio = subject.mean_s() / baseline.mean_s();
    Ok(Row {
        title: format!("time of {SMALL_MIB} MiB with 12 % of UDP lost, against UDP blocked"),
        figure: format!("{}{ratio:.2} ×", if subject.has_timed_out { "over " } else { "" }),
        target: "at most 2 ×".to_owned(),
        is_met: ratio <= 2.0 && !subject.has_timed_out,
        details,
    })
}

pub fn through_relay(options: &Options) -> anyhow::Result<Row> {
    let mut federation = Federation::found("relay", options)?;
    federation.add("sender", &[NAT])?;
    federation.add("receiver", &[NAT])?;

    let [hub, sender, receiver] = three(&federation)?;
    ensure!(sender.member(receiver)?["relay"] == hub.name, "the two regions are not relayed");

    let mut upward = Series::new("to the relay", sender, hub);
    let mut downward = Series::new("from the relay", hub, receiver);
    let mut relayed = Series::new("relayed", sender, receiver);
    let details = take_turns(&mut [&mut upward, &mut downward, &mut relayed], options.mib, options)?;

    let slower = if upward.mean_s() > downward.mean_s() { &upward } else { &downward };
    let title = format!("rate of {} MiB through a relay, against the slower of its two paths", options.mib);
    Ok(rate_row(title, &relayed, slower, 0.5, details))
}
