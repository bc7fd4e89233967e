//! Issues enrolment tokens, and admits the machines that present them.

use super::Workers;
use super::roster::Record;
use adapter_contract::sync::lock;
use adapter_host::enrolment::{Enrolment, WorkerToken, worker_plugin};
use adapter_host::{WORKERS_MAX, is_name};
use cpi::ids::ContentDigest;
use cpi::task::job::JobFeatures;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::timestamp;
use node_api::workers::{InviteWorker, WorkerInvitation};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const TTL_DEFAULT_S: u64 = 900;
const TTL_MAX_S: u64 = 86_400;
const INVITATIONS_MAX: usize = 1000;

/// The pool and expiry of each unused token, by the digest of its secret. A restart of the node forgets them.
pub(super) type Invitations = BTreeMap<ContentDigest, (String, Instant)>;

impl Workers {
    /// A token for the node at `address`, or at the configured one. It admits nobody until its secret is known here.
    pub(crate) fn token(&self, address: Option<String>, secret: [u8; 32]) -> Result<WorkerToken, ApiError> {
        let (Some(authority), Some(configured)) = (self.host.authority(), &self.address) else {
            let hint = "Set `listen = \"0.0.0.0:7491\"` in `[adapters.remote]`, and restart the node.";
            return Err(ApiError::new(Code::Conflict, "the node does not listen for workers").hint(hint));
        };
        let address = address.unwrap_or_else(|| reachable(configured));
        if !is_address(&address) {
            return Err(ApiError::field(FieldError::new("address", "expected HOST:PORT, as in node.example.org:7491")));
        }
        Ok(WorkerToken { address, ca: authority.fingerprint(), secret })
    }

    /// Issues a token. The caller has checked the pool.
    pub(crate) fn invite(&self, request: InviteWorker) -> Result<WorkerInvitation, ApiError> {
        let token = self.token(request.address, rand::random())?;
        let ttl = Duration::from_secs(request.ttl_s.unwrap_or(TTL_DEFAULT_S));
        if !(1..=TTL_MAX_S).contains(&ttl.as_secs()) {
            return Err(ApiError::field(FieldError::new("ttl_s", format!("expected 1 to {TTL_MAX_S}"))));
        }
        let mut invitations = lock(&self.invitations);
        invitations.retain(|_, (_, until)| *until > Instant::now());
        if invitations.len() >= INVITATIONS_MAX {
            return Err(ApiError::new(Code::Conflict, format!("{INVITATIONS_MAX} tokens are unused: let some expire")));
        }
        invitations.insert(ContentDigest::of(&token.secret), (request.pool.clone(), Instant::now() + ttl));
        Ok(WorkerInvitation {
            command: format!("causeway worker join {}", token.encode()),
            token: token.encode(),
            pool: request.pool,
            address: token.address,
            expires_at: format!("{:.0}", timestamp() + ttl),
        })
    }

    pub(super) async fn admit_all(self: Arc<Self>, mut requests: mpsc::Receiver<Enrolment>) {
        while let Some(request) = requests.recv().await {
            let admitted = self.admit(&request).await;
            let _ = request.reply.send(admitted);
        }
    }

    /// Returns the worker's pool and certificate. A refusal does not use up the token.
    async fn admit(&self, request: &Enrolment) -> Result<(String, String), String> {
        let _one = self.writing.lock().await;
        let (name, digest) = (&request.name, ContentDigest::of(&request.secret));
        let invitation = lock(&self.invitations).get(&digest).filter(|(_, until)| *until > Instant::now()).cloned();
        let pool = invitation.map(|(pool, _)| pool).or_else(|| self.awaited_pool(name, digest));
        let pool = pool.ok_or("the token has expired or was used: make another with `causeway worker invite`")?;
        if !is_name(name) {
            return Err("a worker's name has 1 to 32 lower-case letters, digits and hyphens".to_owned());
        }
        if self.get(name).is_some() {
            return Err(format!("worker {name} exists: choose another --name, or run `causeway worker remove {name}`"));
        }
        if lock(&self.workers).len() >= WORKERS_MAX {
            return Err(format!("a node has at most {WORKERS_MAX} workers"));
        }
        let authority = self.host.authority().ok_or("the node does not listen for workers")?;
        let (plugin, public_key) = (worker_plugin(name), request.public_key.clone());
        let certify = move || {
            // An earlier enrolment under this name may have been interrupted.
            authority.revoke(&plugin)?;
            authority.certify_worker(&plugin, &public_key)
        };
        let certified = spawn_blocking(certify).await.map_err(|error| error.to_string())?;
        let cert_pem = certified.map_err(|error| error.to_string())?;
        let record = Record {
            name: name.clone(),
            pool: pool.clone(),
            joined_at: format!("{:.0}", timestamp()),
            is_drained: false,
            slot: None,
            features: JobFeatures::NONE,
            runs_images: false,
            domain: None,
            rank_address: None,
        };
        self.remove_lineage(name).await.map_err(|error| error.to_string())?;
        super::WORKERS.store(self.rows.records(), name, &record).await.map_err(|error| error.to_string())?;
        lock(&self.invitations).remove(&digest);
        self.add(record);
        tracing::info!(worker = name, pool, "worker enrolled");
        Ok((pool, cert_pem))
    }
}

/// Replaces a wildcard address with this machine's host name.
fn reachable(configured: &str) -> String {
    let wildcard = configured.parse::<SocketAddr>().ok().filter(|address| address.ip().is_unspecified());
    match (wildcard, std::fs::read_to_string("/proc/sys/kernel/hostname")) {
        (Some(address), Ok(host)) => format!("{}:{}", host.trim(), address.port()),
        _ => configured.to_owned(),
    }
}

pub(crate) fn is_address(text: &str) -> bool {
    let is_host = |host: &str| {
        (1..=253).contains(&host.len()) && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c))
    };
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && matches!(port.parse::<u16>(), Ok(1..)))
}
