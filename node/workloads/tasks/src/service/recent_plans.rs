//! The project and the offered price of each recent plan. Plans do not survive a restart, so this is kept in memory.

use consensus_core::admission::Quote;
use cpi::ids::PlanId;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// More plans than can be held at once.
const PLANS_MAX: usize = 65_536;

struct RecentPlan {
    project: String,
    /// The total under the chosen offer, if there is one.
    offered: Option<Quote>,
}

/// Ids sort by time, so the oldest plan is forgotten first.
#[derive(Default)]
pub(crate) struct RecentPlans(Mutex<BTreeMap<PlanId, RecentPlan>>);

impl RecentPlans {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PlanId, RecentPlan>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn insert(&self, plan: PlanId, project: &str, offered: Option<Quote>) {
        let mut plans = self.lock();
        plans.insert(plan, RecentPlan { project: project.to_owned(), offered });

        if plans.len() > PLANS_MAX {
            plans.pop_first();
        }
    }

    pub fn belongs_to(&self, plan: PlanId, project: &str) -> bool {
        self.lock().get(&plan).is_some_and(|plan| plan.project == project)
    }

    pub fn offered_quote(&self, plan: PlanId) -> Option<Quote> {
        self.lock().get(&plan)?.offered.clone()
    }
}
