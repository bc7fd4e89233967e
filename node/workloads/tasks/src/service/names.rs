//! Finds the task that a user means by an id, a short id, a name, or an array's element.
//!
//! Only this origin's tasks in the caller's projects are searched, so neither a result nor an error reveals any other.

use super::{TaskError, TaskService};
use crate::negotiation::TaskReadModel;
use crate::negotiation::labels::Labels;
use consensus_core::negotiation::TaskState;
use cpi::crockford;
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::tasks::array::SHORT_ID_CHARS;
use node_api::tasks::table::{Intent, NAME_SEPARATOR};
use node_telemetry::spawn::spawn_blocking;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Shorter text is not taken for a part of an id.
const ID_PART_CHARS_MIN: usize = 4;
const ID_CHARS: usize = 26;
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

/// A task with the name that a user gave.
struct Namesake {
    id: TaskId,
    user: String,
    is_open: bool,
}

/// Chooses the task to stop or delete: the user's own if there is any, and never one of several users'.
fn choose(mut tasks: Vec<Namesake>, text: &str, user: &str, intent: Intent) -> Result<Option<TaskId>, TaskError> {
    if tasks.iter().any(|task| task.user == user) {
        tasks.retain(|task| task.user == user);
    }
    if intent == Intent::Stop && tasks.iter().any(|task| task.is_open) {
        tasks.retain(|task| task.is_open);
    }
    tasks.sort_by_key(|task| std::cmp::Reverse(task.id));

    let mut users = BTreeSet::new();
    tasks.retain(|task| users.insert(task.user.clone()));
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
    /// Returns the task that `text` names, among those whose project `may_see` accepts.
    pub(crate) async fn resolve(
        &self,
        text: &str,
        may_see: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<TaskId, TaskError> {
        self.resolve_for(text, may_see, None).await
    }

    /// Like [`Self::resolve`]. With `actor`, for a user who will stop the task or delete its results.
    pub(crate) async fn resolve_for(
        &self,
        text: &str,
        may_see: impl Fn(&str) -> bool + Send + 'static,
        actor: Option<(String, Intent)>,
    ) -> Result<TaskId, TaskError> {
        let (read_model, text) = (Arc::clone(self.parts.negotiation.read_model()), text.to_owned());
        let found = spawn_blocking(move || {
            Search { read_model: &read_model, may_see: &|principal| may_see(Owner::parse(principal).project), actor }
                .resolve(&text)
        });
        found.await.map_err(std::io::Error::other)?
    }
}

struct Search<'a> {
    read_model: &'a TaskReadModel,
    /// Takes a task's principal.
    may_see: &'a dyn Fn(&str) -> bool,
    actor: Option<(String, Intent)>,
}

impl Search<'_> {
    fn resolve(&self, text: &str) -> Result<TaskId, TaskError> {
        let element = split_element(text);
        // A name may look like an element, so it comes first.
        if element.is_none_or(|(array, _)| array.parse::<TaskId>().is_err())
            && let Some(id) = self.find(text)?
        {
            return Ok(id);
        }
        if let Some((array, index)) = element
            && let Some(array) = self.find(array)?
        {
            return self.element(array, index);
        }
        let shown: String = text.chars().take(80).collect();
        Err(TaskError::Unnamed(format!("no task that you can use here has the id, short id or name {shown:?}")))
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

    /// All visible tasks and arrays with this name.
    fn namesakes(&self, text: &str) -> Vec<Namesake> {
        let elements = self.read_model.deferred().elements();
        let mut found = Vec::new();
        let mut visit = |id: TaskId, state: TaskState, labels: &Labels| {
            if is_named(&labels.name, text) && !elements.contains(id) && (self.may_see)(&labels.principal) {
                let user = Owner::parse(&labels.principal).user.to_owned();
                found.push(Namesake { id, user, is_open: !state.is_ended() });
            }
        };

        self.read_model.deferred().each(&mut visit);
        self.read_model.search(|_| true, &mut visit);
        found
    }

    /// The task with this id, or else the newest with this name, or else the only one whose id begins or ends so.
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
            return Ok(principal.is_some_and(|principal| (self.may_see)(&principal)).then_some(id));
        }
        if let Some((user, intent)) = &self.actor
            && let Some(id) = choose(self.namesakes(text), text, user, *intent)?
        {
            return Ok(Some(id));
        }

        let (part, elements) = (IdPart::parse(text), self.read_model.deferred().elements());
        let (named, mut candidates) = (Cell::new(None), BTreeSet::new());
        // Returns whether the task has the name. Elements share their array's name and the beginning of its id.
        let mut visit = |id: TaskId, name: &str, principal: &str| {
            let has_name = is_named(name, text);
            let is_shared = (has_name || part.is_some_and(|part| part.begins(id))) && !elements.contains(id);
            let matches = (is_shared || part.is_some_and(|part| part.ends(id))) && (self.may_see)(principal);
            if matches && is_shared && has_name {
                named.set(named.get().max(Some(id)));
                return true;
            }
            if matches && candidates.len() <= CANDIDATES_SHOWN {
                candidates.insert(id);
            }
            false
        };
        self.read_model.deferred().each(|id, _, labels| {
            visit(id, &labels.name, &labels.principal);
        });
        // The search goes from the newest task on, and ends once no state is wanted.
        let is_done = Cell::new(false);
        self.read_model.search(
            |_| !is_done.get(),
            |id, _, labels| {
                is_done.set(is_done.get() || Some(id) < named.get() || visit(id, &labels.name, &labels.principal))
            },
        );
        if named.get().is_some() || candidates.len() <= 1 {
            return Ok(named.get().or(candidates.pop_first()));
        }
        let some: Vec<String> = candidates.iter().rev().take(CANDIDATES_SHOWN).map(TaskId::to_string).collect();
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

    #[test]
    fn a_user_stops_their_own_task_and_never_one_of_several_users() {
        // Oldest first. A capital letter is an open task of that user.
        let chosen = |users: &str, intent| {
            let task = |(user, at): (char, u8)| Namesake {
                id: TaskId([at; 16]),
                user: user.to_lowercase().to_string(),
                is_open: user.is_uppercase(),
            };
            choose(users.chars().zip(0..).map(task).collect(), "sh", "a", intent).map(|id| id.unwrap().0[0]).ok()
        };

        assert_eq!(chosen("AaB", Intent::Stop), Some(0));
        assert_eq!(chosen("aB", Intent::Stop), Some(0));
        assert_eq!(chosen("BBc", Intent::Stop), Some(1));
        assert_eq!(chosen("BC", Intent::Stop), None);
        assert_eq!(chosen("Aab", Intent::Delete), Some(1));
        assert_eq!(chosen("bC", Intent::Delete), None);
    }
}
