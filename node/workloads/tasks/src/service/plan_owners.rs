//! The project that made each recent plan. Plans do not survive a restart, so this is kept in memory.

use cpi::ids::PlanId;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// More plans than can be held at once.
const PLANS_MAX: usize = 65_536;

/// Projects by plan id. Ids sort by time, so the oldest plan is forgotten first.
#[derive(Default)]
pub(crate) struct PlanOwners(Mutex<BTreeMap<PlanId, String>>);

impl PlanOwners {
    pub fn insert(&self, plan: PlanId, project: &str) {
        let mut plans = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        plans.insert(plan, project.to_owned());
        if plans.len() > PLANS_MAX {
            plans.pop_first();
        }
    }

    pub fn belongs_to(&self, plan: PlanId, project: &str) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&plan).is_some_and(|owner| owner == project)
    }
}
