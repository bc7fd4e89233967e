//! Projects.

use crate::directory::{Change, Directory, Project};
use crate::service::{Access, check_holds, check_name, check_text, exists, missing, now};
use node_api::access::{DEFAULT_PROJECT, NewProject, Permission, ProjectView};
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;

fn view(name: &str, project: &Project) -> ProjectView {
    ProjectView {
        name: name.to_owned(),
        description: project.description.clone(),
        created_at: project.created.to_string(),
    }
}

impl Directory {
    /// Returns a project that the caller may remove.
    pub fn removable_project(&self, caller: &Caller, name: &str) -> Result<&Project, ApiError> {
        if name == DEFAULT_PROJECT {
            return Err(ApiError::new(Code::Conflict, "the default project cannot be removed")
                .hint("Revoke its grants instead."));
        }

        let project = self.projects.get(name).filter(|project| !project.removed);
        let project = project.ok_or_else(|| missing("project", name))?;
        let grants = self.grants.iter().filter(|(_, grant)| grant.project.as_deref() == Some(name));
        check_holds(caller, &self.rights_from(grants), "remove this project")?;
        Ok(project)
    }
}

impl Access {
    /// The projects in which the caller holds a permission, by name.
    pub(crate) fn projects(&self, caller: &Caller) -> Vec<ProjectView> {
        let rights = caller.rights();
        let sees =
            |name: &str| rights.region.has(Permission::Directory) || !rights.in_project(name).in_project().is_empty();
        let directory = self.read();
        let visible = directory.projects.iter().filter(|(name, project)| !project.removed && sees(name));
        visible.map(|(name, project)| view(name, project)).collect()
    }

    pub(crate) async fn create_project(&self, caller: &Caller, request: NewProject) -> Result<ProjectView, ApiError> {
        let NewProject { name, description, reuse } = request;
        check_name(&name)?;
        check_text("description", &description)?;
        self.change(caller, |directory| {
            match directory.projects.get(&name) {
                Some(old) if !old.removed => return Err(exists("project", &name)),
                Some(_) if !reuse => {
                    let detail =
                        format!("a removed project was called {name}, and a new one would own its tasks and data");
                    return Err(
                        ApiError::new(Code::Conflict, detail).hint("Choose another name, or confirm with --reuse.")
                    );
                }
                _ => {}
            }
            let project = Project { description, created: now(), removed: false };
            let created = view(&name, &project);
            Ok((vec![Change::Project(name, Some(project))], created))
        })
        .await
    }

    /// Removes a project, its grants and its secrets. Its ended tasks stay visible to region-wide roles.
    pub(crate) async fn remove_project(&self, caller: &Caller, name: &str) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            let removed = Project { removed: true, ..directory.removable_project(caller, name)?.clone() };
            let grants = directory.grants.iter().filter(|(_, grant)| grant.project.as_deref() == Some(name));
            let mut changes: Vec<Change> = grants.map(|(id, _)| Change::Grant(id.clone(), None)).collect();
            let tokens = directory.tokens.iter().filter(|(_, token)| token.project.as_deref() == Some(name));
            changes.extend(tokens.filter_map(|(id, token)| token.revoke(id)));
            changes.extend(directory.cancel_invitations(|invitation| invitation.project == name));
            changes.push(Change::Project(name.to_owned(), Some(removed)));
            Ok((changes, ()))
        })
        .await
    }
}
