//! Declares the services, including those that are scaled to zero, and reports the ones that cannot serve.

use crate::Services;
use crate::controller::{Controller, PLACING_MS};
use crate::service::{Entry, Key};
use crate::view::lack_of_room;
use async_trait::async_trait;
use node_alerts::Fault;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::services::{ReplicaState, ServiceState, ServiceView};
use node_api::time::now_ms;
use node_dependencies::{Dependant, Kind, Object, Source, unreadable};
use node_tasks::service::dependants::declare_uses;
use node_tasks::service::volume_moves::OnMove;

fn owner_of(entry: &Entry) -> Owner<'_> {
    Owner::parse(&entry.templates[&entry.controller.state().current].principal)
}

/// Whether a service is loading its first replica, or one after an idle time. That may take long, and is no fault.
fn is_cold_start(view: &ServiceView) -> bool {
    let should_be_warm = view.spec.min_replicas > 0 && view.versions.iter().any(|version| version.served);
    let mut placed = view.replicas.iter().filter(|replica| replica.region.is_some());
    !should_be_warm && placed.any(|replica| matches!(replica.state, ReplicaState::Waiting | ReplicaState::Starting))
}

impl Services {
    /// The fault of a service that will lose a replica to a drain, because there is no room for another.
    fn coming_loss(&self, key: &Key, entry: &Entry) -> Option<Fault> {
        let mut notices = entry.controller.state().replicas.values().filter_map(|replica| replica.notice);
        notices.find(|notice| now_ms() >= notice.since_ms + PLACING_MS)?;
        let warning = lack_of_room(&self.view(key, entry), entry)?;

        let (project, name) = key;
        let summary = format!("service {name} of project {project}: {warning:.300}");
        let next_step = "Free capacity for it, or let it use more regions or chips.";
        let fault = Fault::new(&format!("{project}/{name}"), summary, next_step, Vec::new());
        Some(fault.owned_by(project, Some(owner_of(entry).user)))
    }

    /// The services that should have a ready replica and have none, and those that are about to lose one.
    pub async fn faults(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        for (key, entry) in self.all.lock().await.iter() {
            if entry.without_inputs.contains_key(&entry.controller.state().current) {
                let (project, name) = key;
                let summary =
                    format!("service {name} of project {project} has lost its files, and can start no replica");
                let fault =
                    Fault::new(&format!("{project}/{name}"), summary, "Repeat `causeway service up`.", Vec::new());
                faults.push(fault.owned_by(project, Some(owner_of(entry).user)));
                continue;
            }
            if !matches!(entry.controller.service_state(now_ms()), ServiceState::Starting | ServiceState::Failed) {
                faults.extend(self.coming_loss(key, entry));
                continue;
            }
            let view = self.view(key, entry);
            if is_cold_start(&view) || (view.state == ServiceState::Failed && view.ready > 0) {
                continue;
            }

            let (project, name) = key;
            let cause = view.detail.map(|detail| format!(": {detail:.300}")).unwrap_or_default();
            let summary = format!("service {name} of project {project} has no ready replica{cause}");
            let next_step = format!("See `causeway service status {name} --project {project}`.");
            let fault = Fault::new(&format!("{project}/{name}"), summary, &next_step, Vec::new());
            faults.push(fault.owned_by(project, Some(owner_of(entry).user)));
        }
        faults
    }
}

#[async_trait]
impl Source for Services {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let here = self.tasks.this_member();
        let mut objects = Vec::new();
        for ((project, name), entry) in self.all.lock().await.iter() {
            let mut object = Object::owned(Kind::Service, owner_of(entry), name);

            // A version that is kept only for a rollback holds nothing.
            let state = entry.controller.state();
            for (version, template) in &entry.templates {
                if *version == state.current || state.replicas.values().any(|replica| replica.version == *version) {
                    let task = template.pinned_document().map_err(unreadable)?;
                    declare_uses(&mut object, &here, project, &task, OnMove::Follows);
                }
            }
            objects.push(object);
        }
        Ok(objects)
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let down = |controller: &mut Controller| -> Result<(), ApiError> {
            controller.down();
            Ok(())
        };
        self.change(&dependant.object.id.key(), down).await.map(drop)
    }
}
