//! The record: the objects of all features, read when they are needed.

use crate::graph::{self, Dependant, Entry};
use crate::holding::Holding;
use crate::object::{Id, Kind, Object};
use async_trait::async_trait;
use cpi::ids::MemberId;
use node_api::alerts::NewAlert;
use node_api::problem::{ApiError, Code};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A feature that has objects.
#[async_trait]
pub trait Source: Send + Sync {
    /// All its objects, including idle ones and those that are still ending.
    async fn objects(&self) -> Result<Vec<Object>, ApiError>;

    /// Begins to end or to evacuate one of them, on behalf of a user. It is called again for as long as the object is a
    /// dependant, also after a conflict.
    async fn release(&self, dependant: &Dependant, _user: &str) -> Result<(), ApiError> {
        Err(ApiError::new(Code::Refused, format!("{} must be removed first", dependant.object.id)))
    }

    /// The other regions that have data of its objects in `project`, including ended and deleted ones.
    async fn holdings(&self, _project: &str) -> Result<Vec<Holding>, ApiError> {
        Ok(Vec::new())
    }

    /// Takes the next step towards purging a holding from its region. A last copy is brought home first. It is called
    /// again for as long as the holding needs a withdrawal.
    async fn withdraw(&self, _holding: &Holding) -> Result<(), ApiError> {
        Ok(())
    }

    /// Cleans up after a cascade, while its target still exists.
    async fn finish_cascade(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Ends what it shares with members that have left or were expelled. It is called periodically.
    async fn forget_members(&self, _gone: &[MemberId]) -> Result<(), ApiError> {
        Ok(())
    }
}

/// The error of a source that cannot read its rows.
pub fn unreadable(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to read the dependants: {error}"))
}

/// Raises an alert for a project.
type Notifier = Box<dyn Fn(&str, NewAlert) + Send + Sync>;

/// The record of this region. Share it in an `Arc`.
pub struct Dependencies {
    sources: Vec<Arc<dyn Source>>,
    pub(crate) notify: Notifier,
}

impl Dependencies {
    /// Combines the objects of `sources`.
    pub fn new(sources: Vec<Arc<dyn Source>>, notify: Notifier) -> Self {
        Self { sources, notify }
    }

    async fn entries(&self) -> Result<Vec<Entry>, ApiError> {
        let mut entries = Vec::new();
        for (source, feature) in self.sources.iter().enumerate() {
            let objects = feature.objects().await?;
            entries.extend(objects.into_iter().map(|object| Entry { object, source }));
        }
        Ok(entries)
    }

    /// What the removal of `targets` would affect.
    pub async fn dependants(&self, targets: &[Id]) -> Result<Vec<Dependant>, ApiError> {
        Ok(graph::dependants(&self.entries().await?, targets))
    }

    /// Like [`Self::dependants`], but `None` if there is no such object.
    pub(crate) async fn dependants_of_existing(&self, target: &Id) -> Result<Option<Vec<Dependant>>, ApiError> {
        let entries = self.entries().await?;
        let exists = entries.iter().any(|entry| entry.object.is_named(target));
        Ok(exists.then(|| graph::dependants(&entries, std::slice::from_ref(target))))
    }

    /// Refuses a change that would remove `targets` from `whole` while something needs them.
    pub async fn check_unused(&self, whole: &Id, targets: &[Id]) -> Result<(), ApiError> {
        let mut blocking = self.dependants(targets).await?;
        blocking.retain(|dependant| dependant.effect.blocks());
        if blocking.is_empty() {
            return Ok(());
        }

        let list = graph::describe(&blocking, &|_| false);
        Err(ApiError::new(Code::Conflict, format!("the change removes a part of {whole} that has dependants: {list}")))
    }

    /// Lists what would be lost or interrupted if `targets` went out of reach without a cascade, for an operator. `None`
    /// if that is nothing.
    pub async fn describe_losses(&self, targets: &[Id]) -> Result<Option<String>, ApiError> {
        let mut entries = self.entries().await?;
        entries.retain(|entry| !entry.object.is_lost);

        let mut affected = graph::dependants(&entries, targets);
        affected.retain(|dependant| dependant.effect.blocks());
        Ok((!affected.is_empty()).then(|| graph::list(&affected, &|_| true, |_| None)))
    }

    /// Has a dependant's feature end or evacuate it.
    pub async fn release(&self, dependant: &Dependant, user: &str) -> Result<(), ApiError> {
        self.sources[dependant.source].release(dependant, user).await
    }

    /// What `project` has in other regions.
    pub async fn holdings(&self, project: &str) -> Result<Vec<Holding>, ApiError> {
        let mut all = Vec::new();
        for (source, feature) in self.sources.iter().enumerate() {
            let holdings = feature.holdings(project).await?;
            all.extend(holdings.into_iter().map(|holding| Holding { source, ..holding }));
        }
        Ok(all)
    }

    /// Has a holding's feature remove it from its region.
    pub async fn withdraw(&self, holding: &Holding) -> Result<(), ApiError> {
        self.sources[holding.source].withdraw(holding).await
    }

    pub(crate) async fn finish_cascade(&self) -> Result<(), ApiError> {
        for source in &self.sources {
            source.finish_cascade().await?;
        }
        Ok(())
    }

    /// Ends what this region shares with the members that are `gone`.
    pub async fn forget_members(&self, gone: &[MemberId]) {
        for source in &self.sources {
            if let Err(error) = source.forget_members(gone).await {
                tracing::warn!(error = error.detail, "failed to end the objects of a former member; will retry");
            }
        }
    }

    /// The objects whose project does not exist, as after a restore or a removal by an earlier release.
    pub async fn orphans(&self) -> Result<Vec<Id>, ApiError> {
        let entries = self.entries().await?;
        let ids: BTreeSet<Id> = entries.into_iter().map(|entry| entry.object.id).collect();
        let is_orphan = |id: &&Id| id.project.as_ref().is_some_and(|name| !ids.contains(&Kind::Project.named(name)));
        Ok(ids.iter().filter(is_orphan).cloned().collect())
    }
}
