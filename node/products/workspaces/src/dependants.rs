//! Declares the workspaces, whether they run or not.

use crate::Workspaces;
use crate::service::{WORKSPACES, failed};
use crate::task::{parse, volume_of};
use async_trait::async_trait;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::workspaces::WorkspaceState;
use node_dependencies::{Dependant, Effect, Kind, Object, Source};
use node_tasks::service::dependants::{dataset_of, files_of};

#[async_trait]
impl Source for Workspaces {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let mut objects = Vec::new();
        for row in WORKSPACES.rows(&self.records) {
            let ((project, name), row) = row.map_err(failed)?;
            let home = Kind::Volume.in_project(&project, volume_of(&name));

            let mut object = Object::owned(Kind::Workspace, Owner { user: &row.created_by, project: &project }, &name);
            object.uses(home.clone(), Effect::Ends);
            for secret in &row.spec.secrets {
                object.uses(Kind::Secret.in_project(&project, secret), Effect::Stalls);
            }

            // A workspace outlives what it reads, because its home has its owner's work.
            if let Ok(task) = parse(&name, &row.document) {
                for input in &task.job.datasets {
                    object.uses(dataset_of(&project, &input.from), Effect::Stalls);
                }
                for volume in &task.job.lasting_volumes {
                    object.uses(Kind::Volume.in_project(&project, &volume.name), Effect::Stalls);
                }
            }

            // Deleting a workspace deletes its home, which other tasks and services may use.
            object.parts.extend([files_of(&home), home]);
            objects.push(object);
        }
        Ok(objects)
    }

    /// Leaves the home volume, which the same cascade deletes next.
    async fn release(&self, dependant: &Dependant, user: &str) -> Result<(), ApiError> {
        let key = dependant.object.id.key();
        self.stop(user, &key, None).await?;

        let _changing = self.changing.lock().await;
        if self.get(&key)?.state == WorkspaceState::Stopped {
            WORKSPACES.remove(&self.records, &key).await.map_err(failed)?;
        }
        self.release_pins().await
    }
}
