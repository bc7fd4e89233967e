//! The watches that keep the cache current. They restart automatically and record their errors.

use crate::cache::{Change, ClusterCache};
use crate::facts::{ClaimFacts, JobFacts, NodeFacts, PodFacts, QuotaFacts, name_in};
use crate::tag;
use futures::StreamExt as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, ResourceQuota};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, ResourceExt as _};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// A restarted watch is silent until an object changes, so only consecutive errors count as a failure.
const ERRORS_IN_A_ROW: u32 = 2;
/// Errors older than this are ignored. Longer than the maximum backoff between attempts.
const ERROR_WINDOW: Duration = Duration::from_secs(60);

/// Shared handle to the watch errors.
pub(super) type Problems = Arc<Mutex<WatchErrors>>;

/// Last error, consecutive error count and time of the last error, by object kind.
#[derive(Debug, Default)]
pub(super) struct WatchErrors(BTreeMap<&'static str, (String, u32, Option<Instant>)>);

impl WatchErrors {
    fn clear(&mut self, kind: &'static str) {
        self.0.remove(kind);
    }

    fn wrong(&mut self, kind: &'static str, why: String, now: Instant) {
        let (last, errors, at) = self.0.entry(kind).or_default();
        (*last, *errors, *at) = (why, *errors + 1, Some(now));
    }

    /// The object kind and last error of each watch that keeps failing.
    pub fn lasting(&self, now: Instant) -> Vec<(&'static str, String)> {
        let lasts = |errors: u32, at: Option<Instant>| {
            errors >= ERRORS_IN_A_ROW && at.is_some_and(|at| now.duration_since(at) < ERROR_WINDOW)
        };
        let all = self.0.iter().filter(|(_, (_, errors, at))| lasts(*errors, *at));
        all.map(|(kind, (why, _, _))| (*kind, why.clone())).collect()
    }

    /// The last error of every watch, to explain a failed initial list.
    pub fn words(&self) -> String {
        self.0.values().map(|(why, _, _)| why.as_str()).collect::<Vec<_>>().join("; ")
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Watches one kind of object until cancelled.
async fn follow<K>(
    kind: &'static str,
    api: Api<K>,
    config: watcher::Config,
    problems: Problems,
    mut take: impl FnMut(Event<K>) + Send,
) where
    K: kube::Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug + Send + 'static,
{
    let mut events = std::pin::pin!(watcher::watcher(api, config).default_backoff());
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                lock(&problems).clear(kind);
                take(event);
            }
            Err(error) => {
                let why = error.to_string();
                tracing::debug!(kind, why, "watch failed; restarting");
                lock(&problems).wrong(kind, why, Instant::now());
            }
        }
    }
}

/// Converts a watch event to a cache change.
fn change<K: kube::Resource, T>(event: Event<K>, facts: impl Fn(&K) -> Option<T>) -> Change<T> {
    let name = |object: &K| match object.namespace() {
        // Pods are watched across namespaces, so the key includes the namespace.
        Some(namespace) => format!("{namespace}/{}", object.name_any()),
        None => object.name_any(),
    };
    match event {
        Event::Init => Change::Begin,
        Event::InitApply(object) | Event::Apply(object) => Change::Is(name(&object), facts(&object)),
        Event::Delete(object) => Change::Gone(name(&object)),
        Event::InitDone => Change::Complete,
    }
}

/// Starts all watches. If `everywhere` is set, pods in all namespaces count against free capacity.
pub(super) fn begin(
    client: &Client,
    namespace: &str,
    everywhere: bool,
    seen: &Arc<Mutex<ClusterCache>>,
    problems: &Problems,
    stop: &CancellationToken,
) {
    let ours = watcher::Config::default().labels(&format!("{}={}", tag::MANAGED_BY, tag::CAUSEWAY));
    let all = watcher::Config::default;
    macro_rules! watch {
        ($kind:literal, $api:expr, $config:expr, $take:expr) => {{
            let seen = Arc::clone(seen);
            let take = $take;
            let following =
                follow($kind, $api, $config, Arc::clone(problems), move |event| take(&mut lock(&seen), event));
            tokio::spawn(stop.clone().run_until_cancelled_owned(following));
        }};
    }
    watch!(
        "jobs",
        Api::<Job>::namespaced(client.clone(), namespace),
        ours,
        |seen: &mut ClusterCache, event: Event<Job>| {
            match event {
                Event::Delete(job) => {
                    let name =
                        job.namespace().map(|namespace| name_in(&namespace, &job.name_any())).unwrap_or_default();
                    seen.job_gone(&name, &job.uid().unwrap_or_default());
                }
                other => seen.job(change(other, JobFacts::of)),
            }
        }
    );
    let pods = if everywhere { Api::<Pod>::all(client.clone()) } else { Api::namespaced(client.clone(), namespace) };
    watch!("pods", pods, all(), |seen: &mut ClusterCache, event: Event<Pod>| seen.pod(change(event, PodFacts::of)));
    let nodes = Api::<Node>::all(client.clone());
    watch!("nodes", nodes, all(), |seen: &mut ClusterCache, event: Event<Node>| {
        seen.node(change(event, |node| Some(NodeFacts::of(node))));
    });
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    watch!("persistentvolumeclaims", claims, all(), |seen: &mut ClusterCache, event: Event<PersistentVolumeClaim>| {
        seen.claim(change(event, ClaimFacts::of));
    });
    let quotas = Api::<ResourceQuota>::namespaced(client.clone(), namespace);
    watch!("resourcequotas", quotas, all(), |seen: &mut ClusterCache, event: Event<ResourceQuota>| {
        seen.quota(change(event, |quota| Some(QuotaFacts::of(quota))));
    });
}

/// Whether pods of all namespaces may be read.
pub(super) async fn may_see_all_pods(client: &Client) -> Result<bool, kube::Error> {
    let one = kube::api::ListParams::default().limit(1);
    match crate::client::within(Api::<Pod>::all(client.clone()).list(&one)).await {
        Ok(_) => Ok(true),
        Err(error) if crate::client::status(&error) == Some(403) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_watch_errors_count_as_a_failure() {
        let (mut errors, now) = (WatchErrors::default(), Instant::now());
        errors.wrong("pods", "the connection was reset".to_owned(), now);
        assert_eq!(errors.lasting(now), []);
        errors.wrong("pods", "refused".to_owned(), now);
        assert_eq!(errors.lasting(now), [("pods", "refused".to_owned())]);
        // The watch recovered but has delivered no event since.
        assert_eq!(errors.lasting(now + ERROR_WINDOW), []);
        errors.clear("pods");
        assert_eq!(errors.words(), "");
    }
}
