//! Pins the task of each running probe to the servers that it checks. The first release with probes kept the pin only in
//! memory, and without one a waiting task could be placed anywhere.

use super::convert_each;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::Pin;
use consensus_store::{Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_api::credit::ProbeState;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::sync::Arc;

const PROBES: Table<String, Probe> = Table::json(tables::CREDIT_STATE).under(b"p");
const CUSTODY: Table<TaskId, CustodyRecord> = Table::versioned::<4>(tables::TASK_CUSTODY);

/// Only the fields that this step reads.
#[derive(Serialize, Deserialize)]
struct Probe {
    view: View,
    task: TaskId,
    member: MemberId,
}

#[derive(Serialize, Deserialize)]
struct View {
    pool: SmolStr,
    class: SmolStr,
    state: ProbeState,
}

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, PROBES, |batch, _, Probe { view, task, member }| {
        let Some(mut custody) = CUSTODY.get(records, &task)? else { return Ok(()) };

        if view.state == ProbeState::Running && custody.facts.pin.is_none() {
            Arc::make_mut(&mut custody.facts).pin = Some(Pin { member, pool: view.pool, class: view.class });
            CUSTODY.put(batch, &task, &custody);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{open, put};

    #[test]
    fn the_task_of_a_running_probe_is_pinned() {
        let (_folder, records) = open();
        let task = TaskId([1; 16]);
        let view = View { pool: "h800".into(), class: "node".into(), state: ProbeState::Running };
        put(&records, PROBES, &"1".to_owned(), &Probe { view, task, member: MemberId(2) });
        put(&records, CUSTODY, &task, &CustodyRecord::submitted(task, vec![MemberId(1)], MemberId(1)));

        run(&records).unwrap();

        let custody = CUSTODY.get(&records, &task).unwrap().unwrap();
        assert_eq!(custody.facts.pin, Some(Pin { member: MemberId(2), pool: "h800".into(), class: "node".into() }));
    }
}
