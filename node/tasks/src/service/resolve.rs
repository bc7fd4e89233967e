//! Lets later features replace the names in a document with what they mean now, before it is stored or planned.

use super::TaskService;
use async_trait::async_trait;
use cpi::task::TaskDocument;
use node_api::problem::ApiError;
use std::sync::{Arc, PoisonError};

/// Resolves one kind of name, such as a volume's or a model's branch.
#[async_trait]
pub trait Resolver: Send + Sync {
    /// Changes a valid document of `project`, or refuses it. A retried task's document has been resolved before.
    async fn resolve(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError>;
}

impl TaskService {
    /// Applies `resolver` to every submission, plan and retry.
    pub fn resolve_with(&self, resolver: Arc<dyn Resolver>) {
        self.resolvers.write().unwrap_or_else(PoisonError::into_inner).push(resolver);
    }

    /// Replaces the names of volumes and models in a task of `project` by what they stand for now.
    pub async fn resolve_names(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        if task.job.lasting_volumes.is_empty() && task.job.models.is_empty() {
            return Ok(());
        }
        let resolvers = self.resolvers.read().unwrap_or_else(PoisonError::into_inner).clone();
        for resolver in resolvers {
            resolver.resolve(project, task).await?;
        }
        Ok(())
    }
}
