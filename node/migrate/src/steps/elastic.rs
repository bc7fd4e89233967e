//! Drops the count of attempts from the machines of elastic pools that are being released. Each begins one more release.

use super::{Fields, convert_each};
use consensus_store::{Records, StoreError};
use node_storage::{Table, tables};
use serde_json::Value;

const POOLS: Table<String, Fields> = Table::versioned::<1>(tables::ELASTIC_POOLS);

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, POOLS, |batch, name, mut pool| {
        let Some(Value::Object(machines)) = pool.get_mut("machines") else { return Ok(()) };

        let mut has_changed = false;
        for machine in machines.values_mut().filter(|machine| machine["phase"]["releasing"].is_object()) {
            machine["phase"] = "releasing".into();
            has_changed = true;
        }

        if has_changed {
            POOLS.put(batch, &name, &pool);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{fields, open, put, recorded};
    use serde_json::json;

    #[test]
    fn only_a_machine_that_is_being_released_changes() {
        let (_folder, records) = open();
        let name = "cloud".to_owned();
        let pool_with = |phase: Value| {
            fields(json!({ "max": 2, "machines": { "m-1": { "phase": "joined" }, "m-2": { "phase": phase } } }))
        };
        put(&records, POOLS, &name, &pool_with(json!({ "releasing": { "attempt": 3 } })));

        run(&records).unwrap();

        assert_eq!(POOLS.get(&records, &name).unwrap(), Some(pool_with(json!("releasing"))));
    }

    #[test]
    fn no_recorded_pool_keeps_a_count_of_attempts() {
        let (_folder, records) = open();
        let name = "cloud".to_owned();
        let counts_attempts = |pool: &Fields| json!(pool).to_string().contains(r#""releasing":{"#);
        let pools = recorded("ELASTIC_POOLS");
        assert!(pools.iter().any(counts_attempts));

        for pool in pools {
            put(&records, POOLS, &name, &pool);
            run(&records).unwrap();
            assert!(!counts_attempts(&POOLS.get(&records, &name).unwrap().unwrap()));
        }
    }
}
