//! The `chip_names` key of `[[pools]]`: the model that each of a platform's accelerator names means.

use crate::PluginSection;
use crate::config::Config;
use crate::validate::Check;
use adapter_contract::chips::{ChipNames, check_model, model_code};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The key, in a pool and in a plugin's configuration.
const KEY: &str = "chip_names";

impl Check {
    pub(super) fn chip_names(&mut self, config: &Config) {
        for (index, pool) in config.pools.iter().enumerate().filter(|(_, pool)| !pool.chip_names.is_empty()) {
            let key = format!("pools.{index}.{KEY}");
            let is_plugin = config.adapters.plugin.iter().any(|plugin| plugin.name == pool.backend);
            if !is_plugin && matches!(pool.backend.as_str(), "fake" | "manual" | "workers") {
                let message = format!("the `{}` backend does not use this key", pool.backend);
                self.refuse(&key, message, Some("remove it; only `local` pools and those of plugins have it"));
            }
            self.models(&key, &pool.name, &pool.chip_names);
        }
        for (index, plugin) in config.adapters.plugin.iter().enumerate() {
            // A value of another form is the plugin's to judge.
            let names =
                plugin.config.get(KEY).and_then(|names| serde_json::from_value::<ChipNames>(names.clone()).ok());
            for (pool, names) in names.unwrap_or_default() {
                self.models(&format!("adapters.plugin.{index}.config.{KEY}"), &pool, &names);
            }
        }
    }

    fn models(&mut self, key: &str, pool: &str, names: &BTreeMap<String, String>) {
        for (name, model) in names {
            if let Err(why) = check_model(model) {
                self.refuse(key, format!("the model for {name:?} in pool {pool}: {why}"), None);
            }
        }
    }
}

impl Config {
    /// A plugin's configuration, with the `chip_names` of its pools added.
    pub fn plugin_config(&self, plugin: &PluginSection) -> Value {
        let mut config = plugin.config.clone();
        for pool in self.pools.iter().filter(|pool| pool.backend == plugin.name && !pool.chip_names.is_empty()) {
            if let Some(own) = object_at(&mut config, KEY).and_then(|by_pool| object_at(by_pool, &pool.name)) {
                own.extend(pool.chip_names.iter().map(|(name, model)| (name.clone(), Value::from(model.as_str()))));
            }
        }
        Value::Object(config)
    }

    /// Every model that `chip_names` and the described devices name, with the key of its table.
    pub(crate) fn named_models(&self) -> Vec<(String, String)> {
        let mut models = Vec::new();

        for (index, pool) in self.pools.iter().enumerate() {
            let key = format!("pools.{index}.{KEY}");
            models.extend(pool.chip_names.values().map(|model| (key.clone(), model.clone())));
        }

        for (index, plugin) in self.adapters.plugin.iter().enumerate() {
            let key = format!("adapters.plugin.{index}.config.{KEY}");
            let names = plugin.config.get(KEY).cloned().unwrap_or_default();
            let names: ChipNames = serde_json::from_value(names).unwrap_or_default();
            models.extend(names.into_values().flat_map(BTreeMap::into_values).map(|model| (key.clone(), model)));
        }

        let described = self.adapters.local.devices.models();
        models.extend(described.map(|model| ("adapters.local.devices".to_owned(), model.to_owned())));
        models
    }

    /// The `chip_names` of the `local` pools and `adapters.local.chip_models`, each as `NAME=CODE`.
    pub(crate) fn local_chip_models(&self) -> Vec<String> {
        let local = self.pools.iter().filter(|pool| pool.backend == "local");
        let names = local.flat_map(|pool| &pool.chip_names);
        let models = names.filter_map(|(name, model)| Some(format!("{name}={}", model_code(model).ok()?)));
        models.chain(self.adapters.local.chip_models.iter().cloned()).collect()
    }
}

/// The object at `key`, created if it is absent. `None` if the value is of another type.
fn object_at<'a>(object: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Map<String, Value>> {
    object.entry(key).or_insert_with(|| Value::Object(Map::new())).as_object_mut()
}

#[cfg(test)]
mod tests {
    use crate::{ConfigError, ConfigInput, Detail, Loaded, load_from};
    use serde_json::json;

    fn load(text: &str) -> Result<Loaded, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        load_from(&ConfigInput { file: Some(file.path().to_owned()), env: Vec::new(), flags: Vec::new() })
    }

    fn file(backend: &str, names: &str) -> String {
        format!(
            "[[adapters.plugin]]\nname = 'east'\npath = '/bin/true'\nsha256 = 'sha256:{}'\n\
            config = {{ chip_names = {{ '*' = {{ other = 'NVH800S80' }} }} }}\n\
            [[pools]]\nname = 'a'\nbackend = '{backend}'\nclass = 'GC'\nfirmness = 'held'\nclasses = []\n\
            chip_names = {names}\n",
            "0".repeat(64)
        )
    }

    #[test]
    fn a_pools_chip_names_reach_its_plugin_and_survive_printing() {
        let loaded = load(&file("east", "{ 'nvidia.com/gpu' = 'NVH800S80' }")).unwrap();
        let expected = json!({ "*": { "other": "NVH800S80" }, "a": { "nvidia.com/gpu": "NVH800S80" } });
        assert_eq!(loaded.config.plugin_config(&loaded.config.adapters.plugin[0])["chip_names"], expected);
        assert_eq!(load(&crate::print(&loaded, Detail::Plain)).unwrap().config, loaded.config);
        assert_eq!(load(&loaded.config.to_toml()).unwrap().config, loaded.config);
    }

    #[test]
    fn invalid_chip_names_are_refused() {
        for (backend, names, expected) in [
            ("east", "{ gpu = 'no such chip' }", "not in the dictionary"),
            ("east", "{ nvidia.com = 'NVH800S80' }", "quote names that contain dots"),
            ("east", "'NVH800S80'", "expected a map"),
            ("workers", "{ gpu = 'NVH800S80' }", "does not use this key"),
        ] {
            let Err(ConfigError::Refused { problems }) = load(&file(backend, names)) else {
                panic!("{names} is valid")
            };
            let mut of_key = problems.iter().filter(|problem| problem.key.starts_with("pools.0.chip_names"));
            assert!(of_key.any(|problem| problem.to_string().contains(expected)), "{problems:?}");
        }
    }
}
