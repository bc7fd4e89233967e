//! Keys that [`NodeConfig`] has no field for, because its released fields are fixed.

use crate::pool_keys::Setting;
use crate::{ConfigProblem, NodeConfig};
use std::collections::BTreeSet;
use toml::Value;

/// A key of `[[pools]]`.
pub(crate) const REQUIRE_CHIPS: &str = "require_chips";

/// The values of those keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedKeys {
    /// The `local` pools that run tasks with `user: root`.
    pub allow_root: BTreeSet<String>,
    /// `[transfers]`.
    pub transfers: crate::TransfersSection,
    /// `[models]`.
    pub models: crate::ModelsSection,
    /// `[gateway]`.
    pub gateway: crate::ServiceGatewaySection,
    /// `[standby]`.
    pub standby: crate::StandbySection,
    /// The pools whose servers with chips take only tasks with chips.
    pub require_chips: BTreeSet<String>,
    /// `[adapters.local.devices]`.
    pub local_devices: adapter_builtin::local::DeviceOptions,
}

impl AddedKeys {
    /// Stores the settings of `require_chips`, and returns a problem for each invalid value.
    pub(crate) fn apply(&mut self, settings: Vec<Setting>) -> Vec<ConfigProblem> {
        let mut problems = Vec::new();
        for Setting { index, pool, value } in settings {
            match value.as_bool() {
                Some(is_set) => self.require_chips.extend(is_set.then_some(pool)),
                None => problems.push(ConfigProblem {
                    place: String::new(),
                    key: format!("pools.{index}.{REQUIRE_CHIPS}"),
                    message: format!("expected true or false, found {value}"),
                    hint: None,
                }),
            }
        }
        problems
    }

    /// The keys that `pool` sets, here and in `config`.
    pub(crate) fn pool_keys(&self, config: &NodeConfig, pool: &str) -> Vec<(String, Value)> {
        let require_chips = self.require_chips.contains(pool).then(|| (REQUIRE_CHIPS.to_owned(), true.into()));
        let allow_root = self.allow_root.contains(pool).then(|| (crate::allow_root::KEY.to_owned(), true.into()));
        config.pool_keys(pool).into_iter().chain(require_chips).chain(allow_root).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::load_file as load;

    #[test]
    fn require_chips_is_checked_and_survives_printing_and_backups() {
        let pool = "[[pools]]\nrequire_chips = true\nname = 'a'\nbackend = 'local'\nclass = 'GC'\nfirmness = 'held'\n\
            [[pools.classes]]\nname = 'a'\ncpu_model = 'INX8480P'\nservers = 1\n\
            per_server = { cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 }\n";
        let loaded = load(pool).unwrap();
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load(&text).unwrap().added_keys().require_chips, ["a".to_owned()].into());
        }
        assert!(load(&pool.replace("true", "false")).unwrap().added_keys().require_chips.is_empty());
        assert!(load(&pool.replace("true", "'yes'")).unwrap_err().to_string().contains("expected true or false"));
    }
}
