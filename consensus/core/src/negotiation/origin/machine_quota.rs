//! Rented machines under projects' quotas. A machine counts with its cores and chips until it is deleted.

use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::quota::Usage;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeMap;

impl Negotiator {
    /// Replaces the total size of each project's machines, in all regions.
    pub fn set_project_machines(&mut self, sizes: &BTreeMap<String, Quantity>) {
        let origin = &mut self.origin;
        let mut sizes: BTreeMap<_, _> =
            sizes.iter().map(|(name, size)| (origin.projects.intern(name), *size)).collect();

        for id in 0..origin.projects.all.len() {
            let project = &mut origin.projects.all[id];
            let rented = sizes.remove(&id).unwrap_or_default();
            let before = std::mem::replace(&mut project.rented, rented);
            if before != rented {
                project.account.usage = project.account.usage.without(&before).with(&rented);
                origin.release_held(id);
            }
        }
    }

    /// Checks that a project's quota has room for a machine, or for its growth, of `added`.
    pub fn check_project_machine(&self, project: &str, added: &Quantity) -> Result<(), Reason> {
        let projects = &self.origin.projects;
        let Some(id) = projects.find(project) else { return Ok(()) };
        let account = &projects.all[id].account;

        let used = Usage { stored_bytes: 0, ..account.usage };
        let needed = Usage::default().with(added);
        let Some(limit) = account.quota.exceeded(&used, &needed) else { return Ok(()) };

        let detail = account.quota.describe_for(format_args!("project {project}"), limit, &used, &needed, "machine");
        Err(Reason::new(ReasonCode::QuotaExceeded, detail))
    }
}
