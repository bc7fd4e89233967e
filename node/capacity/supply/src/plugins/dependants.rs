//! Declares this region's adapters, pools, server classes and workers.

use super::{Plugins, RegisterError};
use async_trait::async_trait;
use node_api::problem::ApiError;
use node_dependencies::{Effect, Id, Kind, Object, Source};

impl Plugins {
    /// Fails unless an adapter could be removed once nothing uses its pools.
    pub(crate) fn check_removable(&self, name: &str) -> Result<(), RegisterError> {
        if self.configured.contains(name) {
            return Err(RegisterError::Configured(name.to_owned()));
        }
        if !self.is_registered(name) {
            return Err(RegisterError::Unknown(name.to_owned()));
        }
        if let Some(pool) = self.stored().pools.values().find(|pool| pool.backend == name) {
            return Err(RegisterError::HasPools { plugin: name.to_owned(), pool: pool.name.clone() });
        }
        Ok(())
    }
}

#[async_trait]
impl Source for Plugins {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let adapters = self.backends().all().into_iter();
        let mut objects: Vec<Object> = adapters.map(|(name, _)| Object::new(Kind::Adapter.named(name))).collect();

        for pool in self.backends().pools() {
            let id = Kind::Pool.named(&pool.name);
            objects
                .extend(pool.classes.iter().map(|class| Object::part(Id::class(&pool.name, &class.name), id.clone())));
            objects.push(Object::part(id, Kind::Adapter.named(&pool.backend)));
        }

        for (name, pool) in self.workers().pools_by_worker() {
            let mut worker = Object::new(Kind::Worker.named(name));
            worker.uses(Kind::Pool.named(pool), Effect::Waits);
            objects.push(worker);
        }
        Ok(objects)
    }
}
