//! Helpers for a region that has a standby node. Their requests go to one node, and never fail over to the other.

use crate::ring::{Wait, shell_task};
use anyhow::ensure;
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use node_lab::process::NodeProcess;
use reqwest::Method;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// Longer than any pause or partition, so that a request sees its end.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The API of whichever process runs in one data folder.
#[derive(Clone)]
pub struct Api {
    data_dir: PathBuf,
    http: reqwest::Client,
}

impl Api {
    /// `certificate` is the one that the node serves, as PEM.
    pub fn new(node: &NodeProcess, certificate: Option<&str>) -> anyhow::Result<Self> {
        let roots = certificate.map(|pem| reqwest::Certificate::from_pem(pem.as_bytes())).transpose()?;
        let http = reqwest::Client::builder().no_proxy().tls_certs_only(roots).timeout(REQUEST_TIMEOUT).build()?;
        Ok(Self { data_dir: node.data_dir.clone(), http })
    }

    /// Sends one request, and returns the body of a successful response.
    pub async fn call(&self, method: Method, path: &str, kind: &str, body: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        let file = NodeFile::read(&self.data_dir.join("node.json"))?;
        let key = read_key(&file.api_key_file)?.to_string();
        let request = self.http.request(method, format!("{}{path}", file.url)).bearer_auth(key);
        let request = request.header("idempotency-key", format!("{:032x}", rand::random::<u128>()));
        let request = if body.is_empty() { request } else { request.header("content-type", kind).body(body) };
        let response = request.send().await?;
        let (status, body) = (response.status(), response.bytes().await?);
        ensure!(status.is_success(), "{path}: {status} {}", String::from_utf8_lossy(&body));
        Ok(body.to_vec())
    }

    /// Gets a JSON document.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.call(Method::GET, path, "", Vec::new()).await?)?)
    }

    /// Posts a JSON document.
    pub async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let response = self.call(Method::POST, path, "application/json", body.to_string().into_bytes()).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    /// The node's view of its pair; null if it does not respond.
    pub async fn status(&self) -> Value {
        self.get("/v1/standby").await.unwrap_or_default()
    }

    /// Asks the standby for a planned switch.
    pub async fn promote(&self) -> anyhow::Result<()> {
        self.post("/v1/standby:promote", &json!({})).await.map(drop)
    }
}

/// A task without outputs, which only its own region stores.
pub fn task(regions: &[&str]) -> Value {
    let mut task = shell_task("standby", "exit 0", regions);
    task["outputs"] = json!([]);
    task["durability"] = json!("local");
    task
}

/// Makes `new`, whose data folder is empty, the standby of `active` in place of any earlier one, and starts it.
pub async fn join(active: &NodeProcess, new: &mut NodeProcess) -> anyhow::Result<()> {
    let dir = active.data_dir.display().to_string();
    let run = |arguments: &[&str]| active.run(&[["--data-dir", dir.as_str()].as_slice(), arguments].concat());
    let mut wait = Wait::new("the admission of a standby", std::slice::from_ref(active));
    loop {
        let config = new.config.display().to_string();
        // This fails if there is no standby, and until the registry has recorded the loss of one.
        let _ = run(&["standby", "remove", "--yes"]);
        let invited = run(&["standby", "invite", "-q"]);
        match invited.and_then(|token| new.run(&["standby", "join", token.trim(), "--config", &config])) {
            Ok(_) => return new.start(),
            Err(error) => wait.pause(&format!("{error:#}")).await?,
        }
    }
}

/// Waits until both nodes agree that the standby would take over, and the registry has three voters. Returns the index of
/// the active node.
pub async fn protected(nodes: &[Api; 2]) -> anyhow::Result<usize> {
    let mut wait = Wait::new("a pair that is in sync, and three voters", &[]);
    loop {
        let both = [nodes[0].status().await, nodes[1].status().await];
        let active = usize::from(both[1]["role"] == "active");
        let registry = nodes[active].get("/v1/registry").await.unwrap_or_default();
        let voters = registry["voters"].as_array().map_or(0, Vec::len);

        let is_protected = voters == 3
            && both.iter().all(|status| status["in_sync"] == true && status["automatic"] == true)
            && both[0]["generation"] == both[1]["generation"]
            && nodes[active].get("/readyz").await.is_ok();
        if is_protected {
            return Ok(active);
        }
        wait.pause(&format!("{voters} voters, {} and {}", both[0], both[1])).await?;
    }
}
