//! Declares the elastic pools and their machines. Only the adapter that made a machine can release it, so the platform
//! would keep charging for one that outlasted its adapter.

use super::Elastic;
use async_trait::async_trait;
use node_api::problem::ApiError;
use node_dependencies::{Dependant, Effect, Kind, Object, Source};

#[async_trait]
impl Source for Elastic {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let mut objects = Vec::new();
        for (name, pool) in self.pools.lock().await.iter() {
            if !pool.is_ending {
                let mut object = Object::new(Kind::Pool.named(name));
                object.uses_class(&pool.template.pool, &pool.template.class, Effect::Stalls);
                objects.push(object);
            }

            for (worker, machine) in &pool.machines {
                let mut object = Object::new(Kind::Machine.named(worker));
                object.uses(Kind::Adapter.named(&machine.adapter), Effect::Ends);
                object.parts.push(Kind::Worker.named(worker));
                objects.push(object);
            }
        }
        Ok(objects)
    }

    /// Closes the machine to new work. The controller releases it once the cascade has emptied it.
    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let worker = &dependant.object.id.name;
        let mut pools = self.pools.lock().await;
        let found = pools.iter().find(|(_, pool)| pool.machines.contains_key(worker));
        let Some((name, mut pool)) = found.map(|(name, pool)| (name.clone(), pool.clone())) else { return Ok(()) };

        // The same adapter would make its replacement.
        if !pool.is_ending && pool.template.adapter == pool.machines[worker].adapter {
            pool.is_ending = true;
            self.replace(&mut pools, &name, pool).await?;
        }

        self.plugins().workers().set_drained(worker, true).await?;
        self.plugins().announce_workers().await
    }
}
