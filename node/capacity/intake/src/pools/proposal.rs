//! The path that valid definitions take from any source: previewed, held for review, or settled by precedence and stored.

use super::import::differences;
use super::provenance::{Origin, Provenance, rank};
use super::values::values;
use super::{check, new_pool, next_revision};
use crate::Intake;
use crate::service::Draft;
use crate::state::{State, now};
use cpi::resource::ServerClass;
use node_api::access::Permission;
use node_api::pool_definitions::{ImportResult, ImportedPool, PoolDefinition, PoolDefinitionView, PoolSource};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a change waits for plugins to report on it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Definitions from one source, by pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    pub(crate) origin: Origin,
    pub(crate) pools: BTreeMap<String, PoolDefinition>,
}

/// What the sender asks for.
#[derive(Debug, Default)]
pub(super) struct Handling {
    pub(super) dry_run: bool,
    /// Hold it for review even if that is not required.
    pub(super) review: bool,
    pub(super) note: Option<String>,
}

/// An API value as it is written in JSON.
fn word(value: impl Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().to_owned()
}

impl Origin {
    pub(super) fn new(source: PoolSource, caller: &Caller) -> Self {
        Self { source, author: caller.user().to_owned(), at: now(), file: None, approved_by: None }
    }
}

/// Stores a definition. An existing pool keeps its state, and an equal definition changes nothing.
pub(super) fn store(state: &mut State, origin: &Origin, name: &str, definition: PoolDefinition) {
    let mut pool = new_pool(name, definition, origin.source);
    if let Some(old) = state.current_pool(name) {
        if old.definition == pool.definition {
            return;
        }
        let is_kept = |name: &&String| pool.definition.classes.iter().any(|class| class.name == **name);
        (pool.state, pool.inactive_classes) =
            (old.state, old.inactive_classes.iter().filter(is_kept).cloned().collect());
    }
    if let Some(known) = state.provenance.get_mut(name) {
        Arc::make_mut(known).retain(&pool.definition.classes);
    }
    let (defined_by, defined_at) = (Some(origin.author.clone()), Some(origin.at.clone()));
    let (revision, file) = (next_revision(state, name), origin.file.clone());
    state
        .pools
        .insert(name.to_owned(), Arc::new(PoolDefinitionView { revision, file, defined_by, defined_at, ..pool }));
}

impl Proposal {
    /// Records the values in `state` and stores the definitions that result. Returns what changes in each pool.
    pub(super) fn apply(&self, state: &mut State) -> Vec<ImportedPool> {
        let mut results = Vec::new();
        for (name, sent) in &self.pools {
            let old = state.current_pool(name).map(|old| &old.definition);
            let before = state.provenance.get(name).map(Arc::as_ref);
            let (mut known, mut new): (Provenance, _) = (before.cloned().unwrap_or_default(), sent.clone());
            if old.is_none() {
                known.retain(&[]);
            }
            sent.classes.iter().for_each(|class| known.state(&self.origin, class, &state.precedence));
            known.settle(&mut new.classes, &state.precedence);
            let action = old.map_or("add", |old| if *old == new { "none" } else { "change" }).to_owned();
            results.push(ImportedPool { pool: name.clone(), action, changes: differences(old, &new) });
            if before != Some(&known) {
                state.provenance.insert(name.clone(), Arc::new(known));
            }
            store(state, &self.origin, name, new);
        }
        results
    }

    /// The pools whose classes it wants to differ from those in `before`, each with those.
    fn changed<'a>(
        &'a self,
        before: &'a State,
    ) -> impl Iterator<Item = (&'a str, &'a PoolDefinition, &'a [ServerClass])> {
        self.pools.iter().filter_map(|(name, sent)| {
            let old = before.current_pool(name).map_or(&[][..], |old| &old.definition.classes);
            (sent.classes != old).then_some((name.as_str(), sent, old))
        })
    }

    /// A note for each value that it changes in vain. With `intake`, plugins' current reports count too.
    pub(super) fn overruled(&self, before: &State, after: &State, intake: Option<&Intake>) -> Vec<String> {
        let mut notes = Vec::new();
        for (name, sent, old) in self.changed(before) {
            let pool = &after.pools[name];
            let report = intake.and_then(|intake| intake.report_on(pool)).filter(|report| report.is_current);
            if report.is_none() && pool.definition.classes == sent.classes {
                continue;
            }
            let [sent, old] = [&sent.classes[..], old]
                .map(|classes| classes.iter().map(|class| (&class.name, class)).collect::<BTreeMap<_, _>>());
            for value in values(after, pool, report.as_ref()) {
                let (field, used) = (value.field, &value.used);
                let Some(class) = sent.get(&value.server_class) else { continue };
                let is_changed = old.get(&class.name).is_none_or(|old| field.differs(old, class));
                let wanted = field.text(class);
                if is_changed && value.overruled.iter().any(|one| one.value == wanted) {
                    notes.push(format!(
                        "pool {name}, class {}: {} {wanted} is overruled by {} from {} ({}); see `causeway pool precedence`",
                        class.name,
                        word(field),
                        used.value,
                        word(used.source),
                        used.author.as_deref().unwrap_or_default(),
                    ));
                }
            }
        }
        if notes.len() > node_import::PROBLEMS_MAX {
            let more = notes.split_off(node_import::PROBLEMS_MAX).len();
            notes.push(format!("{more} more values are overruled; see `causeway pool conflicts`"));
        }
        notes
    }
}

/// Whether what `caller` sends must be reviewed.
pub(super) fn needs_review(state: &State, caller: &Caller) -> bool {
    !caller.rights().region.has(Permission::Pools)
        && state.employer(caller.user()).is_some_and(|partner| state.partners[partner].view.review_required)
}

impl Intake {
    /// Previews, holds or applies definitions that are valid and that `caller` may send. `rows` is left at 0.
    pub(super) async fn propose(
        &self,
        mut draft: Draft,
        caller: &Caller,
        proposal: Proposal,
        Handling { dry_run, review, note }: Handling,
    ) -> Result<ImportResult, ApiError> {
        let (before, mut after) = (self.state(), draft.state.clone());
        let pools = proposal.apply(&mut after);
        check::totals(&after)?;
        let is_held = review || needs_review(&before, caller);
        if !is_held {
            self.check_runs(&after).await?;
        }
        let notes = self.dictionary_note(proposal.pools.values().flat_map(|pool| &pool.classes)).into_iter().collect();
        let mut result = ImportResult { dry_run, submission: None, rows: 0, pools, notes };
        let specs: Vec<_> = proposal.pools.iter().map(|(name, pool)| pool.to_spec(name)).collect();
        result.notes.extend(self.parts.plugins.gateway_note(&specs));
        if !is_held && !dry_run {
            draft.state = after;
            result.notes.extend(self.commit_proposal(draft, &proposal).await?);
            return Ok(result);
        }
        result.notes.extend(proposal.overruled(&before, &after, None));
        let current = |name: &str| before.current_pool(name).map(|old| &old.definition);
        let is_idle = !review && proposal.pools.iter().all(|(name, sent)| current(name) == Some(sent));
        if is_held && !is_idle {
            if dry_run {
                result.notes.push("the changes would wait for a review".to_owned());
            } else {
                result.submission = Some(self.hold(draft, caller, proposal, note).await?);
            }
        }
        Ok(result)
    }

    /// Commits a draft to which `proposal` has been applied. Returns notes on what limits its effect.
    pub(super) async fn commit_proposal(&self, draft: Draft, proposal: &Proposal) -> Result<Vec<String>, ApiError> {
        let (before, plugins) = (self.state(), &self.parts.plugins);
        let after = self.commit(draft).await?;
        let backends = proposal.changed(&before).map(|(_, sent, _)| sent.backend.clone()).collect();
        let silent = plugins.await_reports(&backends, REPORT_TIMEOUT).await;
        let mut notes = proposal.overruled(&before, &after, Some(self));
        if rank(&after.precedence, PoolSource::Discovery) < rank(&after.precedence, proposal.origin.source) {
            let note = |plugin| format!("plugin {plugin} has not reported yet; what it discovers will take precedence");
            notes.extend(silent.iter().map(note));
        }
        Ok(notes)
    }
}
