//! Declares the secrets, and names those that a task depends on.

use crate::Secrets;
use crate::store::{STORAGE, uses_s3};
use async_trait::async_trait;
use cpi::task::job::TaskDocument;
use node_api::problem::ApiError;
use node_dependencies::{Kind, Object, Source, unreadable};
use node_storage::{Table, tables};

/// The rows are not decoded, so that a damaged secret can be deleted.
const NAMES: Table<(String, String), Vec<u8>> = Table::plain(tables::PROJECT_SECRETS);

/// The secrets that each run of a task gets, if they exist.
pub fn names_used_by(task: &TaskDocument) -> Vec<&str> {
    let job = &task.job;
    let tokens = job.models.iter().filter_map(|model| model.token_secret.as_ref());
    let named = job.secrets.iter().chain(&job.image_pull_secret).chain(tokens);

    let mut names: Vec<&str> = named.map(String::as_str).collect();
    if uses_s3(task) {
        names.extend(STORAGE);
    }
    names
}

#[async_trait]
impl Source for Secrets {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let mut objects = Vec::new();
        for key in NAMES.rows(&self.records).keys() {
            let (project, name) = key.map_err(unreadable)?;
            objects.push(Object::part(Kind::Secret.in_project(&project, name), Kind::Project.named(&project)));
        }
        Ok(objects)
    }
}
