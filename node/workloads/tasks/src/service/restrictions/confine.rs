//! Turns a task's restrictions and its project's policy into the members that may run it and store it, and passes the
//! restrictions on to its volumes.

use super::inherit::stated;
use super::{invalid, no_place};
use crate::places::{Policy, set_volume_restrictions, volume_restrictions};
use crate::service::admit::Candidate;
use crate::service::deferred::driver::stored_document;
use crate::service::{TaskError, TaskService};
use consensus_core::admission::{TaskKind, TaskRestrictions};
use consensus_core::negotiation::{Need, Preferences};
use consensus_store::Records;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::{admits, narrowed};
use cpi::task::job::JobFeatures;
use cpi::task::{Durability, TaskDocument};
use node_api::places::Restrictions;
use std::sync::Arc;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

/// A task needs this many other custodians, or has none.
const OTHER_CUSTODIANS: usize = 2;

/// What a submission stores beyond its need.
#[derive(Default)]
pub(crate) struct Confinement {
    pub restrictions: TaskRestrictions,
    /// The volumes that the task makes more restricted.
    volumes: Vec<NarrowedVolume>,
    /// Held until the task is stored, so that no other task changes the restrictions of its volumes meanwhile.
    _reading: Option<OwnedRwLockReadGuard<()>>,
    _narrowing: Option<OwnedRwLockWriteGuard<()>>,
}

struct NarrowedVolume {
    id: TaskId,
    name: String,
    before: Restrictions,
    after: Restrictions,
}

impl Confinement {
    /// Passes the task's restrictions on to its volumes. Call it before the task is stored.
    pub async fn restrict_volumes(&self, records: &Records) -> Result<(), Reason> {
        for volume in &self.volumes {
            set_volume_restrictions(records, volume.id, &volume.after).await?;
        }
        Ok(())
    }

    /// Undoes that for a task that was refused.
    pub async fn restore_volumes(&self, records: &Records) -> Result<(), Reason> {
        for volume in &self.volumes {
            set_volume_restrictions(records, volume.id, &volume.before).await?;
        }
        Ok(())
    }
}

impl TaskService {
    /// Adds the restrictions of the task's volumes.
    pub(crate) fn and_volumes(&self, mut all: Restrictions, spec: &TaskDocument) -> Result<Restrictions, TaskError> {
        for site in spec.job.lasting_volumes.iter().filter_map(|volume| volume.site.as_ref()) {
            let volume = volume_restrictions(self.store_of_records(), site.id).map_err(TaskError::Refused)?;
            all = all.and(&volume).map_err(no_place)?;
        }
        Ok(all)
    }

    /// Narrows `need` and `wishes` by what the task inherits and by its project's policy. It stores and locks nothing.
    pub(crate) fn narrow(
        &self,
        candidate: &Candidate<'_>,
        inherited: &Restrictions,
        need: &mut Need,
        wishes: &mut Preferences,
    ) -> Result<Confinement, TaskError> {
        let spec = candidate.spec;
        let inherited = self.and_volumes(inherited.clone(), spec)?;
        let all = stated(spec)?.and(&inherited).map_err(no_place)?;
        let mut confinement = Confinement::default();

        if !inherited.is_empty() {
            need.residency = self.residency_under(spec, &all).map_err(|error| TaskError::Invalid(vec![error]))?;
            confinement.restrictions.residency.clone_from(&inherited.residency);
            confinement.restrictions.classifications.clone_from(&inherited.classifications);

            if let Some(regions) = self.excluded_choice(spec, &need.residency) {
                let paths = self.restricted_paths(spec, candidate.purpose.hidden());
                let quoted: Vec<_> = paths.iter().map(|path| format!("{path:?}")).collect();

                let mut why = format!("what the task reads {inherited}, so it cannot run in {regions}");
                if !quoted.is_empty() {
                    why = format!("{why}; restricted inputs: {}", quoted.join(", "));
                }
                return Err(invalid("placement.regions", why));
            }
        }

        // A snapshot only copies its volume, so the restrictions of earlier snapshots say nothing about that volume.
        let written = if candidate.kind == TaskKind::Snapshot { &inherited } else { &all };
        confinement.volumes = self.narrowed_volumes(spec, written, need)?;

        let project = candidate.owner.project;
        let policy = Policy::of(self.store_of_records(), &self.parts.members, project).map_err(TaskError::Refused)?;
        self.apply_policy(&policy, spec, &all, need, wishes, &mut confinement.restrictions)?;
        self.apply_hold(&policy, spec, need, wishes, &mut confinement.restrictions)?;
        Ok(confinement)
    }

    /// While a restore holds the project, admits only a task that has chosen this region, and keeps it from all others.
    /// Any other is refused, because it would stay confined after the release.
    fn apply_hold(
        &self,
        policy: &Policy,
        spec: &TaskDocument,
        need: &Need,
        wishes: &mut Preferences,
        recorded: &mut TaskRestrictions,
    ) -> Result<(), TaskError> {
        let Some(home) = policy.confined_to else { return Ok(()) };
        let members = self.parts.members.load();
        if !members.iter().any(|(member, known)| known.active && *member != home) {
            return Ok(());
        }

        let is_allowed_elsewhere = members.keys().any(|it| *it != home && self.is_admitted(&need.residency, *it));
        if is_allowed_elsewhere && self.chosen_members(spec) != [home] {
            return Err(TaskError::Refused(policy.hold_refusal()));
        }

        wishes.durability = Some(Durability::Local);
        recorded.custody_residency = None;
        Ok(())
    }

    pub(crate) fn is_admitted(&self, residency: &[String], member: MemberId) -> bool {
        let members = self.parts.members.load();
        members.get(&member).is_some_and(|it| admits(residency, member, &it.place.country, &it.place.city))
    }

    /// The members to which the task's volumes or its `placement` limit it. Empty if they do not.
    pub(super) fn chosen_members(&self, spec: &TaskDocument) -> Vec<MemberId> {
        let members = self.parts.members.load();
        match spec.job.lasting_volumes.iter().find_map(|volume| volume.site.as_ref()) {
            Some(site) => vec![site.member],
            None => {
                let named = members.iter().filter(|(_, it)| spec.placement.regions.contains(&it.place.region));
                named.map(|(member, _)| *member).collect()
            }
        }
    }

    /// The names of the chosen regions, if `residency` admits none of them.
    pub(crate) fn excluded_choice(&self, spec: &TaskDocument, residency: &[String]) -> Option<String> {
        let chosen = self.chosen_members(spec);
        let is_excluded = !chosen.is_empty() && !chosen.iter().any(|member| self.is_admitted(residency, *member));
        let names = chosen.iter().map(|member| self.parts.members.region(*member));
        is_excluded.then(|| names.collect::<Vec<_>>().join(", "))
    }

    fn narrowed_volumes(
        &self,
        spec: &TaskDocument,
        written: &Restrictions,
        need: &Need,
    ) -> Result<Vec<NarrowedVolume>, TaskError> {
        let mut volumes = Vec::new();
        for volume in &spec.job.lasting_volumes {
            let Some(site) = &volume.site else { continue };
            let before = volume_restrictions(self.store_of_records(), site.id).map_err(TaskError::Refused)?;
            if before.implies(written) {
                continue;
            }

            if !self.is_admitted(&need.residency, site.member) {
                let region = self.parts.members.region(site.member);
                return Err(invalid(
                    "volumes",
                    format!("volume {} is in {region}, but the task {written}", volume.name),
                ));
            }
            volumes.push(NarrowedVolume { id: site.id, name: volume.name.clone(), before, after: written.clone() });
        }
        Ok(volumes)
    }

    fn apply_policy(
        &self,
        policy: &Policy,
        spec: &TaskDocument,
        restrictions: &Restrictions,
        need: &mut Need,
        wishes: &mut Preferences,
        recorded: &mut TaskRestrictions,
    ) -> Result<(), TaskError> {
        let Some(rules) = &policy.rules else { return Ok(()) };
        let refused = |what: String| TaskError::Refused(policy.refusal(&what));
        let no_provider = || match restrictions.is_empty() {
            true => refused("allows no provider for the task".to_owned()),
            false => refused(format!("allows no provider for a task that {restrictions}")),
        };

        let bound = restrictions.and(&Restrictions::new(rules.areas.clone(), Vec::new())).map_err(|_| no_provider())?;
        let residency = self.residency_under(spec, &bound).map_err(|_| no_provider())?;

        // Without a list, the areas also admit the members that join later.
        let members = self.parts.members.load();
        let entries = |allows: &dyn Fn(MemberId) -> bool| -> Vec<String> {
            let allowed = members.iter().filter(|(id, _)| allows(**id) && self.is_admitted(&residency, **id));
            allowed.filter_map(|(id, it)| narrowed(&bound.residency, *id, &it.place.country, &it.place.city)).collect()
        };

        need.residency = residency.clone();
        if rules.providers.is_some() {
            need.residency = entries(&|member| policy.allows_provider(member));
            if need.residency.is_empty() {
                return Err(no_provider());
            }
        }
        if let Some(regions) = self.excluded_choice(spec, &need.residency) {
            return Err(refused(format!("does not allow the task in {regions}")));
        }

        let mut custody = residency.clone();
        if rules.custodians.is_some() {
            let me = self.parts.mesh.me();
            custody = entries(&|member| member != me && policy.allows_custodian(member));
            if custody.len() < OTHER_CUSTODIANS {
                wishes.durability = Some(Durability::Local);
                return Ok(());
            }
        }
        if custody != need.residency && wishes.durability != Some(Durability::Local) {
            recorded.custody_residency = Some(custody);
        }
        Ok(())
    }

    /// Like [`Self::narrow`], for a task that is about to be stored.
    pub(crate) async fn confine(
        &self,
        candidate: &Candidate<'_>,
        inherited: &Restrictions,
        need: &mut Need,
        wishes: &mut Preferences,
    ) -> Result<Confinement, TaskError> {
        if candidate.spec.job.lasting_volumes.is_empty() {
            return self.narrow(candidate, inherited, need, wishes);
        }

        let reading = Arc::clone(&self.volume_lock).read_owned().await;
        let confinement = self.narrow(candidate, inherited, need, wishes)?;
        if confinement.volumes.is_empty() {
            return Ok(Confinement { _reading: Some(reading), ..confinement });
        }
        drop(reading);

        let narrowing = Arc::clone(&self.volume_lock).write_owned().await;
        let confinement = self.narrow(candidate, inherited, need, wishes)?;
        confinement.volumes.iter().try_for_each(|volume| self.check_volume_users(volume))?;
        Ok(Confinement { _narrowing: Some(narrowing), ..confinement })
    }

    /// The open tasks of this origin that have a volume.
    pub fn users_of_volume(&self, volume: TaskId) -> Result<Vec<TaskId>, TaskError> {
        let mut users = Vec::new();
        for task in self.read_model().tasks_before(|state| !state.is_ended(), None, usize::MAX)? {
            let is_own = task.custody.origin == self.parts.mesh.me();
            if is_own && task.record.admission.needs.features.contains(JobFeatures::LASTING_VOLUMES) {
                let volumes = stored_document(&task.record.document)?.job.lasting_volumes;
                let has_it = volumes.iter().any(|it| it.site.as_ref().is_some_and(|site| site.id == volume));
                users.extend(has_it.then_some(task.record.task));
            }
        }
        Ok(users)
    }

    /// Refuses to restrict a volume while a less restricted task could read it, and pass its files on.
    fn check_volume_users(&self, volume: &NarrowedVolume) -> Result<(), TaskError> {
        for id in self.users_of_volume(volume.id)? {
            // A snapshot gets the restrictions that its volume has when it is complete.
            let is_snapshot = self.task_kind(id) == Some(TaskKind::Snapshot);
            if !is_snapshot && !self.result_restrictions(id)?.implies(&volume.after) {
                let why = format!(
                    "this task {}, and would pass that on to volume {}, which task {id} uses without it: wait for that \
                     task, or stop it",
                    volume.after, volume.name
                );
                return Err(TaskError::Refused(Reason::new(ReasonCode::PolicyRefused, why)));
            }
        }
        Ok(())
    }

    /// Waits until no task with a volume is being submitted, and keeps it so. Hold it to lift a volume's restrictions.
    pub async fn lock_volume_restrictions(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.volume_lock).write_owned().await
    }
}
