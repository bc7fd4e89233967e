//! `causeway-runner`, which a platform's job executes. It connects to the runner gateway, runs the command, reports the
//! result, and exits with the command's exit code.

mod arrivals;
mod checkpoints;
mod dial;
mod folder;
mod job;
mod link;
mod memory;
mod mounts;
mod outputs;
mod passwd;
mod phase;
mod platform;
mod processes;
mod rank_report;
mod relay;
mod sandbox;
mod shared;
mod site_software;
mod spool;
mod store;
mod time_limit;
mod transfers;
mod tunnel;
mod volumes;

use adapter_builtin::{OwnMounts, SandboxHolder};
use adapter_contract::isolation::{SANDBOX_VARIABLE, SiteSandbox};
use adapter_contract::ticket::{
    CA_VARIABLE, DIR_VARIABLE, OTHER_URLS_VARIABLE, PROXY_VARIABLE, RANK_VARIABLE, RELAY_VARIABLE, RUN_VARIABLE,
    TOKEN_VARIABLE, URL_VARIABLE, VOLUMES_VARIABLE,
};
use adapter_dial::Proxy;
use adapter_protocol::failover::KnownNodes;
use backon::{BackoffBuilder as _, ExponentialBuilder};
use job::Job;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Bounds of the reconnect backoff. A rank must be back well before the coordinator takes it for lost.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// How long a runner that has never reached the gateway keeps trying. Its job holds chips meanwhile.
const CONTACT_WITHIN: Duration = Duration::from_secs(60);
/// How long a runner that has reached the gateway keeps trying to obtain its order and inputs. It covers a planned stop
/// of the node.
const ORDER_WITHIN: Duration = Duration::from_secs(40 * 60);
/// How long after the command has ended a runner whose connections keep breaking gives up.
const REPORT_WITHIN: Duration = Duration::from_secs(24 * 3600);

/// The ticket was refused or the gateway never responded (`EX_TEMPFAIL`), or the environment is invalid (`EX_USAGE`).
const EXIT_UNREPORTED: u8 = 75;
const EXIT_USAGE: u8 = 64;
/// The gateway rejected this runner with `NotWanted`.
const EXIT_NOT_WANTED: u8 = 0;

struct Setting {
    /// The gateway in the ticket.
    url: String,
    nodes: RefCell<KnownNodes>,
    token: String,
    ca_pem: Option<String>,
    proxy: Option<Proxy>,
    run: String,
    instance: String,
    /// This machine, as its platform names it.
    host: String,
    /// A path that no other runner has.
    own_folder: PathBuf,
    /// The folder that the job has in every run, if the runner could get it.
    stable_folder: std::cell::OnceCell<Option<folder::StableFolder>>,
    /// Locked while this runner uses its folder.
    folder_lock: std::cell::OnceCell<Option<std::fs::File>>,
    /// Set if the command can get a passwd entry of its own, and overlays on its datasets.
    mounts: Option<OwnMounts>,
    site: SiteSandbox,
    /// Where the platform put the run's volumes.
    volumes: Option<PathBuf>,
    /// This runner's rank, in a job on several servers.
    rank: Option<u32>,
    /// Set with the runner's folder, if the run has a shared folder.
    shared: std::cell::OnceCell<std::sync::Arc<shared::SharedFolder>>,
    arrivals: tokio::sync::Mutex<arrivals::Arrivals>,
    progress: transfers::Progress,
    /// Set once the downloads are complete.
    download_digest: std::sync::Arc<std::sync::OnceLock<String>>,
    /// Whether the command was started. Its watcher then handles SIGTERM.
    has_started: Cell<bool>,
    has_chips: Cell<bool>,
    /// The latest connection to the gateway.
    channel: RefCell<Option<tonic::transport::Channel>>,
    store: std::sync::Arc<store::GatewayStore>,
    raised_limit: std::sync::Arc<time_limit::RaisedLimit>,
    /// Serves streams into the run, once the command has started.
    entry: std::sync::Arc<std::sync::OnceLock<std::sync::Arc<adapter_entry::Entry>>>,
}

impl Setting {
    /// The runner's folder. It is fixed once `folder::create` has been called.
    fn folder(&self) -> &std::path::Path {
        self.stable_folder.get().and_then(Option::as_ref).map_or(self.own_folder.as_path(), folder::StableFolder::path)
    }
}

/// The runner's entry point.
pub fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|verb| verb == SandboxHolder::VERB) {
        return SandboxHolder::serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if std::env::args_os().nth(1).is_some_and(|verb| verb == "relay") {
        return relay::main();
    }

    crate::choose_crypto();
    let mut setting = match setting() {
        Ok(setting) => setting,
        Err(why) => {
            eprintln!("causeway-runner: {why}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    setting.mounts = passwd::prepare();

    // Non-dumpable hides the token in /proc from the same user's processes. As a subreaper, this process adopts
    // orphans.
    let _ = nix::sys::prctl::set_dumpable(false);
    let _ = nix::sys::prctl::set_child_subreaper(true);
    let _ = nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_CORE, 0, 0);
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("causeway-runner: {error}");
            return ExitCode::from(EXIT_UNREPORTED);
        }
    };
    let code = runtime.block_on(async {
        tokio::select! {
            biased;
            notice = terminated_before_start(&setting) => notice.exit_code(),
            code = run(&setting) => code,
            code = async {
                job::usage::report(&setting).await;
                std::future::pending::<u8>().await
            } => code,
        }
    });
    runtime.shutdown_background();
    if let Some(shared) = setting.shared.get() {
        shared.remove(&setting);
    }
    folder::remove(setting);
    ExitCode::from(code)
}

fn setting() -> Result<Setting, String> {
    let need = |name: &str| {
        std::env::var(name)
            .map_err(|_| format!("{name} is not set: this program is started by a job of a Causeway node"))
    };
    let run = need(RUN_VARIABLE)?;
    if adapter_contract::run_key::key_of(&run).is_none() {
        return Err(format!("{RUN_VARIABLE}: expected TASK-FENCE"));
    }
    let rank = match std::env::var(RANK_VARIABLE) {
        Ok(name) => Some(need(&name)?.parse().map_err(|_| format!("{name}: expected a rank number"))?),
        Err(_) => None,
    };
    let proxy = [RELAY_VARIABLE, PROXY_VARIABLE].into_iter().find_map(|name| {
        let url = std::env::var(name).ok().filter(|url| !url.trim().is_empty())?;
        Some(Proxy::parse(name, &url))
    });
    let instance = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 16]>());
    let base =
        std::env::var_os(DIR_VARIABLE).filter(|dir| !dir.is_empty()).map_or_else(std::env::temp_dir, PathBuf::from);
    let base = std::path::absolute(base).map_err(|error| format!("{DIR_VARIABLE}: {error}"))?;
    let url = need(URL_VARIABLE)?;
    let others = std::env::var(OTHER_URLS_VARIABLE).unwrap_or_default();
    let urls = std::iter::once(url.as_str()).chain(others.split_whitespace()).map(str::to_owned).collect();
    let token = need(TOKEN_VARIABLE)?;
    let site = std::env::var(SANDBOX_VARIABLE).map_or(Ok(SiteSandbox::default()), |json| serde_json::from_str(&json));
    Ok(Setting {
        raised_limit: std::sync::Arc::default(),
        store: store::GatewayStore::new(run.clone(), rank.unwrap_or(0), token.clone()),
        url,
        nodes: RefCell::new(KnownNodes::new(urls)),
        token,
        ca_pem: std::env::var(CA_VARIABLE).ok(),
        proxy: proxy.transpose().map_err(|error| error.to_string())?,
        mounts: None,
        site: site.map_err(|error| format!("{SANDBOX_VARIABLE}: {error}"))?,
        volumes: std::env::var_os(VOLUMES_VARIABLE).map(PathBuf::from),
        rank,
        arrivals: Default::default(),
        progress: std::sync::Arc::default(),
        download_digest: std::sync::Arc::default(),
        has_started: Cell::new(false),
        has_chips: Cell::new(false),
        channel: Default::default(),
        entry: std::sync::Arc::default(),
        host: platform::host_name(),
        folder_lock: Default::default(),
        shared: Default::default(),
        stable_folder: Default::default(),
        own_folder: base.join(format!("causeway-{run}-{}", &instance[..8])),
        run,
        instance,
    })
}

/// Completes if the platform ends the job before the command starts. Without a handler, process 1 of a container would
/// ignore SIGTERM.
async fn terminated_before_start(setting: &Setting) -> platform::Notice {
    let notice = platform::Notices::listen().recv().await;
    if setting.has_started.get() { std::future::pending().await } else { notice }
}

async fn run(setting: &Setting) -> u8 {
    let mut waits = waits();
    let (mut job, mut preparation): (Option<Job>, _) = (None, None);
    let mut order_by = Instant::now() + CONTACT_WITHIN;
    let began = Instant::now();
    let mut connected_at = began;
    loop {
        match link::attend(setting, &mut preparation, &mut job).await {
            Ok(link::SessionEnd::Reported) => return job.map_or(0, |job| job.exit_code()),
            Ok(link::SessionEnd::NotWanted(why)) => {
                eprintln!("causeway-runner: the gateway rejected this runner: {why}");
                if let Some(job) = job {
                    job.abandon().await;
                }
                return EXIT_NOT_WANTED;
            }
            Ok(link::SessionEnd::ByPlatform) => return job.map_or(EXIT_UNREPORTED, |job| job.exit_code()),
            Err(link::Lost { why, spoke }) => {
                eprintln!("causeway-runner: {why}");
                if spoke {
                    connected_at = Instant::now();
                    (waits, order_by) =
                        (self::waits(), connected_at + began.elapsed().clamp(ORDER_WITHIN, REPORT_WITHIN));
                }
            }
        }
        let out_of_time = match &job {
            // Sending large outputs may take much longer than `linger`, so that counts from the last connection.
            Some(job) => job
                .ended_for()
                .is_some_and(|since| since.min(connected_at.elapsed()) > job.linger() || since > REPORT_WITHIN),
            None => Instant::now() >= order_by,
        };
        if out_of_time {
            eprintln!("causeway-runner: giving up after repeated failures to reach the gateway at {}", setting.url);
            return EXIT_UNREPORTED;
        }
        let left = if job.is_some() { Duration::MAX } else { order_by.saturating_duration_since(Instant::now()) };
        tokio::time::sleep(waits.next().unwrap_or(RETRY_MAX).min(left)).await;
    }
}

fn waits() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::default()
        .with_min_delay(RETRY_MIN)
        .with_max_delay(RETRY_MAX)
        .with_jitter()
        .without_max_times()
        .build()
}
