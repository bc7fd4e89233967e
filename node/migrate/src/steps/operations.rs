//! Records the project of each machine and reservation. Release 0.1.0 had no projects.

use super::convert_each;
use consensus_core::admission::split_owner;
use consensus_core::operation::{OperationRecord, Verb};
use consensus_store::{Records, StoreError};
use cpi::ids::TaskId;
use node_storage::{Table, tables};

const OPERATIONS: Table<TaskId, OperationRecord> = Table::bincode::<1>(tables::OPERATIONS);
const OWNERS: Table<TaskId, String> = Table::plain(tables::MACHINE_OWNERS);

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, OPERATIONS, |batch, _, operation| {
        let creates = matches!(operation.verb, Verb::Provision | Verb::Reserve);

        if creates && !OWNERS.contains(records, &operation.resource)? {
            let (_, project) = split_owner(&operation.principal);
            OWNERS.put(batch, &operation.resource, &project.to_owned());
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{open, put};
    use consensus_base::time::Timestamp;
    use consensus_core::operation::OperationPhase;

    #[test]
    fn a_machine_without_a_project_gets_the_default_one() {
        let (_folder, records) = open();
        for (number, verb) in [(1, Verb::Provision), (2, Verb::Provision), (3, Verb::Release)] {
            let operation = OperationRecord {
                id: TaskId([number + 10; 16]),
                resource: TaskId([number; 16]),
                adapter: String::new(),
                verb,
                request: bytes::Bytes::new(),
                principal: "operator".to_owned(),
                notify: None,
                phase: OperationPhase::Done,
                calls: 1,
                sight: None,
                begun: Timestamp(0),
                ended: None,
                revision: 1,
            };
            put(&records, OPERATIONS, &operation.id, &operation);
        }
        put(&records, OWNERS, &TaskId([2; 16]), &"vision".to_owned());

        run(&records).unwrap();

        assert_eq!(Vec::from_iter(OWNERS.rows(&records).values().map(Result::unwrap)), ["default", "vision"]);
    }
}
