//! A stand-in for the origin role, which submits tasks and makes their steps.

use super::*;
use std::sync::Arc;

impl Net {
    /// Submits a task at a node.
    pub(super) fn submit(&mut self, index: usize, n: u64, residency: &[&str]) -> TaskId {
        let id = task_id(n);
        let countries: Vec<String> = residency.iter().map(|c| (*c).to_owned()).collect();
        let machine = self.nodes[index].machine.as_ref().expect("the node is up");
        let mut record = CustodyRecord::submitted(id, machine.choose(&countries, None), Self::member(index));
        record.revision = 1;
        let task = task_record(id, residency);
        self.nodes[index].working.insert(id, record.clone());
        self.write_step(index, record, Some(task));
        id
    }

    pub(super) fn write_step(&mut self, index: usize, record: CustodyRecord, task: Option<TaskRecord>) {
        let mut records = vec![Record::Custody(Arc::new(record.clone()))];
        records.extend(task.clone().map(|t| Record::Task(Arc::new(t))));
        self.nodes[index].cache.apply(&records);
        let (at, incarnation) = (self.sync_at(index), self.nodes[index].incarnation);
        let (id, revision) = (record.task, record.revision);
        self.at(at, Event::Stored { node: index, incarnation, task: id, revision, records });
        let step = Input::Step { record: Arc::new(record), task: task.map(Arc::new), events: Vec::new() };
        self.feed(index, step);
    }

    /// Makes a step if the node holds the task.
    pub(super) fn make(&mut self, index: usize, task: TaskId, change: impl FnOnce(&mut CustodyRecord)) {
        let Some(record) = self.nodes[index].working.get_mut(&task) else { return };
        change(record);
        record.revision += 1;
        let record = record.clone();
        self.write_step(index, record, None);
    }

    pub(super) fn bind(&mut self, index: usize, task: TaskId, provider: u64) {
        self.make(index, task, |record| {
            let fence = record.next_fence();
            record.bind(binding(fence, provider)).expect("a new fence is free");
        });
    }

    pub(super) fn end(&mut self, index: usize, task: TaskId) {
        self.make(index, task, |record| {
            let fence = record.binding.as_ref().expect("it is bound").fence;
            record.end(outcome(fence)).expect("it is bound under that fence");
        });
    }

    /// Advances a held task by one step, chosen by `chance`.
    pub(super) fn work(&mut self, index: usize, task: TaskId, chance: u32) {
        let Some(record) = self.nodes[index].working.get(&task) else { return };
        let counts = self.nodes[index].counted.get(&task) == Some(&record.revision);
        if record.closed || !counts {
            return;
        }
        let provider = u64::from(chance % 7) + 100;
        match (&record.end, &record.binding) {
            (Some(_), _) => self.make(index, task, |record| record.closed = true),
            (None, None) => self.bind(index, task, provider),
            (None, Some(_)) if chance.is_multiple_of(4) => self.make(index, task, CustodyRecord::unbind),
            (None, Some(_)) => self.end(index, task),
        }
    }
}
