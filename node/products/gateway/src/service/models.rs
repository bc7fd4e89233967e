//! What a service's engines have: the names of their models, and the responses that they keep for follow-ups.

use super::{Lease, Service};
use crate::check::listed_models;
use crate::link::Link;
use crate::router::Prompt;
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use futures::future::join_all;
use hashlink::LruCache;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LIST_EVERY: Duration = Duration::from_secs(60);
/// An older response is searched for on every replica.
const HOMES_MAX: usize = 100_000;

/// The replica that keeps a response.
#[derive(Clone, Copy)]
pub(crate) struct Home {
    pub task: TaskId,
    /// It runs in the background, and its tokens are counted when it is read.
    pub is_unmetered: bool,
}

pub(super) struct Homes(LruCache<String, Home>);

impl Default for Homes {
    fn default() -> Self {
        Self(LruCache::new(HOMES_MAX))
    }
}

impl Service {
    /// Its main model.
    pub fn model(&self) -> Option<String> {
        lock(&self.state).route.spec.model.clone()
    }

    pub fn declares(&self, name: &str) -> bool {
        let state = lock(&self.state);
        state.route.spec.model.iter().chain(&state.route.spec.other_models).any(|model| model == name)
    }

    /// Whether an engine lists the name, or the version of a replica that still serves declares it.
    pub fn lists(&self, name: &str) -> bool {
        let state = lock(&self.state);
        state.listed.iter().any(|model| model == name)
            || state.slots.iter().any(|slot| slot.is_routed && slot.serves(name))
    }

    /// The declared names, and then those that only the engines list.
    pub fn models(&self) -> Vec<String> {
        let state = lock(&self.state);
        let mut names: Vec<String> =
            state.route.spec.model.iter().chain(&state.route.spec.other_models).cloned().collect();

        let further: Vec<String> = state.listed.iter().filter(|name| !names.contains(name)).cloned().collect();
        names.extend(further);
        names
    }

    fn stale_lists(&self, age: Duration) -> Vec<Arc<Link>> {
        let state = lock(&self.state);
        let engines = state.slots.iter().filter(|slot| slot.is_usable() && !slot.route.models.is_empty());
        let stale = engines.filter(|slot| slot.listed_at.is_none_or(|at| at.elapsed() >= age));
        stale.map(|slot| Arc::clone(&slot.link)).collect()
    }

    /// Asks the engines for their models, unless they were asked within `age`.
    pub async fn list_models(&self, age: Duration) {
        let _listing = self.listing.lock().await;
        let links = self.stale_lists(age);

        let mut requests = Vec::new();
        for link in &links {
            requests.push(listed_models(link));
        }
        let lists = join_all(requests).await;

        let mut state = lock(&self.state);
        for (link, list) in links.iter().zip(lists) {
            let Some(slot) = state.slot(link) else { continue };
            slot.listed_at = Some(Instant::now());
            if let Some(list) = list {
                slot.listed = list;
            }
        }
        state.merge_lists();
    }

    pub(super) fn refresh_models(self: &Arc<Self>) {
        lock(&self.state).merge_lists();
        if !self.stale_lists(LIST_EVERY).is_empty() && self.listing.try_lock().is_ok() {
            let service = Arc::clone(self);
            spawn_task(async move { service.list_models(LIST_EVERY).await });
        }
    }

    pub fn home_of(&self, response: &str) -> Option<Home> {
        lock(&self.homes).0.get(response).copied()
    }

    pub fn set_home(&self, response: String, home: Home) {
        lock(&self.homes).0.insert(response, home);
    }

    /// A place on the replica that keeps a response, even if that is full or draining: no other can serve the follow-up.
    pub fn lease_home(self: &Arc<Self>, response: &str, prompt: &Prompt) -> Option<Lease> {
        let home = self.home_of(response)?;
        let mut state = lock(&self.state);
        let index = state.slots.iter().position(|slot| slot.link.task == home.task && slot.is_usable())?;

        let assigned = state.assign_to(index, prompt);
        state.note_peak();
        Some(self.lease(assigned))
    }
}

impl super::State {
    /// The names stay while the service has no replica, so that a request for one of them starts a replica.
    fn merge_lists(&mut self) {
        if !self.slots.iter().any(|slot| slot.is_routed && slot.listed_at.is_some()) {
            return;
        }

        let names: BTreeSet<&String> =
            self.slots.iter().filter(|slot| slot.is_routed).flat_map(|slot| &slot.listed).collect();
        if !names.iter().copied().eq(&self.listed) {
            self.listed = names.into_iter().cloned().collect();
        }
    }
}
