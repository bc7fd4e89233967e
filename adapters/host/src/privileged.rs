//! Keeps API callers from setting the keys with which a plugin runs a program or reads a file as the node's user.
//!
//! Only the plugin's schema says whether such a key has that meaning, and a swap can replace the plugin. So the
//! configuration is marked when it is registered, and checked against the schema of each process that starts.

use serde_json::{Map, Value};

const KEYS: [&str; 4] = ["token_command", "token_file", "tokens", "commands"];
/// Added to a stored configuration, and never sent to the plugin.
const MARK: &str = "x-causeway-restricted";

/// Marks a configuration that came through the API, if it has a key that may be privileged.
pub fn restrict_config(config: &mut Map<String, Value>) {
    if KEYS.iter().any(|key| config.contains_key(*key)) {
        config.insert(MARK.to_owned(), Value::Bool(true));
    }
}

/// Returns the configuration to send to a plugin with this schema, or why the plugin must not get it.
pub(crate) fn checked_config(config: &Value, schema: &Value) -> Result<Value, String> {
    let mut config = config.clone();
    let is_restricted = config.as_object_mut().is_some_and(|keys| keys.remove(MARK).is_some());
    let is_privileged = |key: &str| config.get(key).is_some() && schema["properties"][key]["x-privileged"] == true;
    match KEYS.into_iter().find(|key| is_restricted && is_privileged(key)) {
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
        let config = json!({ "url": "u", "token_file": "/etc/token" });
        let mut restricted = config.clone();
        restrict_config(restricted.as_object_mut().unwrap());
        let ours = json!({ "properties": { "token_file": { "x-privileged": true } } });
        let other = json!({ "properties": { "token_file": { "type": "string" } } });
        assert!(checked_config(&restricted, &ours).unwrap_err().contains("config.token_file"));
        assert_eq!(checked_config(&restricted, &other), Ok(config.clone()));
        assert_eq!(checked_config(&config, &ours), Ok(config));
    }
}
