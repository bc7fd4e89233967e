//! Finds out before a run whether the cluster admits its pod. A Job is accepted even if its pods will be refused, so
//! each pool's pod is tried with a server-side dry run.

use crate::inner::Inner;
use crate::{client, job, waiting};
use adapter_contract::contract::{AdapterError, RunKey, RunRequest};
use adapter_contract::role::RunRole;
use adapter_contract::sync::lock;
use adapter_contract::ticket::RunnerTicket;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RECHECK_ADMITTED: Duration = Duration::from_secs(300);
const RECHECK_REFUSED: Duration = Duration::from_secs(10);
/// The test pod's image if none is configured. It is never pulled.
const IMAGE: &str = "registry.k8s.io/pause:3.10";

/// Why the cluster refused a pool's test pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub message: String,
    /// Whether every pod of the pool would be refused.
    pub permanent: bool,
}

/// Whether a pod was refused for a reason that lasts until the cluster or the configuration is changed. A webhook or a
/// limit range may judge the next pod differently.
pub(super) fn is_permanent(message: &str) -> bool {
    const CAUSES: &[&str] = &[
        "violates PodSecurity",
        "cannot be handled as a Pod",
        "strict decoding error",
        "\" is invalid: ",
        "pod rejected: RuntimeClass",
        "no PriorityClass with name",
        "error looking up service account",
    ];
    CAUSES.iter().any(|cause| message.contains(cause))
}

/// Keeps the health notes on the inventory, on admission and on queues current, until cancelled.
pub(super) async fn check_forever(inner: Arc<Inner>) {
    let mut due = Instant::now();
    loop {
        if inner.check_inventory().is_err() || inner.stale().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        }
        let inventory = inner.classes();
        lock(&inner.status).inventory_notes.clone_from(&inventory.notes);
        if Instant::now() >= due {
            let mut outcomes = BTreeMap::new();
            for pool in &inventory.pools {
                outcomes.insert(pool.name.clone(), dry_run(&inner, &pool.name).await);
            }
            let has_queue = inventory.pools.iter().any(|pool| inner.config.pool(&pool.name).queue.is_some());
            let queue_note = if has_queue { waiting::queue_note(&inner).await } else { None };
            let is_fine = queue_note.is_none() && outcomes.values().all(Option::is_none);
            due = Instant::now() + if is_fine { RECHECK_ADMITTED } else { RECHECK_REFUSED };
            let mut status = lock(&inner.status);
            (status.admission, status.queue_note) = (Some(outcomes), queue_note);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn dry_run(inner: &Inner, pool: &str) -> Option<Refusal> {
    let pod = match test_pod(inner, pool) {
        Ok(pod) => pod,
        Err(error) => return Some(Refusal { message: error.reason.detail, permanent: false }),
    };
    let path = format!("/api/v1/namespaces/{}/pods?dryRun=All&fieldValidation=Strict", inner.config.namespace);
    let request = tonic::codegen::http::Request::post(path).header("content-type", "application/json");
    let request = request.body(pod.to_string().into_bytes()).ok()?;
    match client::timed(inner.client().request::<Value>(request)).await {
        // Quotas are checked for each run.
        Err(kube::Error::Api(refusal)) if !refusal.message.contains("exceeded quota") => {
            Some(Refusal { permanent: is_permanent(&refusal.message), message: refusal.message.clone() })
        }
        _ => None,
    }
}

/// The pod of a small run without chips.
fn test_pod(inner: &Inner, pool: &str) -> Result<Value, AdapterError> {
    let fence = Fence { epoch: Epoch { counter: 0, member: MemberId(0) }, attempt: 0 };
    let request = RunRequest {
        key: RunKey { task: TaskId([0; 16]), fence },
        pool: pool.to_owned(),
        class: String::new(),
        need: Quantity { cpu_milli: 1000, memory_bytes: 1 << 30, storage_bytes: 0, chip_milli: 0 },
        ranks: 1,
        command: vec!["true".to_owned()],
        image: Some(inner.config.image.as_deref().unwrap_or(IMAGE).to_owned()),
        env: BTreeMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: 60_000,
        lease_ttl_ms: 60_000,
        freeze_on_lapse: false,
        role: RunRole::Batch,
        first_task: None,
    };
    let none = String::new;
    let ticket = RunnerTicket { run: none(), url: none(), token: none(), ca_pem: none(), linger_ms: 0 };
    let inventory = inner.classes();
    let built = job::job(&request, &inner.context(&inventory, pool, "", Some(&ticket)))?;
    let mut pod = built.job["spec"]["template"].clone();
    (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
    pod["metadata"]["name"] = json!("causeway-dry-run");
    Ok(pod)
}

impl Inner {
    /// Fails if the last dry run showed that the pool's pods are refused.
    pub fn check_admission(&self, pool: &str) -> Result<(), AdapterError> {
        match lock(&self.status).admission.as_ref().and_then(|pools| pools.get(pool)) {
            Some(Some(Refusal { message, permanent: true })) => {
                let why = format!("the cluster refuses the pods of pool {pool}: {message}");
                Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why))
            }
            _ => Ok(()),
        }
    }
}
