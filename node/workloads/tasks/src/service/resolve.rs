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

    /// Refuses a task of `project` whose name is reserved. Unlike `resolve`, it is called for every document.
    fn check_name(&self, _project: &str, _task: &TaskDocument) -> Result<(), ApiError> {
        Ok(())
    }

    /// Like `resolve`, for the volumes alone.
    fn locate_volumes(&self, _project: &str, _task: &mut TaskDocument) -> Result<(), ApiError> {
        Ok(())
    }
}

impl TaskService {
    /// Gives a resolved document the present places of its volumes. It fails with a conflict while one of them moves, and
    /// changes nothing if it fails.
    pub fn locate_volumes(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        let resolvers = self.resolvers.read().unwrap_or_else(PoisonError::into_inner);
        resolvers.iter().try_for_each(|resolver| resolver.locate_volumes(project, task))
    }

    /// Applies `resolver` to every submission, plan and retry.
    pub fn resolve_with(&self, resolver: Arc<dyn Resolver>) {
        self.resolvers.write().unwrap_or_else(PoisonError::into_inner).push(resolver);
    }

    /// Replaces the names of volumes, models and chips in a task of `project` by what they stand for now.
    pub async fn resolve_names(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        let resolvers = self.resolvers.read().unwrap_or_else(PoisonError::into_inner).clone();
        resolvers.iter().try_for_each(|resolver| resolver.check_name(project, task))?;
        let may_name_chips = task.placement.filter.is_some() || task.placement.prefix.is_some();
        if task.job.lasting_volumes.is_empty() && task.job.models.is_empty() && !may_name_chips {
            return Ok(());
        }
        for resolver in resolvers {
            resolver.resolve(project, task).await?;
        }
        Ok(())
    }
}
