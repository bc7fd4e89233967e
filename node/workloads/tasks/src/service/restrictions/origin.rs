//! Refuses new work whose restrictions exclude this region, which as its origin would store the document, inputs and results.
//!
//! Requests for new work and their quotes make this check first, so that a client can stop before it uploads. Work that
//! exists is not checked again: an array's elements, a service's replicas, a workspace's starts and scheduled snapshots go on.

use super::inherit::stated;
use crate::places::Policy;
use crate::service::{TaskError, TaskService};
use cpi::ids::MemberId;
use cpi::task::TaskDocument;
use node_api::places::Restrictions;

/// The most regions that a refusal suggests.
const SUGGESTED_MAX: usize = 8;

impl TaskService {
    /// Checks a document whose names may be unresolved, and whose files need not be uploaded.
    pub async fn check_origin(&self, project: &str, spec: &TaskDocument) -> Result<(), TaskError> {
        let spec = self.resolved_for_estimate(project, spec).await;
        self.check_origin_of_resolved(project, &spec).await
    }

    pub(crate) async fn check_origin_of_resolved(&self, project: &str, spec: &TaskDocument) -> Result<(), TaskError> {
        // Admission reports restrictions that conflict.
        let of_volumes = self.and_volumes(Restrictions::default(), spec);
        let of_sources = self.and_sources(Restrictions::default(), project, spec).await;
        let restrictions = [stated(spec), of_volumes, of_sources].map(Result::unwrap_or_default);

        self.check_origin_under(project, "the task", &restrictions)
    }

    /// Checks that this region meets all `restrictions` of `subject`, and lies in the areas of the project's policy.
    pub fn check_origin_under(
        &self,
        project: &str,
        subject: &str,
        restrictions: &[Restrictions],
    ) -> Result<(), TaskError> {
        let mut rules = Vec::new();
        for restrictions in restrictions.iter().filter(|it| !it.is_empty()) {
            // A classification for which no region is cleared is refused later, with its own advice.
            if let Ok(residency) = self.residency_for(&restrictions.residency, &restrictions.classifications) {
                rules.push((format!("{subject} {restrictions}"), residency));
            }
        }

        let policy = Policy::of(self.store_of_records(), &self.parts.members, project).map_err(TaskError::Refused)?;
        if let Some(areas) = policy.rules.map(|rules| rules.areas).filter(|areas| !areas.is_empty()) {
            rules.push((format!("the policy of project {project} keeps its data in {}", areas.join(", ")), areas));
        }

        let me = self.parts.mesh.me();
        let Some((rule, _)) = rules.iter().find(|(_, residency)| !self.is_admitted(residency, me)) else {
            return Ok(());
        };

        let region = self.parts.members.region(me);
        let advice = match self.names_of(|member| rules.iter().all(|(_, it)| self.is_admitted(it, member))) {
            Some(regions) => format!("submit it to {regions} instead"),
            None => "no active region meets its restrictions".to_owned(),
        };
        Err(TaskError::OriginExcluded(format!("{rule}, so it cannot be in {region}, which would store it; {advice}")))
    }

    /// Some of the active regions that `is_allowed` selects, as `a or b`.
    pub(super) fn names_of(&self, is_allowed: impl Fn(MemberId) -> bool) -> Option<String> {
        let members = self.parts.members.load();
        let allowed = members.iter().filter(|(member, it)| it.active && is_allowed(**member));
        let names: Vec<&str> = allowed.map(|(_, it)| it.place.region.as_str()).take(SUGGESTED_MAX).collect();
        (!names.is_empty()).then(|| names.join(" or "))
    }
}
