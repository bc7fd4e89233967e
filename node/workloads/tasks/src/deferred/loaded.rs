//! Which deferred tasks are in memory. An open one is there whole. An ended one leaves an outline for lists and
//! retention, and is read from its row when it is needed.

use super::{DEFERRED, DeferredTask};
use crate::negotiation::labels::Labels;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::TaskState;
use consensus_store::Records;
use cpi::ids::TaskId;
use std::collections::{BTreeMap, VecDeque};

/// Ended tasks that stay in memory after they were used, such as an array whose elements are being listed.
const ENDED_LOADED_MAX: usize = 16;

/// What is always known of a task.
pub(super) struct Outline {
    pub labels: Labels,
    pub state: TaskState,
    pub ended: Option<Timestamp>,
    pub is_array: bool,
    pub is_released: bool,
    pub last_element: TaskId,
    /// Once it has ended without success: the tasks whose outputs a retry would take.
    pub sources: Box<[TaskId]>,
}

pub(super) struct Loaded {
    records: Records,
    pub outlines: BTreeMap<TaskId, Outline>,
    whole: BTreeMap<TaskId, Box<DeferredTask>>,
    /// The ended tasks in `whole`, oldest first.
    recent: VecDeque<TaskId>,
}

impl Loaded {
    pub fn new(records: Records) -> Self {
        Self { records, outlines: BTreeMap::new(), whole: BTreeMap::new(), recent: VecDeque::new() }
    }

    /// Adds a task whose row is written.
    pub fn insert(&mut self, task: DeferredTask) {
        let id = task.row.id;
        self.whole.insert(id, Box::new(task));
        self.note_change(id);
    }

    /// Call after a task has changed. If it has ended, its row must be current.
    pub fn note_change(&mut self, id: TaskId) {
        let Some(task) = self.whole.get(&id) else { return };
        let (row, state) = (&task.row, task.schedule.state());
        let outline = self.outlines.entry(id).or_insert_with(|| Outline {
            labels: Labels {
                name: row.name.as_str().into(),
                principal: row.principal.as_str().into(),
                submitted: row.submitted,
                provider: None,
            },
            state,
            ended: None,
            is_array: task.array.is_some(),
            is_released: false,
            last_element: task.last_element_id(),
            sources: Box::default(),
        });
        (outline.state, outline.ended, outline.is_released) = (state, row.ended, task.is_released());
        if row.ended.is_some() {
            outline.sources = task.unread_sources().filter(|_| state != TaskState::Succeeded).collect();
            self.keep_briefly(id);
        }
    }

    fn keep_briefly(&mut self, id: TaskId) {
        self.recent.retain(|other| *other != id);
        self.recent.push_back(id);
        // It may have been retried since.
        if self.recent.len() > ENDED_LOADED_MAX
            && let Some(oldest) = self.recent.pop_front()
            && self.whole.get(&oldest).is_some_and(|task| task.row.ended.is_some())
        {
            self.whole.remove(&oldest);
        }
    }

    /// A task that has not ended.
    pub fn open(&self, id: TaskId) -> Option<&DeferredTask> {
        self.whole.get(&id).map(Box::as_ref).filter(|task| task.row.ended.is_none())
    }

    /// Any task. This may read its row.
    pub fn load(&mut self, id: TaskId) -> Option<&mut DeferredTask> {
        if !self.whole.contains_key(&id) && self.outlines.contains_key(&id) {
            match DEFERRED.get(&self.records, &id) {
                // All its elements have ended, so none is looked up.
                Ok(stored) => self.insert(DeferredTask::restore(stored?, |_| None)),
                Err(error) => tracing::error!(task_id = %id, %error, "failed to read a deferred task"),
            }
        }
        self.whole.get_mut(&id).map(Box::as_mut)
    }

    pub fn remove(&mut self, id: TaskId) {
        self.outlines.remove(&id);
        self.whole.remove(&id);
    }

    /// The first and last id of a task and its elements.
    pub fn range(&self, id: TaskId) -> (TaskId, TaskId) {
        (id, self.outlines.get(&id).map_or(id, |outline| outline.last_element))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deferred::Row;
    use crate::negotiation::TaskReadModel;
    use crate::records::TaskRecords;
    use consensus_core::negotiation::read_document;

    #[test]
    fn ended_arrays_leave_memory_and_can_still_be_read_and_retried() {
        let dir = tempfile::tempdir().unwrap();
        let records = TaskRecords::new(Records::open(dir.path()).unwrap());
        let (read_model, id) = (TaskReadModel::new(records.clone()), |n: u8| TaskId([n; 16]));
        let document = br#"{"name": "sweep", "command": ["x"], "array": {"indices": "0-9"}}"#.as_slice();
        for n in 0..100 {
            let row = Row {
                id: id(n),
                origin: cpi::ids::MemberId(1),
                principal: "ada".to_owned(),
                name: "sweep".to_owned(),
                document: document.into(),
                prepared: None,
                after: Vec::new(),
                submitted: Timestamp(0),
                started: None,
                ended: None,
                failure: None,
                cancelled_by: None,
                events: Vec::new(),
            };
            let array = DeferredTask::new(row, read_document(document).unwrap().job);
            read_model.deferred().insert(&records, array, Default::default());
            read_model.deferred().write(&read_model, id(n), |array| array.cancel("ada"));
        }
        let restarted = TaskReadModel::new(records);
        restarted.deferred().restore(&restarted).unwrap();
        for read_model in [&restarted, &read_model] {
            let (deferred, mut listed) = (read_model.deferred(), Vec::new());
            deferred.each(|_, state, _| listed.push(state));
            assert_eq!(listed, [TaskState::Cancelled; 100]);
            for n in 0..100 {
                assert_eq!(deferred.read(id(n), DeferredTask::summary).unwrap(), "10 cancelled");
            }
            assert_eq!(deferred.lock().tasks.whole.len(), ENDED_LOADED_MAX);
        }
        let deferred = read_model.deferred();
        assert_eq!(deferred.write(&read_model, id(0), |array| array.retry("ada")).unwrap().0, 10);
        (1..100).for_each(|n| assert!(deferred.read(id(n), |_| ()).is_some()));
        assert!(deferred.lock().tasks.open(id(0)).is_some(), "an open array stays");
    }
}
