//! Keeps API callers from setting the keys with which a plugin runs a program or reads a file as the node's user.
//!
//! Only the plugin's schema says whether such a key has that meaning, and a swap can replace the plugin. So the
//! configuration is marked when it is registered, and checked against the schema of each process that starts.

use serde_json::{Map, Value};

/// Added to a stored configuration, and never sent to the plugin.
const MARK: &str = "x-causeway-restricted";

/// Marks a configuration that came through the API.
pub fn restrict_config(config: &mut Map<String, Value>) {
    config.insert(MARK.to_owned(), Value::Bool(true));
}

/// Returns the configuration to send to a plugin with this schema, or why the plugin must not get it.
pub(crate) fn checked_config(config: &Value, schema: &Value) -> Result<Value, String> {
    let mut config = config.clone();
    let is_restricted = config.as_object_mut().is_some_and(|keys| keys.remove(MARK).is_some());

    let mut keys = config.as_object().into_iter().flat_map(Map::keys);
    match keys.find(|key| is_restricted && schema["properties"][key.as_str()]["x-privileged"] == true) {
        Some(key) => Err(format!(
            "`config.{key}` acts as the node's user, and cannot be set through the API: use `causeway adapter add` on \
             the node's machine, or the configuration file"
        )),
        None => Ok(config),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_keys_that_the_schema_calls_privileged_are_refused() {
        for key in ["token_file", "registry_auth_file"] {
            let config = json!({ "url": "u", key: "/etc/token" });
            let mut restricted = config.clone();
            restrict_config(restricted.as_object_mut().unwrap());

            let ours = json!({ "properties": { key: { "x-privileged": true } } });
            let other = json!({ "properties": { key: { "type": "string" } } });
            assert!(checked_config(&restricted, &ours).unwrap_err().contains(&format!("config.{key}")));
            assert_eq!(checked_config(&restricted, &other), Ok(config.clone()));
            assert_eq!(checked_config(&config, &ours), Ok(config));
        }
    }
}
