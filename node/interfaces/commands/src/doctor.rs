//! `doctor`: checks this machine and its node, and suggests a fix for each problem.

mod chips;
mod data_loss;
mod governance;
mod hosts;
mod isolation;
mod losses;
mod lost_data;
mod machine;
mod paths;
mod prices;
mod topology;
mod upgrade;

use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use crate::{Context, Reply};
use clap::Args;
use node_api::adapters::AdapterView;
use node_api::clock::{CLOCK_ADVICE, ClockView};
use node_api::identifiers::RegistryStatusView;
use node_api::members::MemberView;
use node_api::node_file::NodeFile;
use node_api::storage::{ENGINE_ADVICE, EngineView, FULL_STORE_ADVICE, StorageView};
use node_api::system::{NodeState, NodeStatus, Readiness, START_CHECK, Version};
use node_config::Config;
use serde::Serialize;
use serde_json::json;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Clock skew above this many milliseconds is a warning.
const SKEW_MS_MAX: i64 = 500;
/// A certificate that expires within this time, and in the last quarter of its life, is a warning.
const CERTIFICATE_NOTICE: jiff::SignedDuration = jiff::SignedDuration::from_hours(14 * 24);

pub(super) const COLUMNS: &[Column] = &[
    column("CHECK", "check", Kind::Text),
    column("", "verdict", Kind::Text),
    column("FACTS", "facts", Kind::Notes),
    column("FIX", "mend", Kind::Text),
];

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  causeway doctor --config /etc/causeway/node.toml\n\nExit code 1 if anything is WRONG, 0 with warnings alone."
)]
pub struct DoctorArgs {
    /// The node's configuration, which is also validated. Checks the node on its data folder, even if it is not
    /// running.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Also open the free accelerators from inside real runs. This submits short tasks to this region and waits for
    /// them.
    #[arg(long)]
    chips: bool,
    /// With --chips, run those tasks in this container image. It needs /bin/sh.
    #[arg(long, requires = "chips")]
    image: Option<String>,
}

/// One row of the report.
#[derive(Serialize)]
struct Finding {
    check: String,
    verdict: &'static str,
    facts: String,
    mend: String,
}

struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, check: &str, ok: Option<bool>, facts: impl Into<String>, mend: &str) {
        let verdict = match ok {
            Some(true) => "ok",
            Some(false) => "WRONG",
            None => "warn",
        };
        let mend = if ok == Some(true) { "" } else { mend };
        self.0.push(Finding {
            check: check.to_owned(),
            verdict,
            facts: facts.into().replace('\n', "; "),
            mend: mend.to_owned(),
        });
    }

    /// Warnings alone do not fail the command.
    fn exit(&self) -> Exit {
        if self.0.iter().any(|finding| finding.verdict == "WRONG") { Exit::Failed } else { Exit::Ok }
    }
}

/// Runs all checks.
pub async fn run(arguments: DoctorArgs, context: &Context) -> Result<Exit, CliError> {
    let mut findings = check_all(arguments.config.as_deref(), context).await;
    if arguments.chips
        && let Err(error) = check_chips(&mut findings, &arguments, context).await
    {
        findings.add("chips", Some(false), error.to_string(), &suggest_fix(&error));
    }
    let exit = findings.exit();
    let mut output = context.output.clone();
    // `--columns` also accepts the heading of release 0.1.0.
    for heading in output.columns.iter_mut().filter(|heading| heading.eq_ignore_ascii_case("MEND")) {
        "FIX".clone_into(heading);
    }
    output.list(&json!(findings.0), COLUMNS, "check")?;
    Ok(exit)
}

async fn check_chips(findings: &mut Findings, arguments: &DoctorArgs, context: &Context) -> Result<(), CliError> {
    let own = match arguments.config.as_deref().map(|file| node_config::load(Some(file), &[])) {
        Some(Ok(loaded)) => context.on(&loaded.config.data.dir),
        // The node is unknown, and the findings have the cause.
        Some(Err(_)) => return Ok(()),
        None => context.clone(),
    };
    let client = own.client()?;
    context.output.say("testing the chips with real tasks; this can take several minutes");
    chips::check(findings, &client, arguments.image.as_deref()).await
}

/// The findings of all checks, as `-o json` prints them.
pub(crate) async fn report(config: Option<&Path>, context: &Context) -> serde_json::Value {
    json!(check_all(config, context).await.0)
}

async fn check_all(config: Option<&Path>, context: &Context) -> Findings {
    let mut findings = Findings(Vec::new());
    let config = match config {
        None => None,
        Some(file) => match node_config::load(Some(file), &[]).and_then(|loaded| loaded.with_kept_defaults()) {
            Ok(loaded) => {
                findings.add("config", Some(true), file.display().to_string(), "");
                machine::check_codes(&mut findings, &loaded, context).await;
                Some(loaded.config)
            }
            Err(error) => {
                findings.add("config", Some(false), error.to_string(), "`causeway config print` lists all keys");
                None
            }
        },
    };
    let own = config.as_ref().map_or_else(|| context.clone(), |config| context.on(&config.data.dir));
    let target = own.target();
    let running = target.as_ref().ok().and_then(|target| target.node.clone());
    let data_dir = running.as_ref().map(|node| node.data_dir.clone()).or(config.as_ref().map(|c| c.data.dir.clone()));
    if let Some(folder) = &data_dir {
        if machine::check_set_up(&mut findings, folder) {
            check_files(&mut findings, folder, config.as_ref());
        }
        machine::check_capacity(&mut findings, folder, config.as_ref(), &own).await;
    }
    match (&config, &running) {
        (Some(config), None) => {
            check_ports(&mut findings, config);
            if let Err(error) = crate::tls_files::check(&config.http) {
                findings.add("certificate", Some(false), error, "install a valid certificate and its key");
            }
            isolation::report(&mut findings, "local", &config.network_warnings());
            prices::report(&mut findings, &crate::prices::of_config(config));
        }
        (_, Some(node)) => {
            findings.add("process", Some(true), format!("pid {} at {}", node.pid, node.url), "");
            check_certificate(&mut findings, node);
        }
        _ => {}
    }
    match target {
        Ok(_) => check_node(&mut findings, &own, running.as_ref()).await,
        Err(error) => no_node(&mut findings, &error, config.is_some()),
    }
    findings
}

/// Records that no node was found. With a valid configuration this is only a warning, as the node may not be started
/// yet.
fn no_node(findings: &mut Findings, error: &CliError, has_config: bool) {
    let ok = if has_config && matches!(error, CliError::NoNode(_)) { None } else { Some(false) };
    findings.add("node", ok, error.to_string(), &suggest_fix(error));
}

/// Suggests a fix for an error. Replaces the usual hint for an unreachable node, which is to run `doctor`.
fn suggest_fix(error: &CliError) -> String {
    match error {
        CliError::Connect { .. } | CliError::TimedOut { .. } if !error.is_certificate() => {
            "start it with `causeway node --config FILE`, or check its log; use --addr for another node".to_owned()
        }
        _ => error.hint().unwrap_or_else(|| "see the node's log".to_owned()),
    }
}

fn check_files(findings: &mut Findings, folder: &Path, config: Option<&Config>) {
    let private = |path: &Path, allowed: u32| match std::fs::metadata(path) {
        Ok(metadata) => {
            let mode = metadata.permissions().mode() & 0o777;
            let own = metadata.uid() == nix::unistd::geteuid().as_raw() || nix::unistd::geteuid().is_root();
            (Some(mode & !allowed == 0 && own), format!("{} mode {mode:o}", path.display()))
        }
        Err(error) => (Some(false), format!("{}: {error}", path.display())),
    };
    let (ok, facts) = private(folder, 0o750);
    findings.add("data folder", ok, facts, "chown it to the node's user, then chmod 700");
    for (name, allowed) in
        [("keys", 0o700), ("keys/transport.key", 0o600), ("keys/signing.key", 0o600), ("api.key", 0o600)]
    {
        let path = folder.join(name);
        if path.exists() {
            let (ok, facts) = private(&path, allowed);
            let mend = format!("chmod {allowed:o} {}", path.display());
            findings.add(name, ok, facts, &mend);
        } else if folder.exists() {
            findings.add(
                name,
                None,
                format!("{} does not exist", path.display()),
                "it is created at first start or by `causeway init`",
            );
        }
    }
    let free_bytes_min = config.map_or(256 << 20, |config| config.data.free_bytes_min);
    match nix::sys::statvfs::statvfs(folder) {
        Ok(disk) => {
            let free = disk.blocks_available().saturating_mul(disk.fragment_size());
            let facts = format!("{} free", crate::output::bytes(free));
            findings.add(
                "disk",
                Some(free >= free_bytes_min),
                facts,
                "free disk space: the node accepts no new work below `data.free_bytes_min`",
            );
        }
        Err(error) => {
            findings.add("disk", Some(false), format!("{}: {error}", folder.display()), "make the folder readable")
        }
    }
}

fn check_engine(findings: &mut Findings, engine: &EngineView) {
    const CHECK: &str = "storage engine";
    let place = crate::storage::place(engine);
    let earlier = crate::storage::describe_earlier(engine);

    if let Some(problem) = &engine.problem {
        findings.add(CHECK, Some(false), problem, ENGINE_ADVICE);
    } else if !engine.moving_from.is_empty() {
        let facts = format!("chunks are being copied from {} to {place}", engine.moving_from.join(" and "));
        findings.add(CHECK, None, facts, "keep the earlier store until this warning is gone");
    } else if !earlier.is_empty() {
        let facts = format!("{place}; `causeway storage empty` frees {}", earlier.join(" and "));
        findings.add(CHECK, Some(true), facts, "");
    } else {
        findings.add(CHECK, Some(true), place, "");
    }

    if let Some(owner) = &engine.other_owner {
        findings.add("storage owner", None, owner.to_string(), node_api::storage::NOT_OWNER_ADVICE);
    }
}

fn check_ports(findings: &mut Findings, config: &Config) {
    let mut one = |name: &str, address: Result<SocketAddr, String>, udp: bool| match address {
        Ok(address) => {
            let free =
                if udp { std::net::UdpSocket::bind(address).map(drop) } else { TcpListener::bind(address).map(drop) };
            let transport = if udp { "udp" } else { "tcp" };
            match free {
                Ok(()) => findings.add(name, Some(true), format!("{transport} {address} is available"), ""),
                Err(error) => findings.add(
                    name,
                    Some(false),
                    format!("{transport} {address}: {error}"),
                    "stop the process that listens there, or change the address",
                ),
            }
        }
        Err(text) => findings.add(name, None, format!("{text} was not checked"), ""),
    };
    one("port http", config.http.listen.parse().map_err(|_| config.http.listen.clone()), false);
    for address in &config.mesh.listen {
        let parts: Vec<&str> = address.split('/').collect();
        let socket = match parts.as_slice() {
            ["", "ip4" | "ip6", ip, _, port, ..] => {
                let joined = if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") };
                joined.parse().map_err(|_| address.clone())
            }
            _ => Err(address.clone()),
        };
        one("port mesh", socket, address.contains("/udp/"));
    }
}

async fn check_node(findings: &mut Findings, context: &Context, node: Option<&NodeFile>) {
    let client = match context.client() {
        Ok(client) => client,
        Err(error) => return findings.add("api", Some(false), error.to_string(), &suggest_fix(&error)),
    };
    match client.get_as::<Version>("/version", Vec::new()).await {
        Ok(version) => {
            let (theirs, ours) = (version.version.as_str(), env!("CARGO_PKG_VERSION"));
            findings.add("api", Some(true), format!("{} answers, version {theirs}", client.base()), "");
            if theirs != ours {
                findings.add(
                    "version",
                    None,
                    format!("node {theirs}, this program {ours}"),
                    "use the same release for both",
                );
            }
        }
        Err(error) => return findings.add("api", Some(false), error.to_string(), &suggest_fix(&error)),
    }
    match client.readiness().await.and_then(Reply::<Readiness>::parse) {
        Ok(readiness) => {
            check_status(findings, &readiness.status);

            // The other checks would fail for the same cause, and suggest the wrong fixes.
            if readiness.status.is_refused() || readiness.checks.iter().any(|check| check.name == START_CHECK) {
                return;
            }
            for check in &readiness.checks {
                // A standby fails this check by design.
                let is_ok = check.ok || check.name == "role";
                findings.add(&format!("ready {}", check.name), Some(is_ok), &check.detail, "see the node's log");
            }
        }
        Err(error) => findings.add("ready ready", Some(false), error.to_string(), "see the node's log"),
    }
    if let Ok(store) = client.get_as::<StorageView>("/v1/storage", Vec::new()).await {
        findings.add("artifact store", Some(store.full.is_none()), crate::results::describe(&store), FULL_STORE_ADVICE);
        if let Some(engine) = &store.engine {
            check_engine(findings, engine);
        }
        for (table, count) in &store.damaged_rows {
            let fix = "the node's log names each row; see \"A row is damaged\" in docs/operate/backup.md";
            findings.add("records", Some(false), format!("damaged rows in table {table}: {count}"), fix);
        }
    }
    lost_data::check(findings, &client).await;
    upgrade::check(findings, &client).await;
    if let Ok(adapters) = client.list_as::<AdapterView>("/v1/adapters", Vec::new(), true).await {
        adapters.items.iter().for_each(|adapter| check_adapter(findings, adapter));
    }
    if let Ok(page) = client.list_as::<node_api::workers::WorkerView>("/v1/workers", Vec::new(), true).await {
        isolation::report_workers(findings, page.items.iter().map(|worker| (&*worker.name, &*worker.notes)));
    }
    if let Ok(page) = client.list_as::<node_api::hosts::HostView>("/v1/hosts", Vec::new(), true).await {
        hosts::check(findings, &page.items);
    }
    if let Ok(pools) = crate::prices::own_pools(&client).await {
        prices::report(findings, pools.iter().flat_map(|pool| &pool.price_warnings));
    }

    let verdict = client.get_as::<ClockView>("/v1/clock", Vec::new()).await.ok();
    let doubt = verdict.filter(|verdict| verdict.state.is_doubted());
    if let Some(doubt) = &doubt {
        findings.add("clock", Some(false), &doubt.summary, CLOCK_ADVICE);
    }
    match client.get_as::<RegistryStatusView>("/v1/registry", Vec::new()).await {
        Ok(status) if doubt.is_none() => clock(findings, &status),
        Ok(_) => {}
        Err(error) => findings.add("key", Some(false), error.to_string(), &suggest_fix(&error)),
    }
    if let Ok(members) = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await {
        check_membership(findings, &members.items);
        governance::check(findings, &client, &members.items).await;

        let views = crate::member::reachability::fetch(&client, true).await.unwrap_or_default();
        paths::check(findings, &members.items, views.first());
        losses::check(findings, &client, &members.items, &views).await;
    }
    if let Ok(ring) = client.list_as::<MemberView>("/v1/ring", Vec::new(), false).await {
        let peers: Vec<&MemberView> = ring.items.iter().filter(|peer| peer.connection != "self").collect();
        let away: Vec<&str> =
            peers.iter().filter(|peer| peer.connection != "connected").map(|peer| peer.region.as_str()).collect();
        let connected = peers.len() - away.len();
        let ok = away.is_empty().then_some(true);
        let facts = format!(
            "{connected} of {} connected{}{}",
            peers.len(),
            if away.is_empty() { "" } else { "; away: " },
            away.join(", ")
        );
        let advice = "run `causeway member test`; check their addresses, firewalls (udp and tcp), `mesh.dial_map`, and \
                      the node's HTTPS_PROXY if this site needs a proxy";
        findings.add("peers", ok, facts, advice);
    }
    if let Some(node) = node
        && !node.is_alive()
    {
        findings.add("process", Some(false), format!("pid {} is not running", node.pid), "start the node");
    }
}

fn check_status(findings: &mut Findings, status: &NodeStatus) {
    let is_well = status.state == NodeState::Serving || status.waiting_for.as_deref() == Some("role");
    let (ok, fix) = match (is_well, status.claims.is_empty()) {
        (true, true) => (Some(true), ""),
        (true, false) => (None, "ask that region's operator why it refuses this node"),
        (false, _) => (Some(false), status.next_step.as_str()),
    };
    findings.add("status", ok, status.to_string(), fix);
}

/// Checks this node's membership.
fn check_membership(findings: &mut Findings, members: &[MemberView]) {
    let Some(own) = members.iter().find(|member| member.connection == "self") else { return };
    let (ok, mend) = match own.state.as_str() {
        "active" => (Some(true), ""),
        "suspended" => (None, "ask other members to run `causeway member resume` on their nodes"),
        _ => (Some(false), "rejoin as a new member, with an invitation and an empty data folder"),
    };
    let facts = format!("{} is {}", own.id, own.state);
    findings.add("membership", ok, facts, mend);
}

/// Checks that the node serves the certificate in its configured file. If it cannot load a renewal, the old one will
/// expire.
fn check_certificate(findings: &mut Findings, node: &NodeFile) {
    let (Some(copy), Some(file)) = (&node.ca_file, &node.tls_cert) else { return };
    let renew = format!("renew {}; the node loads it within a minute", file.display());
    match crate::tls_files::check_dates(copy) {
        Err(error) => findings.add("certificate dates", Some(false), error, &renew),
        Ok(validity) => {
            let left = validity.not_after.duration_since(jiff::Timestamp::now());
            let lifetime = validity.not_after.duration_since(validity.not_before);
            let ok = (left > CERTIFICATE_NOTICE.min(lifetime / 4)).then_some(true);
            findings.add("certificate dates", ok, format!("valid until {}", validity.not_after), &renew);
        }
    }
    let (ok, facts) = match (std::fs::read(copy), std::fs::read(file)) {
        (Ok(shown), Ok(held)) if shown == held => {
            (Some(true), format!("the node serves the certificate in {}", file.display()))
        }
        (Ok(_), Ok(_)) => (None, format!("the node does not serve the certificate in {}", file.display())),
        (Err(error), _) => (None, format!("{}: {error}", copy.display())),
        (_, Err(error)) => (None, format!("{}: {error}", file.display())),
    };
    let mend = "a renewed certificate is served within a minute; if not, the node's log says why it cannot be used";
    findings.add("certificate", ok, facts, mend);
}

/// Reports an adapter's readiness and notes. For `local`, the notes describe how well this machine isolates runs.
fn check_adapter(findings: &mut Findings, adapter: &AdapterView) {
    let (name, notes) = (&adapter.name, isolation::plain_notes(&adapter.notes));
    let facts = if notes.is_empty() { "no notes".to_owned() } else { notes };
    let mend = format!("causeway adapter show {name}");
    findings.add(&format!("adapter {name}"), Some(adapter.ready), facts, &mend);
    isolation::report(findings, name, &adapter.notes);
}

/// Compares this machine's clock with the latest leader timestamp applied here.
fn clock(findings: &mut Findings, status: &RegistryStatusView) {
    let Some(Ok(stamp)) = status.as_of.as_deref().map(str::parse::<jiff::Timestamp>) else { return };
    let age_ms = status.age_ms.unwrap_or(0);
    let skew = jiff::Timestamp::now().duration_since(stamp).as_millis() - i128::from(age_ms);
    let skew = i64::try_from(skew).unwrap_or(i64::MAX);
    let ok = if skew.abs() <= SKEW_MS_MAX { Some(true) } else { None };
    findings.add(
        "clock",
        ok,
        format!("{skew} ms offset from the registry's time"),
        "synchronise the clock with NTP; the offset should be under 500 ms",
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;

    #[test]
    fn an_adapter_that_is_not_ready_fails_the_check_with_its_notes() {
        let mut findings = Findings(Vec::new());
        check_adapter(
            &mut findings,
            &complete(json!({ "name": "local", "ready": true, "notes": ["own user ids", "no Landlock"] })),
        );
        check_adapter(
            &mut findings,
            &complete(json!({ "name": "slurm", "ready": false, "notes": ["slurmrestd answers 401"] })),
        );
        let verdicts: Vec<(&str, &str)> = findings.0.iter().map(|one| (one.verdict, one.facts.as_str())).collect();
        assert_eq!(verdicts, [("ok", "own user ids; no Landlock"), ("WRONG", "slurmrestd answers 401")]);
    }

    #[test]
    fn a_suspended_or_expelled_node_is_reported() {
        for (state, verdict) in [("active", "ok"), ("suspended", "warn"), ("expelled", "WRONG")] {
            let mut findings = Findings(Vec::new());
            let other = json!({ "id": "m1", "connection": "away", "state": "active" });
            let own = json!({ "id": "m6", "connection": "self", "state": state });
            check_membership(&mut findings, &[complete(other), complete(own)]);
            let finding = &findings.0[0];
            assert_eq!((finding.verdict, &finding.facts), (verdict, &format!("m6 is {state}")));
        }
    }

    #[test]
    fn a_missing_node_fails_without_suggesting_doctor() {
        let unreachable = CliError::Connect { addr: "http://127.0.0.1:1".to_owned(), cause: "refused".to_owned() };
        let none = CliError::NoNode("no node runs on this machine".to_owned());
        for (error, has_config, exit) in
            [(&none, false, Exit::Failed), (&none, true, Exit::Ok), (&unreachable, true, Exit::Failed)]
        {
            let mut findings = Findings(Vec::new());
            no_node(&mut findings, error, has_config);
            assert_eq!(findings.exit(), exit, "{error}");
            let mend = &findings.0[0].mend;
            assert!(mend.contains("causeway node") && !mend.contains("doctor"), "{mend}");
        }
    }
}
