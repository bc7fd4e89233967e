//! Declares the projects and users, which own the objects of other features.

use crate::Access;
use async_trait::async_trait;
use node_api::access::DEFAULT_PROJECT;
use node_api::backups::RESTORED_PROJECT;
use node_api::problem::ApiError;
use node_dependencies::{Kind, Object, Source};

#[async_trait]
impl Source for Access {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let directory = self.read();
        let created = directory.projects.keys().map(String::as_str).filter(|name| directory.has_project(name));
        let projects = created.chain([DEFAULT_PROJECT, RESTORED_PROJECT]).map(|name| Kind::Project.named(name));
        let users = directory.users.keys().map(|name| Kind::User.named(name));
        Ok(projects.chain(users).map(Object::new).collect())
    }
}
