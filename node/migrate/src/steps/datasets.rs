//! Replaces the state `unconfirmed` of a dataset's purge, which 0.5.0 gave to those in regions of an earlier release.
//!
//! Such a region has deleted its copy. Like any other, it is asked until its caches are clear too.

use super::{Fields, convert_each};
use consensus_store::{Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_storage::{Table, tables};

const REMOVALS: Table<(MemberId, TaskId), Fields> = Table::versioned::<1>(tables::DATASET_REMOVALS);

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, REMOVALS, |batch, key, mut removal| {
        if let Some(state) = removal.get_mut("state").filter(|state| state.as_str() == Some("unconfirmed")) {
            *state = "deleted".into();
            REMOVALS.put(batch, &key, &removal);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{open, put, recorded};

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
}
