//! Lets a `local` plugin offer declared chips for which its machine has no devices.

use serde_json::Value;

/// Sets `devices.required` to false, unless `config` sets it or the plugin's `schema` has no such table.
pub(crate) fn allow_by_default(config: &mut Value, schema: &Value) {
    let Some(keys) = config.as_object_mut().filter(|_| schema.pointer("/properties/devices").is_some()) else { return };

    let devices = keys.entry("devices").or_insert_with(|| Value::Object(serde_json::Map::new()));
    if let Some(devices) = devices.as_object_mut() {
        devices.entry("required").or_insert(Value::Bool(false));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_unset_key_that_the_plugin_knows_is_set() {
        let completed = |mut config: Value, schema: &Value| {
            allow_by_default(&mut config, schema);
            config
        };
        let schema = json!({ "properties": { "devices": {} } });
        let required = json!({ "devices": { "required": true } });

        assert_eq!(completed(json!({}), &schema), json!({ "devices": { "required": false } }));
        assert_eq!(completed(required.clone(), &schema), required);
        assert_eq!(completed(json!({}), &json!({})), json!({}));
    }
}
