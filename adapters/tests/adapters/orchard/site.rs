//! A plugin host whose `rest` plugin drives a private Orchard instance.

use super::{CLIENT_ID, CLIENT_SECRET, Orchard};
use crate::common::request;
use adapter_contract::contract::{Adapter as _, RunEnd, RunRequest, RunState};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing};
use adapter_runner::RunnerGateway;
use cpi::resource::PoolSpec;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const REST: &str = env!("CARGO_BIN_EXE_causeway-adapter-rest");

/// Path of the example rules that integrate Orchard.
pub fn rules_file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/rules/examples/orchard.toml")
}

pub fn shell(script: &str) -> RunRequest {
    let mut run = request(&["sh", "-c", script]);
    run.need.chip_milli = 0;
    run
}

pub struct Site {
    pub orchard: Arc<Orchard>,
    pub host: Arc<PluginHost>,
    pub adapter: PluginAdapter,
    pub gateway: Option<Arc<RunnerGateway>>,
    pub rules: PathBuf,
    pub vault: Arc<Vault>,
    pub dir: tempfile::TempDir,
}

impl Site {
    /// Starts Orchard in `dir` and the plugin with `pool` and the rules file `rules`. `change` can edit the plugin's
    /// config.
    ///
    /// # Errors
    /// Fails if the plugin does not start. The error includes its history.
    pub async fn start(
        dir: tempfile::TempDir,
        rules: PathBuf,
        pool: PoolSpec,
        gateway: Option<Arc<RunnerGateway>>,
        change: impl Fn(&mut serde_json::Value),
    ) -> Result<Self, String> {
        let (orchard, url, pem) = Orchard::start(dir.path().join("orchard"), true).await;
        let ca = dir.path().join("ca.pem");
        std::fs::write(&ca, pem).unwrap();
        let vault = Arc::new(Vault::open(&dir.path().join("vault"), &dir.path().join("vault.key")).unwrap());
        vault.put("orchard-id", Secret::new(CLIENT_ID.into())).unwrap();
        vault.put("orchard-secret", Secret::new(CLIENT_SECRET.into())).unwrap();
        let mut host = PluginHost::new(HostConfig {
            plugins_dir: None,
            data_dir: dir.path().join("host"),
            timing: Timing { wait_ms: 20_000, start_ms: 20_000, ..Timing::default() },
            node_version: "test".to_owned(),
            vault: Some(Arc::clone(&vault)),
            knows_chip: Arc::new(|_| true),
        })
        .unwrap();
        if let Some(gateway) = &gateway {
            host = host.with_desk(Arc::clone(gateway));
        }
        let mut config = serde_json::json!({
            "rules": rules, "files_dir": dir.path().join("files"), "url": url, "ca_file": ca,
        });
        change(&mut config);
        let spec = PluginSpec {
            name: "orchard".to_owned(),
            launch: ProgramSpec {
                path: PathBuf::from(REST),
                args: Vec::new(),
                sha256: adapter_machine::hash(REST.as_ref()).unwrap(),
            }
            .into(),
            config,
            credentials: vec!["orchard-id".to_owned(), "orchard-secret".to_owned()],
            replicas: 1,
            limits: Limits::default(),
        };
        let adapter = host.add(spec, vec![pool]).unwrap();
        let started = host.start("orchard").await;
        started.map_err(|error| format!("{error}: {:?}", host.show("orchard").unwrap().history))?;
        Ok(Self { orchard, host: Arc::new(host), adapter, gateway, rules, vault, dir })
    }

    pub async fn end(&self, run: &RunRequest) -> RunEnd {
        let ended = async || match self.adapter.status(run.key).await.unwrap().unwrap().state {
            RunState::Ended(end) => Ok(end),
            state => Err(state),
        };
        timing::until!(ended().await, "the run's end")
    }

    pub async fn notes(&self) -> String {
        self.adapter.health().await.notes.join("\n")
    }

    /// Waits until the plugin's health notes contain `what`.
    pub async fn noted(&self, what: &str) {
        timing::until!(self.notes().await.contains(what), "{what:?} in {:?}", self.notes().await);
    }
}
