//! A workspace owns its name. Otherwise `scp` to its name could write into a newer task's scratch folder.

use crate::service::{WORKSPACES, failed};
use crate::task::volume_of;
use async_trait::async_trait;
use consensus_store::Records;
use cpi::task::job::TaskDocument;
use node_api::problem::{ApiError, Code};
use node_tasks::service::resolve::Resolver;

pub(crate) struct Names(pub Records);

impl Names {
    fn exists(&self, project: &str, name: &str) -> Result<bool, ApiError> {
        Ok(WORKSPACES.get(&self.0, &(project.to_owned(), name.to_owned())).map_err(failed)?.is_some())
    }
}

#[async_trait]
impl Resolver for Names {
    async fn resolve(&self, _: &str, _: &mut TaskDocument) -> Result<(), ApiError> {
        Ok(())
    }

    fn check_name(&self, project: &str, task: &TaskDocument) -> Result<(), ApiError> {
        let name: &str = &task.name;
        let has_its_home = task.job.lasting_volumes.iter().any(|volume| volume.home && volume.name == volume_of(name));
        if has_its_home || !self.exists(project, name)? {
            return Ok(());
        }
        let error = ApiError::new(Code::Conflict, format!("{name} is the name of a workspace in project {project}"));
        Err(error.hint("Give the task another name."))
    }
}
