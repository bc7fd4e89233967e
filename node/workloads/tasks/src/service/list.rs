//! Paged task lists, newest first, and counts by state.

use super::TaskService;
use super::error::TaskError;
use crate::negotiation::labels::Labels;
use crate::table::array_of;
use consensus_core::negotiation::TaskState;
use cpi::ids::{MemberId, TaskId};
use node_api::access::{Owner, Permission};
use node_api::problem::{ApiError, Code};
use node_api::tasks::{TaskCounts, TaskPage, TaskQuery};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Shorter text is not looked for in ids, where it would match by chance.
const ID_PART_CHARS_MIN: usize = 6;

/// The filters that [`TaskQuery`] lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Search {
    /// Part of the name or id, in any case.
    pub text: Option<String>,
    /// Earliest submission time, in Unix milliseconds.
    pub from_ms: Option<i64>,
    /// The submission time must be before this one.
    pub until_ms: Option<i64>,
    /// List only the elements of this array.
    pub array: Option<TaskId>,
    /// List the elements of all arrays too, which are otherwise left out.
    pub has_elements: bool,
}

impl TaskService {
    /// Returns a page of tasks, newest first, and the number of all that match. Blocking.
    ///
    /// # Errors
    /// [`TaskError::PageToken`], [`TaskError::State`].
    pub(crate) fn search(&self, query: &TaskQuery, search: &Search) -> Result<TaskPage, TaskError> {
        let limit = query.limit.unwrap_or(50).clamp(1, 1000) as usize;
        let token = query.page_token.as_deref().map(str::parse::<TaskId>).transpose();
        let before = token.map_err(|_| TaskError::PageToken)?;
        let wanted = states(query.state.as_deref())?;
        let wanted = |state: TaskState| wanted.contains(&state);
        let (mut ids, mut total) = (Vec::new(), 0);
        if let Some(matches) = self.filter(query, search) {
            let mut page = BTreeSet::new();
            self.scan(wanted, search, matches, |id, _| {
                total += 1;
                let is_newer = page.len() <= limit || page.first().is_some_and(|oldest| *oldest < id);
                if is_newer && before.is_none_or(|before| id < before) && page.insert(id) && page.len() > limit + 1 {
                    page.pop_first();
                }
            })?;
            ids.extend(page.into_iter().rev());
        } else {
            (ids, total) = (self.read_model().ids_before(wanted, before, limit + 1), self.read_model().count(wanted));
        }
        let next_page_token = (ids.len() > limit).then(|| ids[limit - 1].to_string());
        let mut tasks = Vec::new();
        for id in ids.into_iter().take(limit) {
            match self.deferred_view(id) {
                Some(view) => tasks.push(view),
                None => tasks.extend(self.read_model().task(id)?.map(|task| self.view(&task))),
            }
        }
        Ok(TaskPage { tasks, total: Some(total as u64), next_page_token })
    }

    /// Calls `found` for each matching task, in no order. It runs under a lock, so it must not read tasks. Blocking.
    pub(crate) fn each_match(
        &self,
        query: &TaskQuery,
        search: &Search,
        mut found: impl FnMut(TaskId, &Labels),
    ) -> Result<(), TaskError> {
        let wanted = states(query.state.as_deref())?;
        let mut filter = self.filter(query, search);
        let visit = |id: TaskId, labels: &Labels| {
            if filter.as_mut().is_none_or(|matches| matches(id, labels)) {
                found(id, labels);
            }
            false
        };
        self.scan(|state| wanted.contains(&state), search, visit, |_, _| ())
    }

    /// Counts the matching tasks in each state. Blocking.
    pub(crate) fn counts(&self, query: &TaskQuery, search: &Search) -> Result<TaskCounts, TaskError> {
        let wanted = states(query.state.as_deref())?;
        let mut counts: BTreeMap<TaskState, u64> = ALL.into_iter().map(|state| (state, 0)).collect();
        if let Some(matches) = self.filter(query, search) {
            let add = |_, state| *counts.entry(state).or_default() += 1;
            self.scan(|state| wanted.contains(&state), search, matches, add)?;
        } else {
            counts.extend(wanted.iter().map(|one| (*one, self.read_model().count(|state| state == *one) as u64)));
        }
        let states = counts.iter().map(|(state, count)| (state.as_str().to_owned(), *count)).collect();
        Ok(TaskCounts { total: counts.values().sum(), states })
    }

    /// Calls `found` for each task that belongs in the list: first the deferred ones, then the others.
    fn scan(
        &self,
        wanted: impl Fn(TaskState) -> bool,
        search: &Search,
        mut matches: impl FnMut(TaskId, &Labels) -> bool,
        mut found: impl FnMut(TaskId, TaskState),
    ) -> Result<(), TaskError> {
        let mut visit = |id, state, labels: &Labels| {
            if matches(id, labels) {
                found(id, state);
            }
        };
        if let Some(array) = search.array {
            let elements = self.deferred().read(array, |task| task.array.is_some().then(|| task.created())).flatten();
            let elements = elements.ok_or_else(|| TaskError::Unnamed(format!("task {array} is not an array")))?;
            let elements: BTreeSet<TaskId> = elements.into_iter().map(|(_, id)| id).collect();
            self.read_model().search(wanted, |id, state, labels| {
                if elements.contains(&id) {
                    visit(id, state, labels);
                }
            });
            return Ok(());
        }
        self.deferred().each(|id, state, labels| {
            if wanted(state) {
                visit(id, state, labels);
            }
        });
        if search.has_elements {
            self.read_model().search(wanted, visit);
            return Ok(());
        }

        let elements = self.deferred().elements();
        let skip_elements = |id| array_of(self.read_model(), id).unwrap_or(id);
        self.read_model().search_skipping(wanted, skip_elements, |id, state, labels| {
            if !elements.contains(id) {
                visit(id, state, labels);
            }
        });
        Ok(())
    }

    /// Runs a blocking read off the async threads.
    pub(crate) async fn read_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> Result<T, TaskError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let service = Arc::clone(self);
        let result = spawn_blocking(move || read(&service)).await;
        Ok(result.map_err(|error| ApiError::new(Code::Internal, format!("failed to read the tasks: {error}")))??)
    }

    /// The test for everything but the state. `None` if the index of states alone yields the list.
    fn filter<'a>(
        &'a self,
        query: &'a TaskQuery,
        search: &'a Search,
    ) -> Option<impl FnMut(TaskId, &Labels) -> bool + 'a> {
        let viewer = query.viewer.as_ref().filter(|rights| !rights.region.has(Permission::View));
        let filters = [&query.principal, &query.project, &query.name, &query.region];
        let is_unfiltered =
            viewer.is_none() && filters.into_iter().all(Option::is_none) && *search == Search::default();
        if is_unfiltered && self.deferred().is_empty() && !self.read_model().has_upkeep() {
            return None;
        }
        let name_part = search.text.as_deref().map(str::to_lowercase);
        let is_id_part =
            |text: &&str| text.len() >= ID_PART_CHARS_MIN && text.bytes().all(|b| b.is_ascii_alphanumeric());
        let id_part = search.text.as_deref().filter(is_id_part).map(str::to_ascii_uppercase);
        let mut in_region: BTreeMap<MemberId, bool> = BTreeMap::new();
        Some(move |id: TaskId, labels: &Labels| {
            let (owner, submitted) = (Owner::parse(&labels.principal), labels.submitted.0.cast_signed());
            viewer.is_none_or(|rights| rights.in_project(owner.project).has(Permission::View))
                && query.principal.as_ref().map_or(!labels.is_upkeep(), |user| user == owner.user)
                && query.project.as_ref().is_none_or(|project| project == owner.project)
                && query.name.as_ref().is_none_or(|prefix| labels.name.starts_with(prefix.as_str()))
                && search.from_ms.is_none_or(|from| from <= submitted)
                && search.until_ms.is_none_or(|until| submitted < until)
                && query.region.as_ref().is_none_or(|region| {
                    labels.provider.is_some_and(|member| {
                        *in_region.entry(member).or_insert_with(|| self.parts.members.region(member) == *region)
                    })
                })
                && name_part.as_ref().is_none_or(|part| {
                    labels.name.to_lowercase().contains(part)
                        || id_part.as_ref().is_some_and(|part| id.to_string().contains(part))
                })
        })
    }
}

/// A page token that separates the last task scanned from the `next`, older one. It drops the rest of the id, because
/// the task may belong to another project.
pub(super) fn boundary(mut last: TaskId, next: TaskId) -> TaskId {
    let shared = last.0.iter().zip(next.0).take_while(|(ours, theirs)| **ours == *theirs).count();
    last.0.iter_mut().skip(shared + 1).for_each(|byte| *byte = 0);
    last
}

pub(crate) const ALL: [TaskState; 8] = [
    TaskState::Pending,
    TaskState::Placing,
    TaskState::Staging,
    TaskState::Running,
    TaskState::Finishing,
    TaskState::Succeeded,
    TaskState::Failed,
    TaskState::Cancelled,
];

/// Resolves a state filter: comma-separated state names, `open` and `ended`, or all states for `None`.
fn states(names: Option<&str>) -> Result<Vec<TaskState>, TaskError> {
    let Some(names) = names else { return Ok(ALL.to_vec()) };
    let covers = |name: &str, state: TaskState| {
        name == state.as_str() || name == if state.is_ended() { "ended" } else { "open" }
    };
    let names = names.split(',').map(str::trim);
    if let Some(unknown) = names.clone().find(|name| !ALL.into_iter().any(|state| covers(name, state))) {
        return Err(TaskError::State { state: unknown.to_owned() });
    }
    Ok(ALL.into_iter().filter(|state| names.clone().any(|name| covers(name, *state))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_token_separates_two_tasks_without_naming_one() {
        for shared in 0..15 {
            let (last, mut next) = (TaskId([9; 16]), TaskId([9; 16]));
            next.0[shared] = 8;
            let token = boundary(last, next);
            assert!(next < token && token < last, "{shared}");
        }
    }
}
