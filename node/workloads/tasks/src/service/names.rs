//! Finds the task that a user means by an id, a short id, a name, or an array's element.
//!
//! Only this origin's tasks in the caller's projects are searched, so neither a result nor an error reveals any other.

use super::{TaskError, TaskService};
use crate::negotiation::TaskReadModel;
use cpi::crockford;
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::tasks::array::SHORT_ID_CHARS;
use node_telemetry::internal::spawn_blocking;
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
        let (read_model, text) = (Arc::clone(self.parts.negotiation.read_model()), text.to_owned());
        let found = spawn_blocking(move || {
            Search { read_model: &read_model, may_see: &|principal| may_see(Owner::parse(principal).project) }
                .resolve(&text)
        });
        found.await.map_err(std::io::Error::other)?
    }
}

struct Search<'a> {
    read_model: &'a TaskReadModel,
    /// Takes a task's principal.
    may_see: &'a dyn Fn(&str) -> bool,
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
        let (part, elements) = (IdPart::parse(text), self.read_model.deferred().elements());
        let (named, mut candidates) = (Cell::new(None), BTreeSet::new());
        // Returns whether the task has the name. Elements share their array's name and the beginning of its id.
        let mut visit = |id: TaskId, name: &str, principal: &str| {
            let is_shared = (name == text || part.is_some_and(|part| part.begins(id))) && !elements.contains(id);
            let matches = (is_shared || part.is_some_and(|part| part.ends(id))) && (self.may_see)(principal);
            if matches && is_shared && name == text {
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
