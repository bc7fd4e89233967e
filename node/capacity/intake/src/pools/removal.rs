//! Consults the record of dependencies before a pool, a server class or servers are removed.

use super::check;
use crate::Intake;
use crate::service::conflict;
use crate::state::State;
use node_api::pool_definitions::{PoolDefinition, PoolDefinitionView, PoolLifeCycle, PoolTransition};
use node_api::problem::ApiError;
use node_dependencies::{Dependencies, Id, Kind, Mode, Removal};
use node_http::caller::Caller;
use std::sync::{Arc, Weak};

/// What a pool loses if `new` replaces its definition.
fn removed_parts(pool: &str, old: &PoolDefinition, new: Option<&PoolDefinition>) -> Vec<Id> {
    let Some(new) = new.filter(|new| new.backend == old.backend) else { return vec![Kind::Pool.named(pool)] };

    let mut removed = Vec::new();
    for class in &old.classes {
        match new.classes.iter().find(|kept| kept.name == class.name) {
            Some(kept) => removed.extend((kept.servers..class.servers).map(|it| Id::server(pool, &class.name, it))),
            None => removed.push(Id::class(pool, &class.name)),
        }
    }
    removed
}

impl Intake {
    /// Makes changes of pools respect `dependencies`.
    pub fn consult(&self, dependencies: &Arc<Dependencies>) {
        let _ = self.dependencies.set(Arc::downgrade(dependencies));
    }

    /// Refuses a change, an import or an approval that removes what something needs.
    pub(crate) async fn check_dependants(&self, before: &State, after: &State) -> Result<(), ApiError> {
        let Some(dependencies) = self.dependencies.get().and_then(Weak::upgrade) else { return Ok(()) };

        for name in before.pools.keys() {
            let Some(old) = before.current_pool(name) else { continue };
            let removed = removed_parts(name, &old.definition, after.current_pool(name).map(|new| &new.definition));
            if !removed.is_empty() {
                let hint = format!("End them first; `causeway pool retire {name} --dry-run` lists them.");
                dependencies.check_unused(&Kind::Pool.named(name), &removed).await.map_err(|error| error.hint(hint))?;
            }
        }
        Ok(())
    }

    /// Retires a pool or a server class. A cascade deactivates it first, so that the runs that it moves do not return.
    pub(crate) async fn retire(
        &self,
        caller: &Caller,
        name: &str,
        mut request: PoolTransition,
        removal: Removal,
        mode: Mode,
    ) -> Result<PoolDefinitionView, ApiError> {
        let pool = self.pool(caller, name)?;
        check::is_stored(&pool)?;
        check::may_manage(&self.state(), caller, &pool.definition, false)?;

        let target = match (&request.server_class, pool.definition.classes.as_slice()) {
            (None, _) => Kind::Pool.named(name),
            (Some(class), [only]) if only.name == *class => {
                return Err(conflict(format!("{class} is the last server class of pool {name}: retire the pool")));
            }
            (Some(class), _) => Id::class(name, class),
        };

        let plan = removal.plan(target, mode).await?;
        if plan.is_cascade() {
            let inactive = self.transition(caller, name, PoolLifeCycle::Inactive, request.clone()).await?;
            request.revision = Some(inactive.revision);
        }
        plan.carry_out().await?;

        self.transition(caller, name, PoolLifeCycle::Retired, request).await
    }
}
