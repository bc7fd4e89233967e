//! The one resolver of references to tasks: ids, short ids, names, elements and addresses.
//!
//! A name means its user's newest task. If that user has none, it means the newest of the only other user who has one.
//! The task's state plays no part, so a name never falls back to an older run.
//!
//! Only this origin's tasks in the caller's projects are searched, so neither a result nor an error reveals any other.

use super::{TaskError, TaskService};
use crate::negotiation::TaskReadModel;
use crate::negotiation::labels::Labels;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::TaskState;
use cpi::crockford;
use cpi::ids::TaskId;
use cpi::task::job::{DATASET_SCHEME, DatasetRef};
use node_api::access::{Owner, Permission};
use node_api::tasks::array::SHORT_ID_CHARS;
use node_api::tasks::table::{Intent, NAME_SEPARATOR};
use node_http::caller::Caller;
use node_telemetry::spawn::spawn_blocking;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Shorter text is not taken for a part of an id.
const ID_PART_CHARS_MIN: usize = 4;
const ID_CHARS: usize = 26;
const TASK_SCHEME: &str = "task:";
/// Candidates named in the error about an ambiguous part.
const CANDIDATES_SHOWN: usize = 3;

/// The end of an id. Its beginning is the time of submission, which many tasks share.
pub(crate) fn short_id(id: TaskId) -> String {
    id.to_string().split_off(ID_CHARS - SHORT_ID_CHARS)
}

/// Text that may be the beginning or the end of an id.
#[derive(Clone, Copy)]
struct IdPart {
    value: u128,
    chars: usize,
}

impl IdPart {
    fn parse(text: &str) -> Option<Self> {
        let chars = Some(text.len()).filter(|chars| (ID_PART_CHARS_MIN..ID_CHARS).contains(chars))?;
        let value =
            text.bytes().try_fold(0, |value: u128, byte| Some(value << 5 | u128::from(crockford::value(byte)?)))?;
        Some(Self { value, chars })
    }

    fn begins(self, id: TaskId) -> bool {
        u128::from_be_bytes(id.0) >> (5 * (ID_CHARS - self.chars)) == self.value
    }

    fn ends(self, id: TaskId) -> bool {
        u128::from_be_bytes(id.0) & ((1 << (5 * self.chars)) - 1) == self.value
    }
}

/// Whether `text` is a task's name, or a part of a default name other than its random end.
fn is_named(name: &str, text: &str) -> bool {
    let stem = name.rsplit_once(NAME_SEPARATOR).map(|(stem, _)| stem);
    name == text || stem.is_some_and(|stem| stem == text || stem.split(NAME_SEPARATOR).any(|part| part == text))
}

/// Whose reference it is, and where it is looked up.
pub(crate) struct Scope {
    user: String,
    has_project: Box<dyn Fn(&str) -> bool + Send + Sync>,
    intent: Intent,
}

impl Scope {
    /// For a reference in a document of `owner`.
    pub fn of_owner(owner: Owner<'_>) -> Self {
        let project = owner.project.to_owned();
        Self { user: owner.user.to_owned(), has_project: Box::new(move |other| other == project), intent: Intent::Use }
    }

    /// For a document whose user is not known. A name that several users have then resolves to nothing.
    pub fn of_project(project: &str) -> Self {
        Self::of_owner(Owner { user: "", project })
    }

    /// The projects whose tasks `caller` may view, or `only` one of them.
    pub fn of_caller(caller: &Caller, only: Option<&str>, intent: Intent) -> Self {
        let rights = caller.rights().clone();
        let only = only.map(str::to_owned);
        let has_project = move |project: &str| {
            only.as_ref().is_none_or(|only| only == project) && rights.in_project(project).has(Permission::View)
        };
        Self { user: caller.user().to_owned(), has_project: Box::new(has_project), intent }
    }

    fn includes(&self, principal: &str) -> bool {
        (self.has_project)(Owner::parse(principal).project)
    }
}

/// A task with the name that a user gave.
#[derive(Clone)]
struct Namesake {
    id: TaskId,
    user: String,
    is_open: bool,
}

/// Chooses the user's own task if there is any, and never one of several users'. The starts of a workspace belong to its
/// project, so among those the newest counts.
fn choose(
    mut tasks: Vec<Namesake>,
    text: &str,
    scope: &Scope,
    is_workspace: impl Fn(TaskId) -> bool,
) -> Result<Option<TaskId>, TaskError> {
    tasks.sort_by_key(|task| std::cmp::Reverse(task.id));
    let newest = tasks.first().map(|task| task.id);

    if tasks.iter().any(|task| task.user == scope.user) {
        tasks.retain(|task| task.user == scope.user);
    }
    if scope.intent == Intent::Stop && tasks.iter().any(|task| task.is_open) {
        tasks.retain(|task| task.is_open);
    }
    let mut users = BTreeSet::new();
    tasks.retain(|task| users.insert(task.user.clone()));

    let may_differ = tasks.len() > 1 || tasks.first().map(|task| task.id) != newest;
    if may_differ && scope.intent == Intent::Use && tasks.iter().map(|task| task.id).chain(newest).all(is_workspace) {
        return Ok(newest);
    }
    if tasks.len() <= 1 {
        return Ok(tasks.first().map(|task| task.id));
    }

    let describe = |task: &Namesake| format!("{} of {}", short_id(task.id), task.user);
    let some: Vec<String> = tasks.iter().take(CANDIDATES_SHOWN).map(describe).collect();
    Err(TaskError::Ambiguous(format!(
        "{text:?} names tasks of several users, such as {}: use the short id of the one that you mean",
        some.join(", ")
    )))
}

/// Splits `ARRAY[3]` and `ARRAY.3`.
fn split_element(text: &str) -> Option<(&str, u32)> {
    let (array, index) = text.strip_suffix(']').map_or_else(|| text.rsplit_once('.'), |rest| rest.rsplit_once('['))?;
    Some((array, index.parse().ok()?))
}

impl TaskService {
    /// Returns the task that `text` stands for. `task:NAME` is the same as `NAME`, and `data:NAME@VERSION` is the task that
    /// wrote that version.
    pub(crate) async fn resolve(&self, text: &str, scope: Scope) -> Result<TaskId, TaskError> {
        let read_model = Arc::clone(self.parts.negotiation.read_model());
        let name = text.to_owned();
        let search = move || (Search { read_model: &read_model, scope: &scope }.resolve(&name), scope);
        let (found, scope) = spawn_blocking(search).await.map_err(std::io::Error::other)?;

        // A task's name may look like an address, so it comes first.
        if let Some(id) = found? {
            return Ok(id);
        }
        if let Some(dataset) = text.strip_prefix(DATASET_SCHEME).and_then(|rest| rest.parse().ok()) {
            return self.resolve_writer(&dataset, &scope).await;
        }

        let shown: String = text.chars().take(80).collect();
        Err(TaskError::Unnamed(format!("no task that you can use here has the id, short id or name {shown:?}")))
    }

    async fn resolve_writer(&self, dataset: &DatasetRef, scope: &Scope) -> Result<TaskId, TaskError> {
        let name = &dataset.name;
        let absent = || TaskError::Unnamed(format!("no project that you can use here has the dataset {dataset}"));

        self.catalogue()?.settle_outputs().await.map_err(TaskError::Refused)?;

        let records = self.read_model().records();
        let mut projects = records.projects_with_dataset(name)?;
        projects.retain(|project| (scope.has_project)(project));
        let project = projects.pop_first().ok_or_else(absent)?;
        if !projects.is_empty() {
            return Err(TaskError::Ambiguous(format!(
                "several projects have a dataset {name}: choose one with --project"
            )));
        }

        let found = self.catalogue()?.resolve(&project, dataset).await.map_err(TaskError::Refused)?;
        let (version, _) = found.ok_or_else(absent)?;
        let uploaded = || {
            TaskError::Unnamed(format!(
                "no task of this project wrote {name}@{version}: see `causeway data show {name}@{version}`"
            ))
        };
        records.writer_of(&project, name, version)?.ok_or_else(uploaded)
    }
}

struct Search<'a> {
    read_model: &'a TaskReadModel,
    scope: &'a Scope,
}

/// What one pass over the tasks finds for a text.
#[derive(Default)]
struct Matches {
    /// Tasks and arrays.
    namesakes: Vec<Namesake>,
    /// The elements of sweeps whose own name it is, as in `fit[lr=0.1]`.
    elements: Vec<Namesake>,
    /// Some of the tasks whose id begins or ends with it.
    by_id: BTreeSet<TaskId>,
}

impl Search<'_> {
    fn resolve(&self, text: &str) -> Result<Option<TaskId>, TaskError> {
        let element = split_element(text);
        // A name may look like an element, so it comes first.
        if element.is_none_or(|(array, _)| array.parse::<TaskId>().is_err())
            && let Some(id) = self.find(text)?
        {
            return Ok(Some(id));
        }
        if let Some(name) = text.strip_prefix(TASK_SCHEME).filter(|name| !name.starts_with(TASK_SCHEME)) {
            return self.resolve(name);
        }

        let Some((array, index)) = element else { return Ok(None) };
        self.find(array)?.map(|array| self.element(array, index)).transpose()
    }

    fn element(&self, array: TaskId, index: u32) -> Result<TaskId, TaskError> {
        let found = self.read_model.deferred().read(array, |task| {
            let indices = &task.array.as_ref()?.indices;
            Some(match task.indices.position(index) {
                Some(at) if task.schedule.element(at).is_created => Ok(task.element_id(at)),
                Some(at) if task.schedule.element(at).state.is_ended() => {
                    Err(format!("array {array} ended before it began element {index}"))
                }
                Some(_) => Err(format!("array {array} has not begun element {index} yet")),
                None => Err(format!("array {array} has no index {index}; its indices are {indices:.200}")),
            })
        });
        found.flatten().unwrap_or_else(|| Err(format!("task {array} is not an array"))).map_err(TaskError::Unnamed)
    }

    fn matches(&self, text: &str) -> Matches {
        let Self { read_model, scope } = self;
        let part = IdPart::parse(text);
        let elements = read_model.deferred().elements();
        let may_name_element = text.ends_with(']');

        let mut found = Matches::default();
        let newest_own = Cell::new(None);
        let mut visit = |id: TaskId, state: TaskState, labels: &Labels| {
            let has_name = is_named(&labels.name, text);
            let has_part = part.is_some_and(|part| part.ends(id) || (part.begins(id) && !elements.contains(id)));
            if !(has_name || has_part) || !scope.includes(&labels.principal) {
                return;
            }

            // The elements of an array share the beginning of its id and, unless it is a sweep, its name.
            let user = Owner::parse(&labels.principal).user;
            let task = || Namesake { id, user: user.to_owned(), is_open: !state.is_ended() };
            if has_name && !elements.contains(id) {
                found.namesakes.push(task());
                newest_own.set(newest_own.get().max((user == scope.user).then_some(id)));
            } else if may_name_element && *labels.name == *text {
                found.elements.push(task());
            } else if has_part && found.by_id.len() <= CANDIDATES_SHOWN {
                found.by_id.insert(id);
            }
        };
        read_model.deferred().each(&mut visit);

        // The search goes from the newest task on, and ends once no state is wanted.
        let may_end_early = scope.intent != Intent::Stop && !may_name_element;
        let is_done = Cell::new(false);
        read_model.search(
            |_| !is_done.get(),
            |id, state, labels| {
                visit(id, state, labels);
                is_done.set(may_end_early && Some(id) <= newest_own.get());
            },
        );
        found
    }

    fn kind_of(&self, id: TaskId) -> Option<TaskKind> {
        Some(self.read_model.task(id).ok()??.record.admission.kind.clone())
    }

    /// Chooses among the elements with this name. Long values are cut in a name, so one sweep may have it twice.
    fn choose_element(&self, elements: Vec<Namesake>, text: &str) -> Result<Option<TaskId>, TaskError> {
        let Some(chosen) = choose(elements.clone(), text, self.scope, |_| false)? else { return Ok(None) };

        let place = |id| self.read_model.deferred().read_parent(id, |array, position| (array.row.id, position));
        let Some((array, position)) = place(chosen) else { return Ok(Some(chosen)) };
        if elements.iter().filter_map(|other| place(other.id)).any(|other| other.0 == array && other.1 != position) {
            let array = short_id(array);
            return Err(TaskError::Ambiguous(format!(
                "{text:?} names several elements: use an index, as in {array}.0"
            )));
        }
        Ok(Some(chosen))
    }

    /// The task with this id, or else with this name, or else the only one whose id begins or ends so.
    fn find(&self, text: &str) -> Result<Option<TaskId>, TaskError> {
        if let Ok(id) = text.parse() {
            let principal = match self.read_model.deferred().read(id, |task| task.row.principal.clone()) {
                Some(principal) => Some(principal),
                None => self
                    .read_model
                    .task(id)?
                    .filter(|_| !self.read_model.is_kept(id))
                    .map(|task| task.record.principal.clone()),
            };
            return Ok(principal.is_some_and(|principal| self.scope.includes(&principal)).then_some(id));
        }

        let Matches { namesakes, elements, mut by_id } = self.matches(text);

        // An element comes before a run that resumed it, whose name only begins with the element's.
        let has_whole_name =
            |task: &Namesake| self.read_model.deferred().read(task.id, |it| it.row.name == text) == Some(true);
        if !elements.is_empty() && !namesakes.iter().any(has_whole_name) {
            return self.choose_element(elements, text);
        }

        let is_workspace = |id| matches!(self.kind_of(id), Some(TaskKind::Workspace { .. }));
        if let Some(id) = choose(namesakes, text, self.scope, is_workspace)? {
            return Ok(Some(id));
        }
        if by_id.len() <= 1 {
            return Ok(by_id.pop_first());
        }

        let some: Vec<String> = by_id.iter().rev().take(CANDIDATES_SHOWN).map(TaskId::to_string).collect();
        Err(TaskError::Ambiguous(format!(
            "{text:?} matches several tasks, such as {}: use the short id that `causeway task list` shows",
            some.join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_name_is_found_by_its_program_and_its_script() {
        for text in ["python~train.py~k3f9", "python", "train.py"] {
            assert!(is_named("python~train.py~k3f9", text), "{text}");
        }
        assert!(!is_named("python~train.py~k3f9", "k3f9") && !is_named("train-lora", "train"));
    }

    /// The position of the task that the user `a` gets. `users` is oldest first, and a capital letter is an open task.
    fn chosen(users: &str, intent: Intent, is_workspace: bool) -> Option<u8> {
        let task = |(user, at): (char, u8)| Namesake {
            id: TaskId([at; 16]),
            user: user.to_lowercase().to_string(),
            is_open: user.is_uppercase(),
        };
        let scope = Scope { intent, ..Scope::of_owner(Owner { user: "a", project: "default" }) };

        let tasks = users.chars().zip(0..).map(task).collect();
        choose(tasks, "sh", &scope, |_| is_workspace).map(|id| id.unwrap().0[0]).ok()
    }

    #[test]
    fn a_name_means_the_users_own_newest_task_or_else_that_of_the_only_other_user() {
        assert_eq!(chosen("AaB", Intent::Use, false), Some(1));
        assert_eq!(chosen("Bb", Intent::Use, false), Some(1));
        assert_eq!(chosen("bc", Intent::Use, false), None);
    }

    #[test]
    fn the_name_of_a_workspace_means_its_latest_start_by_any_user() {
        assert_eq!(chosen("aB", Intent::Use, true), Some(1));
        assert_eq!(chosen("bC", Intent::Use, true), Some(1));
        assert_eq!(chosen("ab", Intent::Delete, true), Some(0));
    }

    #[test]
    fn a_user_stops_their_own_task_and_never_one_of_several_users() {
        assert_eq!(chosen("AaB", Intent::Stop, false), Some(0));
        assert_eq!(chosen("aB", Intent::Stop, false), Some(0));
        assert_eq!(chosen("BBc", Intent::Stop, false), Some(1));
        assert_eq!(chosen("BC", Intent::Stop, false), None);
        assert_eq!(chosen("Aab", Intent::Delete, false), Some(1));
        assert_eq!(chosen("bC", Intent::Delete, false), None);
    }
}
