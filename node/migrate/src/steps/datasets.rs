//! Converts the purges of datasets, and finds the copies that are to be encrypted.

use super::{Fields, convert_each};
use consensus_store::{Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_storage::{Table, tables};
use serde_json::{Value, json};

const REMOVALS: Table<(MemberId, TaskId), Fields> = Table::versioned::<1>(tables::DATASET_REMOVALS);
/// By project, name and version.
const VERSIONS: Table<(String, (String, u32)), Fields> = Table::versioned::<1>(tables::DATASETS);

/// Replaces the state `unconfirmed`, which 0.5.0 gave to a purge in a region of an earlier release.
///
/// Such a region has deleted its copy. Like any other, it is asked until its caches are clear too.
pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, REMOVALS, |batch, key, mut removal| {
        if let Some(state) = removal.get_mut("state").filter(|state| state.as_str() == Some("unconfirmed")) {
            *state = "deleted".into();
            REMOVALS.put(batch, &key, &removal);
        }
        Ok(())
    })
}

/// Makes keepers of the regions that got a readable copy automatically, so that the repair loop replaces it.
///
/// 0.5.0 did not record who ordered a copy. So if any was automatic, this takes all but that of the region which wrote the
/// version. The home may be among them, and is never treated as a keeper.
pub(super) fn mark_keepers(records: &Records) -> Result<(), StoreError> {
    convert_each(records, VERSIONS, |batch, key, mut version| {
        let number = |field: &str| version.get(field).and_then(Value::as_u64).unwrap_or(0);
        if number("copies") < 2 || number("copied_bytes") == 0 {
            return Ok(());
        }

        let members = |field: &str| version.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
        let is_output = version.get("task").is_some_and(|task| !task.is_null());
        let copied = members("stored_in").into_iter().skip(usize::from(is_output)).chain(members("lost_in"));

        let keepers = copied.map(|member| json!({ "member": member })).collect();
        version.insert("keepers".to_owned(), keepers);
        VERSIONS.put(batch, &key, &version);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{fields, open, put, recorded};

    #[test]
    fn an_unconfirmed_purge_awaits_its_confirmation() {
        let (_folder, records) = open();
        let mut rows = recorded("DATASET_REMOVALS");
        for (number, row) in (0..).zip(&rows) {
            put(&records, REMOVALS, &(MemberId(1), TaskId([number; 16])), row);
        }

        run(&records).unwrap();

        assert_eq!(rows[0].insert("state".to_owned(), "deleted".into()).unwrap(), "unconfirmed");
        assert_eq!(Vec::from_iter(REMOVALS.rows(&records).values().map(Result::unwrap)), rows);
    }

    #[test]
    fn automatic_copies_get_keepers_and_a_writers_or_an_ordered_one_does_not() {
        let keepers_of = |copies: u8, copied_bytes: u64, task: Value| {
            let (_folder, records) = open();
            let key = ("vision".to_owned(), ("corpus".to_owned(), 1));
            let version = json!({ "stored_in": [1, 2], "copies": copies, "copied_bytes": copied_bytes, "task": task });
            put(&records, VERSIONS, &key, &fields(version));

            mark_keepers(&records).unwrap();
            VERSIONS.get(&records, &key).unwrap().unwrap().remove("keepers")
        };

        assert_eq!(keepers_of(2, 9, json!("a task")), Some(json!([{ "member": 2 }])));
        assert_eq!(keepers_of(2, 9, Value::Null), Some(json!([{ "member": 1 }, { "member": 2 }])));
        assert_eq!(keepers_of(2, 0, Value::Null), None);
        assert_eq!(keepers_of(1, 9, Value::Null), None);
    }
}
