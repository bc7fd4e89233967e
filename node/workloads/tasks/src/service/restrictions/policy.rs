//! Stores a project's policy, and shows what it allows and which older objects lie outside it.

use crate::places::{POLICIES, Policy, escrow_holders, failed};
use crate::records::holdings::CASCADES;
use crate::service::TaskService;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, MemberId};
use cpi::residency::is_area;
use node_api::places::{LIST_MAX, ProjectPolicy, ProjectPolicyView};
use node_api::problem::{ApiError, FieldError};
use node_dependencies::{Dependencies, Holding, Id, Kind};

const OUTSIDE_MAX: usize = 100;

fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

impl TaskService {
    /// Replaces or removes a policy. Durable on return. A cascade is refused if it would lose work.
    pub(crate) async fn set_policy(
        &self,
        project: &str,
        rules: Option<&ProjectPolicy>,
        is_cascade: bool,
    ) -> Result<(), ApiError> {
        if let Some(rules) = rules {
            self.check_policy(rules)?;
            self.check_own_area(project, rules)?;
            if is_cascade {
                self.check_no_work_is_lost(project, &Policy::new(&self.parts.members, project, Some(rules.clone())))?;
            }
        }

        // A cascade that is in progress ends with the policy that it was requested for.
        let records = self.store_of_records();
        let is_changed = POLICIES.get(records, project).map_err(failed)?.as_ref() != rules;
        let mut batch = RecordBatch::default();
        POLICIES.set(&mut batch, project, rules);
        if is_cascade {
            CASCADES.put(&mut batch, project, &node_api::time::now_ms());
        } else if is_changed {
            CASCADES.delete(&mut batch, project);
        }
        records.commit(batch).await.map_err(failed)?;

        // The checks report the excluded custodians to the others.
        self.read_model().repairs().request_all();
        Ok(())
    }

    /// Whether the policy of `project` allows this region as a provider.
    pub fn may_run_here(&self, project: &str) -> Result<bool, ApiError> {
        let policy = Policy::of(self.store_of_records(), &self.parts.members, project)?;
        Ok(policy.allows_provider(self.parts.mesh.me()))
    }

    /// Stands for `name` at other regions, which cannot find the name from it. It changes with this region's keys.
    pub fn pseudonym(&self, name: &str) -> String {
        // The input has a fixed length, so a prefixed key is enough.
        let name = ContentDigest::of(name.as_bytes());
        let input = [&b"causeway/pseudonym/1\0"[..], self.parts.signing_key.as_bytes(), &name.0].concat();
        ContentDigest::of(&input).hex()[..32].to_owned()
    }

    /// Refuses new areas that leave out this region, which stores all that the project has.
    fn check_own_area(&self, project: &str, rules: &ProjectPolicy) -> Result<(), ApiError> {
        let me = self.parts.mesh.me();
        let before = POLICIES.get(self.store_of_records(), project).map_err(failed)?;
        if self.is_admitted(&rules.areas, me) || before.is_some_and(|before| before.areas == rules.areas) {
            return Ok(());
        }

        let region = self.parts.members.region(me);
        let mut message = format!("they leave out {region}, which stores the project's data; add its area");
        if let Some(regions) = self.names_of(|member| self.is_admitted(&rules.areas, member)) {
            message = format!("{message}, or create the project in {regions}");
        }
        Err(invalid("areas", message))
    }

    fn check_policy(&self, rules: &ProjectPolicy) -> Result<(), ApiError> {
        if rules.areas.len() > LIST_MAX || !rules.areas.iter().all(|area| is_area(area)) {
            let expected = format!("expected at most {LIST_MAX} countries or provinces, such as CN or CN-LN");
            return Err(invalid("areas", expected));
        }
        if rules.providers.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid("providers", "expected at least one region, or null for all"));
        }

        let members = self.parts.members.load();
        let is_known = |name: &String| members.values().any(|member| member.place.region.as_str() == name.as_str());
        for (field, names) in [("providers", &rules.providers), ("custodians", &rules.custodians)] {
            let names = names.as_deref().unwrap_or_default();
            if names.len() > LIST_MAX {
                return Err(invalid(field, format!("expected at most {LIST_MAX} regions")));
            }
            if let Some(name) = names.iter().find(|name| !is_known(name)) {
                let name: String = name.chars().take(64).collect();
                return Err(invalid(
                    field,
                    format!("there is no region {name:?}; `causeway member list` shows the names"),
                ));
            }
        }
        Ok(())
    }

    pub(crate) async fn policy_view(
        &self,
        project: &str,
        dependencies: Option<&Dependencies>,
    ) -> Result<ProjectPolicyView, ApiError> {
        let me = self.parts.mesh.me();
        let members = &self.parts.members;
        let policy = Policy::of(self.store_of_records(), members, project)?;

        let mut outside = Vec::new();
        if policy.rules.is_some() {
            outside.extend(self.rented_outside(project, &policy, dependencies).await?);
            outside.extend(self.tasks_outside(project, &policy)?.iter().map(|task| format!("task {}", task.id)));
            if let Some(record) = dependencies {
                let mut stored = self.holdings_outside(project, &policy, record).await?;
                // There may be thousands of tasks.
                stored.sort_by_key(|holding| holding.id.kind == Kind::Task);
                outside.extend(stored.iter().take(OUTSIDE_MAX).map(|it| it.describe(&members.region(it.member))));
            }
            outside.truncate(OUTSIDE_MAX);
        }

        let known = members.load();
        let active = || known.iter().filter(|(_, it)| it.active).map(|(member, _)| *member);
        let holders = escrow_holders(self.store_of_records(), members, me).map_err(failed)?;
        let name = |member: MemberId| members.region(member);
        Ok(ProjectPolicyView {
            project: project.to_owned(),
            providers: active().filter(|member| policy.allows_provider(*member)).map(name).collect(),
            custodians: active().filter(|member| *member != me && policy.allows_custodian(*member)).map(name).collect(),
            escrow: holders.into_iter().map(name).collect(),
            outside,
            policy: policy.rules.clone(),
        })
    }

    /// The volumes and bookings in other regions that may be no providers.
    async fn rented_outside(
        &self,
        project: &str,
        policy: &Policy,
        dependencies: Option<&Dependencies>,
    ) -> Result<Vec<String>, ApiError> {
        let Some(dependencies) = dependencies else { return Ok(Vec::new()) };
        let mut excluded: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        excluded.retain(|member| *member != self.parts.mesh.me() && !policy.allows_provider(*member));
        let targets: Vec<Id> = excluded.iter().map(|it| Kind::Member.named(self.parts.members.region(*it))).collect();

        let ids = dependencies.dependants(&targets).await?.into_iter().map(|dependant| dependant.object.id);
        let own = ids.filter(|id| id.project.as_deref() == Some(project));
        Ok(own.filter(|id| matches!(id.kind, Kind::Volume | Kind::Booking)).map(|id| id.to_string()).collect())
    }

    /// The stored data of `project` in regions that may not have it.
    pub(super) async fn holdings_outside(
        &self,
        project: &str,
        policy: &Policy,
        record: &Dependencies,
    ) -> Result<Vec<Holding>, ApiError> {
        let mut holdings = record.holdings(project).await?;
        holdings.retain(|holding| !policy.allows_storage(holding.member));
        Ok(holdings)
    }
}
