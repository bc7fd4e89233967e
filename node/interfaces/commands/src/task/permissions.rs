//! Names a permission that a command lacks, before it starts a task whose results it could not read.

use crate::client::Client;
use crate::exit::{CliError, Exit};
use node_api::access::{DEFAULT_PROJECT, Identity, Permission, Rights};

/// The caller's permissions. `None` if the node does not report them; the request that needs one then fails.
pub(super) async fn rights_of_caller(client: &Client) -> Option<Rights> {
    Some(client.get_as::<Identity>("/v1/whoami", Vec::new()).await.ok()?.rights.clone())
}

/// The project to which the node submits a task if the command names none.
pub(super) fn default_project(rights: &Rights) -> &str {
    let mut projects = std::iter::once(DEFAULT_PROJECT).chain(rights.projects.keys().map(String::as_str));
    projects.find(|project| rights.in_project(project).has(Permission::Submit)).unwrap_or(DEFAULT_PROJECT)
}

/// Fails if `rights` do not allow downloads of the outputs of `project`.
pub(super) fn check_downloads(rights: &Rights, project: &str) -> Result<(), CliError> {
    if rights.in_project(project).has(Permission::Outputs) {
        return Ok(());
    }

    let message = format!(
        "downloading outputs needs the permission `outputs` in project {project}, which this login or token lacks; \
         `causeway whoami` shows its permissions"
    );
    Err(CliError::Failed { message, exit: Exit::Denied })
}
