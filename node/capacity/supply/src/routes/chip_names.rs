//! The `chip_names` of the pools in a plugin's registration. `PoolSpec` has no such field, so they are stored in the
//! plugin's configuration, which is where the plugin reads them.

use adapter_contract::chips::{ChipNames, suspect_model};
use node_api::problem::{ApiError, FieldError};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const KEY: &str = "chip_names";

/// Refuses a model that looks mistyped. Validating the configuration does not, because that must work without a node.
pub(super) fn refuse_mistyped(registration: &Value) -> Result<(), ApiError> {
    // A value of another form is the plugin's to judge.
    let names: ChipNames = serde_json::from_value(registration["config"][KEY].clone()).unwrap_or_default();

    for (pool, names) in names {
        for (name, model) in names {
            if let Some(why) = suspect_model(&model) {
                let message = format!("the model for {name:?} in pool {pool}: {why}");
                return Err(ApiError::field(FieldError::new("config.chip_names", message)));
            }
        }
    }
    Ok(())
}

/// Moves each pool's `chip_names` to `config.chip_names.POOL`. The models are validated with the configuration.
pub(super) fn move_to_config(registration: &mut Value) -> Result<(), ApiError> {
    let mut moved = Vec::new();
    let pools = registration.get_mut("pools").and_then(Value::as_array_mut).into_iter().flatten();
    for (index, pool) in pools.enumerate() {
        let Some(names) = pool.as_object_mut().and_then(|pool| pool.remove(KEY)) else { continue };
        let names: BTreeMap<String, String> = serde_json::from_value(names).map_err(|_| {
            ApiError::field(FieldError::new(format!("pools[{index}].{KEY}"), "expected an object of names and models"))
        })?;
        let pool = pool["name"].as_str().unwrap_or_default();
        moved.extend(names.into_iter().map(|(name, model)| (pool.to_owned(), name, model)));
    }
    for (pool, name, model) in moved {
        let path = ["config", KEY, pool.as_str(), name.as_str()];
        let entry = path.into_iter().try_fold(&mut *registration, |value, key| {
            Some(value.as_object_mut()?.entry(key).or_insert_with(|| json!({})))
        });
        let invalid = || ApiError::field(FieldError::new("config.chip_names", "expected an object for each pool"));
        *entry.ok_or_else(invalid)? = model.into();
    }
    Ok(())
}
