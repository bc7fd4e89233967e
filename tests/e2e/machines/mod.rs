//! Machines that one region rents from another, on a simulated hypervisor or by work order.

mod access;
mod adoption;
mod outages;
mod refusals;
mod renting;

use e2e::bench::plugins::{entry, up};
use e2e::hypervisor::{Hypervisor, POOL};
use e2e::ring::{Ring, RingOptions, binary, has, items};
use node_cli::{CliError, Client, Extra};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The provider is the founder, so that the registry outlasts a restore of the origin.
const PROVIDER: usize = 0;
const ORIGIN: usize = 1;

const GIB: u64 = 1 << 30;
/// The hourly price of what [`request`] asks for.
const PRICE_MICRO: u64 = 201_000;
const SSH_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINdamAGCsQq31Uv+08lkBzoO4XLz2qYjJa8CGmj3B1Ea";

/// Two regions, and the provider's platform.
struct Federation {
    ring: Ring,
    platform: Hypervisor,
    _plugin_files: TempDir,
}

/// Asks for a machine with two cores and a GiB at the provider.
fn request(name: &str) -> Value {
    json!({ "name": name, "cpu_milli": 2000, "memory_bytes": GIB, "region": "r0", "pool": POOL })
}

fn id_of(view: &Value) -> String {
    view["id"].as_str().unwrap().to_owned()
}

async fn patch(client: &Client, path: &str, body: Value) -> Result<Value, CliError> {
    client.call(Method::PATCH, path, Extra { body: Some(body), ..Extra::default() }).await
}

async fn delete(client: &Client, machine: &str) -> Value {
    client.call(Method::DELETE, &format!("/v1/machines/{machine}"), Extra::default()).await.unwrap()
}

impl Federation {
    /// Returns once the provider makes offers to the origin.
    async fn start() -> Self {
        let platform = Hypervisor::start(std::net::TcpListener::bind("127.0.0.1:0").unwrap()).unwrap();
        let plugin_files = tempfile::tempdir().unwrap();
        let config = platform.plugin_config(&plugin_files.path().join("files"));
        let plugin = entry(POOL, &binary("causeway-adapter-rest").unwrap(), &config).unwrap();

        let pools = vec![Some(Hypervisor::pool_config(8, 32 * GIB))];
        let options = RingOptions { nodes: 2, backend: "fake", each: vec![plugin], pools, ..RingOptions::default() };
        let ring = Ring::start(options).await.unwrap();
        up(&ring, POOL).await.unwrap();

        let federation = Self { ring, platform, _plugin_files: plugin_files };
        federation.offer(&request("any")).await;
        federation
    }

    fn origin(&self) -> Client {
        self.ring.client(ORIGIN).unwrap()
    }

    fn provider(&self) -> Client {
        self.ring.client(PROVIDER).unwrap()
    }

    /// Waits until the origin gets an offer for `request`.
    async fn offer(&self, request: &Value) -> Value {
        let ask = async || self.origin().post("/v1/machines?dry_run=true", request.clone()).await;
        self.ring.wait_for_value("an offer", ask, Result::is_ok).await.unwrap()
    }

    /// Creates a machine, and returns it once it is ready.
    async fn create(&self, request: Value) -> Value {
        let ordered = self.origin().post("/v1/machines", request).await.unwrap();
        self.wait_for_state(&id_of(&ordered), "ready").await
    }

    async fn wait_for_state(&self, machine: &str, state: &'static str) -> Value {
        self.ring.wait_for(ORIGIN, &format!("/v1/machines/{machine}"), has("/state", state)).await
    }

    async fn wait_until_gone(&self, client: &Client, machine: &str) {
        let path = format!("/v1/machines/{machine}");
        let is_unknown = |response: &Result<Value, CliError>| match response {
            Err(CliError::Problem(problem)) => problem.status == 404,
            _ => false,
        };

        let read = async || client.get(&path, vec![]).await;
        let _ = self.ring.wait_for_value("the machine is unknown", read, is_unknown).await;
    }

    async fn wait_for_alert(&self, kind: &str) {
        let has_alert = |page: &Value| items(page).iter().any(|alert| alert["kind"] == kind);
        self.ring.wait_for(ORIGIN, "/v1/alerts", has_alert).await;
    }

    async fn set_terms(&self, pool: &str, change: Value) {
        patch(&self.provider(), &format!("/v1/pools/{pool}/machines"), change).await.unwrap();
    }

    /// Waits until both regions have signed the same final receipts for a machine that has ended, and returns them.
    async fn signed_receipts(&self, id: &str) -> Vec<Value> {
        let receipts_at = async |at: usize| {
            let mut receipts = items(&self.ring.get(at, &format!("/v1/receipts?task={id}")).await.unwrap());
            receipts.sort_by_key(id_of);
            receipts
        };
        let agree = |[bought, sold]: &[Vec<Value>; 2]| {
            let fields = ["id", "state", "price_hour_micro", "billed_ms", "amount_micro", "agreed_micro"];
            let is_signed = |(bought, sold): (&Value, &Value)| {
                sold["state"] == "confirmed" && fields.iter().all(|field| bought[field] == sold[field])
            };
            !sold.is_empty() && bought.len() == sold.len() && bought.iter().zip(sold).all(is_signed)
        };

        let both = async || [receipts_at(ORIGIN).await, receipts_at(PROVIDER).await];
        let [bought, _] = self.ring.wait_for_value("receipts that both have signed", both, agree).await;
        bought
    }
}
