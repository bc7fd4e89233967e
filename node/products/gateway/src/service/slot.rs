//! One replica, as its service routes to it.

use crate::health::{Health, SILENCE};
use crate::link::Link;
use crate::router::{Estimate, Prompt};
use crate::table::ReplicaRoute;
use cpi::ids::TaskId;
use std::sync::Arc;
use std::time::Instant;

/// What a request needs of a replica.
#[derive(Clone, Copy)]
pub(crate) struct Need<'a> {
    pub prompt: &'a Prompt,
    pub model: Option<&'a str>,
    pub is_repeatable: bool,
    /// The replicas that it was sent to.
    pub tried: &'a [TaskId],
}

/// A request goes to a replica of the best rank that exists, and waits if all those are full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Good,
    Avoided,
    Draining,
    Tried,
    Out,
}

/// The check with which the replica of a new version is compared with an older one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Due,
    Running,
    Done,
}

pub(super) struct Slot {
    pub link: Arc<Link>,
    pub route: ReplicaRoute,
    pub estimate: Estimate,
    pub health: Health,
    /// A replica that has left the route stays until its requests have ended.
    pub is_routed: bool,
    /// Its requests that have no first byte.
    pub waiting: u32,
    pub comparison: Comparison,
    /// The models that its engine lists.
    pub listed: Vec<String>,
    /// When the last request for that list ended.
    pub listed_at: Option<Instant>,
}

impl Slot {
    pub fn new(link: Link, route: ReplicaRoute) -> Self {
        Self {
            estimate: Estimate::new(link.round_trip()),
            link: Arc::new(link),
            comparison: if route.is_on_trial && !route.models.is_empty() { Comparison::Due } else { Comparison::Done },
            route,
            health: Health::default(),
            is_routed: true,
            waiting: 0,
            listed: Vec::new(),
            listed_at: None,
        }
    }

    pub fn is_usable(&self) -> bool {
        self.is_routed && !self.link.is_down()
    }

    pub fn is_sound(&self) -> bool {
        self.is_usable() && self.health.fault().is_none()
    }

    pub fn serves(&self, model: &str) -> bool {
        let has = |model: &str| self.route.models.iter().chain(&self.listed).any(|name| name == model);

        // SGLang lists an adapter as `sql`, but applies it only for `base:sql`.
        has(model) || model.split_once(':').is_some_and(|(base, adapter)| has(base) && has(adapter))
    }

    pub fn rank(&self, need: &Need<'_>, now: Instant) -> Rank {
        let owes_output = self.waiting > 0 || (self.link.awaited() > 0 && self.health.is_checking());
        let is_silent = owes_output && self.health.silence() >= SILENCE;
        if self.health.fault().is_some() {
            let is_trial = need.is_repeatable && need.tried.is_empty() && !is_silent && self.health.takes_trial(now);
            return if is_trial { Rank::Good } else { Rank::Out };
        }

        if need.tried.contains(&self.link.task) {
            Rank::Tried
        } else if self.route.is_draining {
            Rank::Draining
        } else if is_silent || self.health.is_avoided(now) || self.comparison != Comparison::Done {
            Rank::Avoided
        } else {
            Rank::Good
        }
    }
}
