//! Lists, defines, deactivates and retires pools.

mod attributes;
mod check;
mod form;
mod import;
mod import_review;
mod proposal;
mod provenance;
mod removal;
mod review;
mod settings;
mod values;

pub(crate) use attributes::check_networks;
pub(crate) use form::FormQuery;
pub(crate) use import::{ImportQuery, ImportReport};
pub(crate) use provenance::Provenance;
pub(crate) use review::Submission;

use crate::Intake;
use crate::service::{check_revision, conflict};
use crate::state::{State, today};
use cpi::resource::PoolSpec;
use node_api::access::Permission;
use node_api::collection::SubmissionView;
use node_api::pool_definitions::{
    DefinePoolWithAttributes, PoolDefinition, PoolDefinitionView, PoolLifeCycle, PoolSource, PoolTransition,
};
use node_api::problem::{ApiError, FieldError};
use node_http::caller::Caller;
use proposal::{Handling, Proposal};
use provenance::Origin;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns whether `caller` may see a pool with this definition.
fn visibility<'a>(state: &'a State, caller: &Caller) -> impl Fn(&PoolDefinition) -> bool + use<'a> {
    let held = caller.rights().region;
    let sees_all = [Permission::Inspect, Permission::Pools, Permission::Partners].into_iter().any(|one| held.has(one));
    let employer = state.employer(caller.user()).filter(|_| held.has(Permission::Supply));
    move |pool| sees_all || employer.is_some() && pool.partner.as_deref() == employer
}

fn view(state: &State, pool: &PoolDefinitionView) -> PoolDefinitionView {
    let blocked = state.blocked(pool, today()).filter(|_| pool.state != PoolLifeCycle::Retired);
    PoolDefinitionView { blocked, ..pool.clone() }
}

fn new_pool(name: &str, definition: PoolDefinition, source: PoolSource) -> PoolDefinitionView {
    PoolDefinitionView {
        name: name.to_owned(),
        state: PoolLifeCycle::Active,
        definition,
        inactive_classes: BTreeSet::new(),
        revision: 0,
        source,
        file: None,
        defined_by: None,
        defined_at: None,
        blocked: None,
        values: Vec::new(),
        notes: Vec::new(),
    }
}

fn next_revision(state: &State, pool: &str) -> u64 {
    state.pools.get(pool).map_or(0, |old| old.revision) + 1
}

/// The outcome of defining a pool: applied, or held for review.
pub(crate) enum Defined {
    Applied(PoolDefinitionView),
    Held(SubmissionView),
}

impl Intake {
    fn configured_pools(&self) -> Vec<PoolDefinitionView> {
        let plugins = &self.parts.plugins;
        let describe = |spec: PoolSpec| {
            let source = if plugins.is_registered(&spec.backend) { PoolSource::Plugin } else { PoolSource::Config };
            new_pool(&spec.name.clone(), spec.into(), source)
        };
        plugins.configured_pools().into_iter().map(describe).collect()
    }

    /// The pools that `caller` may see, including retired ones, in no order.
    pub(crate) fn pools(&self, caller: &Caller) -> Vec<PoolDefinitionView> {
        let state = self.state();
        let is_visible = visibility(&state, caller);
        let all = state.pools.values().map(|pool| view(&state, pool)).chain(self.configured_pools());
        all.filter(|pool| is_visible(&pool.definition)).collect()
    }

    pub(crate) fn pool(&self, caller: &Caller, name: &str) -> Result<PoolDefinitionView, ApiError> {
        let state = self.state();
        let pool = (state.current_pool(name).map(|pool| view(&state, pool)))
            .or_else(|| self.configured_pools().into_iter().find(|pool| pool.name == name))
            .or_else(|| state.pools.get(name).map(|pool| view(&state, pool)));
        let pool = pool.filter(|pool| visibility(&state, caller)(&pool.definition));
        let pool = pool.ok_or_else(|| ApiError::not_found(format!("pool {name:?} in this region")))?;
        let notes = self.parts.plugins.lead_time_note(name).into_iter().chain(self.settings_notes(name));
        Ok(PoolDefinitionView { notes: notes.chain(self.attribute_notes(name)).collect(), ..pool })
    }

    /// Completes a definition, and checks that it is valid and that `caller` may replace `revision` with it.
    fn check_definition(
        &self,
        state: &State,
        caller: &Caller,
        name: &str,
        definition: &mut PoolDefinition,
        revision: Option<u64>,
    ) -> Result<(), ApiError> {
        definition.classes.sort_by(|a, b| a.name.cmp(&b.name));
        check::complete_storage(definition, state.current_pool(name).map(|old| &old.definition));
        check::may_define(state, &self.configured_pools(), caller, name, definition)?;
        match (state.current_pool(name), revision) {
            (Some(old), _) if old.definition == *definition => {}
            (Some(old), Some(_)) => check_revision(&format!("pool {name}"), old.revision, revision)?,
            (Some(_), None) => {
                let hint = "Use `causeway pool change`, or send the pool's `revision`.";
                return Err(conflict(format!("pool {name} already exists")).hint(hint));
            }
            (None, Some(_)) => return Err(conflict(format!("pool {name} is retired or does not exist"))),
            (None, None) => {}
        }
        let problems = self.problems(&[definition.to_spec(name)]).into_iter();
        check::refuse(problems.map(|one| FieldError::new(one.field, one.message)).collect())
    }

    pub(crate) async fn define(
        &self,
        caller: &Caller,
        name: &str,
        request: DefinePoolWithAttributes,
    ) -> Result<Defined, ApiError> {
        let DefinePoolWithAttributes { mut definition, revision, attributes } = request;
        let mut draft = self.draft().await;
        definition.partner = definition.partner.or_else(|| check::own_partner(&draft.state, caller));
        self.check_definition(&draft.state, caller, name, &mut definition, revision)?;
        if draft.state.current_pool(name).is_none() {
            // A removed plugin or an earlier configuration may have had a pool of this name.
            draft.state.attributes.remove(name);
        }
        if let Some(change) = attributes {
            self.state_attributes(&mut draft.state, caller, name, &definition, change)?;
        }
        let (origin, pools) = (Origin::new(PoolSource::Api, caller), [(name.to_owned(), definition)].into());
        let result = self.propose(draft, caller, Proposal { origin, pools }, Handling::default()).await?;
        if let Some(id) = result.submission {
            return self.submission(caller, &id.to_string()).map(Defined::Held);
        }
        let state = self.state();
        let pool = self.with_values(view(&state, &state.pools[name]));
        let notes = [result.notes, self.attribute_notes(name)].concat();
        Ok(Defined::Applied(PoolDefinitionView { notes, ..pool }))
    }

    /// Moves a pool, or one of its server classes, to `target`.
    pub(crate) async fn transition(
        &self,
        caller: &Caller,
        name: &str,
        target: PoolLifeCycle,
        request: PoolTransition,
    ) -> Result<PoolDefinitionView, ApiError> {
        let mut draft = self.draft().await;
        let old = self.pool(caller, name)?;
        check::is_stored(&old)?;
        // Anyone who manages a pool may take it out of service.
        check::may_manage(&draft.state, caller, &old.definition, target == PoolLifeCycle::Active)?;
        check_revision(&format!("pool {name}"), old.revision, request.revision)?;
        let mut pool = old.clone();
        match request.server_class {
            None if target == old.state => {}
            _ if old.state == PoolLifeCycle::Retired => {
                return Err(conflict(format!("pool {name} is retired")).hint("Add or import it again."));
            }
            None => pool.state = target,
            Some(class) if !old.definition.classes.iter().any(|one| one.name == class) => {
                return Err(ApiError::not_found(format!("server class {class:?} in the definition of pool {name}")));
            }
            Some(class) if target == PoolLifeCycle::Inactive => drop(pool.inactive_classes.insert(class)),
            Some(class) => {
                pool.inactive_classes.remove(&class);
                pool.definition.classes.retain(|one| target == PoolLifeCycle::Active || one.name != class);
                if pool.definition.classes.is_empty() {
                    return Err(conflict(format!("{class} is the last server class of pool {name}: retire the pool")));
                }
            }
        }
        if pool == old {
            return Ok(self.with_values(old));
        }
        if pool.definition == old.definition {
            let pool = PoolDefinitionView { revision: old.revision + 1, blocked: None, notes: Vec::new(), ..pool };
            draft.state.pools.insert(name.to_owned(), Arc::new(pool));
        } else {
            proposal::store(&mut draft.state, &Origin::new(PoolSource::Api, caller), name, pool.definition);
        }
        if draft.state.current_pool(name).is_none() {
            draft.state.require_chips.remove(name);
            draft.state.software.remove(name);
            draft.state.attributes.remove(name);
        }
        self.check_runs(&draft.state).await?;
        let state = self.commit(draft).await?;
        if state.current_pool(name).is_none() && old.blocked.is_none() {
            // A later pool of this name must not inherit a cordon.
            self.parts.negotiation.cordon(name, false).await?;
            self.parts.plugins.forget_market(&self.parts.negotiation, name).await?;
        }
        Ok(self.with_values(view(&state, &state.pools[name])))
    }
}
