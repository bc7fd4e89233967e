//! Shows each value with its sources, lists conflicts, and changes what settles them.

use super::provenance::{Provenance, is_unstated};
use super::{check, next_revision};
use crate::Intake;
use crate::state::State;
use cpi::resource::ServerClass;
use node_api::collection::{ClassField, ClassValue, Precedence, SourcedValue};
use node_api::pool_definitions::{PoolDefinitionView, PoolLifeCycle, PoolSource};
use node_api::problem::{ApiError, FieldError};
use node_http::caller::Caller;
use node_supply::plugins::Discovered;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The sources that people and programs send values through.
const SENT: [PoolSource; 4] = [PoolSource::Manual, PoolSource::Form, PoolSource::Api, PoolSource::Import];

/// The values of a pool's declared and discovered classes, by class and field.
pub(super) fn values(state: &State, pool: &PoolDefinitionView, report: Option<&Discovered>) -> Vec<ClassValue> {
    let known = state.provenance.get(&pool.name).filter(|_| check::is_stored(pool).is_ok());
    let mut classes: BTreeMap<&str, [Option<&ServerClass>; 2]> = BTreeMap::new();
    for (side, all) in
        [&pool.definition.classes[..], report.map_or(&[][..], |report| &report.classes)].iter().enumerate()
    {
        all.iter().for_each(|class| classes.entry(&class.name).or_default()[side] = Some(class));
    }
    let discovered = |value| SourcedValue {
        value,
        source: PoolSource::Discovery,
        author: Some(pool.definition.backend.clone()),
        at: report.map(|report| format!("{:.0}", report.at)),
        approved_by: None,
    };
    let mut values = Vec::new();
    for (name, [declared, reported]) in classes {
        for field in ClassField::ALL {
            // Each candidate with whether it is unstated.
            let statements = known.map(|known| known.ranked(name, field, &state.precedence)).unwrap_or_default();
            let mut ranked: Vec<(SourcedValue, bool)> =
                statements.iter().map(|one| (one.view(field), is_unstated(field, &one.class))).collect();
            if let (Some(class), true) = (declared, ranked.is_empty()) {
                let (value, author, at) = (field.text(class), pool.defined_by.clone(), pool.defined_at.clone());
                let value = SourcedValue { value, source: pool.source, author, at, approved_by: None };
                ranked.push((value, is_unstated(field, class)));
            }
            match reported {
                Some(class) if field == ClassField::CpuModel && class.cpu_model.is_empty() => {}
                Some(class) => {
                    let loses = known.is_some_and(|known| known.prevails(name, field, &state.precedence));
                    ranked.insert(if loses { ranked.len() } else { 0 }, (discovered(field.text(class)), false));
                }
                // A plugin can run nothing in a class that it does not report, whatever the precedence.
                None if report.is_some() && field == ClassField::Servers => {
                    ranked.insert(0, (discovered("0".to_owned()), false));
                }
                None => {}
            }
            let mut ranked = ranked.into_iter();
            let Some((used, _)) = ranked.next() else { continue };
            let overruled = ranked.filter(|(one, is_unstated)| !is_unstated && one.value != used.value);
            let overruled = overruled.map(|(one, _)| one).collect();
            values.push(ClassValue { pool: pool.name.clone(), server_class: name.to_owned(), field, used, overruled });
        }
    }
    values
}

/// Gives a pool the values that win now.
fn settle(state: &mut State, name: &str) {
    let (Some(old), Some(known)) = (state.current_pool(name), state.provenance.get(name)) else { return };
    let mut pool = old.clone();
    known.settle(&mut pool.definition.classes, &state.precedence);
    if pool != *old {
        pool.revision = next_revision(state, name);
        state.pools.insert(name.to_owned(), Arc::new(pool));
    }
}

impl Intake {
    pub(super) fn report_on(&self, pool: &PoolDefinitionView) -> Option<Discovered> {
        self.parts.plugins.discovered(&pool.name, &pool.definition.backend)
    }

    /// Adds the values, unless the pool is retired.
    pub(crate) fn with_values(&self, pool: PoolDefinitionView) -> PoolDefinitionView {
        if pool.state == PoolLifeCycle::Retired {
            return pool;
        }
        PoolDefinitionView { values: values(&self.state(), &pool, self.report_on(&pool).as_ref()), ..pool }
    }

    /// The values on which sources disagree, in the pools that `caller` may see.
    pub(crate) fn conflicts(&self, caller: &Caller, only: Option<&str>) -> Result<Vec<ClassValue>, ApiError> {
        let pools =
            only.map_or_else(|| Ok(self.pools(caller)), |name| self.pool(caller, name).map(|pool| vec![pool]))?;
        let values = pools.into_iter().flat_map(|pool| self.with_values(pool).values);
        Ok(values.filter(|value| !value.overruled.is_empty()).collect())
    }

    pub(crate) fn precedence(&self) -> Precedence {
        Precedence { sources: self.state().precedence.clone() }
    }

    /// Replaces the precedence, and settles all stored pools by it.
    pub(crate) async fn set_precedence(&self, precedence: Precedence) -> Result<Precedence, ApiError> {
        for (index, source) in precedence.sources.iter().enumerate() {
            if !(SENT.contains(source) || *source == PoolSource::Discovery)
                || precedence.sources[..index].contains(source)
            {
                let message = "expected any of discovery, manual, form, api and import, each at most once";
                return Err(ApiError::field(FieldError::new("sources", message)));
            }
        }
        let mut draft = self.draft().await;
        draft.state.precedence.clone_from(&precedence.sources);
        self.state().pools.keys().for_each(|name| settle(&mut draft.state, name));
        check::totals(&draft.state)?;
        self.commit(draft).await?;
        Ok(precedence)
    }

    /// Drops what `source` has stated about a pool, so that the other sources' values apply.
    pub(crate) async fn forget(
        &self,
        caller: &Caller,
        name: &str,
        source: PoolSource,
    ) -> Result<PoolDefinitionView, ApiError> {
        if !SENT.contains(&source) {
            return Err(ApiError::field(FieldError::new("source", "expected manual, form, api or import")));
        }
        let mut draft = self.draft().await;
        let pool = self.pool(caller, name)?;
        check::is_stored(&pool)?;
        check::may_manage(&draft.state, caller, &pool.definition, true)?;
        if let Some(known) = draft.state.provenance.get_mut(name) {
            Provenance::forget(Arc::make_mut(known), source);
        }
        settle(&mut draft.state, name);
        check::totals(&draft.state)?;
        self.commit(draft).await?;
        self.pool(caller, name).map(|pool| self.with_values(pool))
    }
}
