//! Remote plugins as real processes: authentication, and recovery from a lost connection, plugin or node.

mod takeover;

use crate::common::{TIMEOUT, pool, request};
use adapter_contract::contract::{Adapter as _, RunState};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::conformance::{Options, programs};
use adapter_host::{
    Authority, HostConfig, Launch, Limits, NewCertificate, PluginAdapter, PluginHost, PluginSpec, PluginView,
    SwapError, Timing, conformance,
};
use cpi::ids::ContentDigest;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

const FAKE: &str = env!("CARGO_BIN_EXE_causeway-adapter-fake");
const LOCAL: &str = env!("CARGO_BIN_EXE_causeway-adapter-local");

fn timing() -> Timing {
    Timing { heartbeat_ms: 300, call_ms: 10_000, start_ms: 20_000, wait_ms: 20_000, ..Timing::default() }
}

/// The node's side: directories, certificate authority and plugin host.
struct Site {
    dir: Arc<tempfile::TempDir>,
    authority: Arc<Authority>,
    host: Arc<PluginHost>,
}

impl Site {
    async fn new() -> Self {
        Self::at(Arc::new(tempfile::tempdir().unwrap()), "127.0.0.1:0".parse().unwrap()).await
    }

    /// Opens a site on existing directories, as a restarted node would.
    async fn at(dir: Arc<tempfile::TempDir>, listen: SocketAddr) -> Self {
        let authority = Arc::new(Authority::open(&dir.path().join("remote")).unwrap());
        let vault = Vault::open(&dir.path().join("vault"), &dir.path().join("vault.key")).unwrap();
        let vault = Arc::new(vault);
        // The port of a node that has just stopped may be briefly unavailable.
        let open = || {
            let config = HostConfig {
                plugins_dir: None,
                data_dir: dir.path().join("host"),
                timing: timing(),
                node_version: "test".to_owned(),
                vault: Some(Arc::clone(&vault)),
                knows_chip: Arc::new(|_| true),
            };
            PluginHost::new(config).unwrap().with_door(listen, Arc::clone(&authority))
        };
        let host = timing::until!(open().await, "{listen} is free");
        Self { dir, authority, host: Arc::new(host) }
    }

    fn address(&self) -> SocketAddr {
        self.host.listener_address().unwrap()
    }

    fn add(&self, name: &str, config: serde_json::Value) -> PluginAdapter {
        let spec = PluginSpec {
            name: name.to_owned(),
            launch: Launch::Dialled,
            config,
            credentials: Vec::new(),
            replicas: 1,
            limits: Limits::default(),
        };
        self.host.add(spec, vec![pool(name)]).unwrap()
    }

    fn local(&self) -> PluginAdapter {
        self.add(
            "far",
            serde_json::json!({ "runs_dir": self.dir.path().join("runs"), "devices": { "required": false } }),
        )
    }

    fn pass(&self, name: &str) -> ClientCertificate {
        ClientCertificate::keep(self.dir.path(), self.authority.cert_pem(), &self.authority.issue(name, 1).unwrap())
    }

    fn refused(&self, reason: &str) -> u64 {
        self.host.listener_stats().unwrap().refused.get(reason).copied().unwrap_or_default()
    }

    async fn wait(&self, name: &str, what: &str, holds: impl Fn(&PluginView) -> bool) {
        let view = || self.host.show(name).unwrap();
        timing::until!(holds(&view()), "{what}; {:?}", view());
    }
}

/// The files that a plugin dials with.
#[derive(Clone)]
struct ClientCertificate {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
    fingerprint: ContentDigest,
}

impl ClientCertificate {
    fn keep(dir: &Path, ca_pem: &str, new: &NewCertificate) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let folder = dir.join(format!("pass-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        std::fs::create_dir(&folder).unwrap();
        let write = |name: &str, content: &str| {
            let path = folder.join(name);
            let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path).unwrap();
            std::io::Write::write_all(&mut file, content.as_bytes()).unwrap();
            path
        };
        Self {
            ca: write("ca.pem", ca_pem),
            cert: write("cert.pem", &new.cert_pem),
            key: write("key.pem", &new.key_pem),
            fingerprint: new.pass.fingerprint,
        }
    }
}

/// A plugin that an external supervisor restarts, as Kubernetes would.
struct Plugin {
    child: Arc<std::sync::Mutex<Child>>,
    over: Arc<AtomicBool>,
    keeper: Option<std::thread::JoinHandle<()>>,
}

impl Plugin {
    fn start(program: &str, args: &[&str], address: SocketAddr, pass: &ClientCertificate) -> Self {
        let mut command = Command::new(program);
        command.args(args).arg("--dial").arg(address.to_string()).arg("--ca").arg(&pass.ca);
        command.arg("--cert").arg(&pass.cert).arg("--key").arg(&pass.key).stdin(Stdio::null()).stderr(Stdio::null());
        let child = Arc::new(std::sync::Mutex::new(command.spawn().unwrap()));
        let over = Arc::new(AtomicBool::new(false));
        let keeper = std::thread::spawn({
            let (child, over) = (Arc::clone(&child), Arc::clone(&over));
            move || {
                while !over.load(Ordering::Acquire) {
                    let mut one = child.lock().unwrap();
                    if one.try_wait().unwrap().is_some() {
                        *one = command.spawn().unwrap();
                    }
                    drop(one);
                    std::thread::sleep(Duration::from_millis(10));
                }
            }
        });
        Self { child, over, keeper: Some(keeper) }
    }

    /// Simulates a power failure. The supervisor starts a new process.
    fn kill(&self) {
        let _ = self.child.lock().unwrap().kill();
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Release);
        let _ = self.keeper.take().unwrap().join();
        let mut child = self.child.lock().unwrap();
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// A proxy between plugin and node that can drop data and cut connections.
struct Network {
    address: SocketAddr,
    lose: Arc<AtomicBool>,
    cut: Arc<std::sync::Mutex<CancellationToken>>,
    stop: CancellationToken,
}

impl Network {
    async fn to(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (lose, stop) = (Arc::new(AtomicBool::new(false)), CancellationToken::new());
        let cut = Arc::new(std::sync::Mutex::new(CancellationToken::new()));
        let (lost, cuts, stopped) = (Arc::clone(&lose), Arc::clone(&cut), stop.clone());
        tokio::spawn(async move {
            while let Some(Ok((near, _))) = stopped.run_until_cancelled(listener.accept()).await {
                let (lost, cut) = (Arc::clone(&lost), cuts.lock().unwrap().clone());
                tokio::spawn(async move {
                    let Ok(far) = TcpStream::connect(node).await else { return };
                    let (near_read, near_write) = near.into_split();
                    let (far_read, far_write) = far.into_split();
                    let both = async {
                        tokio::join!(
                            pour(near_read, far_write, Arc::clone(&lost)),
                            pour(far_read, near_write, Arc::clone(&lost))
                        )
                    };
                    let _ = cut.run_until_cancelled(both).await;
                });
            }
        });
        Self { address, lose, cut, stop }
    }

    fn cut(&self) {
        std::mem::take(&mut *self.cut.lock().unwrap()).cancel();
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn pour(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    lost: Arc<AtomicBool>,
) {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if !lost.load(Ordering::Acquire) && to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_passes_with_a_remote_plugin() {
    let site = Site::new().await;
    let far = site.local();
    let plugin = Arc::new(Plugin::start(LOCAL, &[], site.address(), &site.pass("far")));
    site.host.start("far").await.unwrap();
    let options = Options {
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        chips: Vec::new(),
        program: Box::new(programs::shell),
        patience: TIMEOUT,
    };
    let killed = Arc::clone(&plugin);
    let disturbances = conformance::Disturbances {
        kill: Some(Box::new(move || killed.kill())),
        ..conformance::Disturbances::default()
    };
    let results = conformance::run_disturbed(&far, &options, &disturbances).await;
    let failed: Vec<_> = results.iter().filter(|result| result.failure.is_some()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(results.iter().any(|result| result.case == "work_is_found_again_after_a_kill" && result.offered));
    let view = site.host.show("far").unwrap();
    assert_eq!((view.instances.len(), view.sha256), (1, None));
    assert!(view.instances[0].place.starts_with("dialled in from 127.0.0.1:"), "{}", view.instances[0].place);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_survive_the_loss_of_plugin_and_node() {
    let site = Site::new().await;
    let far = site.local();
    let plugin = Plugin::start(LOCAL, &[], site.address(), &site.pass("far"));
    let wanted = request(&["sh", "-c", "while [ ! -e go ]; do sleep 0.02; done; exit 3"]);
    far.submit(wanted.clone()).await.unwrap();
    plugin.kill();
    site.wait("far", "it dials in again", |view| view.starts >= 2 && !view.instances.is_empty()).await;
    let again = far.submit(wanted.clone()).await.unwrap();
    assert!(!matches!(again.state, RunState::Ended(_)), "{again:?}");
    assert_eq!(far.list().await.unwrap().len(), 1);

    // Restart the node on the same address, with only its files.
    let (dir, address) = (Arc::clone(&site.dir), site.address());
    drop((far, site));
    let site = Site::at(dir, address).await;
    let far = site.local();
    assert!(matches!(far.status(wanted.key).await.unwrap().unwrap().state, RunState::Running));
    for entry in std::fs::read_dir(site.dir.path().join("runs")).unwrap().flatten() {
        if entry.path().join("work").is_dir() {
            std::fs::write(entry.path().join("work/go"), "").unwrap();
        }
    }
    let ended = async || match far.status(wanted.key).await.unwrap().unwrap().state {
        RunState::Ended(end) => Ok(end),
        state => Err(state),
    };
    let end = timing::until!(ended().await, "the run's end");
    assert_eq!(end.exit_code, Some(3), "{end:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_outlives_a_connection_that_is_cut_or_silent() {
    let site = Site::new().await;
    let far = site.local();
    let network = Network::to(site.address()).await;
    let _plugin = Plugin::start(LOCAL, &[], network.address, &site.pass("far"));
    let wanted = request(&["sleep", "60"]);
    far.submit(wanted.clone()).await.unwrap();
    for _ in 0..2 {
        // Data is dropped, so this call's response never arrives.
        network.lose.store(true, Ordering::Release);
        let (asking, key) = (far.clone(), wanted.key);
        let asked = tokio::spawn(async move { asking.status(key).await });
        site.wait("far", "the call is in flight", |view| view.instances.iter().any(|one| one.calls > 0)).await;
        network.lose.store(false, Ordering::Release);
        network.cut();
        let status = asked.await.unwrap().unwrap().unwrap();
        assert!(matches!(status.state, RunState::Running | RunState::Starting), "{status:?}");
    }
    // Neither side closes the connection; heartbeats detect the failure.
    let before = site.host.show("far").unwrap().instances[0].number;
    network.lose.store(true, Ordering::Release);
    let is_cause = |line: &String| line.contains("heartbeats in a row were missed");
    site.wait("far", "the node sees it", |view| view.instances.is_empty() && view.history.iter().any(is_cause)).await;
    network.lose.store(false, Ordering::Release);
    site.wait("far", "the plugin sees it too", |view| view.instances.iter().any(|one| one.number > before)).await;
    far.cancel(wanted.key, 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_without_a_valid_certificate_is_rejected() {
    let site = Site::new().await;
    let far = site.add("far", serde_json::json!({}));
    let address = site.address();
    let dir = site.dir.path();

    // Signed by another authority with the same name.
    let other_authority = Authority::open(&dir.join("stranger")).unwrap();
    let forged = ClientCertificate::keep(dir, site.authority.cert_pem(), &other_authority.issue("far", 1).unwrap());
    let plugin = Plugin::start(FAKE, &[], address, &forged);
    timing::until!(site.refused("unknown_pass") >= 2, "a certificate of another authority is refused");
    drop(plugin);

    // Signed by this authority, but expired.
    let ended = ClientCertificate::keep(
        dir,
        site.authority.cert_pem(),
        &site.authority.issue_until("far", 1_700_000_000).unwrap(),
    );
    let plugin = Plugin::start(FAKE, &[], address, &ended);
    timing::until!(site.refused("expired") >= 2, "an expired one is refused");
    drop(plugin);

    // Valid, but for a plugin that is not configured.
    let plugin = Plugin::start(FAKE, &[], address, &site.pass("elsewhere"));
    timing::until!(site.refused("no_such_plugin") >= 1, "one without a plugin is refused");
    drop(plugin);

    // No TLS.
    let mut plain = TcpStream::connect(address).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut plain, b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    timing::until!(site.refused("not_tls") >= 1, "plain text is refused");

    assert!(site.host.show("far").unwrap().instances.is_empty());
    let inventory = far.inventory();
    let inventory = tokio::time::timeout(Duration::from_millis(300), inventory).await;
    assert!(inventory.is_err(), "no plugin is connected: {inventory:?}");
    assert_eq!(site.host.listener_stats().unwrap().accepted, 0);

    // A valid certificate works until it is revoked.
    let pass = site.pass("far");
    let _plugin = Plugin::start(FAKE, &[], address, &pass);
    assert_eq!(far.inventory().await.unwrap().len(), 1);
    assert_eq!(site.authority.revoke(&pass.fingerprint.to_string()).unwrap().len(), 1);
    site.wait("far", "it is cut off", |view| view.instances.is_empty()).await;
    timing::until!(site.refused("revoked") >= 1, "and stays out");
    assert!(site.host.show("far").unwrap().instances.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_verifies_the_nodes_certificate() {
    let site = Site::new().await;
    site.add("far", serde_json::json!({}));
    let other_authority = Authority::open(&site.dir.path().join("stranger")).unwrap();
    let own = site.authority.issue("far", 1).unwrap();
    // The plugin trusts another authority, so it never presents its own certificate.
    let misled = ClientCertificate::keep(site.dir.path(), other_authority.cert_pem(), &own);
    let _plugin = Plugin::start(FAKE, &[], site.address(), &misled);
    timing::until!(site.refused("not_tls") >= 2, "it turns away");
    assert_eq!(site.host.listener_stats().unwrap().accepted, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_healthy_version_receives_the_calls() {
    let site = Site::new().await;
    let far = site.add("far", serde_json::json!({}));
    let pass = site.pass("far");
    let version = |view: &PluginView, version: &str| view.instances.iter().find(|one| one.version == version).cloned();
    let old = Plugin::start(FAKE, &["--version", "1.9.0"], site.address(), &pass);
    far.inventory().await.unwrap();
    let new = Plugin::start(FAKE, &["--version", "1.10.0"], site.address(), &pass);
    site.wait("far", "both are up", |view| view.instances.len() == 2).await;
    let before = version(&site.host.show("far").unwrap(), "1.9.0").unwrap();
    for _ in 0..50 {
        far.inventory().await.unwrap();
    }
    let view = site.host.show("far").unwrap();
    assert_eq!(version(&view, "1.9.0").unwrap().answers, before.answers, "{view:?}");
    assert!(version(&view, "1.10.0").unwrap().answers >= 50, "{view:?}");

    // If the new version disconnects, the old one takes over and no call fails.
    drop(new);
    for _ in 0..50 {
        far.inventory().await.unwrap();
    }
    site.wait("far", "one is up", |view| view.instances.len() == 1).await;
    assert!(version(&site.host.show("far").unwrap(), "1.9.0").unwrap().answers > before.answers);
    let swapped = site.host.rollback("far").await.unwrap();
    assert!(matches!(swapped, Err(SwapError::NoPrevious)), "{swapped:?}");
    let swapped = site.host.swap("far", Launch::Dialled).await.unwrap();
    assert!(matches!(swapped, Err(SwapError::Dialled { .. })), "{swapped:?}");
    drop(old);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_sent_over_the_connection_and_config_errors_are_reported() {
    let site = Site::new().await;
    let vault = Vault::open(&site.dir.path().join("vault"), &site.dir.path().join("vault.key")).unwrap();
    vault.put("platform/token", Secret::new(b"canary-88f1".to_vec())).unwrap();
    let mut spec = PluginSpec {
        name: "far".to_owned(),
        launch: Launch::Dialled,
        config: serde_json::json!({ "credential": "platform/token" }),
        credentials: vec!["platform/token".to_owned()],
        replicas: 1,
        limits: Limits::default(),
    };
    let far = site.host.add(spec.clone(), vec![pool("far")]).unwrap();
    let _plugin = Plugin::start(FAKE, &[], site.address(), &site.pass("far"));
    assert_eq!(far.inventory().await.unwrap().len(), 1);
    // A config that the plugin rejects is reported, and the host retries.
    spec.name = "typo".to_owned();
    spec.config = serde_json::json!({ "dwon": true });
    site.host.add(spec, vec![pool("typo")]).unwrap();
    let _other = Plugin::start(FAKE, &[], site.address(), &site.pass("typo"));
    site.wait("typo", "a reason is given", |view| view.reason.as_ref().is_some_and(|why| why.contains("dwon"))).await;
    assert!(site.host.show("typo").unwrap().instances.is_empty());
}
