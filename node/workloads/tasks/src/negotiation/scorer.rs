//! Client for the operator's external scorer, which rates regions for a task within a time budget.
//!
//! The scorer is called once per submission or plan, before the request is queued. The driver's loop never waits for
//! it, and the negotiator receives only numbers. On any failure, the task is placed without scores.

use super::error::HandleError;
use super::views::PoolState;
use consensus_core::negotiation::{ChipNeed, ClassDigest, Need, Preferences, Scores, VariantNeed};
use cpi::ids::MemberId;
use node_config::ScorerSection;
use node_membership::known::KnownMembers;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Maximum response size: enough for a few thousand regions.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Minimum interval between warnings about a failing scorer.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The external scorer.
pub struct Scorer {
    client: reqwest::Client,
    url: String,
    budget: Duration,
    members: KnownMembers,
    answered: AtomicU64,
    missed: AtomicU64,
    warned: Mutex<Option<Instant>>,
}

/// The scorer's response: a score per region, from -1 (worst) to 1 (best).
#[derive(Deserialize)]
struct Answer {
    scores: BTreeMap<String, f64>,
}

impl Scorer {
    /// Creates the client, or returns `None` if no URL is configured.
    pub fn new(section: &ScorerSection, members: KnownMembers) -> Option<Self> {
        if section.url.is_empty() {
            return None;
        }
        // Going through a proxy would exceed the time budget.
        let builder = || reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).no_proxy();
        // Building fails on a system without CA certificates. Plain HTTP must still work there.
        let client = builder().build().or_else(|_| builder().tls_certs_only([]).build());
        Some(Self {
            client: client.expect("a client that trusts no CA needs nothing from the system"),
            url: section.url.clone(),
            budget: Duration::from_millis(section.budget_ms),
            members,
            answered: AtomicU64::new(0),
            missed: AtomicU64::new(0),
            warned: Mutex::new(None),
        })
    }

    /// Returns the number of calls that produced usable scores, and the number that did not.
    pub fn asked(&self) -> (u64, u64) {
        (self.answered.load(Ordering::Relaxed), self.missed.load(Ordering::Relaxed))
    }

    /// Requests scores for a task. The time budget includes awaiting `pools`.
    pub(super) async fn ask(
        &self,
        need: &Need,
        preferences: &Preferences,
        pools: impl Future<Output = Result<Vec<PoolState>, HandleError>>,
    ) -> Scores {
        let scores = async {
            let pools = pools.await.map_err(|error| error.to_string())?;
            self.request(need, preferences, &pools).await
        };
        let why = match tokio::time::timeout(self.budget, scores).await {
            Ok(Ok(terms)) => {
                self.answered.fetch_add(1, Ordering::Relaxed);
                return Scores::Given(terms);
            }
            Ok(Err(why)) => why,
            Err(_) => format!("no response within {} ms", self.budget.as_millis()),
        };
        self.missed.fetch_add(1, Ordering::Relaxed);
        if self.may_warn() {
            tracing::warn!(why, "external scorer returned no usable scores; ranking regions without it");
        }
        Scores::Missing
    }

    async fn request(
        &self,
        need: &Need,
        preferences: &Preferences,
        pools: &[PoolState],
    ) -> Result<BTreeMap<MemberId, u32>, String> {
        let mut regions: BTreeMap<MemberId, Vec<&PoolState>> = BTreeMap::new();
        for pool in pools {
            regions.entry(pool.member).or_default().push(pool);
        }
        let named: BTreeMap<String, MemberId> = regions.keys().map(|m| (self.members.region(*m), *m)).collect();
        let described: Vec<Value> = named.iter().map(|(name, member)| region(name, &regions[member])).collect();
        let body = json!({ "task": task(need, preferences), "regions": described }).to_string();
        let request = self.client.post(&self.url).header("content-type", "application/json").body(body);
        let in_words = |error: reqwest::Error| error.without_url().to_string();
        let mut answer = request.send().await.map_err(in_words)?;
        if !answer.status().is_success() {
            return Err(format!("the scorer returned {}", answer.status()));
        }
        let mut text = Vec::new();
        while let Some(part) = answer.chunk().await.map_err(in_words)? {
            if text.len() + part.len() > RESPONSE_BYTES_MAX {
                return Err(format!("the response is longer than {RESPONSE_BYTES_MAX} bytes"));
            }
            text.extend_from_slice(&part);
        }
        let Answer { scores } = serde_json::from_slice(&text).map_err(|error| error.to_string())?;
        if let Some((name, score)) = scores.iter().find(|(_, score)| !(-1.0..=1.0).contains(*score)) {
            return Err(format!("the score for {name:?} is {score}: expected -1 to 1"));
        }
        let term = |score: f64| ((1.0 - score) * 500.0).round() as u32;
        Ok(scores.iter().filter_map(|(name, score)| Some((*named.get(name)?, term(*score)))).collect())
    }

    fn may_warn(&self) -> bool {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let may = warned.is_none_or(|at| at.elapsed() >= WARN_EVERY);
        if may {
            *warned = Some(Instant::now());
        }
        may
    }
}

/// Describes a task's requirements. Omits its name, command, environment and input files.
fn task(need: &Need, preferences: &Preferences) -> Value {
    json!({
        "variants": need.variants.iter().map(variant).collect::<Vec<_>>(),
        "max_runtime_ms": need.max_runtime_ms,
        "input_bytes": need.input_bytes,
        "residency": need.residency,
        "priority": need.priority,
        "objective": preferences.objective,
    })
}

fn variant(variant: &VariantNeed) -> Value {
    let chips = match &variant.chips {
        ChipNeed::None => Vec::new(),
        ChipNeed::Milli { model, kind, milli } => vec![json!({ "model": model, "kind": kind, "milli": milli })],
        ChipNeed::AnyOf(models) => {
            models.iter().map(|(model, milli)| json!({ "model": model, "kind": null, "milli": milli })).collect()
        }
    };
    json!({
        "cpu_milli": variant.base.cpu_milli,
        "memory_bytes": variant.base.memory_bytes,
        "storage_bytes": variant.base.storage_bytes,
        "chips": chips,
        "image": variant.image,
        "volume_bytes": variant.volume_bytes,
        "ranks": variant.ranks,
    })
}

/// Describes a region from its capacity digest.
fn region(name: &str, pools: &[&PoolState]) -> Value {
    let pool = |state: &&PoolState| {
        let digest = &state.digest;
        let class = |class: &ClassDigest| {
            json!({
                "name": class.name,
                "chip": class.chip,
                "servers": class.servers,
                "per_server": class.per_server,
                "free": class.free,
                "largest_fit": class.largest_fit,
            })
        };
        json!({
            "name": digest.name,
            "class": digest.class,
            "firmness": digest.firmness,
            "price": digest.price,
            "carbon_g_per_kwh": digest.carbon_g_per_kwh,
            "queue": digest.waiting,
            "open": !(digest.cordoned || digest.down || state.draining),
            "age_ms": state.age_ms,
            "classes": digest.classes.iter().map(class).collect::<Vec<_>>(),
        })
    };
    json!({ "region": name, "pools": pools.iter().map(pool).collect::<Vec<_>>() })
}
